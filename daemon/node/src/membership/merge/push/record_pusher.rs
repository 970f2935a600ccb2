//! Writes records to another cluster, each until a write quorum of its replicas has it, and reports the
//! progress.
//!
//! Follows that cluster's ring: takes over a newer one from any answer, and sends it to replicas at an
//! older epoch. Memory is bounded by the records in flight. `push` reads the records.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use parking_lot::{Mutex, RwLock};
use ringd_base::{identity::MergeRoute, plural::thousands, time::unix_ms};
use ringd_replication::replica::weight;
use ringd_rpc::{
    frames::{Request, Response},
    peers::{AddressBook, Class, PeerError, Peers},
};
use ringmaster_shared::{
    api::health::WaitingCause,
    clock::Hlc,
    id::NodeId,
    key::Key,
    quorum::QuorumRequirement,
    topology::{Access, Topology},
    version::Record,
};
use tokio::{
    sync::{Semaphore, mpsc},
    time::{Instant, sleep},
};

use crate::{
    distinct::distinct,
    membership::{
        LocalMember,
        merge::{cluster_reader::ClusterReader, plan::Seen},
        seeds::BACKOFF,
    },
};

/// Records in flight at once.
const IN_FLIGHT: usize = 32;
/// Pause between pages, so that clients of the other cluster come first.
const PAGE_PAUSE: Duration = Duration::from_millis(5);
/// How long one replica has to store one record.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The ring is fetched again after this many failures of one record.
const REFRESH_AFTER: u32 = 3;
/// Kibibytes of records in flight; a replica that does not answer holds its share until the call times
/// out.
const BUDGET_KIB: usize = 32 * 1024;
/// Ring changes that one record follows before they count as a failure.
const MOVES_MAX: u32 = 16;
const SHOW_EVERY: Duration = Duration::from_millis(250);
const LOG_EVERY: Duration = Duration::from_secs(5);

/// Addresses of the other cluster's members.
#[derive(Default)]
struct Book(RwLock<BTreeMap<NodeId, String>>);

impl AddressBook for Book {
    fn address_of(&self, node: &NodeId) -> Option<String> {
        let known = self.0.read();
        known.get(node).cloned()
    }
}

impl Book {
    /// Addresses from gossip replace those in the ring.
    fn learn(&self, seen: &Seen) {
        let mut known = self.0.write();
        for member in &seen.topology.members {
            known.insert(member.id.clone(), member.address.clone());
        }
        for member in &seen.members {
            known.insert(member.id.clone(), member.address.clone());
        }
    }
}

/// Why one attempt to write a record failed.
pub(super) enum WriteError {
    /// The other cluster is at a later epoch, and its ring was taken over.
    RingChanged,
    Failed(String),
}

pub(super) struct RecordPusher {
    pub(super) me: NodeId,
    pub(super) route: MergeRoute,
    reader: ClusterReader,
    pub(super) peers: Peers,
    book: Arc<Book>,
    topology: Mutex<Arc<Topology>>,
    budget: Arc<Semaphore>,
    pub(super) total: u64,
    progress: Mutex<Progress>,
}

pub(super) struct Progress {
    pushed: u64,
    trouble: Option<String>,
    shown: Option<Instant>,
    logged: Instant,
}

impl RecordPusher {
    pub(super) fn new(node: &LocalMember, route: &MergeRoute, seen: Seen, total: u64) -> Self {
        let peers = Peers::new(node.local_peer());
        peers.set_cluster(route.into.clone());
        let book = Arc::new(Book::default());
        book.learn(&seen);
        peers.set_address_book(book.clone());
        Self {
            me: node.facts.id.clone(),
            route: route.clone(),
            reader: ClusterReader::new(node),
            peers,
            book,
            topology: Mutex::new(Arc::new(seen.topology)),
            budget: Arc::new(Semaphore::new(BUDGET_KIB)),
            total,
            progress: Mutex::new(Progress {
                pushed: 0,
                trouble: None,
                shown: None,
                logged: Instant::now(),
            }),
        }
    }

