//! Values with a deadline, and the two changes of a record that keep its dots: expiry and renewal.
//!
//! Both keep the timestamps too, so every other write wins over them. Only an election may make them
//! (`docs/design/expiry.md`). Deadlines are Unix milliseconds; a value is due from its deadline on.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::{Actor, Record, Sibling, Value, VersionVector};
use crate::id::NodeId;

/// The entry of a version vector that counts expiries, so that each makes another context. No node issues dots
/// as this actor, because real ones have the time at which they began as their epoch.
static EXPIRIES: LazyLock<Option<Actor>> = LazyLock::new(|| {
    let node = NodeId::new(".").ok()?;
    Some(Actor { node, epoch: 1 })
});

/// What a read finds in a sibling. The first two are encoded as `false` and `true`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Presence {
    /// No sibling, or a tombstone.
    #[default]
    Absent,
    Present,
    Until(u64),
}

impl Presence {
    /// Whether there is a value, due or not.
    pub fn has_value(self) -> bool {
        self != Self::Absent
    }

    pub fn deadline(self) -> Option<u64> {
        match self {
            Self::Until(deadline) => Some(deadline),
            Self::Absent | Self::Present => None,
        }
    }
}

pub(super) fn expiries(clock: &VersionVector) -> u64 {
    let count = EXPIRIES.as_ref().and_then(|actor| clock.0.get(actor));
    count.copied().unwrap_or_default()
}

impl Value {
    pub fn deadline(&self) -> Option<u64> {
        match self {
            Self::Expiring { deadline, .. } => Some(*deadline),
            Self::Collection { deadline, .. } => *deadline,
            Self::Json(_) | Self::Raw(_) => None,
        }
    }

    /// The same content with this deadline.
    #[must_use]
    pub fn until(&self, deadline: u64) -> Self {
        Self::new(self.value_type(), self.bytes().clone(), Some(deadline))
    }
}

impl Sibling {
    pub fn deadline(&self) -> Option<u64> {
        self.value.as_ref().and_then(Value::deadline)
    }

    /// Orders the copies of one write. An expiry beats only the deadline that it has judged, because another cluster
    /// may have renewed the value. A tombstone without a deadline beats all.
    pub(super) fn copy_order(&self) -> (u64, bool) {
        let deadline = self.deadline().or(self.expired_at);
        (deadline.unwrap_or(u64::MAX), self.value.is_none())
    }

    pub fn presence(&self) -> Presence {
        match &self.value {
            Some(value) => value.deadline().map_or(Presence::Present, Presence::Until),
            None => Presence::Absent,
        }
    }
}

impl Record {
    /// Of the winning sibling.
    pub fn presence(&self) -> Presence {
        self.winner().map_or(Presence::Absent, Sibling::presence)
    }

    pub fn earliest_deadline(&self) -> Option<u64> {
        self.siblings.iter().filter_map(Sibling::deadline).min()
    }

    /// With tombstones in place of the siblings that are due at `now`; `None` if none is.
    ///
    /// A plain write that wins takes the elected writes along which it has overwritten, as a plain delete does.
    pub fn expired(&self, now: u64) -> Option<Record> {
        self.earliest_deadline().filter(|first| *first <= now)?;
        let mut record = self.clone();
        let is_due = |sibling: &Sibling| sibling.deadline().is_some_and(|deadline| deadline <= now);
        let ends_losers = self
            .winner()
            .is_some_and(|w| w.anchor.is_none() && is_due(w));
        for sibling in &mut record.siblings {
            if is_due(sibling) {
                (sibling.expired_at, sibling.value) = (sibling.deadline(), None);
            } else if ends_losers && sibling.anchor.is_some() {
                sibling.value = None;
            }
        }
        if let Some(actor) = EXPIRIES.as_ref() {
            let count = expiries(&self.clock).saturating_add(1);
            record.clock.0.insert(actor.clone(), count);
        }
        Some(record)
    }

