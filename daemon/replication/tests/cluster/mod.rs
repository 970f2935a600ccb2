//! Tests on an in-process cluster: real stores, identities, topologies and coordinators over a simulated
//! network.

mod batches;
mod bulk_reads;
mod clock_at_start;
mod coalescing;
mod damage;
mod distance;
mod elections;
mod expiry;
mod failed_writes;
mod groups;
mod listed_values;
mod mixed_writes;
mod repairing;
pub(super) mod ring_changes;
mod serving;
mod shrinking;
mod tombstones;
mod updates;
mod watches;
