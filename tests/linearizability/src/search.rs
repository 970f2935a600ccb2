//! The algorithm of Wing and Gong with the memoization of Lowe ("Testing for linearizability",
//! 2017): apply an operation that no other must precede, continue, and backtrack when stuck.
//!
//! These rules prune the search:
//!
//! - A read is applied as soon as it matches.
//! - A value is replaced only after all operations that saw it, because it cannot return.
//! - A value expires only immediately before an operation that depends on that.
//! - No blind write follows an operation with unknown outcome, which then need not have happened.
//! - A state is skipped if it was reached before with a subset of the operations with unknown outcome.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
};

use crate::{Effect, Expect, Life, NEVER, Operation, Step, is_plain, register::Register};

/// Operations are named by their index, which is their order by call time.
pub(crate) struct Search<'a> {
    operations: &'a [Operation],
    steps: Vec<Step>,
    /// The operation that precedes each one in its sequence.
    predecessors: Vec<Option<usize>>,
    /// For a failed write: it cannot follow any of these.
    outliving: Vec<Vec<usize>>,
    /// Operations that returned and are not applied yet.
    pending: BTreeSet<usize>,
    /// The same, by the time of their return.
    returns: BTreeSet<(u64, usize)>,
    /// Operations with unknown outcome, and those of them that are applied.
    unknown: Vec<usize>,
    assumed: BTreeSet<usize>,
    register: Register,
    /// Number of pending operations that saw each value. Absence counts only if it cannot return.
    needed: HashMap<Option<u64>, usize>,
    is_plain: bool,
    /// Applied operations, with the register before each.
    trail: Vec<(usize, Register)>,
    /// The sets of assumed operations with which each state was reached. The candidates determine the
    /// applied operations, and their number does not grow with the history.
    visited: HashMap<(Vec<usize>, Register), Vec<BTreeSet<usize>>>,
}

/// A dead end: this operation has returned but cannot be applied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stuck {
    pending: usize,
    pub index: usize,
    pub register: Register,
}

impl<'a> Search<'a> {
    pub fn new(operations: &'a [Operation], life: Life) -> Self {
        let steps: Vec<Step> = operations.iter().map(|o| o.action.step()).collect();
        let mut search = Self {
            operations,
            predecessors: predecessors(&steps),
            outliving: operations
                .iter()
                .map(|o| life.outliving(o, operations))
                .collect(),
            steps,
            pending: BTreeSet::new(),
            returns: BTreeSet::new(),
            unknown: Vec::new(),
            assumed: BTreeSet::new(),
            register: Register::ABSENT,
            needed: HashMap::new(),
            is_plain: is_plain(operations),
            trail: Vec::new(),
            visited: HashMap::new(),
        };
        for (index, operation) in operations.iter().enumerate() {
            search
                .unknown
                .extend(operation.returned.is_none().then_some(index));
            search.mark_unapplied(index);
        }
        search
    }

    /// `Err` is the dead end with the fewest pending operations.
    pub fn run(mut self) -> Result<(), Stuck> {
        let mut deepest: Option<Stuck> = None;
        // the untried moves, each with the length of the trail at which it is possible
        let mut moves: Vec<(usize, usize, Register)> = Vec::new();
        loop {
            let candidates = self.apply_reads();
            let Some(&(_, index)) = self.returns.first() else {
                return Ok(());
            };
            let here = Stuck {
                pending: self.pending.len(),
                index,
                register: self.register,
            };
            let stuck = deepest
                .filter(|d| d.pending <= here.pending)
                .unwrap_or(here);
            deepest = Some(stuck);
            if self.visit(&candidates) {
                let depth = self.trail.len();
                let possible = self.moves(candidates).into_iter();
                moves.extend(possible.map(|(index, after)| (depth, index, after)));
            }
            let (depth, index, after) = moves.pop().ok_or(stuck)?;
            self.revert_to(depth);
            self.apply(index, after);
        }
    }

    /// The latest time at which the next operation can take effect.
    fn horizon(&self) -> u64 {
        self.returns.first().map_or(0, |(returned, _)| *returned)
    }

    /// The pending operations that real time allows next.
    fn candidates(&self) -> Vec<usize> {
        let (horizon, pending) = (self.horizon(), self.pending.iter().copied());
        pending
            .take_while(|i| self.operations[*i].called <= horizon)
            .collect()
    }

    fn is_next_in_sequence(&self, index: usize) -> bool {
        self.predecessors[index].is_none_or(|before| !self.pending.contains(&before))
    }

