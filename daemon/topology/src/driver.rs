//! The task that drives ring changes: polls progress, proposes the next step, catches up.
//!
//! Every node runs one. It wakes on gossip changes, on a new topology and on short timers. `transition`
//! chooses the next step, `register` commits it. Concurrent drivers cost extra Paxos rounds, never
//! safety.

pub(super) mod ballots;
mod recovery_task;
mod reporting;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use ringd_base::{failpoints::broken, list};
use ringd_gossip::{GossipHandle, Members};
use ringd_rpc::{
    frames::{MemberState, Request, Response},
    peers::{Class, PeerError, Peers},
};
use ringmaster_shared::{
    event::{Details, EventCode, Severity},
    id::{DirectoryId, Epoch, NodeId},
    member::{Lifecycle, MemberStatus, RingStamp},
    release,
    topology::{RingMember, Topology},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    TopologyHandle, directories, epoch_event,
    transition::{ChangePurpose, Decision, ObservedMember, Progress, Situation, decide},
};
use ballots::{BallotOutcome, Proposing};
use recovery_task::RecoveryTask;

pub(super) use reporting::no_majority;

/// For one request about topologies.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// For one progress request.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// Between progress polls, at first and after `POLL_SLOWLY_AFTER`.
const POLL_EVERY: Duration = Duration::from_millis(50);
const POLL_SLOWLY: Duration = Duration::from_millis(250);
const POLL_SLOWLY_AFTER: Duration = Duration::from_secs(3);
/// Between evaluations when nothing wakes the task.
const IDLE: Duration = Duration::from_secs(1);
/// After a failed attempt to fetch a later topology.
const CATCH_UP_AGAIN: Duration = Duration::from_millis(500);
/// Members asked for a later topology in one pass.
const CATCH_UP_TRIES: usize = 3;
/// A node that goes down before it was admitted is removed from the member list after this time. It can
/// still start later: its higher generation overrides the removal.
const UNADMITTED_EXPIRY: Duration = Duration::from_secs(3600);
/// A change without progress for this long is reported.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// Gossip and peer connections, as the driver uses them.
pub(super) trait Environment: Clone + Send + Sync + 'static {
    fn members(&self) -> Members;
    fn watch_members(&self) -> watch::Receiver<Members>;
    fn publish(&self, ring: RingStamp);
    /// Marks a member that is down as having left.
    fn mark_left(&self, node: &NodeId);
    /// The data directory of a member, if it was connected to.
    fn directory_of(&self, node: &NodeId) -> Option<DirectoryId>;
    /// One request to a member, answered or failed within `timeout`.
    fn call(
        &self,
        node: &NodeId,
        epoch: Epoch,
        request: Request,
        timeout: Duration,
    ) -> impl Future<Output = Result<Response, PeerError>> + Send;
}

/// Sends a request to each of `nodes`, and yields the answers as they arrive.
fn ask_each<A: Environment>(
    environment: &A,
    nodes: Vec<NodeId>,
    epoch: Epoch,
    request: &Request,
    timeout: Duration,
) -> FuturesUnordered<impl Future<Output = (NodeId, Result<Response, PeerError>)> + use<A>> {
    let ask = |id| {
        let (environment, request) = (environment.clone(), request.clone());
        async move {
            let answer = environment.call(&id, epoch, request, timeout).await;
            (id, answer)
        }
    };
    nodes.into_iter().map(ask).collect()
}

#[derive(Clone)]
pub(super) struct LiveCluster {
    pub gossip: GossipHandle,
    pub peers: Peers,
}

impl Environment for LiveCluster {
    fn members(&self) -> Members {
        self.gossip.members()
    }

    fn watch_members(&self) -> watch::Receiver<Members> {
        self.gossip.watch()
    }

    fn publish(&self, ring: RingStamp) {
        self.gossip.set_ring(ring);
    }

    fn mark_left(&self, node: &NodeId) {
        self.gossip.mark_left(node);
    }

    fn directory_of(&self, node: &NodeId) -> Option<DirectoryId> {
        self.peers.directory_of(node)
    }

