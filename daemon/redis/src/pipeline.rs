//! Consecutive updates of one key from one connection, which share an election.
//!
//! An election cannot order commands of different keys, and a client may rely on their order: it writes a value, and
//! then releases a lock. So those never run together.

use std::sync::Arc;

use bytes::BytesMut;
use ringmaster_shared::version::Value;

use crate::{Access, Job, Program, Reply, Session};

/// Other clients of the key wait behind them.
const COMMANDS_MAX: usize = 32;
/// Of the requests, and of the [cost](crate::program::Outcome::cost) of several commands. Together they then need less
/// time and memory than one command may, and count as one against the node's limits.
const BYTES_MAX: usize = 16 << 10;

/// A request that is still in the input of its connection.
#[derive(Debug)]
pub struct Following {
    pub name: &'static str,
    pub job: Job,
    /// Its length in the input.
    pub length: usize,
}

impl Session<'_> {
    /// The requests at the start of `input` that may run together with `first`, the job of the last request.
    pub fn following_updates(&self, first: &Job, input: &[u8]) -> Vec<Following> {
        let is_update = |job: &Job| job.program.access() == Access::Update;
        // the others could not be skipped with a transaction whose watched key has changed
        if input.is_empty() || !is_update(first) || first.program.watched().is_some() {
            return Vec::new();
        }
        let mut ahead = BytesMut::from(&input[..input.len().min(BYTES_MAX)]);
        let next = || {
            let before = ahead.len();
            let (name, job) = self.next_job(&mut ahead)?;
            let length = before - ahead.len();
            (job.keys == first.keys && is_update(&job)).then_some(Following { name, job, length })
        };
        std::iter::from_fn(next).take(COMMANDS_MAX - 1).collect()
    }
}

/// Programs that take effect directly after each other.
#[derive(Debug)]
pub struct Pipeline(pub Vec<Arc<Program>>);

impl Pipeline {
    /// Runs the first program, and as many of the next as are cheap. Returns the key's value, whether any of them has
    /// set it, and a reply for each.
    pub fn run(&self, held: Option<&Value>, now: u64) -> (Option<Value>, bool, Vec<Reply>) {
        let (mut value, mut is_new, mut replies, mut cost) = (held.cloned(), false, Vec::new(), 0);
        for program in &self.0 {
            if cost > BYTES_MAX {
                break;
            }
            let outcome = program.outcome(value.as_ref(), now);
            cost += outcome.cost;
            if replies.is_empty() || cost <= BYTES_MAX {
                (value, is_new) = (outcome.value, is_new || outcome.is_new);
                replies.push(outcome.reply);
            }
        }
        (value, is_new, replies)
    }
}
