//! How a process stops or restarts: the orders that it takes, the lease of a restart procedure, and standby.

pub(crate) mod binary;
pub mod hold;
pub mod in_process;
pub mod lease;
pub mod next_start;
pub mod orders;
pub mod shutdown_cause;
pub mod standby;
pub mod ticket;
