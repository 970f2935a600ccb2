//! The figures of each member and of the whole cluster, from the best source that there is.
//!
//! A node's own status comes first, then what the connected node has heard from it, then the last of either.

use std::collections::BTreeMap;

use jiff::Timestamp;
use ringmaster_shared::{
    api::{
        figures::{FiguresResponse, NodeFigures},
        health::{AccessStatus, CopyProgress},
    },
    id::NodeId,
    member::{Lifecycle, Load},
    rights::Rights,
};

use super::Cluster;
use super::members::is_unseen;

/// `None` where the node has not reported a figure.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Figures {
    /// If not, these are the last known figures of a node that is silent.
    pub is_current: bool,
    /// When the node reported them, on its clock.
    pub as_of: Option<Timestamp>,
    pub disk_free_bytes: Option<u64>,
    pub started: Option<Timestamp>,
    pub sync_us: Option<u32>,
    pub copying: Option<CopyProgress>,
    /// Over ten seconds; 1.0 is one processor.
    pub cpu_share: Option<f64>,
    pub memory_bytes: Option<u64>,
}

impl Cluster {
    pub fn figures(&self, id: &NodeId, now_ms: u64) -> Figures {
        let current = self.current_figures(id, now_ms);
        let is_current = current.is_some();
        let Some(figures) = current.or_else(|| self.last_figures(id)) else {
            return Figures::default();
        };
        let cpu_ms_per_s = figures.usage.and_then(|usage| usage.cpu_ms_per_s);
        Figures {
            is_current,
            as_of: Timestamp::from_second(figures.timestamp).ok(),
            disk_free_bytes: figures.disk_free_bytes,
            started: Some(figures.start_time),
            sync_us: figures.sync_us,
            copying: figures.copying,
            cpu_share: cpu_ms_per_s.map(|ms| f64::from(ms) / 1000.0),
            memory_bytes: figures.usage.map(|usage| usage.memory_bytes),
        }
    }

    /// Gossip is the last resort: among 30 nodes, its figures can be half a minute old.
    pub fn load_of(&self, id: &NodeId) -> Option<Load> {
        let reported = self
            .relayed(id, self.picture_ms())
            .and_then(|figures| figures.load);
        let gossiped = self.member(id).filter(|member| !is_unseen(member));
        reported.or(gossiped.map(|member| member.load))
    }

    /// The hints that the nodes that answer hold for `target`.
    pub fn hints_for(&self, target: &NodeId) -> u64 {
        let now_ms = self.picture_ms();
        let held = |holder| self.current_hints(holder, now_ms)?.get(target).copied();
        self.nodes
            .keys()
            .filter_map(held)
            .fold(0, u64::saturating_add)
    }

    /// The distinct keys in the cluster. Of nodes that do not count them, it is an estimate.
    pub fn key_count(&self) -> Option<u64> {
        let counted = self.fresh_relay(self.picture_ms()).and_then(|all| all.keys);
        counted.or_else(|| self.estimated_key_count())
    }

    /// The name of this console's token; `None` without a login, and with nodes that do not report it.
    pub fn token_name(&self) -> Option<&str> {
        self.latest_with_token()?.token.as_deref()
    }

    /// The permissions of this console's token; `None` if it may do everything, as far as the nodes report.
    pub fn limited_rights(&self) -> Option<&Rights> {
        let rights = self.latest_with_token()?.rights.as_ref();
        rights.filter(|rights| !rights.operate)
    }

    /// Why this console's token cannot give orders, if so.
    pub fn lacks_operate(&self) -> Option<String> {
        let name = self.limited_rights().and(self.token_name())?;
        Some(format!("the token of {name} lacks operate = true"))
    }

    fn latest_with_token(&self) -> Option<&AccessStatus> {
        let statuses = self.nodes.values().filter_map(|node| node.status.as_ref());
        let all = statuses.chain(&self.status);
        let all = all.filter_map(|known| Some((known.received_ms, known.value.access.as_ref()?)));
        let named = all.filter(|(_, access)| access.token.is_some());
        Some(named.max_by_key(|(ms, _)| *ms)?.1)
    }

    /// The keys per partition of the members that have their data, for all partitions.
    fn estimated_key_count(&self) -> Option<u64> {
        let ring = self.topology.as_ref()?;
        let keys_of = |id| {
            let member = self.member(id).filter(|m| m.status.is_reachable())?;
            let has_data = !matches!(member.lifecycle, Lifecycle::Joining | Lifecycle::Recovering);
            (has_data && member.lifecycle.replicates()).then_some(u128::from(member.load.keys))
        };
        let mut held = vec![0_u128; ring.members.len()];
        for index in ring.table.iter().flatten() {
            *held.get_mut(usize::from(*index))? += 1;
        }
        let (mut keys, mut partitions) = (0, 0);
        for (member, held) in ring.members.iter().zip(held).filter(|(_, held)| *held > 0) {
            if let Some(own) = keys_of(&member.id) {
                keys += own;
                partitions += held;
            }
        }
        let all = keys * u128::from(ring.partition_count()) + partitions / 2;
        u64::try_from(all.checked_div(partitions)?).ok()
    }

    pub(super) fn current_figures(&self, id: &NodeId, now_ms: u64) -> Option<NodeFigures> {
        match self.answer_of(id, now_ms) {
            Some(own) => Some(NodeFigures::of(own)),
            None => self.relayed(id, now_ms).cloned(),
        }
    }

