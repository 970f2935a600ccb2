//! Watchers of the keys of a crowd, which move between nodes with `Last-Event-ID` and record every event.

use std::{
    fmt,
    ops::Range,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use ringmaster_shared::{
    api::watch::{SILENCE_MAX, WatchEvent},
    error::ErrorCode,
    id::ClusterId,
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{Clients, Shared};
use crate::{
    checks::{
        ended::FinalState,
        watches::{Event, Received, Scope, View, Watch},
    },
    observer::found,
    stream::{NoStream, Stream},
    wait::GENEROUS,
};

/// How long each watcher of the prefix stays at a node, milliseconds. The last one moves only if its node fails.
const PREFIX_STAYS_MS: [Range<u64>; 3] = [20..600, 500..5000, 3_600_000..3_600_001];
/// The same for the watcher of a key. It stays longer as it ages, because its key is written in one phase only.
const KEY_STAY_MS: Range<u64> = 20..1000;
const KEYS_PER_PHASE: usize = 2;
/// Pause after a refusal, and how often a watcher without events looks whether to move or to end.
const PAUSE: Duration = Duration::from_millis(50);

pub struct Watchers {
    crowd: Arc<Shared>,
    end: Arc<OnceLock<End>>,
    random: StdRng,
    tasks: JoinSet<(Watch, Moves)>,
}

/// When the watchers stop.
enum End {
    Now,
    /// When they have the final state, which is known since this time.
    At(FinalState, Instant),
}

/// What the connections of watchers came to.
#[derive(Debug, Clone, Copy, Default)]
pub struct Moves {
    /// Streams at another node than the one before.
    pub moved: usize,
    /// Streams that began with `synced`, because the node accepted the ID.
    pub resumed: usize,
}

impl fmt::Display for Moves {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:28} {:8} examined", "moves of watchers", self.moved)?;
        writeln!(f, "{:28} {:8} examined", "resumed watches", self.resumed)
    }
}

impl Watchers {
    /// Starts the watchers of all keys of the clients.
    pub fn start(clients: &Clients, seed: u64) -> Self {
        let prefix = format!("{}-", clients.shared.prefix);
        Self::of_prefix(clients, &prefix, &PREFIX_STAYS_MS, seed)
    }

    /// Starts the watchers of a prefix that stay longest at a node.
    pub(super) fn steady(clients: &Clients, prefix: &str, seed: u64) -> Self {
        Self::of_prefix(clients, prefix, &PREFIX_STAYS_MS[1..], seed)
    }

    fn of_prefix(clients: &Clients, prefix: &str, stays_ms: &[Range<u64>], seed: u64) -> Self {
        let mut watchers = Self {
            crowd: clients.shared.clone(),
            end: Arc::default(),
            random: StdRng::seed_from_u64(seed),
            tasks: JoinSet::new(),
        };
        for stay_ms in stays_ms {
            watchers.add(Scope::Prefix(prefix.to_owned()), stay_ms.clone());
        }
        watchers
    }

    /// Starts watchers of some of these keys.
    pub fn watch_some(&mut self, keys: &[String]) {
        for key in keys.choose_multiple(&mut self.random, KEYS_PER_PHASE) {
            self.add(Scope::Key(key.clone()), KEY_STAY_MS);
        }
    }

    fn add(&mut self, scope: Scope, stay_ms: Range<u64>) {
        let watcher = Watcher {
            crowd: self.crowd.clone(),
            end: self.end.clone(),
            random: StdRng::seed_from_u64(self.random.random()),
            stay_ms,
            began: Instant::now(),
            watch: Watch {
                scope,
                events: Vec::new(),
            },
            view: View::default(),
            last_id: None,
            node: None,
            moves: Moves::default(),
        };
        self.tasks.spawn(watcher.run());
    }

    /// Gives the watchers time to reach the final state, and adds their events to the history.
    pub async fn stop(self, end: &FinalState) -> Moves {
        self.end
            .get_or_init(|| End::At(end.clone(), Instant::now()));
        let mut all = Moves::default();
        for (watch, moves) in self.tasks.join_all().await {
            self.crowd.recorder.add_watch(watch);
            all.moved += moves.moved;
            all.resumed += moves.resumed;
        }
        all
    }

    /// For keys that have no final state, because they expire. Returns the events.
    pub(super) async fn stop_now(self) -> Vec<Watch> {
        self.end.get_or_init(|| End::Now);
        let ended = self.tasks.join_all().await;
        ended.into_iter().map(|(watch, _)| watch).collect()
    }
}

struct Watcher {
    crowd: Arc<Shared>,
    end: Arc<OnceLock<End>>,
    random: StdRng,
    stay_ms: Range<u64>,
    began: Instant,
    watch: Watch,
    view: View,
    last_id: Option<String>,
    /// Of the latest stream.
    node: Option<String>,
    moves: Moves,
}