    /// Applies all matching reads, which excludes no valid order. Returns the remaining candidates.
    fn apply_reads(&mut self) -> Vec<usize> {
        loop {
            let (candidates, depth) = (self.candidates(), self.trail.len());
            for &index in &candidates {
                let step = &self.steps[index];
                if step.effect == Effect::None
                    && step.apply(self.register).is_some()
                    && self.is_next_in_sequence(index)
                {
                    self.apply(index, self.register);
                }
            }
            if self.trail.len() == depth {
                return candidates;
            }
        }
    }

    /// Returns whether the state is new.
    fn visit(&mut self, candidates: &[usize]) -> bool {
        let state = (candidates.to_vec(), self.register);
        let earlier = self.visited.entry(state).or_default();
        if earlier.iter().any(|set| set.is_subset(&self.assumed)) {
            return false;
        }
        earlier.retain(|set| !set.is_superset(&self.assumed));
        earlier.push(self.assumed.clone());
        true
    }

    /// The possible next operations with their results. The most promising comes last.
    fn moves(&self, mut candidates: Vec<usize>) -> Vec<(usize, Register)> {
        let horizon = self.horizon();
        candidates.sort_by_key(|index| Reverse(self.operations[*index].returned));
        let unknown = self.unknown.iter().copied();
        let unknown =
            unknown.filter(|i| self.operations[*i].called <= horizon && !self.assumed.contains(i));
        let follows_unknown = self
            .trail
            .last()
            .is_some_and(|(last, _)| self.assumed.contains(last));
        let is_due = self.register.deadline != NEVER && self.register.deadline <= horizon;
        let mut moves = Vec::new();
        for index in unknown.chain(candidates) {
            let step = &self.steps[index];
            let is_outlived = self.outliving[index]
                .iter()
                .any(|later| !self.pending.contains(later));
            if follows_unknown && step.is_blind() || is_outlived || !self.is_next_in_sequence(index)
            {
                continue;
            }
            let direct = step.apply(self.register);
            let expired = step
                .apply(Register::ABSENT)
                .filter(|after| is_due && direct != Some(*after));
            let results = expired.into_iter().chain(direct);
            let allowed = results
                .filter(|after| after.value == self.register.value || self.may_replace(index));
            moves.extend(allowed.map(|after| (index, after)));
        }
        moves
    }

    /// Whether no other pending operation saw the current value.
    fn may_replace(&self, index: usize) -> bool {
        let own =
            self.pending.contains(&index) && self.value_seen_by(index) == Some(self.register.value);
        self.needed
            .get(&self.register.value)
            .is_none_or(|count| *count == usize::from(own))
    }

    /// Its key in [`Self::needed`].
    #[expect(clippy::option_option, reason = "absence is a value of the register")]
    fn value_seen_by(&self, index: usize) -> Option<Option<u64>> {
        match self.steps[index].expects {
            Expect::Value(value) => Some(Some(value)),
            Expect::Absent if self.is_plain => Some(None),
            _ => None,
        }
    }

    fn apply(&mut self, index: usize, after: Register) {
        self.trail.push((index, self.register));
        self.register = after;
        let Some(returned) = self.operations[index].returned else {
            self.assumed.insert(index);
            return;
        };
        self.pending.remove(&index);
        self.returns.remove(&(returned, index));
        if let Some(value) = self.value_seen_by(index) {
            *self.needed.entry(value).or_default() -= 1;
        }
    }

    fn mark_unapplied(&mut self, index: usize) {
        let Some(returned) = self.operations[index].returned else {
            self.assumed.remove(&index);
            return;
        };
        self.pending.insert(index);
        self.returns.insert((returned, index));
        if let Some(value) = self.value_seen_by(index) {
            *self.needed.entry(value).or_default() += 1;
        }
    }

    fn revert_to(&mut self, depth: usize) {
        for (index, before) in self.trail.split_off(depth).into_iter().rev() {
            self.register = before;
            self.mark_unapplied(index);
        }
    }
}

fn predecessors(steps: &[Step]) -> Vec<Option<usize>> {
    let ordered = steps.iter().enumerate();
    let mut ordered: Vec<_> = ordered
        .filter_map(|(index, step)| Some((step.order?, index)))
        .collect();
    ordered.sort_unstable();
    let mut predecessors = vec![None; steps.len()];
    for pair in ordered.windows(2) {
        let ((earlier, before), (later, index)) = (pair[0], pair[1]);
        predecessors[index] = (earlier.sequence == later.sequence).then_some(before);
    }
    predecessors
}
