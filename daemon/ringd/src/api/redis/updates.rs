//! Runs programs of one key as one update, and computes their replies from the value that it found.

use std::sync::Arc;

use ringd_node::{Node, access::tokens::Need};
use ringd_redis::{Access, Job, Program};
use ringd_replication::coordinator::{Update, Updated};
use ringmaster_shared::version::Value;

use super::execute::{Answer, failed_write};
use crate::api::{
    data::service::DataService,
    error::ApiResult,
    login::{self, Permit},
};

/// They take effect directly after each other.
#[derive(Debug)]
pub struct Programs(pub Vec<Arc<Program>>);

impl Update for Programs {
    fn apply(&self, held: Option<&Value>, now: u64) -> Option<Value> {
        let next =
            |value: Option<Value>, program: &Arc<Program>| program.value_after(value.as_ref(), now);
        self.0.iter().fold(held.cloned(), next)
    }

    fn only_deletes(&self) -> bool {
        self.0.iter().all(|p| p.access() == Access::Delete)
    }

    fn may_set_deadline(&self) -> bool {
        self.0.iter().any(|p| p.may_set_deadline())
    }

    fn commands(&self) -> usize {
        self.0.len()
    }
}

/// All jobs have the same single key. They are admitted once, and are all stored or all fail.
pub async fn run(node: &Node, permit: Option<&Permit>, jobs: &[&Job]) -> ApiResult<Updated> {
    let (service, key) = (DataService::open(node)?, &jobs[0].keys[0]);
    login::check(permit, Need::Write(key.as_str()))?;
    let programs = Programs(jobs.iter().map(|job| Arc::clone(&job.program)).collect());
    let bytes = jobs.iter().map(|job| job.bytes).sum();
    let updating = service.update(key, Arc::new(programs), bytes);
    updating.await.map_err(failed_write)
}

pub fn answer(program: &Program, updated: &Updated) -> Answer {
    Answer {
        waited: updated.waited,
        ..program.reply(updated.found.as_ref(), updated.now).into()
    }
}

/// Also leaves in `updated` what the next program has found.
pub fn replay(program: &Program, updated: &mut Updated) -> Answer {
    let answer = answer(program, updated);
    updated.found = program.value_after(updated.found.as_ref(), updated.now);
    answer
}
