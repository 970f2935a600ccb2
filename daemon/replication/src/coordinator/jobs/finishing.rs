//! Finishes conditional writes whose coordinator is gone, so that they take effect soon or never.
//!
//! Every replica does this for the proposals that it has accepted.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use ringd_base::jobs::Job;
use ringmaster_shared::key::Key;
use tokio::time::{Instant, sleep};

use crate::coordinator::{
    Inner, ReplicationError, WriteRequest,
    driver::{
        multiplexer::Source,
        writing::{Purpose, Writes},
    },
};

/// A coordinator decides sooner, unless it is gone or keeps being outbid.
const OLD: Duration = Duration::from_secs(5);
const EVERY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
const AT_ONCE: usize = 8;
const PROPOSALS_PER_RUN: usize = 256;

pub fn start(inner: &Arc<Inner>) {
    let own = inner.clone();
    inner.ctx.spawn_job(Job::OpenProposals, async move {
        loop {
            sleep(EVERY).await;
            run(&own).await;
        }
    });
}

async fn run(inner: &Arc<Inner>) {
    let is_due = |_, _: &Key, since: std::time::Instant| since.elapsed() >= OLD;
    let open = inner
        .ctx
        .replica
        .store
        .open_proposals(PROPOSALS_PER_RUN, is_due);
    if open.is_empty() {
        return;
    }
    let jobs = inner.ctx.jobs();
    jobs.advance(Job::OpenProposals, 0, None);
    let finishing = open.into_iter().map(|key| async {
        let _step = jobs.step(Job::OpenProposals).await;
        jobs.advance(Job::OpenProposals, 1, None);
        if let Err(why) = finish(inner, key).await {
            tracing::debug!("a conditional write is still open: {why}");
        }
    });
    stream::iter(finishing)
        .buffer_unordered(AT_ONCE)
        .collect::<()>()
        .await;
    jobs.finish(Job::OpenProposals, None);
}

/// Finishes the open proposal of a key, and repairs this node's copy.
pub(super) async fn finish(inner: &Arc<Inner>, key: Key) -> Result<(), ReplicationError> {
    let request = WriteRequest::without_client(key);
    let locked = inner
        .lock(request, Purpose::Finish, Instant::now() + TIMEOUT)
        .await?;
    let deadline = Instant::now() + TIMEOUT;
    let mut writes = Writes::new(
        Arc::clone(inner),
        vec![locked],
        Source::Background,
        deadline,
    )?;
    writes.run_to_result().await.transpose().map(drop)
}
