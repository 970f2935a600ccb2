//! What the loss of a whole zone costs.

use std::collections::BTreeMap;

use crate::{
    quorum::spare_replicas,
    topology::{RingMember, Table},
};

/// By zone: how many partitions have no quorum while all of its nodes are down, and all others serve.
pub fn partitions_lost_with_zone<'a>(
    members: &'a [RingMember],
    table: &Table,
) -> BTreeMap<&'a str, u16> {
    let zone_of = |node: &u16| {
        let member = members.get(usize::from(*node));
        member.map(|member| member.zone.as_str())
    };
    let mut lost = BTreeMap::new();
    for replicas in table {
        let mut in_zone: BTreeMap<&str, usize> = BTreeMap::new();
        for zone in replicas.iter().filter_map(zone_of) {
            *in_zone.entry(zone).or_default() += 1;
        }
        for (zone, count) in in_zone {
            let is_lost = count > spare_replicas(replicas.len());
            *lost.entry(zone).or_default() += u16::from(is_lost);
        }
    }
    lost
}

/// Whether these members can hold so many replicas in a way that the loss of one zone costs no quorum.
pub fn can_spread<'a>(members: impl IntoIterator<Item = &'a RingMember>, replicas: usize) -> bool {
    let mut in_zone: BTreeMap<&str, usize> = BTreeMap::new();
    for member in members {
        *in_zone.entry(&member.zone).or_default() += 1;
    }
    let places = in_zone.values().map(|n| spare_replicas(replicas).min(*n));
    places.sum::<usize>() >= replicas
}

/// How many zones are needed, so that the loss of one costs no quorum. `None`: no number is enough, because each
/// replica is needed.
pub fn zones_needed(replicas: usize) -> Option<usize> {
    let spare = spare_replicas(replicas);
    (spare > 0).then(|| replicas.div_ceil(spare))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NodeId;

    #[test]
    fn a_zone_with_most_replicas_of_a_partition_costs_its_quorum() {
        let member = |(n, zone): (usize, &&str)| RingMember {
            id: NodeId::new(&format!("n{n}")).expect("valid"),
            address: format!("n{n}:1"),
            zone: (*zone).to_owned(),
        };
        let lost = |zones: &[&str], table: &[&[u16]]| {
            let members: Vec<RingMember> = zones.iter().enumerate().map(member).collect();
            let table = table.iter().map(|row| row.to_vec()).collect();
            let lost = partitions_lost_with_zone(&members, &table);
            lost.into_values().collect::<Vec<_>>()
        };
        let spread: &[&[u16]] = &[&[0, 1, 2], &[3, 1, 2]];
        assert_eq!(lost(&["a", "b", "c", "a"], spread), [0, 0, 0]);
        assert_eq!(lost(&["a", "b", "b", "a"], spread), [0, 2]);
        assert_eq!(lost(&["a", "b", "c", "c"], spread), [0, 0, 1]);
        assert_eq!(lost(&["a"; 4], spread), [2]);
        assert_eq!(lost(&["a", "b"], &[&[0, 1]]), [1, 1], "both are needed");
        assert_eq!(
            lost(&["a", "a", "b", "b", "c"], &[&[0, 1, 2, 3, 4]]),
            [0, 0, 0]
        );
        assert_eq!(
            [1, 2, 3, 4, 5].map(zones_needed),
            [None, None, Some(3), Some(4), Some(3)]
        );
    }
}
