//! The connection to the cluster: exactly Connected, Fallback Mode or Disconnected.
//!
//! A pure state machine: `link/driver.rs` passes in network events, time and randomness, and runs the
//! outputs. Invariants:
//! - `Connected` needs a feed that has delivered a full snapshot, and a frame within two heartbeats.
//! - A node that sees only itself (in standby, or still starting) is used only while no other node
//!   delivers data.
//! - `Fallback Mode` needs a fresh REST answer; the console keeps retrying the feed.
//! - A try is always running or scheduled within [`BACKOFF_MAX_MS`]: the console never stops retrying.

mod ask;
pub mod driver;
mod endpoints;
mod isolated_feed;
mod seen;
mod websocket;

#[cfg(test)]
mod tests;

use ringmaster_shared::feed::HEARTBEAT_MS;

use endpoints::Endpoints;
use isolated_feed::IsolatedFeed;

pub use ringmaster_client::admin::{HEDGE_MS, TryId};
use ringmaster_client::admin::{Race, RaceStep};

use crate::cluster::{FailureCause, LinkState, LinkView, link::WS_TRY_TIMEOUT_MS};

/// Clusters of at least this size are asked only for their problems.
pub const LARGE_FROM: usize = 100;
/// Two heartbeats: a feed without a frame for this long is lost.
pub const FRAME_DEADLINE_MS: u64 = 2 * HEARTBEAT_MS;
/// Time limit of a REST poll.
pub const POLL_TIMEOUT_MS: u64 = 2_000;
/// Interval of REST polls in Fallback Mode.
pub const POLL_INTERVAL_MS: u64 = 2_000;
/// How long a REST answer is fresh: two polls and a slow answer.
pub const REST_FRESH_MS: u64 = 2 * POLL_INTERVAL_MS + 1_000;
/// Minimum and maximum pause between two rounds over all endpoints.
pub const BACKOFF_MIN_MS: u64 = 250;
pub const BACKOFF_MAX_MS: u64 = 5_000;

/// Events from the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// A deadline has passed.
    Tick,
    /// A frame arrived on a feed.
    Frame {
        id: TryId,
        kind: FrameKind,
        /// Whether its node sees only itself; `None` if the frame does not say.
        alone: Option<bool>,
    },
    /// A pong came back on a feed.
    Pong { id: TryId, rtt_ms: u64 },
    /// A feed could not be opened, or ended.
    FeedEnded { id: TryId, reason: String },
    PollAnswered {
        id: TryId,
        rtt_ms: u64,
        /// Its node sees only itself.
        alone: bool,
    },
    PollFailed {
        id: TryId,
        reason: String,
        cause: FailureCause,
    },
    /// The result of another REST request to the endpoint.
    Asked {
        address: String,
        result: Result<(), (String, FailureCause)>,
    },
    /// The current addresses of the members.
    Members(Vec<String>),
    /// Addresses of ring members, which may be older.
    RingMembers(Vec<String>),
    /// The operator has named a further endpoint.
    Added(String),
    /// The operator requests an immediate retry.
    RetryNow,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    Snapshot {
        seq: u64,
    },
    /// Any other frame.
    Other {
        seq: u64,
    },
}

/// Actions for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    OpenFeed {
        id: TryId,
        address: String,
    },
    CloseFeed {
        id: TryId,
    },
    /// Request status, members and ring.
    Poll {
        id: TryId,
        address: String,
    },
}

/// A feed that has delivered a snapshot.
#[derive(Debug, Clone)]
struct Live {
    id: TryId,
    address: String,
    last_frame_ms: u64,
    last_seq: u64,
}

impl Live {
    /// Records a frame; returns whether earlier ones are missing.
    fn take(&mut self, kind: FrameKind, now_ms: u64) -> bool {
        let (FrameKind::Snapshot { seq } | FrameKind::Other { seq }) = kind;
        let skipped = seq != self.last_seq.wrapping_add(1);
        self.last_seq = seq;
        self.last_frame_ms = now_ms;
        // a snapshot replaces missed frames
        skipped && matches!(kind, FrameKind::Other { .. })
    }