    fn call(
        &self,
        node: &NodeId,
        epoch: Epoch,
        request: Request,
        timeout: Duration,
    ) -> impl Future<Output = Result<Response, PeerError>> + Send {
        self.peers
            .call(node, Class::Control, epoch, request, timeout)
    }
}

/// Address, zone, status, lifecycle; [`ObservedMember::since`] restarts when one of them changes.
type Observed = (String, String, MemberStatus, Lifecycle);

pub(super) struct Driver<A> {
    handle: TopologyHandle,
    environment: A,
    stop: CancellationToken,
    me: NodeId,
    observed: BTreeMap<NodeId, (Observed, Instant)>,
    /// The topology that was last published to gossip, and when.
    published: Option<Arc<Topology>>,
    stamp: RingStamp,
    epoch_since: Instant,
    /// When the change under way was first seen.
    change_since: Option<Instant>,
    /// Answers about the current epoch.
    progress: BTreeMap<NodeId, Progress>,
    catch_up_after: Instant,
    /// Messages already reported for the current epoch.
    reported: BTreeSet<String>,
    stall_reported: bool,
}

impl<A: Environment> Driver<A> {
    pub(super) fn new(handle: TopologyHandle, environment: A, stop: CancellationToken) -> Self {
        let now = Instant::now();
        Self {
            me: handle.inner.identity.node_id().clone(),
            handle,
            environment,
            stop,
            observed: BTreeMap::new(),
            published: None,
            stamp: RingStamp::default(),
            epoch_since: now,
            change_since: None,
            progress: BTreeMap::new(),
            catch_up_after: now,
            reported: BTreeSet::new(),
            stall_reported: false,
        }
    }

    pub(super) async fn run(mut self) {
        let stop = self.stop.clone();
        let recalling = RecoveryTask {
            handle: self.handle.clone(),
            environment: self.environment.clone(),
            stop: stop.clone(),
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = recalling.run() => {}
            () = self.drive() => {}
        }
    }

