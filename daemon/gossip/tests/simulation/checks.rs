//! The rules, verified after every step of every node.
//!
//! They know what each member really claimed about itself (see [`Checks::word`]), which no node
//! knows of another. `check_tests.rs` proves that each rule can fail.

use std::{
    collections::{HashMap, HashSet},
    fmt,
};

use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    id::{Generation, Incarnation},
    member::{Freshness, MemberStatus},
};

use super::names::NodeIndex;
use crate::{
    claim,
    swim::{LEFT_KEPT_MS, test_access::Depths},
};

pub use crate::members::Held;

/// A node, and the number of its process.
pub type Process = (NodeIndex, u32);

/// One change of a member on a node's list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change {
    pub about: NodeIndex,
    pub before: Option<Held>,
    pub after: Held,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rule {
    /// A member's (generation, incarnation) never decreases, and without a new claim of its own its
    /// status only gets graver.
    Monotone,
    /// No gone member returns without a new claim of its own.
    Resurrection,
    /// No node accepts what was never claimed.
    NeverSaid,
    /// Which status may follow which, and how soon. Only a process that has ended may be marked
    /// dead without the time to refute.
    Transition,
    /// A node calls itself alive until it stops, and its own incarnation never decreases.
    OwnWord,
    /// Queues and packets keep to their bounds.
    Bounded,
    /// Each reachable member is probed within 2N - 1 regular probes of a node, and each node does
    /// probe.
    Liveness,
    /// A node lists only members of its own cluster.
    Stranger,
    /// The state of a member stays on the list until there is news of it.
    Forgotten,
    /// A message is accepted if it arrives as it was sent and the receiver has the key, and only
    /// then.
    Wire,
    /// After a successful push/pull each side knows all that the other knew.
    Reconciled,
    /// In the end all nodes agree on the true state.
    Convergence,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub rule: Rule,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.what)
    }
}

fn broken<T>(rule: Rule, what: String) -> Result<T, Violation> {
    Err(Violation { rule, what })
}

/// What a member claimed about itself in one generation.
#[derive(Debug, Clone, Copy, Default)]
struct Word {
    alive: Option<Incarnation>,
    /// Incarnation and status with which it stopped or left.
    last: Option<(Incarnation, MemberStatus)>,
}

#[derive(Default)]
pub struct Checks {
    words: HashMap<(NodeIndex, Generation), Word>,
    /// When any node first suspected a member at a freshness.
    suspected_ms: HashMap<(NodeIndex, Freshness), u64>,
    suspicion_min_ms: u64,
    /// Members that an operator marked as left, at this freshness.
    buried: HashSet<(NodeIndex, Freshness)>,
    /// The last known entry for each member on the list of each process. Kept apart from that list,
    /// so that a node that forgets a member is not judged by what it has forgotten.
    held: HashMap<(Process, NodeIndex), Held>,
}

impl Checks {
    /// No death may follow the first suspicion sooner than `suspicion_min_ms`.
    pub fn new(suspicion_min_ms: u64) -> Self {
        Self {
            suspicion_min_ms,
            ..Self::default()
        }
    }

    /// Records what a member claims about itself. Called after each of its steps, before its list
    /// is checked.
    pub fn word(&mut self, idx: NodeIndex, held: Held, may_end: bool) -> Result<(), Violation> {
        let ((generation, incarnation), status) = held;
        let ended = matches!(status, MemberStatus::Stopped | MemberStatus::Left);
        if status != MemberStatus::Alive && !(ended && may_end) {
            return broken(Rule::OwnWord, format!("calls itself {status:?}"));
        }
        let word = self.words.entry((idx, generation)).or_default();
        if ended {
            word.last = Some((incarnation, status));
        } else if word.alive.is_some_and(|said| incarnation < said) {
            return broken(
                Rule::OwnWord,
                format!("its incarnation fell to {incarnation}"),
            );
        } else {
            word.alive = Some(incarnation);
        }
        Ok(())
    }

