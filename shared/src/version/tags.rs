//! Whether the tag of an `If-Match` names the current version of a record.

use super::{Record, VersionVector, deadlines::expiries};

impl Record {
    /// Whether a client that holds `tag` has seen the winner and every value. Tombstones that have lost make
    /// no difference, such as a collected one that returns from a replica.
    pub fn matches(&self, tag: &VersionVector) -> bool {
        let mut values = self
            .siblings
            .iter()
            .filter(|sibling| sibling.value.is_some());
        let knows_winner = self.winner().is_none_or(|winner| {
            // an expiry keeps the dot
            let is_unchanged = winner.value.is_some() || expiries(tag) == expiries(&self.clock);
            tag.covers(&winner.dot) && is_unchanged
        });
        knows_winner && self.clock.covers_writes_of(tag) && values.all(|s| tag.covers(&s.dot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::testing::{alone, delete, elected, put};

    #[test]
    fn a_tag_matches_until_a_read_would_show_another_value() {
        let read = alone(put("a", 10));
        let with = |other| read.merge(&alone(other)).matches(&read.clock);
        assert!(read.matches(&read.clock) && with(delete("b", 5)));
        assert!(!with(delete("b", 20)) && !with(put("b", 5)) && !with(put("b", 20)));
        assert!(!elected(&read, put("b", 20)).matches(&read.clock));
        assert!(!Record::default().matches(&read.clock), "it was collected");
        assert!(!read.matches(&VersionVector::default()));
        assert!(Record::default().matches(&VersionVector::default()));
    }

    #[test]
    fn only_the_expiry_of_the_winner_ends_a_tag() {
        let until = |name, hlc, deadline| {
            let mut write = put(name, hlc);
            write.value = write.value.map(|value| value.until(deadline));
            alone(write)
        };
        let lock = until("a", 10, 200);
        let earlier_lock = until("b", 5, 100).expired(100).expect("due");
        assert!(lock.merge(&earlier_lock).matches(&lock.clock));
        let expired = lock.expired(200).expect("due");
        assert!(!expired.matches(&lock.clock) && expired.matches(&expired.clock));
    }
}