    async fn drive(&mut self) {
        let mut members = self.environment.watch_members();
        let mut topology = self.handle.watch();
        loop {
            members.mark_unchanged();
            topology.mark_unchanged();
            if self.handle.inner.identity.successor().is_some() {
                return; // the node is stopping
            }
            self.report_topology();
            self.catch_up().await;
            self.mark_gone_as_left();
            let pause = self.act().await;
            tokio::select! {
                changed = members.changed() => if changed.is_err() {
                    return; // gossip has ended: the node is shutting down
                },
                _ = topology.changed() => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Publishes a new topology to gossip and in the event log.
    fn report_topology(&mut self) {
        let Some(current) = self.handle.current() else {
            return;
        };
        if self
            .published
            .as_ref()
            .is_some_and(|s| s.epoch == current.epoch)
        {
            return;
        }
        let now = Instant::now();
        self.stamp = RingStamp {
            epoch: current.epoch,
            digest: current.digest(),
        };
        self.environment.publish(self.stamp);
        self.epoch_since = now;
        self.progress.clear();
        self.reported.clear();
        self.stall_reported = false;
        let took = self.change_since.map(|since| now - since);
        let events = &self.handle.inner.events;
        if let Some(first) = current.filling_epoch() {
            events.causes().begin_ring_change(first);
        }
        if let Some(event) = self
            .published
            .as_ref()
            .and_then(|s| epoch_event::describe_change(s, &current, took))
        {
            let severity = match event.details {
                Details::RingChangeAborted(_) => Severity::Warning,
                _ => Severity::Info,
            };
            let subject = event.subject.as_ref();
            events.report(&event.details, severity, subject, event.message);
        }
        if current.transition.is_none() {
            events.causes().end_ring_change();
        }
        self.change_since = current
            .transition
            .as_ref()
            .map(|_| self.change_since.unwrap_or(now));
        self.published = Some(current);
    }

    /// Fetches a later topology that gossip announces.
    async fn catch_up(&mut self) {
        let members = self.environment.members();
        // members marked dead are asked last, not skipped: gossip may be wrong
        let mut ahead: Vec<(bool, Epoch, &NodeId)> = members
            .iter()
            .map(|m| &m.state)
            .filter(|m| m.id != self.me && m.ring.epoch > self.stamp.epoch)
            .map(|m| (m.status.is_reachable(), m.ring.epoch, &m.id))
            .collect();
        self.compare_stamps(&members);
        if ahead.is_empty() || Instant::now() < self.catch_up_after {
            return;
        }
        ahead.sort_unstable();
        for (_, _, node) in ahead.iter().rev().take(CATCH_UP_TRIES) {
            let answer = self
                .environment
                .call(node, 0, Request::FetchTopology, CALL_TIMEOUT)
                .await;
            if let Ok(Response::Topology {
                topology: Some(topology),
            }) = answer
                && self.install(topology).await
            {
                return;
            }
        }
        self.catch_up_after = Instant::now() + CATCH_UP_AGAIN;
    }

    /// Two topologies of one epoch mean a bug or a copied data directory.
    fn compare_stamps(&mut self, members: &Members) {
        let (mine, me) = (self.stamp, self.me.clone());
        for m in members
            .iter()
            .filter(|m| m.state.id != me && mine.epoch > 0)
        {
            if m.state.ring.epoch != mine.epoch || m.state.ring.digest == mine.digest {
                continue;
            }
            let (id, epoch) = (&m.state.id, mine.epoch);
            let is_migrated = self.handle.inner.identity.is_migrated_epoch(epoch);
            if is_migrated && m.state.version != release::CURRENT {
                let message = format!(
                    "{id} runs {} and has not migrated its data directory; stop it, and start it with {}",
                    m.state.version,
                    release::CURRENT
                );
                self.report_once(message, EventCode::RingChangeStalled);
            } else {
                let message = format!(
                    "{id} has a different topology of epoch {epoch} than this node; \
                     stop it and compare the data directories"
                );
                self.report_once(message, EventCode::RingFork);
            }
        }
    }

    /// Marks members as left that cannot announce it themselves: those removed from the ring while they
    /// were down, and those that went down before they were admitted.
    fn mark_gone_as_left(&self) {
        let Some(topology) = self.published.as_ref().filter(|t| t.contains(&self.me)) else {
            return;
        };
        let members = self.environment.members();
        for m in members.iter().map(|m| &m.state) {
            let gone = is_gone(topology, m)
                && (!is_unadmitted(m) || self.has_expired(m) && is_up_to_date(topology, &members));
            if gone {
                self.environment.mark_left(&m.id);
            }
        }
    }

    fn has_expired(&self, member: &MemberState) -> bool {
        let observed = self.observed.get(&member.id);
        observed.is_some_and(|((_, _, status, _), since)| {
            *status == member.status && since.elapsed() >= UNADMITTED_EXPIRY
        })
    }

    /// Installs a committed topology and logs a refusal; returns whether it was newer.
    async fn install(&mut self, topology: Topology) -> bool {
        let newer = self.handle.install_or_warn(topology).await;
        self.report_topology();
        newer
    }

    /// Evaluates the cluster once and acts on it; returns the pause until the next evaluation.
    async fn act(&mut self) -> Duration {
        let Some(topology) = self.published.clone() else {
            return IDLE;
        };
        let sightings = self.observe(&topology);
        let mut decision = self.decide(&topology, &sightings);
        if let Decision::Await(whom) = decision {
            decision = self.poll(&topology, &sightings, whom).await;
        }
        match decision {
            Decision::Idle => match self.after_migration(&topology, &sightings) {
                Some(next) => self.propose(&topology, &next).await,
                None => IDLE,
            },
            Decision::Later(left) => left.min(IDLE),
            Decision::Await(whom) => {
                self.report_stall(&topology, &whom);
                if self.epoch_since.elapsed() < POLL_SLOWLY_AFTER {
                    POLL_EVERY
                } else {
                    POLL_SLOWLY
                }
            }
            Decision::Blocked(by) => {
                let message = format!(
                    "a join is blocked: {} would gain partitions, but does not answer",
                    list::with_commas(&by)
                );
                self.report_once(message, EventCode::RingChangeStalled);
                IDLE
            }
            Decision::Propose { next, purpose } => {
                if purpose == ChangePurpose::UpdateMembers && !self.reach_moved(&next).await {
                    return IDLE;
                }
                tracing::debug!(epoch = next.epoch, ?purpose, "proposing a topology");
                match purpose {
                    ChangePurpose::Abort => self.report_abort(&topology, &sightings),
                    ChangePurpose::Revert => self.report_revert(&topology),
                    _ => {}
                }
                self.propose(&topology, &next).await
            }
        }
    }

    /// Proposes `next` as the successor of `base`; returns the pause until the next evaluation. A
    /// competing proposal may be committed instead.
    async fn propose(&mut self, base: &Topology, next: &Topology) -> Duration {
        let mut next = next.clone();
        directories::complete(&mut next, |id| self.directory_of(id));
        let proposing = Proposing {
            handle: self.handle.clone(),
            environment: self.environment.clone(),
            stop: self.stop.clone(),
        };
        match proposing.decide(base, &next).await {
            BallotOutcome::Decided(_) => {
                self.report_topology();
                Duration::ZERO
            }
            BallotOutcome::Superseded(later) => {
                self.install(*later).await;
                Duration::ZERO
            }
            BallotOutcome::Unreachable(abstain) => {
                let why = no_majority(base, &abstain);
                let message = format!("the ring cannot change: {why}");
                self.report_once(message, EventCode::RingChangeStalled);
                IDLE
            }
            BallotOutcome::Contended => ballots::backoff(u32::MAX),
        }
    }

    /// Whether all members with a new address answer there. One that no other node reaches must not replace
    /// an address that worked.
    async fn reach_moved(&self, next: &Topology) -> bool {
        let epoch = next.epoch - 1;
        let before = self.published.as_ref();
        let has_moved = |m: &&RingMember| {
            let known = before.and_then(|ring| ring.member(&m.id));
            m.id != self.me && known.is_some_and(|known| known.address != m.address)
        };
        let moved = next.members.iter().filter(has_moved);
        let moved = moved.map(|m| m.id.clone()).collect();
        let question = Request::TopologyProgress { epoch };
        ask_each(&self.environment, moved, epoch, &question, CALL_TIMEOUT)
            .all(|(_, answer)| std::future::ready(answer.is_ok()))
            .await
    }

    /// The same ring with the next epoch, if a migration needs one: to list the data directories that formats 1 and 2
    /// lack, and to fence off a member that starts with an older release and the unmigrated topology.
    fn after_migration(&self, ring: &Topology, sightings: &[ObservedMember]) -> Option<Topology> {
        let is_up = |id: &NodeId| {
            let mut up = sightings.iter().filter(|s| s.status.is_reachable());
            up.any(|s| s.id == *id && s.lifecycle.replicates())
        };
        let can_list = |m: &RingMember| {
            let is_unlisted = !ring.directories.contains_key(&m.id);
            is_unlisted && is_up(&m.id) && self.directory_of(&m.id).is_some()
        };
        let is_due = self.handle.inner.identity.is_migrated_epoch(ring.epoch)
            || ring.members.iter().any(can_list);
        let can_commit = || {
            let voters = ring.voters().into_iter().filter(|id| is_up(id));
            ring.contains(&self.me) && voters.count() >= ring.voter_majority()
        };
        (is_due && ring.transition.is_none() && can_commit()).then(|| Topology {
            epoch: ring.epoch + 1,
            ..ring.clone()
        })
    }

    fn directory_of(&self, node: &NodeId) -> Option<DirectoryId> {
        if broken("directory-list") {
            return None;
        }
        if *node == self.me {
            return Some(self.handle.inner.identity.directory());
        }
        self.environment.directory_of(node)
    }

    fn decide(&self, topology: &Topology, sightings: &[ObservedMember]) -> Decision {
        decide(&self.situation(topology, sightings))
    }

    fn situation<'a>(
        &'a self,
        topology: &'a Topology,
        sightings: &'a [ObservedMember],
    ) -> Situation<'a> {
        Situation {
            me: &self.me,
            topology,
            sightings,
            progress: &self.progress,
            in_epoch: self.epoch_since.elapsed(),
        }
    }

    /// The members as gossip sees them, and how long each has been in that state.
    fn observe(&mut self, ring: &Topology) -> Vec<ObservedMember> {
        let now = Instant::now();
        let members = self.environment.members();
        let mut observed = BTreeMap::new();
        let mut sightings = Vec::with_capacity(members.len());
        // a seed of 0.10.0 admits nodes of 0.9.0, whose join could never finish
        let takes_part = |m: &MemberState| ring.contains(&m.id) || !release::is_too_old(&m.version);
        for m in members.iter().map(|m| &m.state).filter(|m| takes_part(m)) {
            let latest = (m.address.clone(), m.zone.clone(), m.status, m.lifecycle);
            let since = match self.observed.get(&m.id) {
                Some((earlier, since)) if *earlier == latest => *since,
                _ => now,
            };
            observed.insert(m.id.clone(), (latest, since));
            sightings.push(ObservedMember {
                id: m.id.clone(),
                address: m.address.clone(),
                zone: m.zone.clone(),
                status: m.status,
                lifecycle: m.lifecycle,
                since: now - since,
            });
        }
        self.observed = observed;
        sightings
    }

    /// Polls the members that a change waits for, until their answers lead to another decision.
    async fn poll(
        &mut self,
        topology: &Topology,
        sightings: &[ObservedMember],
        whom: BTreeSet<NodeId>,
    ) -> Decision {
        let epoch = topology.epoch;
        if whom.contains(&self.me) {
            let (settled, filled) = self.handle.progress(epoch);
            let mine = Progress { settled, filled };
            self.progress.insert(self.me.clone(), mine);
        }
        // includes members marked dead: gossip may be wrong
        let others = whom.into_iter().filter(|id| *id != self.me).collect();
        let question = Request::TopologyProgress { epoch };
        let mut asked = ask_each(&self.environment, others, epoch, &question, POLL_TIMEOUT);
        let mut decision = self.decide(topology, sightings);
        while matches!(decision, Decision::Await(_)) {
            let Some((id, answer)) = asked.next().await else {
                break;
            };
            match answer {
                Ok(Response::Progress {
                    settled_epoch: settled,
                    filled,
                }) => {
                    self.progress.insert(id, Progress { settled, filled });
                }
                Ok(Response::EpochBehind { topology }) => {
                    self.install(topology).await;
                    return Decision::Later(Duration::ZERO);
                }
                // polled again in the next round
                Ok(_) | Err(_) => {}
            }
            decision = self.decide(topology, sightings);
        }
        decision
    }
}

/// Whether `member` is down and not in the ring or in a change of it. One that reports a later epoch
/// does not count: that topology may have admitted it.
fn is_gone(topology: &Topology, member: &MemberState) -> bool {
    let down = matches!(member.status, MemberStatus::Dead | MemberStatus::Stopped);
    down && !topology.contains(&member.id) && member.ring.epoch <= topology.epoch
}

/// Whether it had not been admitted when it was last heard.
fn is_unadmitted(member: &MemberState) -> bool {
    matches!(member.lifecycle, Lifecycle::Joining | Lifecycle::Candidate)
}

/// Whether a majority of the members is reachable and none is at a later epoch. Otherwise a later
/// topology may have admitted a node that died before it could report so.
fn is_up_to_date(topology: &Topology, members: &Members) -> bool {
    let in_ring = members.iter().map(|m| &m.state);
    let in_ring = in_ring.filter(|m| m.status.is_reachable() && topology.contains(&m.id));
    let (mut reachable, mut later) = (0, false);
    for m in in_ring {
        reachable += 1;
        later |= m.ring.epoch > topology.epoch;
    }
    !later && 2 * reachable > topology.members.len()
}
