//! The task that runs the core: UDP socket, name lookups, TCP calls, commands and published state.
//!
//! The loop never waits for a peer. Packets that do not fit the socket's buffer are dropped, as
//! gossip repeats itself. Lookups and TCP calls run as background jobs in bounded numbers.

mod datagrams;
mod exchanges;
mod leaving;
mod watches;

use std::{collections::HashSet, net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use ringd_base::events::Events;
use ringd_rpc::{frames::MemberState, peers::PeerError};
use ringmaster_shared::{
    api::membership::{GossipQueues, GossipStatus, GossipTraffic, Rumor},
    id::{ClusterId, Generation, NodeId},
    member::{Lifecycle, Load, MemberStatus, RingStamp},
};
use tokio::{
    net::UdpSocket,
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use self::{exchanges::OutgoingExchange, leaving::LeaveAcks, watches::Watches};
use super::{
    GossipNotice, Members,
    addresses::{self, Addresses},
    claim::Now,
    codec::Body,
    encryption::warnings::WarningLimiter,
    exchange::{Exchange, Reply, Served},
    report::Reporter,
    stats::{self, GossipStats},
    wire::MessageCodec,
};
use crate::swim::{Core, MembershipEvent, Output};

/// Length of the command queue.
pub const COMMANDS_MAX: usize = 256;
/// Background jobs: lookups, TCP probes, push/pull exchanges.
const JOBS_MAX: usize = 64;
/// Packets read before the loop handles anything else.
const PACKETS_AT_ONCE: usize = 64;
/// Longest time until the loop wakes.
const TIMER_MS_MAX: u64 = 24 * 3600 * 1000;
/// Shortest time between two warnings about unreadable packets and failed lookups.
const LOG_GAP_MS: u64 = 60_000;

/// Commands of the handle to the task.
pub enum Command {
    /// A request of a push/pull exchange that another node started.
    Serve {
        from: NodeId,
        message: Vec<u8>,
        reply: oneshot::Sender<Served>,
    },
    /// A join request.
    Admit {
        member: MemberState,
        reply: oneshot::Sender<Vec<MemberState>>,
    },
    Contact {
        address: String,
        reply: oneshot::Sender<Result<NodeId, PeerError>>,
    },
    /// Announces that this node stops or leaves, then sends nothing more.
    Announce {
        last: MemberStatus,
        reply: oneshot::Sender<()>,
    },
    MarkLeft {
        node: NodeId,
    },
    /// Takes a generation above that of another process with this node's ID.
    Outrank {
        generation: Generation,
    },
    /// A node of another cluster was refused.
    ForeignNode {
        who: NodeId,
        theirs: String,
    },
}

/// The mutable part of the state that this node announces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalState {
    pub lifecycle: Lifecycle,
    pub ring: RingStamp,
    pub load: Load,
}

/// State that the handle reads without asking the task.
pub struct Published {
    pub members: watch::Sender<Members>,
    pub notices: watch::Sender<Option<GossipNotice>>,
    pub report: watch::Sender<Arc<Report>>,
    /// The last seed or member address at which a node of another cluster answered.
    pub foreign: watch::Sender<Option<String>>,
    pub traffic: Mutex<GossipTraffic>,
}

pub struct Report {
    pub status: GossipStatus,
    pub rumors: Vec<Rumor>,
}

/// The result of a background job.
enum Done<V> {
    LookedUp {
        address: String,
        found: Vec<SocketAddr>,
    },
    Probed {
        seq: u32,
        node: NodeId,
        address: String,
        answer: Result<NodeId, PeerError>,
    },
    Said {
        conversation: Box<OutgoingExchange>,
        said: Result<Reply<V>, PeerError>,
    },
}

pub struct Driver<E> {
    pub core: Core,
    pub wire: MessageCodec,
    pub clock: Clock,
    pub cluster: ClusterId,
    pub socket: UdpSocket,
    pub exchange: E,
    pub events: Events,
    pub published: Arc<Published>,
    pub local: watch::Receiver<LocalState>,
    pub commands: mpsc::Receiver<Command>,
    pub stop: CancellationToken,
    /// Round trips of pings, seconds.
    pub round_trips: Histogram,
}

/// Monotonic time since the start of the engine, and the wall clock.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    started: Instant,
    /// The time at the start or later, if the wall clock is behind.
    least_unix_ms: u64,
}