    /// When the feed counts as lost, unless a frame arrives.
    fn lost_at_ms(&self) -> u64 {
        self.last_frame_ms + FRAME_DEADLINE_MS + 1
    }
}

#[derive(Debug, Clone)]
enum Feed {
    Racing(Race),
    Live(Live),
    Resting { until_ms: u64 },
}

#[derive(Debug, Clone)]
pub struct Link {
    endpoints: Endpoints,
    feed: Feed,
    /// `None` while `feed` is live.
    spare: Option<IsolatedFeed>,
    poll: Option<Race>,
    /// When the next poll is due, if one is scheduled.
    poll_at_ms: Option<u64>,
    next_id: TryId,
    /// Rounds over all endpoints since the feed was last live.
    rounds: u32,
    attempt: u32,
    state: LinkState,
    since_ms: u64,
    source: Option<String>,
    rtt_ms: Option<u64>,
    last_data_ms: Option<u64>,
}

impl Link {
    /// Starts at once with the first endpoint.
    pub fn new(configured: &[String], now_ms: u64) -> Self {
        Self {
            endpoints: Endpoints::new(configured),
            feed: Feed::Resting { until_ms: now_ms },
            spare: None,
            poll: None,
            // The feed has a head start, so that a normal start does not show Fallback Mode.
            poll_at_ms: Some(now_ms + HEDGE_MS),
            next_id: 1,
            rounds: 0,
            attempt: 0,
            state: LinkState::Disconnected,
            since_ms: now_ms,
            source: None,
            rtt_ms: None,
            last_data_ms: None,
        }
    }

    /// Handles one input at `now_ms`; `roll` is a fresh random number in `0.0..1.0`.
    pub fn handle(&mut self, input: Input, now_ms: u64, roll: f64) -> Vec<Output> {
        let mut out = Vec::new();
        match input {
            Input::Tick => {}
            Input::Frame { id, kind, alone } => self.frame(id, kind, alone, now_ms, &mut out),
            Input::Pong { id, rtt_ms } => {
                if self.is_live(id) {
                    self.rtt_ms = Some(rtt_ms);
                }
            }
            Input::FeedEnded { id, reason } => self.feed_ended(id, &reason, now_ms),
            Input::PollAnswered { id, rtt_ms, alone } => {
                self.poll_answered(id, rtt_ms, alone, now_ms);
            }
            Input::PollFailed { id, reason, cause } => {
                if let Some(address) = self.poll.as_mut().and_then(|p| p.lost(id)) {
                    self.endpoints.rest_down(&address, &reason, cause);
                }
            }
            Input::Asked { address, result } => match result {
                Ok(()) => self.endpoints.rest_up(&address, now_ms),
                Err((reason, cause)) => self.endpoints.rest_down(&address, &reason, cause),
            },
            Input::Members(addresses) => {
                let keep = self.live().map(|l| l.address.clone());
                self.endpoints.learn(&addresses, keep.as_deref());
            }
            Input::RingMembers(addresses) => self.endpoints.learn_more(&addresses),
            Input::Added(address) => self.endpoints.configure(&address),
            Input::RetryNow => self.retry_now(now_ms),
        }
        self.drive(now_ms, roll, &mut out);
        self.settle(now_ms);
        out
    }

    /// When [`Input::Tick`] is due at the latest.
    pub fn deadline_ms(&self) -> u64 {
        let feed = match &self.feed {
            Feed::Racing(race) => race.deadline_ms(),
            Feed::Live(live) => live.lost_at_ms(),
            Feed::Resting { until_ms } => *until_ms,
        };
        let spare = self.spare.as_ref();
        let spare = spare.map_or(u64::MAX, |spare| spare.live.lost_at_ms());
        let poll = match &self.poll {
            Some(race) => race.deadline_ms(),
            None => self.poll_at_ms.unwrap_or(u64::MAX),
        };
        let fresh = match self.state {
            LinkState::Fallback => self.endpoints.rest_stale_at_ms(),
            LinkState::Connected | LinkState::Disconnected => u64::MAX,
        };
        feed.min(spare).min(poll).min(fresh)
    }