    fn current_hints(&self, id: &NodeId, now_ms: u64) -> Option<&BTreeMap<NodeId, u64>> {
        match self.answer_of(id, now_ms) {
            Some(own) => Some(&own.storage.hints_owed),
            None => self.relayed(id, now_ms).map(|figures| &figures.hints_owed),
        }
    }

    /// What the connected node has just heard from a member that it considers alive.
    pub(super) fn relayed(&self, id: &NodeId, now_ms: u64) -> Option<&NodeFigures> {
        self.member(id).filter(|m| m.status.is_reachable())?;
        let figures = self.fresh_relay(now_ms)?.members.get(id)?;
        figures.answered.then_some(figures)
    }

    fn fresh_relay(&self, now_ms: u64) -> Option<&FiguresResponse> {
        self.relayed_figures.as_ref()?.fresh(now_ms)
    }

    /// Whether the member was expected to answer the connected node, and did not.
    pub(super) fn is_silent_to_viewer(&self, id: &NodeId, now_ms: u64) -> bool {
        let figures = self.fresh_relay(now_ms).and_then(|all| all.members.get(id));
        figures.is_some_and(|figures| !figures.answered)
    }

    fn last_figures(&self, id: &NodeId) -> Option<NodeFigures> {
        let own = self.last_status(id).map(NodeFigures::of);
        let relayed = self.relayed_figures.as_ref();
        let relayed = relayed
            .and_then(|known| known.value.members.get(id))
            .cloned();
        own.into_iter().chain(relayed).max_by_key(|f| f.timestamp)
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::member::MemberStatus;

    use super::*;
    use crate::{
        cluster::{Arrival, Report},
        fixture::{self, NOW_MS, id},
    };

    /// The connected node reports that `node` holds so many hints for node-3.
    fn relay(cluster: &mut Cluster, node: &str, answered: bool, hints: u64) {
        let status = cluster.nodes[&id(node)].status.as_ref().expect("answered");
        let figures = NodeFigures {
            answered,
            timestamp: status.value.timestamp + 1,
            hints_owed: [(id("node-3"), hints)].into(),
            disk_free_bytes: Some(9),
            load: Some(Load::default()),
            ..NodeFigures::of(&status.value)
        };
        let figures = Box::new(FiguresResponse {
            current_node: id("node-1"),
            keys: Some(77),
            members: [(id(node), figures)].into(),
        });
        let (now_ms, utc, interval_ms) = (NOW_MS - 300, fixture::utc(), 1000);
        let report = Report::Figures {
            figures,
            interval_ms,
        };
        cluster.apply(report, Arrival { now_ms, utc });
    }

    #[test]
    fn a_node_that_this_console_does_not_reach_has_the_figures_that_another_relays() {
        let (mut cluster, node) = (fixture::healthy().cluster, id("node-2"));
        let shown = |cluster: &Cluster| {
            let figures = cluster.figures(&node, NOW_MS);
            let hints = cluster.hints_for(&id("node-3"));
            (figures.is_current, figures.disk_free_bytes, hints)
        };
        relay(&mut cluster, "node-2", true, 5);
        assert_eq!(shown(&cluster), (true, None, 0), "its own answer");
        let record = cluster.nodes.get_mut(&node).expect("a node");
        record.error = Some(crate::fixture::node_error("connection refused", NOW_MS));
        assert_eq!(shown(&cluster), (true, Some(9), 5));
        relay(&mut cluster, "node-2", false, 5);
        assert_eq!(shown(&cluster), (false, Some(9), 0), "the last known");
        assert_eq!(cluster.figures(&id("other"), NOW_MS), Figures::default());
    }

    #[test]
    fn a_reported_load_overrides_that_of_gossip() {
        let (mut cluster, node) = (fixture::healthy().cluster, id("node-2"));
        for answered in [true, false] {
            relay(&mut cluster, "node-2", answered, 0);
            assert_eq!(cluster.load_of(&node) == Some(Load::default()), answered);
        }
    }

    #[test]
    fn keys_are_estimated_until_a_node_counts_them() {
        let mut cluster = fixture::one_dead().cluster;
        // node-1 has 12,031 and node-2 12,180; each holds all partitions
        assert_eq!(cluster.key_count(), Some(12_106));
        relay(&mut cluster, "node-2", true, 0);
        assert_eq!(cluster.key_count(), Some(77));
        assert_eq!(Cluster::default().key_count(), None);
    }

    #[test]
    fn any_node_may_name_the_token() {
        let mut cluster = fixture::healthy().cluster;
        assert_eq!(cluster.token_name(), None);
        let node = cluster.nodes.get_mut(&id("node-3")).expect("a node");
        node.status.as_mut().expect("answered").value.access = Some(AccessStatus {
            token: Some("deploy".to_owned()),
            ..AccessStatus::default()
        });
        assert_eq!(cluster.token_name(), Some("deploy"));
    }

    #[test]
    fn a_stopped_member_that_answers_in_standby_is_in_standby() {
        let (mut cluster, node) = (fixture::healthy().cluster, id("node-2"));
        fixture::stop_gossip(&mut cluster, &[("node-2", Lifecycle::Standby)]);
        let standby = (MemberStatus::Alive, Lifecycle::Standby);
        assert_eq!(cluster.state_of(&node), Some(standby));
        let record = cluster.nodes.get_mut(&node).expect("a node");
        record.error = Some(crate::fixture::node_error("connection refused", NOW_MS));
        let stopped = (MemberStatus::Stopped, Lifecycle::Stopped);
        assert_eq!(cluster.state_of(&node), Some(stopped));
    }
}