    /// An operator marked the member as left.
    pub fn mark_left(&mut self, idx: NodeIndex, freshness: Freshness) {
        self.buried.insert((idx, freshness));
    }

    /// Checks that the entry that a process changes is the one it had. `None` is no entry; an entry
    /// may be removed only if the member left long ago.
    pub fn held(
        &mut self,
        now_ms: u64,
        by: Process,
        about: NodeIndex,
        (before, after): (Option<Held>, Option<Held>),
    ) -> Result<(), Violation> {
        let key = (by, about);
        let known = match after {
            Some(after) => self.held.insert(key, after),
            None => self.held.remove(&key),
        };
        if before != known {
            let what = format!(
                "its entry for n{about:05} was {known:?}, but it continues from {before:?}"
            );
            return broken(Rule::Forgotten, what);
        }
        let left = before.is_some_and(|b| b.1 == MemberStatus::Left);
        if after.is_none() && !(left && now_ms > LEFT_KEPT_MS) {
            let what = format!("n{about:05} was removed from the list, {before:?} before");
            return broken(Rule::Forgotten, what);
        }
        Ok(())
    }

    /// Checks a change of a member on a list. `ended`: the process that it is about has ended.
    pub fn change(&mut self, now_ms: u64, change: &Change, ended: bool) -> Result<(), Violation> {
        self.was_claimed(change)?;
        if let Some(before) = change.before {
            follows(before, change.after)?;
        }
        if ended {
            return Ok(());
        }
        self.not_too_soon(now_ms, change)
    }

    fn was_claimed(&self, change: &Change) -> Result<(), Violation> {
        use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
        let (freshness, status) = change.after;
        let (generation, incarnation) = freshness;
        let word = self
            .words
            .get(&(change.about, generation))
            .copied()
            .unwrap_or_default();
        let said = match status {
            Alive | Suspected | Dead => word.alive.is_some_and(|said| incarnation <= said),
            Stopped | Left => {
                word.last == Some((incarnation, status))
                    || (status == Left && self.buried.contains(&(change.about, freshness)))
            }
        };
        // a member that stopped may also be marked dead, as of an earlier claim
        if said {
            return Ok(());
        }
        broken(
            Rule::NeverSaid,
            format!("{change:?}, but it claimed {word:?}"),
        )
    }