    /// Whether this try is the active feed.
    pub fn is_live(&self, id: TryId) -> bool {
        self.live().is_some_and(|l| l.id == id)
    }

    /// Whether this poll is still running.
    pub fn is_polling(&self, id: TryId) -> bool {
        self.poll.as_ref().is_some_and(|p| p.is_running(id))
    }

    /// Whether this answer is used. The answer of a node that sees only itself is used only after all
    /// others have failed, or while a feed is active.
    pub fn accepts_answer(&self, id: TryId, alone: bool) -> bool {
        let enough = !alone || self.live().is_some();
        let mut race = self.poll.iter();
        race.any(|race| race.is_running(id) && (enough || race.is_last_resort()))
    }

    /// Whether the active feed is from a node that sees only itself.
    pub fn is_isolated(&self) -> bool {
        self.spare.as_ref().is_some_and(|spare| spare.taken)
    }

    #[cfg(test)]
    pub fn state(&self) -> LinkState {
        self.state
    }

    /// Where the data comes from, and where requests go.
    pub fn endpoint(&self) -> Option<&str> {
        self.source.as_deref()
    }

    /// All known addresses.
    pub fn addresses(&self) -> Vec<String> {
        self.endpoints.addresses()
    }

    pub fn view(&self) -> LinkView {
        let next_retry_ms = match &self.feed {
            Feed::Resting { until_ms } if self.live().is_none() => Some(*until_ms),
            Feed::Resting { .. } | Feed::Racing(_) | Feed::Live(_) => None,
        };
        let trying = match &self.feed {
            Feed::Racing(race) => race.running(),
            Feed::Live(_) | Feed::Resting { .. } => Vec::new(),
        };
        let live = self.live().map(|l| l.address.as_str());
        // tries beside an active feed are not shown
        let attempt = live.map_or(self.attempt, |_| 0);
        LinkView {
            state: self.state,
            since_ms: self.since_ms,
            endpoint: self.source.clone(),
            rtt_ms: self.rtt_ms,
            last_data_ms: self.last_data_ms,
            attempt,
            next_retry_ms,
            poll_ms: POLL_INTERVAL_MS,
            endpoints: self.endpoints.views(live, &trying),
            ..LinkView::default()
        }
    }

    /// The active feed.
    fn live(&self) -> Option<&Live> {
        match (&self.feed, &self.spare) {
            (Feed::Live(live), _) | (_, Some(IsolatedFeed { live, taken: true })) => Some(live),
            _ => None,
        }
    }

    fn frame(
        &mut self,
        id: TryId,
        kind: FrameKind,
        alone: Option<bool>,
        now_ms: u64,
        out: &mut Vec<Output>,
    ) {
        match (&mut self.feed, &mut self.spare) {
            (Feed::Live(live), _) if live.id == id => {
                let missed = live.take(kind, now_ms);
                self.has_data(missed, now_ms);
            }
            (_, Some(spare)) if spare.live.id == id => {
                let missed = spare.live.take(kind, now_ms);
                if spare.taken {
                    self.has_data(missed, now_ms);
                }
                if alone == Some(false) {
                    self.promote_spare(now_ms, out);
                }
            }
            (Feed::Racing(race), spare) => {
                let FrameKind::Snapshot { seq } = kind else {
                    return;
                };
                let Some(address) = race.lost(id) else {
                    return;
                };
                let live = Live {
                    id,
                    address,
                    last_frame_ms: now_ms,
                    last_seq: seq,
                };
                if alone != Some(true) {
                    self.go_live(live, now_ms, out);
                    return;
                }
                self.endpoints.ws_answers(&live.address);
                if spare.is_none() {
                    *spare = Some(IsolatedFeed { live, taken: false });
                } else {
                    out.push(Output::CloseFeed { id });
                }
            }
            (Feed::Live(_) | Feed::Resting { .. }, _) => {}
        }
    }

    fn has_data(&mut self, missed: bool, now_ms: u64) {
        self.last_data_ms = Some(now_ms);
        if missed && self.poll.is_none() {
            self.poll_at_ms = Some(now_ms);
        }
    }