impl Clock {
    /// `generation` is that of this process, which began at that time or later. With a clock that is years
    /// behind, the node would otherwise refuse all others as being far ahead.
    pub fn start(generation: Generation) -> Self {
        Self {
            started: Instant::now(),
            least_unix_ms: generation,
        }
    }

    pub fn now(self) -> Now {
        let ms = self.started.elapsed().as_millis() as u64;
        Now {
            ms,
            unix_ms: ringd_base::time::unix_ms().max(self.least_unix_ms.saturating_add(ms)),
        }
    }

    /// Microseconds since the start.
    fn us(self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// `ms` after the start, but at most a day from now: an unused timer is set to `u64::MAX`.
    fn instant(self, ms: u64) -> Instant {
        let latest = self.now().ms.saturating_add(TIMER_MS_MAX);
        self.started + Duration::from_millis(ms.min(latest))
    }
}

/// State of the loop.
struct LoopState<E: Exchange> {
    addresses: Addresses,
    jobs: JoinSet<Done<E::Visit>>,
    /// Addresses with which this node has started an exchange that is still running.
    exchanging: HashSet<String>,
    watches: Watches,
    announcement: Option<oneshot::Sender<()>>,
    leave_acks: LeaveAcks,
    seen_revision: u64,
    publish_after_ms: u64,
    dirty: bool,
    next_log_ms: u64,
    next_hello_ms: u64,
    complaints: WarningLimiter,
    receive_errors: u32,
    stats: GossipStats,
    reporter: Reporter,
}

impl<E: Exchange> Driver<E> {
    /// Runs until the stop token is cancelled or all handles are dropped.
    pub async fn run(mut self) {
        let mut state = LoopState {
            addresses: Addresses::new(self.socket.local_addr().ok()),
            jobs: JoinSet::new(),
            exchanging: HashSet::new(),
            watches: Watches::new(),
            announcement: None,
            leave_acks: LeaveAcks::default(),
            seen_revision: self.core.revision(),
            publish_after_ms: 0,
            dirty: true,
            next_log_ms: 0,
            next_hello_ms: 0,
            complaints: WarningLimiter::default(),
            receive_errors: 0,
            stats: GossipStats::default(),
            reporter: Reporter::new(self.events.clone(), self.cluster.clone()),
        };
        // one byte more than the limit, to detect longer datagrams
        let mut buffer = vec![0; self.wire.datagram_bytes_max() + 1];
        loop {
            let wake = self.wake_ms(&state);
            let mut ready = Ok(());
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                changed = self.local.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    self.take_local();
                }
                command = self.commands.recv() => match command {
                    Some(command) => self.execute(&mut state, command),
                    None => break,
                },
                Some(done) = state.jobs.join_next(), if !state.jobs.is_empty() => {
                    if let Ok(done) = done {
                        self.finish(&mut state, done);
                    }
                }
                Some(id) = state.watches.closed() => {
                    self.core.port_closed(self.clock.now(), &id);
                }
                socket = self.socket.readable() => ready = socket,
                () = tokio::time::sleep_until(self.clock.instant(wake)) => {}
            }
            // always, so that a flood of commands cannot hold up packets and job results
            self.receive(&mut state, &mut buffer, ready).await;
            // all answers that came in time, before the timers run
            for _ in 0..JOBS_MAX {
                match state.jobs.try_join_next() {
                    Some(Ok(done)) => self.finish(&mut state, done),
                    Some(Err(_)) => {}
                    None => break,
                }
            }
            state.dirty = true;
            let now = self.clock.now();
            // always, so that a flood of packets cannot hold up the probes
            if now.ms >= self.core.next_wake() {
                self.core.tick(now);
            }
            self.flush(&mut state);
            self.report_health(&mut state);
            self.publish(&mut state, false);
            self.finish_announcement(&mut state);
        }
        self.publish(&mut state, true);
    }

    fn wake_ms(&self, state: &LoopState<E>) -> u64 {
        let core = self.core.next_wake();
        if state.dirty {
            core.min(state.publish_after_ms)
        } else {
            core
        }
    }

    fn take_local(&mut self) {
        let local = *self.local.borrow_and_update();
        self.core.set_local(local.lifecycle, local.ring, local.load);
    }

    // ---- outputs of the core ----------------------------------------------------------------

    /// Logs at most once in [`LOG_GAP_MS`]; the counters include the rest.
    fn log(&self, state: &mut LoopState<E>, line: impl FnOnce() -> String) {
        let now = self.clock.now().ms;
        if now >= state.next_log_ms {
            state.next_log_ms = now + LOG_GAP_MS;
            tracing::warn!("{}", line());
        }
    }

    fn flush(&mut self, state: &mut LoopState<E>) {
        for output in self.core.take_outputs() {
            match output {
                Output::Send { to, packet } => {
                    if let Body::Ping { seq } = packet.body {
                        state.stats.ping_sent(seq, self.clock.us());
                    }
                    self.send(state, to, &packet);
                }
                Output::TcpProbe {
                    seq,
                    node,
                    address,
                    within_ms,
                } => {
                    let within = Duration::from_millis(within_ms);
                    self.probe_by_tcp(state, (seq, node), address, within);
                }
                Output::Exchange { address } => self.start_exchange(state, address, None),
                Output::Happened(event) => {
                    if let MembershipEvent::Returned { id, .. }
                    | MembershipEvent::Restarted { id, .. } = &event
                        && let Some(address) = self.core.address_of(id)
                    {
                        refresh(state, address);
                    }
                    self.publish_notice(&event);
                    state.stats.happened(&event);
                    state.reporter.report(self.clock.now().ms, &event);
                }
            }
        }
    }

    fn publish_notice(&self, event: &MembershipEvent) {
        if let MembershipEvent::Superseded {
            address,
            generation,
        } = event
        {
            self.published
                .notices
                .send_replace(Some(GossipNotice::Superseded {
                    address: address.clone(),
                    generation: *generation,
                }));
        }
    }

    // ---- background jobs --------------------------------------------------------------------

    fn probe_by_tcp(
        &self,
        state: &mut LoopState<E>,
        (seq, node): (u32, NodeId),
        address: String,
        within: Duration,
    ) {
        refresh(state, &address);
        if state.jobs.len() >= JOBS_MAX {
            return;
        }
        let exchange = self.exchange.clone();
        state.jobs.spawn(async move {
            let answer = exchange.ping(&address, within).await;
            Done::Probed {
                seq,
                node,
                address,
                answer,
            }
        });
    }

    fn finish(&mut self, state: &mut LoopState<E>, done: Done<E::Visit>) {
        let now = self.clock.now();
        match done {
            Done::LookedUp { address, found } => {
                if found.is_empty() {
                    self.log(state, || format!("cannot resolve {address}; retrying"));
                }
                let known = state.addresses.resolved(&address, &found, now.ms);
                if let Some((to, packets)) = known {
                    for bytes in packets {
                        self.send_bytes(to, &bytes);
                    }
                }
            }
            Done::Probed {
                seq,
                node,
                address,
                answer,
            } => match answer {
                Ok(by) if by == node => self.core.tcp_answered(now, seq),
                Ok(by) => tracing::debug!(%address, wanted = %node, found = %by, "another node"),
                Err(PeerError::Refused { .. }) => self.core.tcp_refused(now, seq),
                Err(error) => tracing::debug!(%error, "fallback probe failed"),
            },
            Done::Said { conversation, said } => self.go_on(state, *conversation, said),
        }
    }

    // ---- commands ---------------------------------------------------------------------------

    fn execute(&mut self, state: &mut LoopState<E>, command: Command) {
        let now = self.clock.now();
        match command {
            Command::Serve {
                from,
                message,
                reply,
            } => {
                let served = self.serve(state, &from, &message);
                self.publish_change(state);
                let _ = reply.send(served);
            }
            Command::Admit { member, reply } => {
                let from = member.id.clone();
                self.core.merge(now, &from, vec![Arc::new(member)]);
                self.publish_change(state);
                let known = self.core.states().into_iter();
                let _ = reply.send(known.map(Arc::unwrap_or_clone).collect());
            }
            Command::Contact { address, reply } => {
                self.start_exchange(state, address, Some(reply));
            }
            Command::Announce { last, reply } => {
                self.take_local();
                state.announcement = Some(reply);
                self.core.stop(now, last);
            }
            Command::MarkLeft { node } => self.core.mark_left(now, &node),
            Command::Outrank { generation } => {
                self.core.outrank(generation);
                self.publish_change(state);
            }
            Command::ForeignNode { who, theirs } => self.core.caller_is_foreign(now, who, theirs),
        }
    }

    fn finish_announcement(&mut self, state: &mut LoopState<E>) {
        if state.announcement.is_none() {
            return;
        }
        let is_silent = self.core.is_silent();
        // packets of the first round may still wait for the lookup of a name
        let are_sent = is_silent || state.addresses.waiting() == 0;
        let over = are_sent && state.leave_acks.suffice(is_silent);
        if let Some(reply) = state.announcement.take_if(|_| over) {
            self.publish(state, true);
            let _ = reply.send(());
        }
    }

    // ---- published state --------------------------------------------------------------------

    /// Publishes changes. In a large cluster this is delayed, as copying the list for each packet
    /// would cost too much.
    fn publish(&mut self, state: &mut LoopState<E>, at_once: bool) {
        let now = self.clock.now();
        if !at_once && (!state.dirty || now.ms < state.publish_after_ms) {
            return;
        }
        state.dirty = false;
        state.publish_after_ms = now.ms + self.core.others() as u64 / 8;
        let revision = self.core.revision();
        let changed = std::mem::replace(&mut state.seen_revision, revision) != revision;
        let watched = self.core.members_to_watch();
        state.watches.set(watched, &self.exchange);
        let views = Arc::new(self.core.views(now));
        // replaces the value in any case, but wakes watchers only after a change
        self.published.members.send_if_modified(|members| {
            *members = views;
            changed
        });
        let report = self.report(state, now);
        self.published.report.send_replace(Arc::new(report));
    }

    /// Publishes a change at once, so that the caller sees it when the reply arrives. Without a
    /// change the list is not copied.
    fn publish_change(&mut self, state: &mut LoopState<E>) {
        if self.core.revision() != state.seen_revision {
            self.publish(state, true);
        }
    }

    fn report(&self, state: &LoopState<E>, now: Now) -> Report {
        let queues = GossipQueues {
            waiting_for_names: state.addresses.waiting(),
            exchanges: state.exchanging.len(),
            jobs: state.jobs.len().saturating_sub(state.exchanging.len()),
            commands: self.commands.len(),
            ..GossipQueues::default()
        };
        let queue_depth = state.jobs.len() + queues.commands + queues.waiting_for_names;
        let mut status = self.core.status(queue_depth);
        status.queues = queues;
        status.counts = state.stats.counts();
        let since = now.ms.saturating_sub(stats::WINDOW_MS);
        let ended = self.core.probe_log().since(since);
        status.probes = state.stats.figures(now.ms, ended);
        self.core.complete_status(now, &mut status);
        let rumors = self.core.rumors();
        Report { status, rumors }
    }

    /// Reports changes of this node's health and events that were held back.
    fn report_health(&self, state: &mut LoopState<E>) {
        let now = self.clock.now();
        let view = self.core.health();
        if let Some(news) = state.stats.health(now.ms, view.score) {
            state.reporter.health(now.ms, news, &view);
        }
        state.reporter.report_suppressed(now.ms);
    }
}

