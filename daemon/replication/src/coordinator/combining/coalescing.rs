//! Runs the plain writes of one [place](super::key_queue::places) as one write. Any other write is alone in its place.
//!
//! They take consecutive dots in the order of their arrival, and only the last one is stored. Each of the others takes
//! effect just before it, and is superseded at once. So they have one outcome.
//!
//! The context of an answer covers that write and no later one. Otherwise `If-Match` would accept a value that its
//! client never saw.

use std::sync::Arc;

use ringd_base::failpoints::broken;
use ringmaster_shared::version::{Record, VersionVector};
use tokio::time::Instant;

use super::{Caller, due_values};
use crate::{
    coordinator::{
        Inner, WriteOutcome, WriteRequest,
        driver::writing::{Locked, Purpose},
    },
    key_locks::KeyGuard,
};

pub struct WaitingWrite {
    pub request: WriteRequest,
    pub caller: Caller<WriteOutcome>,
}

/// Stores the last of these writes, and answers all of them.
pub async fn run(
    inner: Arc<Inner>,
    mut writes: Vec<WaitingWrite>,
    lock: KeyGuard,
    deadline: Instant,
) {
    let (started, dots) = (Instant::now(), writes.len() as u64);
    let Some(WaitingWrite {
        mut request,
        caller,
    }) = writes.pop()
    else {
        return;
    };
    for earlier in &mut writes {
        request.authors.append(&mut earlier.request.authors);
    }
    let locked = Locked {
        request,
        purpose: Purpose::Write { dots },
        lock,
    };
    let mut result = due_values::write(&inner, locked, deadline).await;
    for (distance, superseded) in (1..).zip(writes.into_iter().rev()) {
        let earlier = result.clone().map(|last| WriteOutcome {
            context: earlier_context(&last.record, distance),
            waited: last.waited + (started - superseded.caller.began),
            ..last
        });
        superseded.caller.answer(earlier);
    }
    if let Ok(outcome) = &mut result {
        outcome.waited += started - caller.began;
    }
    caller.answer(result);
}

/// The context of the write that came `distance` writes before the one that stored this record.
pub fn earlier_context(stored: &Record, distance: u64) -> VersionVector {
    let mut context = stored.clock.clone();
    // a plain write leaves no other sibling
    if let Some(last) = stored.winner().filter(|_| !broken("shared-context")) {
        let counter = last.dot.counter - distance;
        context.0.insert(last.dot.actor.clone(), counter);
    }
    context
}
