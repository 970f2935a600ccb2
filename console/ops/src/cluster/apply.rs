//! Applies received data to [`Cluster`]: it replaces or confirms values.

use jiff::Timestamp;
use ringmaster_shared::{
    api::{
        health::REPLICA_LATE_US,
        membership::{MemberInfo, MembersResponse},
        ring::{ClusterResponse, RingResponse, topology_from_response},
    },
    feed::{Frame, FrameBody, HEARTBEAT_MS},
    id::{ClusterId, NodeId},
    member::MemberStatus,
};

use super::{
    Cluster, Known, NodeError, NodeRecord, NodeReport, ROUND_INTERVAL_MS, Report,
    SIZES_INTERVAL_MS, TOP_INTERVAL_MS, messages,
    target::same_address,
    trouble::{median, push},
};

/// Maximum length of [`Cluster::unidentified`].
const NAMELESS_MAX: usize = 64;

/// Between two requests for new log lines.
const LOG_INTERVAL_MS: u64 = 1_000;

/// When something arrived: this console's monotonic clock, and its wall clock.
#[derive(Debug, Clone, Copy)]
pub struct Arrival {
    pub now_ms: u64,
    pub utc: Timestamp,
}

impl Cluster {
    pub fn apply(&mut self, report: Report, at: Arrival) {
        match report {
            Report::Frame(frame) => self.absorb_frame(*frame, at),
            Report::ClusterState {
                picture,
                interval_ms,
            } => {
                let known = Stamp::new(at, interval_ms).stamped_s(picture.status.timestamp);
                self.status = Some(known.of(picture.status));
                self.set_members(picture.members, known);
                self.set_ring(picture.ring, known);
                self.derive_members();
            }
            Report::Ring(ring) => {
                let interval = self.ring.as_ref().map_or(HEARTBEAT_MS, |r| r.interval_ms);
                self.set_ring(*ring, Stamp::new(at, interval));
                self.derive_members();
            }
            Report::Observations {
                observations,
                interval_ms,
            } => self.observations = Some(Stamp::new(at, interval_ms).of(*observations)),
            Report::Figures {
                mut figures,
                interval_ms,
            } => {
                self.add_seconds(&mut figures, at);
                self.relayed_figures = Some(Stamp::new(at, interval_ms).of(*figures));
            }
            Report::Top(top) => self.top = Some(Stamp::new(at, TOP_INTERVAL_MS).of(*top)),
            Report::Sizes(sizes) => self.sizes = Some(Stamp::new(at, SIZES_INTERVAL_MS).of(*sizes)),
            Report::Locks(locks) => self.locks = Some(Stamp::new(at, SIZES_INTERVAL_MS).of(locks)),
            Report::SideUsage(id, usage) => {
                self.side_usage
                    .retain(|_, known| !known.is_stale(at.now_ms));
                self.side_usage
                    .insert(id, Stamp::new(at, TOP_INTERVAL_MS).of(usage));
            }
            Report::Events(events) => self.add_events(events),
            Report::History(history) => self.add_history(&history, at),
            Report::Log(node, answer) => {
                let log = self.logs.entry(node.clone()).or_default();
                match answer {
                    Ok(answer) if answer.node_id != node => {
                        log.problem = Some(format!("{} answers at its address", answer.node_id));
                    }
                    Ok(answer) => {
                        let process = Stamp::new(at, LOG_INTERVAL_MS).of(answer.generation);
                        log.add(answer, process);
                    }
                    Err(why) => log.problem = Some(why),
                }
            }
            Report::Node(report) => self.absorb_node(*report, at),
        }
        self.remember_restart(at.now_ms);
    }

    /// Applies one round of answers: the view of one node, and the status of each.
    pub(crate) fn apply_round(
        &mut self,
        view: Option<&ClusterResponse>,
        nodes: impl IntoIterator<Item = NodeReport>,
        at: Arrival,
    ) {
        if let Some(view) = view {
            let report = Report::ClusterState {
                picture: Box::new(view.clone()),
                interval_ms: ROUND_INTERVAL_MS,
            };
            self.apply(report, at);
        }
        for mut node in nodes {
            node.interval_ms = ROUND_INTERVAL_MS;
            self.absorb_node(node, at);
        }
        self.remember_restart(at.now_ms);
    }

    /// After the status, the members and the ring of one report are all set.
    fn derive_members(&mut self) {
        self.list_unseen_members();
        self.assign_badges();
    }

