//! Runs a ring change: a node makes the plan, and the console checks it, applies it and waits for its end.

mod plan;
mod run;

pub use plan::{plan, unsupported};
pub use run::{End, Note, apply, follow};