    fn not_too_soon(&mut self, now_ms: u64, change: &Change) -> Result<(), Violation> {
        let (freshness, status) = change.after;
        let key = (change.about, freshness);
        match status {
            MemberStatus::Suspected => {
                self.suspected_ms.entry(key).or_insert(now_ms);
                Ok(())
            }
            MemberStatus::Dead => match self.suspected_ms.get(&key) {
                None => broken(
                    Rule::Transition,
                    format!("dead without suspicion: {change:?}"),
                ),
                Some(since) if now_ms < since + self.suspicion_min_ms => {
                    let after = now_ms - since;
                    broken(
                        Rule::Transition,
                        format!("dead {after} ms after the first suspicion: {change:?}"),
                    )
                }
                Some(_) => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

/// Which status and freshness may follow which.
fn follows(before: Held, after: Held) -> Result<(), Violation> {
    if after.0 < before.0 {
        return broken(Rule::Monotone, format!("from {before:?} back to {after:?}"));
    }
    if after.0 > before.0 {
        return Ok(());
    }
    // same claim of the member, so only a graver status may follow: alive, suspected, dead,
    // stopped, left
    if after.1 >= before.1 {
        return Ok(());
    }
    let came_back = !before.1.is_reachable() && after.1.is_reachable();
    let rule = if came_back {
        Rule::Resurrection
    } else {
        Rule::Monotone
    };
    broken(
        rule,
        format!("without a new claim of its own from {before:?} to {after:?}"),
    )
}

/// Bounds of the lists a node keeps.
pub fn within_bounds(depths: Depths, out: usize) -> Result<(), Violation> {
    let all = depths.members + 1;
    for (name, length, max) in [
        ("rumors", depths.rumors, all),
        ("rotation", depths.rotation, all),
        // closed ports and their silent helpers add at most one for each member to those of the rotation
        ("probes", depths.probes, depths.members + 4),
        ("relays", depths.relays, 1024),
        // leave messages go to all members at once
        ("outputs of one step", out, 4 * all + 64),
    ] {
        if length > max {
            return broken(Rule::Bounded, format!("{length} {name}, at most {max}"));
        }
    }
    Ok(())
}

/// Whether a node's entry includes what the other side of a push/pull knew of the member.
pub fn is_reconciled(said: &MemberState, held: Option<&MemberState>) -> bool {
    let Some(held) = held else {
        // tombstones of unknown members are dropped
        return said.status == MemberStatus::Left;
    };
    let told = match said.status {
        // accepted as a suspicion
        MemberStatus::Dead => MemberStatus::Suspected,
        // the freshness of a tombstone makes no difference between two lists
        MemberStatus::Left if held.status == MemberStatus::Left => return true,
        told => told,
    };
    (claim::freshness(held), held.status) >= (claim::freshness(said), told)
}

pub fn packet_fits(bytes: usize, max: usize) -> Result<(), Violation> {
    if bytes <= max {
        return Ok(());
    }
    broken(
        Rule::Bounded,
        format!("a packet of {bytes} bytes, at most {max}"),
    )
}

/// When a node last probed each reachable member, counted in its regular probes.
#[derive(Default)]
pub struct Rounds {
    own: u64,
    /// Its extra probes.
    again: u64,
    last_probe_ms: u64,
    /// By member: the number of its last probe, and the largest list since.
    last: HashMap<NodeIndex, (u64, u64)>,
    largest: u64,
}

impl Rounds {
    /// `n` includes this node. `again` counts its extra probes so far, with those that it begins now.
    pub fn probed(
        &mut self,
        now_ms: u64,
        about: NodeIndex,
        n: usize,
        again: u64,
    ) -> Result<(), Violation> {
        if self.again < again {
            self.again += 1;
        } else {
            self.own += 1;
        }
        self.last_probe_ms = now_ms;
        self.largest = self.largest.max(n as u64);
        let since = self.last.insert(about, (self.own, self.largest));
        self.waited(about, since)
    }

    /// The member became reachable.
    pub fn reachable(&mut self, now_ms: u64, about: NodeIndex) {
        if self.last.is_empty() {
            // until now there was no member to probe
            self.last_probe_ms = self.last_probe_ms.max(now_ms);
        }
        let entry = (self.own, self.largest);
        self.last.entry(about).or_insert(entry);
    }

    /// The member is not reachable any more.
    pub fn gone(&mut self, about: NodeIndex) {
        self.last.remove(&about);
    }

    fn waited(&self, about: NodeIndex, since: Option<(u64, u64)>) -> Result<(), Violation> {
        let Some((at, _)) = since else {
            return Ok(());
        };
        // the worst case of round robin: first in one round, last in the next
        let most = (2 * self.largest).saturating_sub(1);
        if self.own - at <= most {
            return Ok(());
        }
        let rounds = self.own - at;
        broken(
            Rule::Liveness,
            format!("n{about:05} was not probed for {rounds} rounds, at most {most}"),
        )
    }

    /// No member is overdue, and the node does probe.
    pub fn check(&self, now_ms: u64, gap_max_ms: u64) -> Result<(), Violation> {
        for (about, since) in &self.last {
            self.waited(*about, Some(*since))?;
        }
        let gap = now_ms.saturating_sub(self.last_probe_ms);
        if !self.last.is_empty() && gap > gap_max_ms {
            return broken(
                Rule::Liveness,
                format!("no probe for {gap} ms, at most {gap_max_ms}"),
            );
        }
        Ok(())
    }

    /// The node was stalled until now.
    pub fn stood_still(&mut self, now_ms: u64) {
        self.last_probe_ms = now_ms;
    }
}
