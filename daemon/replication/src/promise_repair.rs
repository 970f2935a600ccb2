//! Repairs the promises of this replica:
//!
//! - It restores them after a loss of its data, long before that is copied. Until then it counts for no plain write.
//! - It withdraws those that are more than a year in the future. A node saved them while its clock was wrong.
//!   Until then it refuses every ballot, and no replica can copy its partitions.
//!
//! A promise matters only if a write quorum gave it, and then another replica has it too. So the node keeps
//! what any other replica of its partitions has promised, and needs an answer from each of them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{anyhow, ensure};
use ringd_base::jobs::Job;
use ringd_rpc::{
    expect_response,
    frames::{Request, Response},
    peers::Class,
};
use ringmaster_shared::{
    clock::MAX_DRIFT_MS,
    event::EventCode,
    id::{NodeId, PartitionId},
    topology::Topology,
};
use tokio::time::{Instant, sleep};

use crate::{
    context::ReplicationContext, coordinator::protocol::messages::FailureKind,
    replica_client::AskError, rounds,
};

const EVERY: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub fn start(ctx: Arc<ReplicationContext>) {
    ctx.clone().spawn_job(Job::PromiseRepair, async move {
        loop {
            sleep(EVERY).await;
            if let Err(why) = restore(&ctx).await {
                tracing::debug!("cannot restore the lost promises yet: {why}");
            }
            if let Err(why) = withdraw(&ctx).await
                && ctx.should_report(EventCode::ClockSkew, Some(ctx.me()))
            {
                let what = format!(
                    "{} has promised ballots more than a year ahead of its clock, and cannot withdraw them yet: {why}",
                    ctx.me()
                );
                ctx.events.warn(EventCode::ClockSkew, Some(ctx.me()), what);
            }
        }
    });
}

async fn restore(ctx: &ReplicationContext) -> anyhow::Result<()> {
    let replica = &ctx.replica;
    // the epoch at which it takes writes again has ended the ballots from before
    let is_due = replica.promises.may_be_lost() && replica.topology.may_acknowledge();
    let Some(topology) = replica.topology.current().filter(|_| is_due) else {
        return Ok(());
    };
    let mut latest = 0;
    for (other, partition) in other_replicas(&topology, ctx.me()) {
        let promised = latest_promise(ctx, &topology, &other, partition).await;
        latest = latest.max(promised.map_err(|error| anyhow!("{other}: {}", error.why()))?);
    }
    ensure!(
        !replica.is_round_too_far_ahead(latest),
        "one is more than a year in the future"
    );
    Ok(replica.promises.restore(latest).await?)
}

async fn withdraw(ctx: &ReplicationContext) -> Result<(), String> {
    // not `least_time_ms`, which a start with the wrong clock has moved ahead for good
    let now_ms = ctx.replica.clock.wall_ms();
    let is_far_above =
        |round: u64| ctx.replica.identity.ballot_bound() > round.saturating_add(MAX_DRIFT_MS);
    let topology = ctx.replica.topology.current();
    let Some(topology) = topology.filter(|_| is_far_above(now_ms)) else {
        return Ok(());
    };
    let mut latest = now_ms;
    for (other, partition) in other_replicas(&topology, ctx.me()) {
        match latest_promise(ctx, &topology, &other, partition).await {
            Ok(promised) => latest = latest.max(promised),
            // it has lost its promises, and waits for this node; its new epoch ends the ballots from before
            Err(AskError::Failed(failure)) if failure.kind == FailureKind::Recovering => {}
            Err(error) => return Err(format!("no answer from {other} ({})", error.why())),
        }
    }
    // otherwise the others have them too, and this node's clock is behind
    if is_far_above(latest) {
        // with room for the ballots that are on their way to the others
        let kept = latest.saturating_add(rounds::LEASE);
        let withdrawn = ctx.replica.promises.withdraw_above(kept).await;
        withdrawn.map_err(|error| format!("{error:#}"))?;
        tracing::warn!("withdrew promises of ballots that were more than a year in the future");
    }
    Ok(())
}

/// Each with a partition that it shares with `me`.
fn other_replicas(topology: &Topology, me: &NodeId) -> BTreeMap<NodeId, PartitionId> {
    let own = (0..topology.partition_count()).filter(|p| topology.is_replica(*p, me));
    let replicas = own.flat_map(|p| topology.all_replicas(p).into_iter().map(move |id| (id, p)));
    replicas.filter(|(id, _)| id != me).collect()
}

async fn latest_promise(
    ctx: &ReplicationContext,
    topology: &Topology,
    replica: &NodeId,
    partition: PartitionId,
) -> Result<u64, AskError> {
    let request = Request::Proposals {
        partition,
        after: None,
    };
    let deadline = Instant::now() + CALL_TIMEOUT;
    let asked = ctx
        .client
        .ask(replica, Class::Bulk, topology.epoch, request, deadline);
    expect_response!(asked.await, Response::Proposals { promised, .. } => promised)
}