    /// [`Self::expired`] for a read that stores nothing, and may have missed a renewal. If that leaves no winning value,
    /// the version [matches](Self::matches) no record, but a plain write with it still replaces the hidden value.
    pub fn hiding_due(&self, now: u64) -> Option<Record> {
        let mut record = self.expired(now)?;
        record.clock.clone_from(&self.clock);
        if !record.presence().has_value() {
            record.clock.0.insert(EXPIRIES.clone()?, u64::MAX);
        }
        Some(record)
    }

    /// With a winning sibling that lives at least until `deadline`; `None` if that has no deadline.
    pub fn renewed(&self, deadline: u64) -> Option<Record> {
        let winner = self.winner()?;
        let value = winner
            .value
            .as_ref()?
            .until(deadline.max(winner.deadline()?));
        let mut record = self.clone();
        let renewed = record.siblings.iter_mut().find(|s| s.dot == winner.dot)?;
        renewed.value = Some(value);
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::version::testing::{alone, put};

    fn written(name: &str, hlc: u64, deadline: Option<u64>) -> Record {
        let mut write = put(name, hlc);
        if let Some(deadline) = deadline {
            write.value = write.value.map(|value| value.until(deadline));
        }
        alone(write)
    }

    #[test]
    fn presence_without_a_deadline_is_encoded_as_a_bool() {
        for (presence, released) in [(Presence::Absent, false), (Presence::Present, true)] {
            assert_eq!(
                postcard::to_stdvec(&presence),
                postcard::to_stdvec(&released)
            );
        }
    }

    #[test]
    fn an_expiry_makes_another_context_and_uncovers_no_older_value() {
        let both = written("a", 1, None).merge(&written("b", 2, Some(100)));
        assert_eq!(both.expired(99), None);
        let expired = both.expired(100).expect("due");
        assert_eq!(expired.presence(), Presence::Absent);
        assert!(!expired.clock.is_same_version(&both.clock));
        assert_eq!(both.merge(&expired), expired);
        assert_eq!(expired.renewed(200), None);
    }

    #[test]
    fn a_write_with_a_context_from_before_the_expiry_learns_the_version() {
        let read = written("a", 1, Some(100));
        let expired = read.expired(100).expect("due");
        let write = written("b", 2, None).siblings.remove(0);
        let next = Record::after_write(&expired, &read.clock, write);
        assert_eq!(next.context_for_writer(Some(&read.clock)), next.clock);
    }

    #[test]
    fn a_renewal_keeps_the_context_and_never_shortens() {
        let record = written("a", 1, Some(100));
        let renewed = record.renewed(200).expect("has a deadline");
        assert_eq!(renewed.clock, record.clock);
        assert_eq!(record.merge(&renewed).presence(), Presence::Until(200));
        assert_eq!(renewed.renewed(150), Some(renewed));
        assert_eq!(written("a", 1, None).renewed(200), None);
    }

    #[test]
    fn an_expiry_beats_only_the_deadline_that_it_has_judged() {
        let record = written("a", 1, Some(100));
        let (expired, renewed) = (record.expired(150), record.renewed(200));
        let (expired, renewed) = (expired.expect("due"), renewed.expect("expires"));
        assert_eq!(expired.merge(&renewed).presence(), Presence::Until(200));
        let mut in_format_4 = expired;
        in_format_4.siblings[0].expired_at = None;
        assert_eq!(in_format_4.merge(&renewed).presence(), Presence::Absent);
    }

    proptest! {
        #[test]
        fn merge_stays_a_join(steps in prop::collection::vec((0_usize..3, 0_u8..3, 0_u64..6), 0..16)) {
            let mut r = [written("a", 1, Some(1)), written("b", 2, Some(2)), written("c", 3, None)];
            for (who, step, n) in steps {
                let next = match step {
                    0 => r[who].expired(n),
                    1 => r[who].renewed(n),
                    _ => Some(r[who].merge(&r[n as usize % 3])),
                };
                r[who] = next.unwrap_or(r[who].clone());
            }
            prop_assert_eq!(r[0].merge(&r[1]), r[1].merge(&r[0]));
            prop_assert_eq!(r[0].merge(&r[1]).merge(&r[2]), r[0].merge(&r[1].merge(&r[2])));
            prop_assert_eq!(r[0] == r[1], r[0].fingerprint() == r[1].fingerprint());
        }
    }
}
