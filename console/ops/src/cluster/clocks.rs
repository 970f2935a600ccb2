//! Which nodes have a wrong clock, as their own answers show it.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use ringmaster_shared::id::NodeId;

use super::{Cluster, trouble::median};

/// Nodes report whole seconds, and their answers take time.
const OFF_MIN_S: i64 = 3;
/// With fewer nodes nothing tells which clock is right.
const NODES_MIN: usize = 3;

impl Cluster {
    /// The time that the timestamps have reached, if the clock of no node has: one was ahead, and has been corrected.
    pub fn timestamps_ahead_until(&self, now_ms: u64) -> Option<Timestamp> {
        let answering = self
            .nodes
            .values()
            .filter(|node| node.answer(now_ms).is_some());
        let statuses = answering.filter_map(|node| node.status.as_ref());
        let clocks = statuses
            .clone()
            .map(|known| known.stamped + Duration::from_millis(known.age_ms(now_ms)));
        let fastest = clocks.max()?;
        let reached = statuses
            .filter_map(|known| known.value.node.timestamps_ahead_until)
            .max()?;
        (reached.as_second() > fastest.as_second() + OFF_MIN_S).then_some(reached)
    }

    /// The nodes whose clocks are ahead of most others, in seconds, or behind (negative).
    pub fn clocks_off(&self, now_ms: u64, utc: Timestamp) -> BTreeMap<NodeId, i64> {
        let ahead = self.nodes.iter().filter_map(|(id, node)| {
            node.answer(now_ms)?;
            let known = node.status.as_ref()?;
            let arrived_ms = utc.as_millisecond() - i64::try_from(known.age_ms(now_ms)).ok()?;
            Some((id, known.stamped.as_second() - arrived_ms / 1_000))
        });
        let ahead: BTreeMap<&NodeId, i64> = ahead.collect();
        let all: Vec<i64> = ahead.values().copied().collect();
        let Some(usual) = median(all).filter(|_| ahead.len() >= NODES_MIN) else {
            return BTreeMap::new();
        };
        let off = ahead.into_iter().map(|(id, s)| (id, s - usual));
        let off = off.filter(|(_, s)| s.abs() >= OFF_MIN_S);
        off.map(|(id, s)| (id.clone(), s)).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::{self, NOW_MS, before, id, utc};

    #[test]
    fn the_clock_that_differs_from_most_is_wrong() {
        let mut cluster = fixture::healthy().cluster;
        let off = |cluster: &crate::cluster::Cluster| cluster.clocks_off(NOW_MS, utc());
        assert!(off(&cluster).is_empty());
        let node = cluster.nodes.get_mut(&id("node-3")).expect("a node");
        node.status.as_mut().expect("answered").stamped = before(-420);
        let found = off(&cluster);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!((419..=421).contains(&found[&id("node-3")]), "{found:?}");
        cluster.nodes.remove(&id("node-2"));
        assert!(off(&cluster).is_empty(), "of two nodes either may be wrong");
    }
}