    fn absorb_frame(&mut self, frame: Frame, at: Arrival) {
        self.clock_skew_ms = Some(frame.time.as_millisecond() - at.utc.as_millisecond());
        let known = Stamp::new(at, HEARTBEAT_MS).stamped(frame.time);
        match frame.body {
            FrameBody::Snapshot(snapshot) => {
                self.status = Some(known.of(snapshot.status));
                self.set_members(snapshot.members, known);
                self.set_ring(snapshot.ring, known);
                self.derive_members();
                self.add_events(snapshot.events);
            }
            FrameBody::Delta(delta) => {
                // The parts that a delta omits have not changed.
                self.confirm(known);
                if let Some(status) = delta.status {
                    self.status = Some(known.of(status));
                }
                if let Some(members) = delta.members {
                    self.set_members(members, known);
                }
                if let Some(ring) = delta.ring {
                    self.set_ring(ring, known);
                }
                self.derive_members();
            }
            FrameBody::Event { event } => {
                self.add_events(vec![event]);
                self.confirm(known);
            }
            FrameBody::Heartbeat { .. } => self.confirm(known),
            // After a gap nothing is confirmed until the snapshot that follows it.
            FrameBody::Gap { .. } | FrameBody::Error { .. } | FrameBody::Unknown => {}
        }
    }

    /// The frame reports no change, so all values of the feed are as fresh as the frame.
    fn confirm(&mut self, known: Stamp) {
        known.refresh(&mut self.status);
        known.refresh(&mut self.members);
        known.refresh(&mut self.ring);
    }

    fn set_members(&mut self, members: MembersResponse, known: Stamp) {
        for (id, info) in &members.cluster_members {
            let node = self.nodes.entry(id.clone());
            let node = node.or_insert_with(|| NodeRecord::at(&info.address));
            if node.address != info.address {
                // The answer and the error are about the old address, which is not polled any more.
                // Before the first list, that address is an endpoint, which still is.
                if self.members.is_some() {
                    node.answers_at
                        .retain(|at| !same_address(at, &node.address));
                }
                node.address.clone_from(&info.address);
                node.error = None;
            }
            let was = self.members.as_ref().map(|m| &m.value.cluster_members);
            let was_reachable = was
                .and_then(|m| m.get(id))
                .is_some_and(|m| m.status.is_reachable());
            if was_reachable && info.status == MemberStatus::Dead {
                node.died_ms = Some(known.received_ms);
            }
            self.unidentified
                .retain(|a, _| !same_address(a, &info.address));
        }
        self.members = Some(known.of(members));
    }

    fn set_ring(&mut self, mut ring: RingResponse, known: Stamp) {
        if ring.table.is_empty()
            && let Some(old) = &self.ring
            && old.value.digest == ring.digest
            && old.value.epoch == ring.epoch
        {
            ring.table.clone_from(&old.value.table);
            ring.ring.ring.clone_from(&old.value.ring.ring);
            if let (Some(new), Some(old)) = (&mut ring.transition, &old.value.transition)
                && new.target.is_empty()
            {
                new.target.clone_from(&old.target);
            }
        }
        let cluster_id = ClusterId::new(self.listed_cluster_id()).ok();
        self.topology = cluster_id.and_then(|id| topology_from_response(&ring, &id));
        self.ring = Some(known.of(ring));
    }

    /// Once both the members and the ring are known: a node in standby lists only itself.
    pub fn assign_badges(&mut self) {
        let members = self.members.iter();
        let members = members.flat_map(|m| m.value.cluster_members.keys());
        let ring = self.ring.iter().flat_map(|r| &r.value.nodes);
        let known = members.chain(ring.map(|n| &n.id));
        self.badges.assign(&known.collect());
    }

    fn absorb_node(&mut self, report: NodeReport, at: Arrival) {
        let NodeReport {
            address,
            result,
            cause,
            rtt_ms,
            interval_ms,
        } = report;
        self.outsiders.remove(&address);
        match result {
            Ok(status) => {
                self.unidentified.remove(&address);
                self.forget_answer_at(&address);
                let id = status.node.id.clone();
                let known = Stamp::new(at, interval_ms).stamped_s(status.timestamp);
                if self.is_foreign(&status) {
                    self.displace_members(&address, &status, at.now_ms);
                    if self.is_listed(&id) {
                        return self.add_namesake(address, known.of(status));
                    }
                }
                let member = self.nodes.get(&id).filter(|_| self.is_listed(&id));
                if let Some(member) = member.filter(|member| member.address != status.node.address)
                {
                    // a copy, unless the member has moved
                    self.outsiders
                        .insert(address.clone(), known.of(status.clone()));
                    if member
                        .answer(at.now_ms)
                        .is_some_and(|own| own.node.address == member.address)
                    {
                        return;
                    }
                }
                let node = self.nodes.entry(id);
                let node = node.or_insert_with(|| NodeRecord::at(&address));
                node.answers_at.push(address);
                node.answers_at.sort();
                node.status = Some(known.of(status));
                node.error = None;
                node.rtt_ms = Some(rtt_ms);
                node.fastest_ms = Some(node.fastest_ms.map_or(rtt_ms, |ms| ms.min(rtt_ms)));
            }
            Err(message) => {
                let error = NodeError {
                    cause: cause.unwrap_or_else(|| messages::failure_cause(&message)),
                    message,
                    since_ms: at.now_ms,
                };
                self.node_failed(&address, error);
            }
        }
    }