    /// Activates a feed, and closes all others.
    fn go_live(&mut self, live: Live, now_ms: u64, out: &mut Vec<Output>) {
        let tries = match &mut self.feed {
            Feed::Racing(race) => race.stop(),
            Feed::Live(_) | Feed::Resting { .. } => Vec::new(),
        };
        let spare = self.spare.take().map(|spare| spare.live.id);
        let others = tries.into_iter().chain(spare).filter(|id| *id != live.id);
        out.extend(others.map(|id| Output::CloseFeed { id }));
        self.endpoints.ws_up(&live.address);
        self.use_endpoint(&live.address, now_ms);
        self.rounds = 0;
        self.attempt = 0;
        self.feed = Feed::Live(live);
    }

    fn use_endpoint(&mut self, address: &str, now_ms: u64) {
        self.source = Some(address.to_owned());
        self.last_data_ms = Some(now_ms);
        self.poll = None;
        self.poll_at_ms = None;
        self.rtt_ms = None;
    }

    fn feed_ended(&mut self, id: TryId, reason: &str, now_ms: u64) {
        if self.spare.as_ref().is_some_and(|spare| spare.live.id == id) {
            return self.lose_spare(reason, now_ms);
        }
        match &mut self.feed {
            Feed::Live(live) if live.id == id => {
                let address = live.address.clone();
                self.lose_live(&address, reason, now_ms);
            }
            Feed::Racing(race) => {
                if let Some(address) = race.lost(id) {
                    self.endpoints.ws_down(&address, reason);
                    self.end_head_start(now_ms);
                }
            }
            Feed::Live(_) | Feed::Resting { .. } => {}
        }
    }

    /// Lets polling start at once if the first try of a feed fails.
    fn end_head_start(&mut self, now_ms: u64) {
        if self.source.is_none() {
            self.poll_at_ms = self.poll_at_ms.map(|at| at.min(now_ms));
        }
    }

    /// Polls at once, and tries the other endpoints at once.
    fn lose_live(&mut self, address: &str, reason: &str, now_ms: u64) {
        self.endpoints.ws_down(address, reason);
        self.endpoints.rotate_past(address);
        self.feed = Feed::Resting { until_ms: now_ms };
        self.poll_at_ms = Some(now_ms);
        self.rtt_ms = None;
    }

    fn poll_answered(&mut self, id: TryId, rtt_ms: u64, alone: bool, now_ms: u64) {
        let accepted = self.accepts_answer(id, alone);
        let Some((race, address)) = self.poll.as_mut().and_then(|p| p.lost(id).map(|a| (p, a)))
        else {
            return;
        };
        self.endpoints.rest_up(&address, now_ms);
        if !accepted {
            race.put_off(address);
            return;
        }
        self.poll = None;
        self.last_data_ms = Some(now_ms);
        if self.live().is_none() {
            self.rtt_ms = Some(rtt_ms);
            self.source = Some(address);
            self.poll_at_ms = Some(now_ms + POLL_INTERVAL_MS);
        } else {
            self.poll_at_ms = None;
        }
    }

    fn retry_now(&mut self, now_ms: u64) {
        if let Feed::Resting { until_ms } = &mut self.feed {
            *until_ms = now_ms;
            self.rounds = 0;
        }
        if self.live().is_none() && self.poll.is_none() {
            self.poll_at_ms = Some(now_ms);
        }
    }

    /// Runs everything that is due at `now_ms`.
    fn drive(&mut self, now_ms: u64, roll: f64, out: &mut Vec<Output>) {
        let silent = |live: &Live| format!("no frame for {} ms", now_ms - live.last_frame_ms);
        if let Feed::Live(live) = &self.feed
            && now_ms >= live.lost_at_ms()
        {
            let (id, address) = (live.id, live.address.clone());
            out.push(Output::CloseFeed { id });
            let reason = silent(live);
            self.lose_live(&address, &reason, now_ms);
        }
        if let Some(IsolatedFeed { live, .. }) = &self.spare
            && now_ms >= live.lost_at_ms()
        {
            out.push(Output::CloseFeed { id: live.id });
            let reason = silent(live);
            self.lose_spare(&reason, now_ms);
        }
        self.drive_feed(now_ms, roll, out);
        self.drive_poll(now_ms, out);
    }

