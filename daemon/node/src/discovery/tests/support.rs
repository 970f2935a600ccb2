//! Shared with the process tests, which start the same registries.

use crate::port;

#[path = "../../../../../tests/support/registry.rs"]
pub mod registry;
#[path = "../../../../../tests/support/skip.rs"]
mod skip;
#[path = "../../../../../tests/support/wait.rs"]
pub mod wait;
