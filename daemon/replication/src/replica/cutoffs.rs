//! Tells the coordinators of plain writes what this replica has promised, so that no election hides an acknowledged one.
//!
//! A replica that has promised a ballot before it stores a write may have let the election miss that write. So a query
//! reports the promised round, and a write is [overtaken](rules::is_overtaken) if the cutoff of that round has passed it.

use ringd_rpc::frames::{Held, KeyAnswer};
use ringmaster_shared::{clock::Hlc, key::Key};

use super::{LocalReplica, rules};

impl LocalReplica {
    pub(super) fn with_round(&self, key: &Key, held: Held) -> KeyAnswer {
        let stored = match &held {
            Held::Version(Some(version)) => version.hlc,
            Held::Record(Some(record)) => record.max_hlc(),
            _ => Hlc::default(),
        };
        let promised = self.promises.round_of(key);
        if rules::reports_round(promised, stored) {
            return KeyAnswer::ReadWithRound { held, promised };
        }
        KeyAnswer::Read(held)
    }

    /// For a record with this timestamp that can be read here by now. Every later promise returns it.
    pub(super) fn is_overtaken(&self, key: &Key, written: Hlc) -> bool {
        let are_lost = self.promises.may_be_lost();
        rules::is_overtaken(written, self.promises.round_of(key), are_lost)
    }
}