    fn drive_feed(&mut self, now_ms: u64, roll: f64, out: &mut Vec<Output>) {
        if let Feed::Resting { until_ms } = self.feed
            && now_ms >= until_ms
        {
            let mut order = self.endpoints.order_for_feed();
            if let Some(spare) = &self.spare {
                order.retain(|address| *address != spare.live.address);
            }
            self.feed = Feed::Racing(Race::new(order, now_ms, WS_TRY_TIMEOUT_MS));
        }
        let Feed::Racing(race) = &mut self.feed else {
            return;
        };
        let mut exhausted = false;
        for step in race.advance(now_ms, &mut self.next_id) {
            match step {
                RaceStep::Start { id, address } => {
                    self.attempt = self.attempt.saturating_add(1);
                    out.push(Output::OpenFeed { id, address });
                }
                RaceStep::TimedOut { id, address } => {
                    out.push(Output::CloseFeed { id });
                    let reason = format!("no snapshot within {WS_TRY_TIMEOUT_MS} ms");
                    self.endpoints.ws_down(&address, &reason);
                }
                RaceStep::Exhausted => exhausted = true,
            }
        }
        if exhausted {
            let until_ms = now_ms + backoff_ms(self.rounds, roll);
            self.rounds = self.rounds.saturating_add(1);
            self.feed = Feed::Resting { until_ms };
            self.activate_isolated(now_ms);
            self.end_head_start(now_ms);
        }
    }

    fn drive_poll(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        if self.poll.is_none() && self.poll_at_ms.is_some_and(|at| now_ms >= at) {
            let order = self.endpoints.order_for_poll(self.source.as_deref());
            self.poll = Some(Race::new(order, now_ms, POLL_TIMEOUT_MS));
            self.poll_at_ms = None;
        }
        let Some(race) = &mut self.poll else {
            return;
        };
        let mut exhausted = false;
        for step in race.advance(now_ms, &mut self.next_id) {
            match step {
                RaceStep::Start { id, address } => out.push(Output::Poll { id, address }),
                RaceStep::TimedOut { address, .. } => {
                    let reason = format!("no answer within {POLL_TIMEOUT_MS} ms");
                    self.endpoints
                        .rest_down(&address, &reason, FailureCause::Timeout);
                }
                RaceStep::Exhausted => exhausted = true,
            }
        }
        if exhausted {
            self.poll = None;
            self.poll_at_ms = match self.live() {
                Some(_) => None,
                None => Some(now_ms + POLL_INTERVAL_MS / 2),
            };
        }
    }

    /// Updates the connection state.
    fn settle(&mut self, now_ms: u64) {
        let fresh_frame = self.live().is_some_and(|live| now_ms < live.lost_at_ms());
        let polling = self.poll.is_some() || self.poll_at_ms.is_some();
        // During the feed's head start, answers to other requests do not cause Fallback Mode.
        let had_data = self.last_data_ms.is_some();
        let fresh_answer = now_ms < self.endpoints.rest_stale_at_ms();
        let state = if fresh_frame {
            LinkState::Connected
        } else if polling && had_data && fresh_answer {
            LinkState::Fallback
        } else {
            LinkState::Disconnected
        };
        if state != self.state {
            self.state = state;
            self.since_ms = now_ms;
        }
    }
}

/// Full jitter above a minimum, so that consoles do not all reconnect at once after an outage.
pub fn backoff_ms(rounds: u32, roll: f64) -> u64 {
    let [least, most] = [BACKOFF_MIN_MS, BACKOFF_MAX_MS].map(std::time::Duration::from_millis);
    let ceiling = ringmaster_shared::backoff::delay(least, most, rounds.saturating_add(1));
    let jitter = ceiling.saturating_sub(least).mul_f64(roll.clamp(0.0, 1.0));
    (least + jitter).as_millis() as u64
}
