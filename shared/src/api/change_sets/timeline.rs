//! The states through which change sets have taken a prefix. A deploy makes a new state, and a revert makes an old one
//! current again. The current one is the *head*.
//!
//! It is a function of the records alone, so no later change can make a stored mark false.

use std::collections::{BTreeSet, HashMap};

use super::{ChangeSet, ChangeSetState};

/// A state, as the position of the change set that has made it. `None` precedes them all.
type State = Option<usize>;

pub struct Timeline<'a> {
    /// The earliest first.
    steps: Vec<Step<'a>>,
    positions: HashMap<&'a str, usize>,
    head: State,
}

struct Step<'a> {
    set: &'a ChangeSet,
    /// Otherwise it has not changed this prefix.
    counts: bool,
    before: State,
    after: State,
}

impl<'a> Timeline<'a> {
    /// `sets` have the latest first. Of those with a longer prefix, only the `relevant` ones count.
    pub fn of(
        sets: impl DoubleEndedIterator<Item = &'a ChangeSet>,
        prefix: &str,
        relevant: impl Fn(&str) -> bool,
    ) -> Self {
        let mut timeline = Self {
            steps: Vec::new(),
            positions: HashMap::new(),
            head: None,
        };
        for set in sets.rev() {
            let covers = prefix.starts_with(&set.prefix);
            if covers || (set.prefix.starts_with(prefix) && relevant(&set.prefix)) {
                timeline.push(set, covers);
            }
        }
        timeline
    }

    fn push(&mut self, set: &'a ChangeSet, covers: bool) {
        let (at, before) = (self.steps.len(), self.head);
        let returned = self.state_restored_by(set, covers);
        self.head = returned.unwrap_or(if set.keys > 0 { Some(at) } else { before });
        self.positions.insert(&set.id, at);
        self.steps.push(Step {
            set,
            counts: set.keys > 0 || self.head != before,
            before,
            after: self.head,
        });
    }

    fn state_restored_by(&self, revert: &ChangeSet, covers: bool) -> Option<State> {
        let target = revert.reverts.as_ref().or(revert.returns_to.as_ref())?;
        let at = *self
            .positions
            .get(&**target)
            .filter(|_| revert.is_whole())?;
        let Step { before, after, .. } = self.steps[at];
        if revert.reverts.is_some() {
            return [before, after].contains(&self.head).then_some(before);
        }
        let mut later = self.steps[at + 1..].iter().filter(|step| step.counts);
        (covers || later.all(|step| step.set.prefix.starts_with(&revert.prefix))).then_some(after)
    }

    fn step(&self, id: &str) -> Option<&Step<'a>> {
        self.positions.get(id).map(|at| &self.steps[*at])
    }

    /// The change set that has made the head.
    pub fn live(&self) -> Option<&'a ChangeSet> {
        self.head.map(|at| self.steps[at].set)
    }

    /// Whether the head is the state that this change set has left.
    pub fn is_after(&self, id: &str) -> bool {
        self.step(id).is_some_and(|step| step.after == self.head)
    }

    /// Whether the head is the state that this change set has found.
    pub fn is_before(&self, id: &str) -> bool {
        self.step(id).is_some_and(|step| step.before == self.head)
    }

    /// The change sets that follow this one, the earliest first.
    pub fn later(&self, id: &str) -> impl Iterator<Item = &'a ChangeSet> {
        let from = self.positions.get(id).map_or(0, |at| at + 1);
        let steps = self.steps[from..].iter();
        steps.filter(|step| step.set.keys > 0).map(|step| step.set)
    }

    /// The IDs of the change sets that are undone, each with the revert that has undone it.
    pub fn undone(&self) -> HashMap<&'a str, &'a str> {
        let (mut chain, mut undone) = (BTreeSet::new(), HashMap::new());
        for at in std::iter::successors(self.head, |at| self.steps[*at].before) {
            chain.insert(at);
            let set = self.steps[at].set;
            // a revert out of order leaves its target among the states that lead to the head
            if let Some(target) = set.reverts.as_deref()
                && set.is_whole()
                && !undone.contains_key(&*set.id)
            {
                undone.insert(target, &*set.id);
            }
        }
        // the later steps that have returned to a state, the latest first
        let mut returning: Vec<&Step> = Vec::new();
        for (at, step) in self.steps.iter().enumerate().rev() {
            let returns = step.after != Some(at) && step.after != step.before;
            let is_lost = if returns {
                step.before.is_some_and(|left| chain.contains(&left)) && step.before > step.after
            } else {
                step.after == Some(at) && !chain.contains(&at)
            };
            if is_lost {
                let past_it = returning.iter().rfind(|revert| revert.after < step.after);
                let revert = past_it.filter(|_| !returns).or(returning.last());
                undone.extend(revert.map(|revert| (&*step.set.id, &*revert.set.id)));
            }
            if returns {
                returning.push(step);
            }
        }
        undone
    }
}

