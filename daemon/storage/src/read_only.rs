//! Which records a read-only store accepts, as long as it has space for deletes. Pure.
//!
//! - Deletes and expiries, which free space.
//! - Proposals, and the record of the open one: a delete or an expiry must first finish the election that was running
//!   when the disk filled up. The replica decides which proposals reach the store.
//! - Renewals from coordinators, which a read may have to write back.
//! - The register and the records of change sets, whatever this module says, so that a change set can be aborted.

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    proposal::Proposal,
    version::{Record, Sibling},
};

/// What has sent a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A write, or the write-back of a read.
    Coordinator,
    /// Hints, anti-entropy and transfers, for which no request waits.
    Repair,
}

/// Whether a read-only store accepts `record` in place of the one that `stored` reads.
pub fn accepts(
    record: &Record,
    origin: Origin,
    open: Option<Proposal>,
    stored: impl FnOnce() -> Option<Record>,
) -> bool {
    if record.is_deleted() {
        return true;
    }
    let may_renew = origin == Origin::Coordinator && record.earliest_deadline().is_some();
    let open = open.filter(|_| !broken("read-only-winner"));
    // a single value is a plain write, which is refused without a read
    if record.siblings.len() == 1 && !may_renew && open.is_none() {
        return false;
    }
    let mut known = stored().unwrap_or_default().siblings;
    known.extend(open.into_iter().flat_map(|open| open.record.siblings));
    let is_stored = |new: &Sibling| {
        let is_renewed = |old: &Sibling| old.dot == new.dot && old.value.is_some();
        known
            .iter()
            .any(|old| old == new || (may_renew && is_renewed(old)))
    };
    let mut values = record.siblings.iter().filter(|s| s.value.is_some());
    values.all(is_stored)
}
