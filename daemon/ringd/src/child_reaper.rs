//! Reaps orphaned child processes, which would otherwise remain as zombies.
//!
//! The node starts no children. It inherits them as PID 1 of a container, from health checks that timed out
//! and from `docker exec`, or from an entry point that ran `something &` before it `exec`ed `ringd`.

use rustix::process::{WaitOptions, wait};

/// Reaps those that have ended.
pub fn collect() {
    while matches!(wait(WaitOptions::NOHANG), Ok(Some(_))) {}
}