    /// Returns when a write quorum has all of them.
    pub(super) async fn push(&self, node: &LocalMember, entries: Vec<(Key, Record)>) {
        self.show(node);
        let mut in_flight = stream::iter(entries)
            .map(|(key, record)| async move {
                self.until_done(node, || self.write(&key, &record)).await;
            })
            .buffer_unordered(IN_FLIGHT);
        while in_flight.next().await.is_some() {
            self.progress.lock().pushed += 1;
            self.show(node);
        }
        sleep(PAGE_PAUSE).await;
    }

    /// Repeats a step until it succeeds, and reports why it has not.
    pub(super) async fn until_done<F>(&self, node: &LocalMember, step: impl Fn() -> F)
    where
        F: Future<Output = Result<(), WriteError>>,
    {
        let mut moves = 0;
        let mut attempt = 0;
        loop {
            let why = match step().await {
                Ok(()) => {
                    self.progress.lock().trouble = None;
                    return;
                }
                Err(WriteError::RingChanged) if moves < MOVES_MAX => {
                    moves += 1;
                    continue;
                }
                Err(WriteError::RingChanged) => "the ring changes too often".to_owned(),
                Err(WriteError::Failed(why)) => why,
            };
            self.progress.lock().trouble = Some(why);
            self.show(node);
            moves = 0;
            attempt += 1;
            if u32::is_multiple_of(attempt, REFRESH_AFTER) {
                self.refresh().await;
            }
            sleep(BACKOFF.jittered(attempt)).await;
        }
    }

    /// Returns when a write quorum has stored the record.
    async fn write(&self, key: &Key, record: &Record) -> Result<(), WriteError> {
        let topology = self.topology();
        let need = topology.requirement(topology.partition_of(key), Access::Write);
        let record = self.ranked(&topology, key, record).await?;
        let bytes = weight(&record);
        let request = Request::Write {
            key: key.clone(),
            issued: issued(&record, self.is_former_member(), unix_ms()),
            record,
        };
        self.ask(&topology, &need, &request, bytes).await.map(drop)
    }

    /// Sends a request of about so many bytes to all replicas, and returns the responses of a quorum. Calls in flight
    /// then end by themselves.
    pub(super) async fn ask(
        &self,
        topology: &Topology,
        need: &QuorumRequirement,
        request: &Request,
        bytes: usize,
    ) -> Result<Vec<Response>, WriteError> {
        let others: Vec<NodeId> = need
            .replicas()
            .into_iter()
            .filter(|id| *id != self.me)
            .collect();
        let (answers, mut answered) = mpsc::channel(others.len().max(1));
        let kib = (bytes / 1024 + 1).min(BUDGET_KIB) as u32;
        for id in others {
            let Ok(permit) = self.budget.clone().acquire_many_owned(kib).await else {
                return Err(WriteError::Failed("this node is stopping".into()));
            };
            let request = request.clone();
            let (peers, answers, epoch) = (self.peers.clone(), answers.clone(), topology.epoch);
            tokio::spawn(async move {
                let call = peers.call(&id, Class::Bulk, epoch, request, CALL_TIMEOUT);
                let answer = call.await;
                drop(permit);
                // the receiver is gone once a quorum has answered
                let _ = answers.send((id, answer)).await;
            });
        }
        drop(answers);
        let (mut responders, mut responses) = (BTreeSet::new(), Vec::new());
        let mut reasons = Vec::new();
        while let Some((id, answer)) = answered.recv().await {
            match self.judge(topology, &id, answer).await {
                Ok(response) => {
                    responders.insert(id);
                    responses.push(response);
                }
                Err(WriteError::RingChanged) => return Err(WriteError::RingChanged),
                Err(WriteError::Failed(why)) => reasons.push(why),
            }
            if need.is_met(&responders) {
                return Ok(responses);
            }
        }
        reasons.sort();
        if reasons.is_empty() {
            reasons.push("too few replicas".into());
        }
        Err(WriteError::Failed(reasons.join("; ")))
    }

