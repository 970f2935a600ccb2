//! Which records a read-only store accepts, as long as it has space for deletes. Pure.
//!
//! - Deletes and expiries, which free space.
//! - Renewals from coordinators: a read of a due value must first finish the renewal that was open when the disk
//!   filled up. Coordinators begin no new one that needs a read-only replica.

use ringd_base::failpoints::broken;
use ringmaster_shared::version::{Record, Sibling};

/// What has sent a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A write, a proposal or the write-back of a read.
    Coordinator,
    /// Hints, anti-entropy and transfers, for which no request waits.
    Repair,
}

/// Whether a read-only store accepts `record` in place of the one that `stored` reads.
pub fn accepts(record: &Record, origin: Origin, stored: impl FnOnce() -> Option<Record>) -> bool {
    if record.is_deleted() {
        return true;
    }
    let may_renew = origin == Origin::Coordinator
        && record.earliest_deadline().is_some()
        && !broken("read-only-renewal");
    // a single value is a plain write, which is refused without a read
    if record.siblings.len() == 1 && !may_renew {
        return false;
    }
    let stored = stored().unwrap_or_default();
    let is_stored = |new: &Sibling| {
        let is_renewed = |old: &Sibling| old.dot == new.dot && old.value.is_some();
        let mut siblings = stored.siblings.iter();
        siblings.any(|old| old == new || (may_renew && is_renewed(old)))
    };
    let mut values = record.siblings.iter().filter(|s| s.value.is_some());
    values.all(is_stored)
}
