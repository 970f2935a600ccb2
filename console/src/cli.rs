//! The command line. `args` parses it; `verbs` runs what needs no dashboard, and imports `args`, never the reverse.
//!
//! The other modules are what several verbs share. They import no verb.

pub mod args;
mod directory;
pub mod error;
pub mod long_work;
mod many;
mod moment;
mod one_cluster;
pub mod supervisor;
mod table;
pub mod verbs;
