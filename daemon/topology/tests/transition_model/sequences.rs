//! Every sequence of joins, leaves, removals, replacements, replication factors and lost stores, for one row of up to
//! six replicas.
//!
//! One write begins on a bare majority, and no repair spreads it. It stands for a promise or a proposal too, which the
//! same scan copies. The real [`steps`] and [`decide`] make each change, with any set of replicas that are bootstrapped
//! in time. Every scan avoids the write if it can.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use ringmaster_shared::member::{Lifecycle, MemberStatus};

use super::*;
use crate::{
    fixture::member,
    steps,
    transition::{Decision, ObservedMember, Progress, Situation, decide},
};

/// One name is left for a replacement.
const LENGTH_MAX: usize = NAMES.len() - 1;

/// Replicas differ only in whether they have the write, so the first ones have it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    length: usize,
    holders: usize,
    /// The plan of the last change has named the risk of a lost store.
    is_at_risk: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Change(ChangeKind),
    LostStore,
}

#[derive(Clone, Copy)]
struct Search {
    remaining_replicas_scan: bool,
    loses_stores: bool,
    changes_factor: bool,
}

impl Row {
    fn has_quorum_without_write(self) -> bool {
        2 * (self.length - self.holders) > self.length
    }

    /// The first step of each possible change.
    fn changes(self) -> Vec<Topology> {
        let mut ring = topology(5, &NAMES[..self.length]);
        ring.replication_factor = LENGTH_MAX as u8;
        ring.table = vec![(0..self.length as u16).collect()];
        let newcomers = |up_to: usize| {
            NAMES[self.length..up_to]
                .iter()
                .map(|n| member(n))
                .collect()
        };
        let joins = (self.length + 1..=LENGTH_MAX)
            .map(|up_to| steps::joining(&ring, newcomers(up_to), &[]));
        let mut changes: Vec<_> = joins.collect();
        for gone in [NAMES[0], NAMES[self.length - 1]].map(id) {
            if self.length >= 2 {
                changes.push(steps::without_member(&ring, ChangeKind::Leave, &gone, &[]));
            }
            // the others must be a quorum
            if self.length >= 3 {
                changes.push(steps::without_member(&ring, ChangeKind::Remove, &gone, &[]));
                changes.push(steps::replacing(&ring, &gone, &member(NAMES[LENGTH_MAX])));
            }
        }
        changes
    }

    /// The first step to each other replication factor. Lowering drops the holders, or the others.
    fn new_factors(self) -> Vec<Topology> {
        let mut ring = topology(5, &NAMES[..LENGTH_MAX]);
        ring.replication_factor = self.length as u8;
        let row = 0..self.length as u16;
        let mut changes = Vec::new();
        for row in [row.clone().collect(), row.rev().collect()] {
            ring.table = vec![row];
            let counts = (1..=LENGTH_MAX).filter(|count| *count != self.length);
            changes.extend(counts.map(|count| steps::with_factor(&ring, count as u8)));
        }
        changes
    }

    /// A holder loses its store, and scans others until it is no quorum with the rest.
    fn after_lost_store(self) -> Self {
        let misses_it = self.length - self.holders >= self.length.div_ceil(2);
        Self {
            holders: self.holders - usize::from(misses_it),
            ..self
        }
    }
}

/// The topology that follows, if all have settled and only the `late` ones are not bootstrapped.
fn next_step(ring: &Topology, late: &BTreeSet<NodeId>) -> Option<Topology> {
    let me = &ring.members[0];
    let sightings = [ObservedMember {
        id: me.id.clone(),
        address: me.address.clone(),
        zone: me.zone.clone(),
        status: MemberStatus::Alive,
        lifecycle: Lifecycle::Serving,
        since: Duration::ZERO,
    }];
    let progress = |id: &NodeId| Progress {
        settled: ring.epoch,
        filled: !late.contains(id),
    };
    let progress = ring.members.iter().map(|m| (m.id.clone(), progress(&m.id)));
    let situation = Situation {
        me: &me.id,
        topology: ring,
        sightings: &sightings,
        progress: &progress.collect(),
        in_epoch: Duration::ZERO,
    };
    match decide(&situation) {
        Decision::Propose { next, .. } => Some(*next),
        _ => None,
    }
}