/// A container that is created again keeps its name and gets another IP address. TCP looks the name up for each
/// connection, so packets to the cached address would look like blocked UDP.
fn refresh<E: Exchange>(state: &mut LoopState<E>, address: &str) {
    if state.addresses.refresh(address) {
        look_up(state, address.to_owned());
    }
}

fn look_up<E: Exchange>(state: &mut LoopState<E>, address: String) {
    if state.jobs.len() >= JOBS_MAX {
        return state.addresses.not_started(&address);
    }
    state.jobs.spawn(async move {
        let found = addresses::look_up(&address).await;
        Done::LookedUp { address, found }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 32 bits hold the milliseconds of 49.7 days.
    #[test]
    fn timers_are_exact_however_long_the_engine_runs() {
        for days in [0, 49, 50, 3000] {
            let uptime = Duration::from_secs(days * 24 * 3600);
            let start = Instant::now().checked_sub(uptime).expect("there is time");
            let clock = Clock {
                started: start,
                least_unix_ms: 0,
            };
            for ahead in [0, 1, 5_000, 3_600_000] {
                let at = clock.now().ms + ahead;
                let exactly = start + Duration::from_millis(at);
                assert_eq!(clock.instant(at), exactly, "{days} days, {ahead} ms");
            }
            assert!(clock.instant(u64::MAX) > Instant::now() + Duration::from_secs(3600));
        }
    }
}
