//! How a process stops or restarts: the orders that it takes, the lease of a restart procedure, and standby.

pub mod hold;
pub mod in_process;
pub mod next_start;
pub mod orders;
pub mod procedure;
pub(crate) mod program;
pub mod shutdown_cause;
pub mod standby;
pub mod ticket;
