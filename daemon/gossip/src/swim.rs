//! The protocol: SWIM with Lifeguard, as one state machine without I/O, clock or randomness of its
//! own.
//!
//! Packets, member lists and the time go in. Packets to send, work over TCP and events come out
//! through [`Core::take_outputs`]. The same inputs and seed give the same outputs; the simulator
//! relies on that.
//!
//! Invariants: a member's (generation, incarnation) never decreases. A dead member returns only by
//! a claim with a higher one, which only the member itself can start. This node's own status stays
//! alive until [`Core::stop`], after which it sends its leave messages and then nothing.
//!
//! `driver.rs` owns sockets and encodings; `claim.rs` decides which claim wins.

mod awareness;
mod contacts;
mod failure_detector;
mod indirect_probes;
mod leave;
mod merge;
mod packets;
mod probe;
pub(super) mod probe_log;
mod push_pull;
mod push_pull_schedule;
mod seeds;
pub(super) mod suspicion;
mod tcp_fallback;
#[cfg(test)]
pub mod test_access;
mod udp;
mod views;

#[cfg(test)]
mod tests;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rand::{Rng, rngs::SmallRng};
use ringd_base::failpoints::broken;
use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    event::ForeignSender,
    id::{ClusterId, Generation, Incarnation, NodeId},
    member::{Freshness, Lifecycle, Load, MemberStatus, RingStamp},
};

use self::{
    awareness::Awareness, contacts::Contacts, indirect_probes::IndirectPings, probe::Probe,
    probe_log::ProbeLog, push_pull_schedule::Announcement, seeds::Seeds, suspicion::Suspicion,
    udp::Udp,
};
use super::{
    GossipConfig, HealthSign,
    claim::{self, Claim, Now},
    codec::{Brief, Packet},
    dissemination::{Dissemination, transmit_limit},
    members::{Member, MemberList},
    node_map::Slot,
    rejected::Rejections,
};

/// Size limit of the member list.
const MEMBERS_MAX: usize = 16_384;
/// How long the tombstone of a member that left is kept, so that old claims do not bring it back.
pub(super) const LEFT_KEPT_MS: u64 = 24 * 3600 * 1000;
const REAP_INTERVAL_MS: u64 = 60_000;
/// If the offset between wall clock and monotonic clock changes by more, the wall clock was set.
/// Less is drift.
const WALL_JUMP_MS: u64 = 1000;
/// Gap before a new node's second push/pull; it doubles up to the usual interval. Rumors sent while
/// the cluster was smaller may not have reached every node.
const FIRST_EXCHANGE_GAP_MS: u64 = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Dest {
    /// A member's `host:port`.
    Address(String),
    /// The source address of a received packet.
    Source(SocketAddr),
}

/// Work for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    Send {
        to: Dest,
        packet: Box<Packet>,
    },
    /// Ping over TCP; report an answer with [`Core::tcp_answered`], which ignores late ones.
    TcpProbe {
        seq: u32,
        node: NodeId,
        address: String,
        /// When to stop waiting for an answer.
        within_ms: u64,
    },
    /// Push/pull over TCP, starting with [`Core::begin_exchange`]. Report with
    /// [`Core::contact_answered`], or with [`Core::exchange_not_started`].
    Exchange {
        address: String,
    },
    Happened(MembershipEvent),
}

/// An event that an operator may want to know about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipEvent {
    Joined {
        id: NodeId,
        address: String,
    },
    Suspected {
        id: NodeId,
        by: NodeId,
        /// Longest time until it is marked dead.
        wait_ms: u64,
        /// Shortest time: when other nodes confirm the suspicion, or too few are left to do so.
        least_ms: u64,
    },
    Dead {
        id: NodeId,
        /// Nodes that got no answer from it.
        accusers: Vec<NodeId>,
        /// Time since this node last heard from it.
        silent_ms: u64,
    },
    Returned {
        id: NodeId,
        was: MemberStatus,
        after_ms: u64,
    },
    Restarted {
        id: NodeId,
        was: MemberStatus,
    },
    Stopped {
        id: NodeId,
    },
    Left {
        id: NodeId,
    },
    AddressChanged {
        id: NodeId,
        from: String,
        to: String,
    },
    SelfRefuted {
        by: NodeId,
        claimed: MemberStatus,
        incarnation: Incarnation,
    },
    UdpBlocked {
        id: NodeId,
        address: String,
    },
    /// No member answers over UDP; this many in a row answered only over TCP.
    OwnUdpBlocked {
        address: String,
        over_tcp: usize,
    },
    /// UDP works again: this node's own if there is no `id`.
    UdpOpen {
        id: Option<NodeId>,
        after_ms: u64,
    },
    /// A configured seed has not responded for a long time.
    SeedUnreachable {
        address: String,
        silent_ms: u64,
        error: Option<String>,
    },
    /// A seed that was reported unreachable is a reachable member again.
    SeedAnswers {
        address: String,
        after_ms: u64,
    },
    Foreign {
        /// Source of the packet, or the address that was contacted.
        source: ForeignSender,
        theirs: String,
    },
    /// Another process with this node's id and a later generation.
    Superseded {
        address: String,
        generation: Generation,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    Leaving { rounds_left: u32, next_ms: u64 },
    Silent,
}

