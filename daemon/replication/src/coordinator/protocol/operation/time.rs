//! When a write needs the cluster's time. The driver asks for it beside the first round, so it adds no round trip.
//!
//! Only the look runs without it, by an estimate. A look decides nothing but which round follows.

use super::{Phase, WriteOperation};
use crate::coordinator::protocol::readings::Time;

impl WriteOperation {
    /// Whether the write fails without the time.
    pub fn needs_time(&self) -> bool {
        self.request.needs_time()
    }

    /// Whether the driver must ask for the time before it passes on the next response. That is also worth it for a
    /// condition that would otherwise be refused, because its value may be due.
    pub fn awaits_time(&self) -> bool {
        let may_be_due = self.has_met_deadline && self.request.depends_on_value();
        !matches!(self.phase, Phase::Look(_)) && (may_be_due || self.needs_time())
    }

    pub fn set_time(&mut self, time: Time) {
        self.request.set_time(time);
        if let Some(election) = &mut self.election {
            election.set_time(time);
        }
        if let Phase::Write(machine) = &mut self.phase {
            machine.set_time(time);
        }
    }
}
