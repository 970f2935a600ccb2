//! The last figures that each member has reported, and which members are due to be asked.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, Instant},
};

use ringd_gossip::MemberView;
use ringd_replication::is_reachable;
use ringmaster_shared::{api::figures::NodeFigures, id::NodeId};

/// What a member has reported.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub figures: NodeFigures,
    /// By partition.
    pub keys: Vec<u64>,
}

#[derive(Default)]
pub(crate) struct KnownFigures {
    /// The last report of each member, and when it came.
    pub reports: BTreeMap<NodeId, (Report, Instant)>,
    asked: HashMap<NodeId, Instant>,
}

impl KnownFigures {
    /// At most `most` of the reachable members that were not asked within `age`, those asked longest ago first.
    /// Drops what is known of former ones.
    pub fn take_due(
        &mut self,
        members: &[MemberView],
        own: &NodeId,
        age: Duration,
        most: usize,
    ) -> Vec<NodeId> {
        // sorted by ID
        let is_member = |id: &NodeId| members.binary_search_by(|m| m.state.id.cmp(id)).is_ok();
        self.reports.retain(|id, _| is_member(id));
        self.asked.retain(|id, _| is_member(id));
        let others = members
            .iter()
            .filter(|m| m.state.id != *own && is_reachable(m));
        let mut due: Vec<_> = others
            .map(|m| (self.asked.get(&m.state.id).copied(), m.state.id.clone()))
            .filter(|(asked, _)| asked.is_none_or(|at| at.elapsed() >= age))
            .collect();
        due.sort_unstable();
        let due: Vec<NodeId> = due.into_iter().take(most).map(|(_, id)| id).collect();
        let now = Instant::now();
        self.asked.extend(due.iter().map(|id| (id.clone(), now)));
        due
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::member::{Lifecycle, MemberStatus};
    use test_base::ids::id;

    use super::*;
    use crate::fixtures::gossip::member_view;

    #[test]
    fn reachable_members_are_asked_in_turns() {
        let member = |name, status| member_view(name, status, Lifecycle::Serving);
        let mut members = ["a", "b", "c", "d"].map(|name| member(name, MemberStatus::Alive));
        members[2] = member("c", MemberStatus::Dead);
        let mut known = KnownFigures::default();
        let turns = [(); 3].map(|()| known.take_due(&members, &id("a"), Duration::MAX, 1));
        assert_eq!(turns, [vec![id("b")], vec![id("d")], vec![]]);
    }
}
