//! Keys that are state of running processes, and no data: locks, and the canary of a restart.
//!
//! A restored lock would never be released, and a deleted one would let a second command run. Backups keep these keys
//! all the same, so that a value that only looks like a lock is not lost.

use ringmaster_client::admin::{Content, is_lock_value};
use ringmaster_ops::operations::procedure::CANARY_KEY;

use crate::archive::Value;

pub fn is_lock(key: &str, values: &[Value]) -> bool {
    let is_of_lock =
        |value: &Value| matches!(&value.content, Content::Json(text) if is_lock_value(text));
    key == CANARY_KEY || values.iter().any(is_of_lock)
}