impl Watcher {
    async fn run(mut self) -> (Watch, Moves) {
        while !self.is_done() {
            self.follow_one_stream().await;
        }
        // nothing changes any more, so every node must accept the ID
        if self.has_final_state() {
            let resumed = self.moves.resumed;
            while !self.follow_one_stream().await && !self.is_late() {}
            let scope = &self.watch.scope;
            assert!(self.moves.resumed > resumed, "{scope} was not resumed");
        }
        (self.watch, self.moves)
    }

    fn has_final_state(&self) -> bool {
        let is_equal = |end| {
            self.view
                .differences(&self.watch.scope, end)
                .all(|d| d.is_none())
        };
        self.last_id.is_some() && matches!(self.end.get(), Some(End::At(end, _)) if is_equal(end))
    }

    fn is_late(&self) -> bool {
        self.end.get().is_some_and(|end| match end {
            End::Now => true,
            End::At(_, since) => since.elapsed() > GENEROUS,
        })
    }

    fn is_done(&self) -> bool {
        self.has_final_state() || self.is_late()
    }

    /// Returns whether the stream came as far as a `synced`.
    async fn follow_one_stream(&mut self) -> bool {
        let Some((mut stream, cluster)) = self.connect().await else {
            sleep(PAUSE).await;
            return false;
        };
        let stay = Duration::from_millis(self.random.random_range(self.stay_ms.clone()));
        let leaves = match self.watch.scope {
            Scope::Prefix(_) => Instant::now() + stay,
            Scope::Key(_) => Instant::now() + stay + self.began.elapsed() / 4,
        };
        let (mut heard, mut is_synced) = (Instant::now(), false);
        // after the load no watcher moves, because a `reset` would hide a missed change
        while heard.elapsed() < SILENCE_MAX
            && (Instant::now() < leaves || self.crowd.is_over())
            && !(is_synced && self.has_final_state() || self.is_late())
        {
            match timeout(PAUSE, stream.next()).await {
                Ok(Some(event)) => {
                    heard = Instant::now();
                    is_synced |= matches!(event, WatchEvent::Synced { .. });
                    self.receive(&cluster, event);
                }
                Ok(None) => break,
                Err(_) => {}
            }
        }
        is_synced
    }

    async fn connect(&mut self) -> Option<(Stream, ClusterId)> {
        let (node, api) = self.crowd.nodes().choose(&mut self.random)?.clone();
        let cluster = self.crowd.recorder.cluster(&api).await?.clone();
        let (query, at) = (self.watch.scope.to_string(), self.crowd.recorder.now());
        let opened = timeout(SILENCE_MAX, api.stream(&query, self.last_id.as_deref()));
        let stream = match opened.await.ok()? {
            Ok(stream) => stream,
            Err(NoStream::Refused(reply)) => {
                expect_unavailable(reply.error().code, &reply.text());
                return None;
            }
            Err(NoStream::Unreachable(_)) => return None,
        };
        let before = self.node.replace(node.clone());
        self.moves.moved += usize::from(before.is_some_and(|before| before != node));
        let event = Event::Requested { node };
        self.watch.events.push(Received { at, event });
        Some((stream, cluster))
    }

    fn receive(&mut self, cluster: &ClusterId, event: WatchEvent) {
        let at = self.crowd.recorder.now();
        let (event, id) = match event {
            WatchEvent::Reset => (Event::Reset, None),
            WatchEvent::Put {
                key,
                value,
                siblings,
                context,
                ..
            } => {
                let value = value.expect("a value");
                let seen = found(cluster, &key, &value, siblings.as_deref(), &context);
                (Event::Put { key, seen }, None)
            }
            WatchEvent::Delete { key } => (Event::Delete { key }, None),
            WatchEvent::Synced { id, age_ms } => {
                let before = self.watch.events.last().map(|last| &last.event);
                self.moves.resumed += usize::from(matches!(before, Some(Event::Requested { .. })));
                (Event::Synced { age_ms }, Some(id.expect("an ID")))
            }
            WatchEvent::Stale { .. } | WatchEvent::Waiting => return,
            WatchEvent::Error { code, error } => return expect_unavailable(code, &error),
            WatchEvent::Unknown => panic!("an event of an unknown type"),
        };
        self.last_id = id;
        self.view.apply(&event);
        self.watch.events.push(Received { at, event });
    }
}

/// Faults may make a node unavailable, but no request of a watcher is wrong or too large.
fn expect_unavailable(code: ErrorCode, message: &str) {
    let status = code.http_status();
    assert!(matches!(status, 429 | 503), "{code:?}: {message}");
}