/// When recurring work is due, in monotonic milliseconds.
struct Due {
    probe: u64,
    /// `None` while there are no rumors; the next one starts a round at once.
    gossip: Option<u64>,
    exchange: u64,
    reconnect: u64,
    /// Push/pull in place of blocked UDP.
    catch_up: u64,
    reap: u64,
}

pub struct Core {
    config: GossipConfig,
    cluster: ClusterId,
    local: Arc<MemberState>,
    /// When this node started, or when it stopped.
    status_since: Now,
    /// Wall clock minus monotonic clock, for displayed timestamps. Updated only when the wall clock
    /// jumps, so that a timestamp does not change once it was reported.
    wall_offset_ms: u64,
    members: MemberList,
    rumors: Dissemination,
    rng: SmallRng,
    phase: Phase,
    due: Due,
    /// Members in the order they are probed; unreachable ones are dropped at their turn.
    rotation: Vec<Slot>,
    cursor: usize,
    /// Probed next, before the rotation continues.
    probe_again: Option<NodeId>,
    /// Extra probes left in this round of the rotation, so that other members do not wait too long.
    again_left: usize,
    probes: Vec<Probe>,
    relays: IndirectPings,
    health: Awareness,
    /// Results of this node's latest probes.
    log: ProbeLog,
    /// Confirmations that shortened a suspicion.
    confirmed: u64,
    next_seq: u32,
    contacts: Contacts,
    seeds: Seeds,
    udp: Udp,
    introduced: bool,
    announcement: Announcement,
    /// Gap to the next push/pull while this node is new; doubles up to the interval.
    exchange_gap_ms: u64,
    superseded_by: Option<Generation>,
    rejected: Rejections,
    /// When this node may next take a later generation to refute a claim at the highest
    /// incarnation.
    next_generation_ms: u64,
    /// The last generation leased to this process: later starts begin above it, whatever their
    /// clock.
    leased_to: Generation,
    next_foreign_report_ms: u64,
    next_reject_answer_ms: u64,
    next_stranger_answer_ms: u64,
    revision: u64,
    /// The latest time passed in.
    last_ms: u64,
    out: Vec<Output>,
    /// Extra probes made so far.
    #[cfg(test)]
    probed_again: u64,
}

/// What the sender of a packet has to learn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Wants {
    /// This node's claim about the sender beats the sender's own.
    news_of_itself: bool,
    /// The sender is unknown in this generation and incarnation, and is asked for its full state.
    to_be_asked: bool,
    /// The sender asked for this node's full state.
    intro: bool,
}

/// Whether a sender's state matches the head of its packet. No node calls itself suspected or dead.
fn is_honest(intro: &MemberState, from: &Brief) -> bool {
    intro.id == from.id
        && claim::freshness(intro) == from.freshness()
        && !matches!(intro.status, MemberStatus::Suspected | MemberStatus::Dead)
}

