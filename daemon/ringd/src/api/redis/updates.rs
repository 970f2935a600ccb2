//! Runs consecutive updates of one key as one, and computes their replies from the value that it found.

use std::sync::Arc;

use ringd_node::{Node, access::tokens::Need};
use ringd_redis::{Following, Job, Pipeline};
use tokio::time::Instant;

use super::execute::{Answer, AsUpdate, failed_write};
use crate::api::{
    data::service::DataService,
    error::ApiResult,
    login::{self, Permit},
};

/// Returns the answers of those that have run, which include `first`. An error applies to all.
pub async fn run(
    node: &Node,
    permit: Option<&Permit>,
    first: &Job,
    following: &[Following],
    began: Instant,
) -> ApiResult<Vec<Answer>> {
    let (service, key) = (DataService::open_since(node, began)?, &first.keys[0]);
    login::check(permit, Need::Write(key.as_str()))?;
    let jobs = [first].into_iter().chain(following.iter().map(|f| &f.job));
    let programs = jobs.map(|job| Arc::clone(&job.program)).collect();
    let update = Arc::new(AsUpdate(Pipeline(programs)));
    let updating = service.update(key, update.clone(), first.bytes);
    let updated = updating.await.map_err(failed_write)?;
    let (.., replies) = update.0.run(updated.found.as_ref(), updated.now);
    service.count_further_writes(began, replies.len() - 1);
    let answer = |reply| Answer {
        waited: updated.waited,
        ..Answer::from(reply)
    };
    Ok(replies.into_iter().map(answer).collect())
}
