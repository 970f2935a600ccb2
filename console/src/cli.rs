//! The command line. `args` parses it; `verbs` runs what needs no dashboard, and imports `args`, never the reverse.

pub mod args;
pub mod verbs;