impl Core {
    /// `contacts` are the seeds, retried until they answer. See also [`Self::remember`].
    pub fn new(
        config: GossipConfig,
        cluster: ClusterId,
        local: MemberState,
        contacts: impl IntoIterator<Item = String>,
        mut rng: SmallRng,
        now: Now,
    ) -> Self {
        let local = Arc::new(claim::clip(local));
        let leased_to = local
            .generation
            .saturating_add(ringd_base::identity::GENERATIONS_LEASED);
        let spread = |rng: &mut SmallRng, ms: u64| now.ms + rng.random_range(0..=ms.max(1));
        let due = Due {
            probe: spread(&mut rng, ms(config.probe_interval)),
            gossip: Some(spread(&mut rng, ms(config.gossip_interval))),
            exchange: now.ms,
            reconnect: now.ms + ms(config.reconnect_interval) / 5,
            catch_up: now.ms,
            reap: now.ms + REAP_INTERVAL_MS,
        };
        let next_seq = rng.random();
        let addresses: Vec<String> = contacts.into_iter().collect();
        let seeds = Seeds::new(now, &addresses, &local.address);
        let mut contacts = Contacts::default();
        contacts.add(addresses, true, &local.address);
        let health = Awareness::new(&config);
        let mut core = Self {
            config,
            cluster,
            local,
            status_since: now,
            wall_offset_ms: now.unix_ms.saturating_sub(now.ms),
            members: MemberList::default(),
            rumors: Dissemination::default(),
            rng,
            phase: Phase::Running,
            due,
            rotation: Vec::new(),
            cursor: 0,
            probe_again: None,
            again_left: 0,
            probes: Vec::new(),
            relays: IndirectPings::default(),
            health,
            log: ProbeLog::default(),
            confirmed: 0,
            next_seq,
            contacts,
            seeds,
            udp: Udp::default(),
            introduced: false,
            announcement: Announcement::Waits,
            exchange_gap_ms: FIRST_EXCHANGE_GAP_MS,
            superseded_by: None,
            rejected: Rejections::default(),
            next_generation_ms: 0,
            leased_to,
            next_foreign_report_ms: 0,
            next_reject_answer_ms: 0,
            next_stranger_answer_ms: 0,
            revision: 0,
            last_ms: now.ms,
            out: Vec::new(),
            #[cfg(test)]
            probed_again: 0,
        };
        core.spread_self();
        core
    }

    // ---- time -------------------------------------------------------------------------------

    /// When [`Self::tick`] is next wanted, monotonic milliseconds.
    pub fn next_wake(&self) -> u64 {
        match self.phase {
            Phase::Silent => u64::MAX,
            Phase::Leaving { next_ms, .. } => next_ms,
            Phase::Running => {
                let ends = self.members.next_suspicion_end_ms().unwrap_or(u64::MAX);
                // rumors start a round at once if none is scheduled
                let news = self.due.gossip.is_none() && !self.rumors.is_empty();
                let news = news || self.has_to_announce();
                let news = if news { self.last_ms } else { u64::MAX };
                let catch_up = if self.needs_tcp_fallback() {
                    self.due.catch_up
                } else {
                    u64::MAX
                };
                self.next_round_ms().min(ends).min(news).min(catch_up)
            }
        }
    }

    /// When the next purely periodic work is due; [`Self::tick`] measures by it how late this node
    /// is. Suspicions (a confirmation may move their end), rumors and push/pull in place of UDP are
    /// left out: they can come up with a due time in the past.
    fn next_round_ms(&self) -> u64 {
        let due = &self.due;
        [due.probe, due.exchange, due.reconnect, due.reap]
            .into_iter()
            .chain(due.gossip)
            .chain(self.probes.iter().map(Probe::next_step_ms))
            .chain(self.relays.next_nack_ms())
            .min()
            .unwrap_or(u64::MAX)
    }

    pub fn tick(&mut self, now: Now) {
        match self.phase {
            Phase::Silent => return,
            Phase::Leaving { .. } => return self.send_leave_messages(now),
            Phase::Running => {}
        }
        self.last_ms = now.ms;
        if self.has_to_announce() {
            self.announce_self();
        }
        if self.due.gossip.is_none() && !self.rumors.is_empty() {
            self.due.gossip = Some(now.ms);
        }
        let offset = now.unix_ms.saturating_sub(now.ms);
        if offset.abs_diff(self.wall_offset_ms) > WALL_JUMP_MS {
            self.wall_offset_ms = offset;
        }
        let late = now.ms.saturating_sub(self.next_round_ms());
        if late > ms(self.config.probe_timeout) {
            self.extend_deadlines(now, late);
        }
        self.send_nacks(now);
        self.advance_probes(now);
        self.expire_suspicions(now);
        if now.ms >= self.due.probe {
            self.start_probe(now);
        }
        if let Some(due) = self.due.gossip.filter(|due| now.ms >= *due) {
            self.gossip();
            let next = next_due(due, ms(self.config.gossip_interval), now);
            self.due.gossip = (!self.rumors.is_empty()).then_some(next);
        }
        self.exchange_when_due(now);
        if now.ms >= self.due.reap {
            self.due.reap = now.ms + REAP_INTERVAL_MS;
            self.reap(now);
        }
    }

    /// This node itself was stalled (paused or starved). Members that did not answer meanwhile are
    /// not to blame, and their answers may still wait in the socket, so all deadlines move by the
    /// delay. Nothing is cancelled: a node that is always late would never detect a failure.
    fn extend_deadlines(&mut self, now: Now, late_ms: u64) {
        let patience = ms(self.config.probe_timeout);
        for probe in &mut self.probes {
            probe.postpone(now.ms, late_ms, patience);
        }
        self.due.probe = self.due.probe.saturating_add(late_ms);
        self.members.extend_suspicions(now, late_ms);
        self.health.worsen(HealthSign::Stalled, 1);
    }