    async fn judge(
        &self,
        under: &Topology,
        id: &NodeId,
        answer: Result<Response, PeerError>,
    ) -> Result<Response, WriteError> {
        let trouble = |why: String| Err(WriteError::Failed(why));
        match answer.map(Response::bare) {
            Ok(
                response @ (Response::Done | Response::Version { .. } | Response::Record { .. }),
            ) => Ok(response),
            Ok(Response::EpochBehind { topology }) => {
                if self.take_over(topology) {
                    Err(WriteError::RingChanged)
                } else {
                    trouble(format!("{id}: sent a ring that cannot be used"))
                }
            }
            Ok(Response::EpochAhead { epoch }) => {
                self.send_topology(under, id).await;
                trouble(format!("{id}: still at epoch {epoch}"))
            }
            // older than the tombstone GC watermark: deleted there, with the tombstone collected since
            Ok(Response::Stale { .. }) if self.is_former_member() => Ok(Response::Done),
            Ok(Response::Stale { .. }) => trouble(format!(
                "{id}: its tombstone GC watermark has passed this write"
            )),
            Ok(Response::Refused { reason, .. }) => trouble(format!("{id}: {reason}")),
            Ok(_) => trouble(format!("{id}: unexpected answer")),
            Err(error) => trouble(error.to_string()),
        }
    }

    /// Whether this node was a member of that cluster before.
    pub(super) fn is_former_member(&self) -> bool {
        self.route.from == self.route.into
    }

    pub(super) async fn send_topology(&self, topology: &Topology, id: &NodeId) {
        let request = Request::PushTopology {
            topology: topology.clone(),
        };
        // if this call fails, the next attempt repeats it
        let call = self
            .peers
            .call(id, Class::Control, 0, request, CALL_TIMEOUT);
        let _ = call.await;
    }

    /// Fetches the current ring from all known members.
    pub(super) async fn refresh(&self) {
        for address in self.addresses() {
            let Ok(seen) = self.reader.fetch(&address).await else {
                continue;
            };
            if seen.topology.cluster_id == self.route.into {
                self.book.learn(&seen);
                self.take_over(seen.topology);
            }
        }
    }

    /// Takes the ring over unless a newer one is known; returns whether it is a valid one of that cluster.
    pub(super) fn take_over(&self, topology: Topology) -> bool {
        let mut known = self.topology.lock();
        let ours = topology.cluster_id == self.route.into
            && topology.is_well_formed()
            && topology.partition_count() == self.route.partition_count;
        // another record may have brought this epoch already
        let later = ours && topology.epoch >= known.epoch;
        if later {
            *known = Arc::new(topology);
        }
        ours
    }

    pub(super) fn topology(&self) -> Arc<Topology> {
        self.topology.lock().clone()
    }

    /// Where to ask for the ring: its members first.
    pub(super) fn addresses(&self) -> Vec<String> {
        let topology = self.topology();
        let members = topology.members.iter().filter(|m| m.id != self.me);
        let known = members.map(|m| {
            let gossiped = self.book.address_of(&m.id);
            gossiped.unwrap_or_else(|| m.address.clone())
        });
        distinct(known.chain(self.route.through.iter().cloned()))
    }

    pub(super) fn pushed(&self) -> u64 {
        self.progress.lock().pushed
    }

    fn show(&self, node: &LocalMember) {
        self.show_text(node, |progress| {
            progress_text(progress.pushed, self.total, progress.trouble.as_deref())
        });
    }

    /// Puts the progress into the status and, less often, into the log.
    pub(super) fn show_text(&self, node: &LocalMember, text: impl FnOnce(&Progress) -> String) {
        let mut progress = self.progress.lock();
        if progress.shown.is_some_and(|at| at.elapsed() < SHOW_EVERY) {
            return;
        }
        progress.shown = Some(Instant::now());
        let text = text(&progress);
        let due = progress.logged.elapsed() >= LOG_EVERY;
        if due {
            progress.logged = Instant::now();
        }
        drop(progress);
        if due {
            tracing::info!("{text}");
        }
        node.control
            .update(|facts| facts.wait_for(WaitingCause::Merging, text));
    }
}