impl Search {
    /// `None` if the change waits for one of the `late` replicas.
    fn after_change(
        self,
        row: Row,
        filling: &Topology,
        late: &BTreeSet<NodeId>,
    ) -> Option<(Event, Row)> {
        let done = next_step(&next_step(filling, late)?, &BTreeSet::new())?;
        let (old, new) = (filling.replicas(0), done.replicas(0));
        // any read quorum has the write, or the search would have ended
        let has_scanned = |id: &NodeId| {
            !filling.partitions_to_bootstrap(id).is_empty()
                && !late.contains(id)
                && (self.remaining_replicas_scan || !old.contains(id))
        };
        let holds = |id: &&NodeId| old[..row.holders].contains(id) || has_scanned(id);
        let kind = filling.transition.as_ref()?.kind;
        assert!(kind != ChangeKind::Replicas || usize::from(done.replication_factor) == new.len());
        let next = Row {
            length: new.len(),
            holders: new.iter().filter(holds).count(),
            is_at_risk: kind == ChangeKind::Remove && new.len() == 2,
        };
        Some((Event::Change(kind), next))
    }

    fn successors(self, row: Row) -> Vec<(Event, Row)> {
        let mut found = Vec::new();
        let new_factors = row
            .new_factors()
            .into_iter()
            .filter(|_| self.changes_factor);
        for filling in row.changes().into_iter().chain(new_factors) {
            let late = (0..1 << NAMES.len()).map(names_of);
            found.extend(late.filter_map(|late| self.after_change(row, &filling, &late)));
        }
        if self.loses_stores && row.length >= 2 && !row.is_at_risk {
            found.push((Event::LostStore, row.after_lost_store()));
        }
        found
    }

    /// The shortest sequence after which a read misses the write, with the length of the row after each event.
    fn counterexample(self, length: usize) -> Option<Vec<(Event, usize)>> {
        let first = Row {
            length,
            holders: length / 2 + 1,
            is_at_risk: false,
        };
        let (mut paths, mut queue) = (
            BTreeMap::from([(first, Vec::new())]),
            VecDeque::from([first]),
        );
        while let Some(row) = queue.pop_front() {
            let path = paths[&row].clone();
            if row.has_quorum_without_write() {
                return Some(path);
            }
            for (event, next) in self.successors(row) {
                paths.entry(next).or_insert_with(|| {
                    queue.push_back(next);
                    [&path[..], &[(event, next.length)]].concat()
                });
            }
        }
        let lengths: BTreeSet<_> = paths.keys().map(|row| row.length).collect();
        assert_eq!(lengths.len(), LENGTH_MAX, "some changes never finish");
        None
    }
}

#[test]
fn no_sequence_of_ring_changes_loses_a_write() {
    let search = Search {
        remaining_replicas_scan: true,
        loses_stores: true,
        changes_factor: true,
    };
    let found: Vec<_> = (1..=LENGTH_MAX)
        .filter_map(|n| Some((n, search.counterexample(n)?)))
        .collect();
    assert_eq!(found, []);
}

#[test]
fn two_leaves_lose_a_write_unless_the_remaining_replicas_scan() {
    let search = Search {
        remaining_replicas_scan: false,
        loses_stores: false,
        changes_factor: false,
    };
    let leave = Event::Change(ChangeKind::Leave);
    assert_eq!(search.counterexample(3), Some(vec![(leave, 2), (leave, 1)]));
    assert_eq!(search.counterexample(5), Some(vec![(leave, 4), (leave, 3)]));
}

#[test]
fn a_lower_factor_loses_a_write_unless_the_remaining_replicas_scan() {
    let search = Search {
        remaining_replicas_scan: false,
        loses_stores: false,
        changes_factor: true,
    };
    for length in [3, 5] {
        let events = search.counterexample(length).expect("a loss");
        assert!(
            matches!(events[..], [(Event::Change(ChangeKind::Replicas), _)]),
            "{events:?}"
        );
    }
}

#[test]
fn only_a_bootstrapped_row_of_two_survives_a_lost_store() {
    let three = Row {
        length: 3,
        holders: 2,
        is_at_risk: false,
    };
    for remaining_replicas_scan in [true, false] {
        let search = Search {
            remaining_replicas_scan,
            loses_stores: true,
            changes_factor: true,
        };
        let mut pairs = search
            .successors(three)
            .into_iter()
            .filter(|(_, row)| row.length == 2 && !row.is_at_risk);
        let loses = pairs.any(|(_, row)| row.after_lost_store().has_quorum_without_write());
        assert_ne!(loses, remaining_replicas_scan);
    }
}