    fn reap(&mut self, now: Now) {
        let forgotten: Vec<NodeId> = self
            .members
            .iter()
            .filter(|m| {
                let status = m.state.status;
                let long = now.ms.saturating_sub(m.status_since_ms) > LEFT_KEPT_MS;
                status == MemberStatus::Left && long
                    || status == MemberStatus::Dead && broken("reap-left-only")
            })
            .map(|m| m.state.id.clone())
            .collect();
        for id in forgotten {
            self.members.remove(&id);
        }
    }

    /// The probe interval of a healthy node.
    fn probe_interval_ms(&self) -> u64 {
        ms(self.config.probe_interval).max(1)
    }

    /// A suspicion of the member that begins now.
    fn suspicion_of(&self, id: &NodeId, now: Now) -> Suspicion {
        let reachable = self.members.reachable_count() + 1;
        let others = self.members.able_to_confirm(id);
        Suspicion::begin(&self.config, reachable, others, now)
    }

    /// Up to `k` random reachable members, with their addresses.
    fn pick_members(&mut self, k: usize, fits: impl Fn(&Member) -> bool) -> Vec<(NodeId, String)> {
        let picked = self.members.pick_reachable(&mut self.rng, k, fits);
        let with_address = |m: &Member| (m.state.id.clone(), m.state.address.clone());
        picked.into_iter().map(with_address).collect()
    }

    fn transmit_limit(&self) -> u32 {
        transmit_limit(
            self.config.retransmit_mult,
            self.members.reachable_count() + 1,
        )
    }

    // ---- this node --------------------------------------------------------------------------

    /// Updates this node's own state. A new lifecycle or ring raises the incarnation and is spread;
    /// load only travels in packets that are sent anyway.
    pub fn set_local(&mut self, lifecycle: Lifecycle, ring: RingStamp, load: Load) {
        let local = Arc::make_mut(&mut self.local);
        local.load = load;
        let news = local.lifecycle != lifecycle || local.ring != ring;
        if self.phase == Phase::Running && news {
            local.lifecycle = lifecycle;
            local.ring = ring;
            self.raise_freshness();
            self.spread_self();
        }
    }

    /// The lowest freshness above `held` that this node may take. `None` if a later start could
    /// take the same generation: it is beyond the leased ones, and the clock has not reached it.
    fn own_freshness_above(&self, held: Freshness) -> Option<Freshness> {
        let next = claim::next_above(held);
        let unix_ms = self.last_ms.saturating_add(self.wall_offset_ms);
        let may = next.0 == self.local.generation || next.0 <= self.leased_to.max(unix_ms);
        may.then_some(next)
    }

    /// Raises this node's own freshness, if it may.
    fn raise_freshness(&mut self) {
        if let Some(next) = self.own_freshness_above(claim::freshness(&self.local)) {
            let local = Arc::make_mut(&mut self.local);
            (local.generation, local.incarnation) = next;
        }
    }

    /// Spreads this node's own state after a change.
    fn spread_self(&mut self) {
        self.revision += 1;
        self.rumors.enqueue_own(Claim {
            state: Arc::clone(&self.local),
            from: self.local.id.clone(),
        });
    }

    /// Records every change of the list for [`Self::take_mutations`].
    #[cfg(test)]
    pub fn record_mutations(&mut self) {
        self.members.record();
    }

    #[cfg(test)]
    pub fn take_mutations(&mut self) -> Vec<super::members::Mutation> {
        self.members.take_recorded()
    }

    pub fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.out)
    }

    fn happened(&mut self, event: MembershipEvent) {
        self.out.push(Output::Happened(event));
    }
}

/// `mult * max(1, log10 n) * probe interval`, for `n` reachable members: the timeout of a fully
/// confirmed suspicion.
pub fn suspicion_timeout(config: &GossipConfig, n: usize) -> Duration {
    let scale = (n.max(1) as f64).log10().max(1.0);
    let base = config.probe_interval.saturating_mul(config.suspicion_mult);
    Duration::try_from_secs_f64(base.as_secs_f64() * scale).unwrap_or(base)
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The next time of recurring work; missed rounds are skipped.
fn next_due(due_ms: u64, interval_ms: u64, now: Now) -> u64 {
    let next = due_ms + interval_ms.max(1);
    if next > now.ms {
        next
    } else {
        now.ms + interval_ms.max(1)
    }
}
