//! What must hold at the end of a run, and the history that its linearizability is judged by.

use linearizability::{Effect, Expect, NEVER, Step};

use super::*;

impl Simulation {
    /// The history in which each `If-Match` must directly follow the value of its tag. Only without tombstone GC.
    pub fn history_with_conditions(&self) -> Vec<Operation> {
        let replaced_by = |value| {
            let write = self.ops.iter().find(|op| op.value == value)?;
            let Condition::Exactly(tag) = &write.condition else {
                return None;
            };
            let known = self.versions.iter().find(|(context, _)| context == tag);
            known.map(|(_, replaced)| *replaced)
        };
        let mut history = self.history.clone();
        for operation in &mut history {
            if let Action::Write(value) = operation.action
                && let Some(replaced) = replaced_by(value)
            {
                let deadline = NEVER;
                let put = Effect::Put { value, deadline };
                operation.action = Action::Step(Step::new(Expect::exactly(replaced), put));
            }
        }
        history
    }

    /// Acknowledged writes that are neither stored nor superseded by a write that knew them.
    pub fn lost_writes(&self) -> usize {
        let end = self.nodes[..REPLICAS]
            .iter()
            .fold(Record::default(), |all, n| all.merge(&n.replica.stored));
        let gone = |op: &&Op| {
            // GC removes tombstones
            let Some(dot) = op.dot.as_ref().filter(|_| op.acknowledged && !op.deletes) else {
                return false;
            };
            let there = end.siblings.iter().any(|s| s.dot == *dot) || self.overruled.contains(dot);
            let superseded =
                |other: &Op| other.dot.as_ref() != Some(dot) && other.covered.covers(dot);
            !there && !self.ops.iter().any(superseded)
        };
        self.ops.iter().filter(gone).count()
    }

    /// Successful conditional writes that replaced a version which another one had replaced as
    /// well.
    pub fn duplicate_wins(&self) -> usize {
        let wins: Vec<&Condition> = self
            .ops
            .iter()
            .filter(|op| op.acknowledged && op.condition != Condition::Always && !creates(op))
            .map(|op| &op.condition)
            .collect();
        let twice = |(n, won): (usize, &&Condition)| wins[..n].contains(won);
        wins.iter().enumerate().filter(|it| twice(*it)).count()
    }

    /// Successful writes that created the key, while it had been created and not deleted.
    pub fn duplicate_creations(&self) -> usize {
        let created = self.ops.iter().filter(|op| op.acknowledged && creates(op));
        let created = created.filter(|op| !op.deletes);
        let won: Vec<(&Op, u64)> = created
            .filter_map(|op| Some((op, self.returned(op)?)))
            .collect();
        let deleted_between = |from: u64, to: u64| {
            self.ops.iter().any(|op| {
                let began = op.deletes && op.dot.is_some() && op.invoked < to;
                began && self.returned(op).is_none_or(|returned| returned > from)
            })
        };
        // the one that began first may take effect last
        let twice = |(first, one): &(&Op, u64), (second, other): &(&Op, u64)| {
            !deleted_between(first.invoked.min(second.invoked), *one.max(other))
        };
        let pairs = won.iter().enumerate();
        pairs
            .filter(|(n, second)| won[..*n].iter().any(|first| twice(first, second)))
            .count()
    }

    fn returned(&self, op: &Op) -> Option<u64> {
        let wrote = |o: &&Operation| o.action == Action::Write(op.value);
        self.history.iter().find(wrote)?.returned
    }

    /// The value that a read of this record stands for; tombstones have one too.
    pub(super) fn value_of(&self, record: &Record) -> Option<u64> {
        let dot = &record.winner()?.dot;
        let writer = self.ops.iter().find(|op| op.dot.as_ref() == Some(dot));
        writer.map(|op| op.value)
    }
}

/// Whether the write succeeds only if the key has no value.
fn creates(op: &Op) -> bool {
    match &op.condition {
        Condition::Absent => true,
        Condition::Exactly(version) => version.is_empty(),
        _ => false,
    }
}