    /// Returns the node that answered there last.
    fn forget_answer_at(&mut self, address: &str) -> Option<NodeId> {
        self.nodes.iter_mut().find_map(|(id, node)| {
            let at = node
                .answers_at
                .iter()
                .position(|at| same_address(at, address))?;
            node.answers_at.remove(at);
            Some(id.clone())
        })
    }

    fn node_failed(&mut self, address: &str, mut error: NodeError) {
        let answered = self.forget_answer_at(address);
        let nodes = self.nodes.iter();
        let advertisers = nodes.filter(|(_, node)| same_address(&node.address, address));
        // a live node may have taken the address of a dead one
        let is_gone = |id| {
            !self
                .gossip_status(id)
                .is_some_and(MemberStatus::is_reachable)
        };
        let advertiser = advertisers.min_by_key(|(id, _)| is_gone(id));
        let id = advertiser.map(|(id, _)| id.clone()).or(answered);
        if let Some(node) = id.and_then(|id| self.nodes.get_mut(&id)) {
            node.fail(error);
        } else if let Some(earlier) = self.unidentified.get_mut(address) {
            error.since_ms = earlier.since_ms;
            *earlier = error;
        } else if self.unidentified.len() < NAMELESS_MAX {
            self.unidentified.insert(address.to_owned(), error);
        }
    }

    /// Called once a second: samples the load, and removes nodes that are no members and do not answer.
    pub fn sample(&mut self, Arrival { now_ms, utc }: Arrival) {
        let fresh = self.members.as_ref().and_then(|m| m.fresh(now_ms));
        let members = fresh.map(|m| &m.cluster_members);
        let load = |m: &MemberInfo| m.status.is_reachable().then_some(m.load);
        let mut by_peers = self.answer_times(now_ms, |r| &r.replica_latency_us);
        let mut fastest = self.answer_times(now_ms, |r| &r.replica_fastest_us);
        for (id, node) in &mut self.nodes {
            let peer_us = by_peers.remove(id).and_then(median);
            push(&mut node.peer_us, peer_us);
            let mean = peer_us.filter(|us| *us < REPLICA_LATE_US.into());
            let known = node.fastest_peer_us.into_iter();
            let reported = fastest.remove(id).and_then(median);
            node.fastest_peer_us = known.chain(mean).chain(reported).min();
            let member = members.and_then(|m| m.get(id));
            push(&mut node.last_minute, member.and_then(load));
            push(&mut node.rtts, node.rtt_ms);
            let own = node.answer(now_ms);
            let sync_us = own.and_then(|own| own.storage.sync_us);
            push(&mut node.sync_us, sync_us.map(u64::from));
        }
        self.sample_load(Arrival { now_ms, utc });
        let listed = self.members.as_ref().map(|m| &m.value.cluster_members);
        let ring = self.topology.as_ref();
        let is_listed = |id: &NodeId| {
            listed.is_some_and(|m| m.contains_key(id)) || ring.is_some_and(|ring| ring.contains(id))
        };
        self.nodes.retain(|id, node| {
            is_listed(id) || node.status.as_ref().is_some_and(|s| !s.is_stale(now_ms))
        });
        self.outsiders.retain(|_, status| !status.is_stale(now_ms));
        self.find_troubles(utc);
    }
}

impl NodeRecord {
    /// A node has failed only when it answers at no address.
    pub(super) fn fail(&mut self, mut error: NodeError) {
        if self.answers_at.is_empty() {
            error.since_ms = self.error.as_ref().map_or(error.since_ms, |e| e.since_ms);
            self.error = Some(error);
            self.rtt_ms = None;
        }
    }

    pub(super) fn at(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            ..Self::default()
        }
    }
}

/// The three times a [`Known`] carries.
#[derive(Debug, Clone, Copy)]
struct Stamp {
    stamped: Timestamp,
    received_ms: u64,
    interval_ms: u64,
}

impl Stamp {
    fn new(at: Arrival, interval_ms: u64) -> Self {
        Self {
            stamped: at.utc,
            received_ms: at.now_ms,
            interval_ms,
        }
    }

    fn stamped(self, stamped: Timestamp) -> Self {
        Self { stamped, ..self }
    }

    fn stamped_s(self, unix: i64) -> Self {
        self.stamped(Timestamp::from_second(unix).unwrap_or(self.stamped))
    }

    fn of<T>(self, value: T) -> Known<T> {
        Known {
            value,
            stamped: self.stamped,
            received_ms: self.received_ms,
            interval_ms: self.interval_ms,
        }
    }

    fn refresh<T>(self, known: &mut Option<Known<T>>) {
        *known = known.take().map(|old| self.of(old.value));
    }
}

#[cfg(test)]
mod tests;
