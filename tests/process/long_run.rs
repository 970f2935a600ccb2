//! Tests that measure latencies or memory, and so need a quiet machine. `tests/run --long` runs them.

mod busy_machine;
mod overload;
mod restart_outage;
mod slow;
mod soak;