/// Fills in which of `sets` are live, and which are reverted. They have the latest first.
pub fn mark(sets: &mut [ChangeSet]) {
    let (mut live, mut undone) = (BTreeSet::new(), HashMap::new());
    let deployed = sets.iter().filter(|set| set.keys > 0);
    for prefix in deployed.map(|set| &*set.prefix).collect::<BTreeSet<_>>() {
        let timeline = Timeline::of(sets.iter(), prefix, |_| false);
        let is_own = |id: &str| timeline.step(id).is_some_and(|s| s.set.prefix == prefix);
        let head = timeline.live().filter(|set| is_own(&set.id));
        live.extend(head.map(|set| set.id.clone()));
        let own = timeline.undone().into_iter().filter(|(id, _)| is_own(id));
        undone.extend(own.map(|(id, by)| (id.to_owned(), by.to_owned())));
    }
    for set in sets
        .iter_mut()
        .filter(|set| set.state != ChangeSetState::Applying)
    {
        set.is_live = live.contains(&set.id);
        set.reverted_by = undone.remove(&set.id);
        if set.reverted_by.is_some() {
            set.state = ChangeSetState::Reverted;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The earliest first. Each has a digit as its ID: `d` deploys, `e` is empty, `r1` reverts 1, and `a1` returns to 1.
    /// A further `w` gives it a longer prefix, and `i` leaves it incomplete.
    fn marked(story: &str) -> String {
        let set = |(id, word): (usize, &str)| {
            let target = |kind| word.starts_with(kind).then(|| &word[1..2]);
            let keys = u8::from(word != "e");
            let set = json!({
                "id": id.to_string(), "prefix": if word.ends_with('w') { "c/w/" } else { "c/" },
                "client": {"token": "", "agent": "", "address": ""}, "state": "applied",
                "began_at": "2027-01-31T14:07:31Z", "ended_at": "2027-01-31T14:07:32Z",
                "keys": keys, "parts": keys, "has_plan": true, "is_revert": false,
                "added": if word.ends_with('i') { 0 } else { keys }, "replaced": 0, "deleted": 0, "skipped": 0,
                "reverts": target('r'), "returns_to": target('a'),
            });
            serde_json::from_value(set).expect("valid")
        };
        let mut sets: Vec<ChangeSet> = story.split(' ').enumerate().map(set).collect();
        sets.reverse();
        mark(&mut sets);
        let word = |set: &ChangeSet| match &set.reverted_by {
            _ if set.is_live => "live".to_owned(),
            Some(revert) => format!("by{revert}"),
            None => "-".to_owned(),
        };
        sets.iter().rev().map(word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_records_tell_what_is_live_and_what_is_reverted() {
        for (story, expected) in [
            ("d d e", "- live -"),
            ("d d r1", "live by2 -"),
            ("d d r1 r2", "- live by3 -"),
            ("d d r1 r0", "by3 by2 - -"),
            ("d d r0", "by2 - live"),
            ("d d r1i", "- - live"),
            ("d d d a0", "live by3 by3 -"),
            ("d d r1 a1", "- live by3 -"),
            ("d e d a1", "live - by3 -"),
            ("d dw", "live live"),
            ("d dw d a0", "live by3 by3 -"),
        ] {
            assert_eq!(marked(story), expected, "{story}");
        }
    }
}
