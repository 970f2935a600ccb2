//! Which commands of one connection run together.
//!
//! Consecutive updates of one key always share an election. No election orders the commands of different keys, so those
//! overlap only if the operator allows it. Even then, a client may write a value and then release its lock: a command that
//! may remove a value starts after all earlier ones of other keys have ended.

use std::sync::Arc;

use bytes::BytesMut;
use ringmaster_shared::{clock::Now, key::Key, version::Value};

use crate::{Access, Job, Program, Reply, Session};

/// That run together. Other clients of their keys wait behind them.
pub const PIPELINE_COMMANDS_MAX: usize = 32;
/// Of the requests, and of the [cost](crate::program::Outcome::cost) of several commands. Together they then need less
/// time and memory than one command may, and count as one against the node's limits.
pub const PIPELINE_BYTES_MAX: usize = 16 << 10;

/// A request that is still in the input of its connection.
#[derive(Debug)]
pub struct Following {
    pub name: &'static str,
    pub job: Job,
    /// Its length in the input.
    pub length: usize,
}

impl Session<'_> {
    /// The requests at the start of `input` that share an election with `first`, the job of the last request.
    pub fn following_updates(&self, first: &Job, input: &[u8]) -> Vec<Following> {
        if !first.is_update() || first.runs_alone() {
            return Vec::new();
        }
        let shares = |job: &Job| job.keys == first.keys && job.is_update();
        self.following(input, PIPELINE_COMMANDS_MAX - 1, shares)
    }

    /// At most so many requests at the start of `input` that need not wait for the commands of other keys.
    pub fn overlapping(&self, input: &[u8], count: usize) -> Vec<Following> {
        let overlaps = |job: &Job| !job.runs_alone() && !job.program.may_remove();
        self.following(input, count, overlaps)
    }

    fn following(&self, input: &[u8], count: usize, fits: impl Fn(&Job) -> bool) -> Vec<Following> {
        if input.is_empty() || count == 0 {
            return Vec::new();
        }
        let mut ahead = BytesMut::from(&input[..input.len().min(PIPELINE_BYTES_MAX)]);
        let next = || {
            let before = ahead.len();
            let (name, job) = self.next_job(&mut ahead)?;
            let length = before - ahead.len();
            fits(&job).then_some(Following { name, job, length })
        };
        std::iter::from_fn(next).take(count).collect()
    }
}

impl Job {
    /// Others could not be skipped with a transaction whose watched key has changed.
    pub fn runs_alone(&self) -> bool {
        self.keys.len() != 1 || self.program.watched().is_some()
    }

    fn is_update(&self) -> bool {
        self.program.access() == Access::Update
    }
}

/// Which of these waiting jobs start now: the first of each key. If that is an update, the next updates of the key join
/// its run, and make a [`Pipeline`].
pub fn next_runs<'a, T>(waiting: impl Iterator<Item = (T, &'a Job)>) -> Vec<Vec<T>> {
    let (mut runs, mut keys) = (Vec::new(), Vec::<(&[Key], bool)>::new());
    for (label, job) in waiting {
        match keys.iter().position(|(keys, _)| *keys == job.keys) {
            None => {
                keys.push((&job.keys, job.is_update()));
                runs.push(vec![label]);
            }
            Some(at) if keys[at].1 && job.is_update() => runs[at].push(label),
            Some(at) => keys[at].1 = false,
        }
    }
    runs
}

/// Programs that take effect directly after each other.
#[derive(Debug)]
pub struct Pipeline(pub Vec<Arc<Program>>);

impl Pipeline {
    /// Runs the first program, and as many of the next as are cheap. Returns the key's value, whether any of them has
    /// set it, and a reply for each.
    pub fn run(&self, held: Option<&Value>, now: Now) -> (Option<Value>, bool, Vec<Reply>) {
        let (mut value, mut is_new, mut replies, mut cost) = (held.cloned(), false, Vec::new(), 0);
        for program in &self.0 {
            if cost > PIPELINE_BYTES_MAX {
                break;
            }
            let outcome = program.outcome(value.as_ref(), now);
            cost += outcome.cost;
            if replies.is_empty() || cost <= PIPELINE_BYTES_MAX {
                (value, is_new) = (outcome.value, is_new || outcome.is_new);
                replies.push(outcome.reply);
            }
        }
        (value, is_new, replies)
    }
}