/// The issue time of a pushed record, which replicas compare with their tombstone GC watermark.
///
/// A cluster that never saw the record cannot have deleted it, so there it counts as written now. The
/// node's former cluster (`comes_back`) may have deleted it and collected the tombstone since. All
/// acknowledged writes were handed over when the node was removed, so a record below the watermark can be
/// refused. The oldest sibling counts: a newer one, or one from a clock that was ahead, must not lift the
/// record over the watermark.
fn issued(record: &Record, comes_back: bool, now_ms: u64) -> Hlc {
    if comes_back {
        return record.min_hlc();
    }
    Hlc::default().next(record.max_hlc(), now_ms)
}

/// `pushing: 12,300 of about 40,000 records`.
fn progress_text(pushed: u64, total: u64, trouble: Option<&str>) -> String {
    let total = total.max(pushed);
    let how_far = format!(
        "pushing: {} of about {} records",
        thousands(pushed),
        thousands(total)
    );
    match trouble {
        None => how_far,
        Some(why) => format!("{how_far}, held up by {why}"),
    }
}

#[cfg(test)]
mod tests {
    use ringd_storage::{StorageError, Store, StoreConfig};
    use ringmaster_shared::version::{Actor, Dot, Sibling, Value, VersionVector};

    use super::*;

    const PARTITIONS: u16 = 4;

    fn open(dir: &std::path::Path) -> Store {
        let config = StoreConfig::for_tests(dir, PARTITIONS);
        Store::open(config).expect("opens").0
    }

    fn written(by: &str, at_ms: u64) -> Record {
        let node = NodeId::new(by).expect("valid");
        let sibling = Sibling::new(
            Dot {
                actor: Actor { node, epoch: 1 },
                counter: 1,
            },
            Hlc::from_parts(at_ms, 0),
            Some(Value::Raw(vec![1].into())),
        );
        Record::after_write(&Record::default(), &VersionVector::default(), sibling)
    }

    /// Two siblings, the newer one from a clock that was minutes ahead, and a watermark between them.
    #[tokio::test]
    async fn a_returning_node_does_not_resurrect_records_older_than_the_gc_watermark() {
        let (old, new, watermark) = (10_000, 400_000, Hlc::from_parts(300_000, 0));
        let both = written("a", old).merge(&written("b", new));
        let dir = tempfile::tempdir().expect("temp dir");
        let store = open(dir.path());
        let key = Key::new("k").expect("valid");
        let watermarks = vec![(key.partition(PARTITIONS), watermark)];
        store.raise_gc_watermarks(watermarks).await.expect("raised");

        let at = issued(&both, true, 500_000);
        let answer = store.merge_issued(key.clone(), both.clone(), at).await;
        assert_eq!(answer, Err(StorageError::Stale { watermark }));
        assert_eq!(store.get(&key), Ok(None));

        let alone = written("b", new);
        let at = issued(&alone, true, 500_000);
        let answer = store.merge_issued(key.clone(), alone, at).await;
        assert!(answer.is_ok(), "nothing in it is older than the watermark");
        // another cluster never saw these records
        let at = issued(&both, false, 500_000);
        let answer = store.merge_issued(key, both, at).await;
        assert!(answer.is_ok(), "{answer:?}");
    }

    #[test]
    fn progress_is_readable() {
        let cases = [
            (0, 0, None, "pushing: 0 of about 0 records"),
            (
                12_300,
                40_000,
                None,
                "pushing: 12,300 of about 40,000 records",
            ),
            (7, 5, None, "pushing: 7 of about 7 records"),
            (
                999,
                1_000_000,
                Some("a: no answer"),
                "pushing: 999 of about 1,000,000 records, held up by a: no answer",
            ),
        ];
        for (pushed, total, trouble, wants) in cases {
            assert_eq!(progress_text(pushed, total, trouble), wants);
        }
    }
}
