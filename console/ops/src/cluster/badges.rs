//! The colour of each node on the ring.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::id::NodeId;

use super::natural;

/// The position of a node in the sequence of colours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Badge(pub usize);

impl Badge {
    /// A node that the console knows only from a plan.
    pub const UNKNOWN: Self = Self(usize::MAX);
}

/// A node keeps its badge while the cluster knows it, so a join or a removal changes no other badge.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Badges(BTreeMap<NodeId, Badge>);

impl Badges {
    pub fn of(&self, id: &NodeId) -> Badge {
        self.0.get(id).copied().unwrap_or(Badge::UNKNOWN)
    }

    /// Releases the badges of nodes that are not in `known`, and gives the first free ones to new nodes,
    /// in the order in which people count.
    pub fn assign(&mut self, known: &BTreeSet<&NodeId>) {
        self.0.retain(|id, _| known.contains(id));
        let new = known.iter().filter(|id| !self.0.contains_key(**id));
        let mut new: Vec<NodeId> = new.map(|id| (*id).clone()).collect();
        new.sort_by(natural);
        let taken: BTreeSet<Badge> = self.0.values().copied().collect();
        let free = (0..known.len()).map(Badge).filter(|b| !taken.contains(b));
        self.0.extend(new.into_iter().zip(free));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_keeps_its_badge_when_others_come_and_go() {
        let id = |n: &str| NodeId::new(n).expect("valid");
        let mut badges = Badges::default();
        let mut after = |known: &[&str]| -> Vec<(String, usize)> {
            let known: Vec<NodeId> = known.iter().map(|n| id(n)).collect();
            badges.assign(&known.iter().collect());
            let badge = |n: &NodeId| badges.of(n).0;
            known.iter().map(|n| (n.to_string(), badge(n))).collect()
        };
        let expect = |pairs: &[(&str, usize)]| -> Vec<(String, usize)> {
            pairs.iter().map(|(n, i)| ((*n).to_owned(), *i)).collect()
        };
        assert_eq!(after(&["b", "c"]), expect(&[("b", 0), ("c", 1)]));
        assert_eq!(
            after(&["a", "b", "c"]),
            expect(&[("a", 2), ("b", 0), ("c", 1)])
        );
        assert_eq!(after(&["a", "c"]), expect(&[("a", 2), ("c", 1)]));
        assert_eq!(
            after(&["a", "c", "d"]),
            expect(&[("a", 2), ("c", 1), ("d", 0)])
        );
    }
}
