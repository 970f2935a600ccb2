//! Accepts a loss for the whole cluster: orders one blocked member at a time to continue, until none is blocked.
//!
//! It never orders a member that is not blocked, because there the same admin command would dismiss a finding.

use std::time::Duration;

use anyhow::{Context, bail};
use ringmaster_client::{Client, Error as ClientError, admin::Order};
use ringmaster_shared::{api::admin::RefillOrder, error::ErrorCode, id::NodeId, member::Lifecycle};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::{Cluster, recovery::Blocked},
    collect::{Collector, Probes, Snapshot},
    doctor::needs::{OperationKind, Request},
    operations::procedure::Refusal,
};

const POLL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A member that finds its data directory outdated restarts, so it may be absent for a moment.
const ABSENCE_MAX: Duration = Duration::from_secs(30);

/// The blocked members, in the order of their admin commands.
pub async fn plan(client: &Client) -> Result<Result<Vec<Blocked>, Refusal>, ClientError> {
    let cluster = Collector::new(client)
        .snapshot(Probes::None)
        .await?
        .cluster();
    Ok(needs(&cluster).map(|()| cluster.blocked_members()))
}

fn needs(cluster: &Cluster) -> Result<(), Refusal> {
    let request = Request::new(OperationKind::Refill, cluster.ring_members().cloned());
    request.check(cluster).map_err(Refusal)
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Order(NodeId),
    /// For what.
    Wait(String),
    Done,
}

fn next_step(snapshot: &Snapshot, ordered: &[NodeId]) -> Result<Step, Refusal> {
    let cluster = snapshot.cluster();
    needs(&cluster)?;
    let (first, recovering) = (cluster.blocked_members().into_iter().next(), || {
        cluster.recovering_members()
    });
    let awaited = match first {
        Some(_) => cluster.unblocked_recovery(),
        None => recovering().find(|own| ordered.contains(&own.node.id)),
    };
    if let Some(own) = awaited {
        let what = own.node.waiting_for.as_deref().unwrap_or("its data");
        return Ok(Step::Wait(format!("{} waits for {what}", own.node.id)));
    }
    let Some(Blocked { node_id, .. }) = first else {
        return Ok(Step::Done);
    };
    // otherwise it would continue without the data of a member that has just recovered
    let mut views = snapshot.answering().filter(|(own, _)| own.id == node_id);
    let members = views.next().map(|(_, view)| &view.members.cluster_members);
    let unheard = members.into_iter().flatten().find(|(id, member)| {
        member.lifecycle == Lifecycle::Recovering
            && cluster.own_status(id).is_some()
            && recovering().all(|own| own.node.id != **id)
    });
    Ok(match unheard {
        Some((id, _)) => Step::Wait(format!("{node_id} has yet to learn that {id} serves")),
        None => Step::Order(node_id),
    })
}

/// Returns the members that it has ordered, once those serve. `report` gets each step as a sentence.
pub async fn run(
    client: &Client,
    reason: Option<String>,
    report: impl Fn(&str),
) -> anyhow::Result<Vec<NodeId>> {
    let order = Order::Refill(RefillOrder {
        accept_loss: true,
        reason,
    });
    let mut ordered = Vec::new();
    let (mut complete_at, mut reported_at) = (Instant::now(), Instant::now());
    loop {
        let snapshot = Collector::new(client).snapshot(Probes::None).await?;
        let step = next_step(&snapshot, &ordered);
        if step.is_ok() {
            complete_at = Instant::now();
        }
        match step {
            Ok(Step::Done) => return Ok(ordered),
            Ok(Step::Order(id)) => {
                let target = snapshot.target(&id).context("a member has no address")?;
                match target.node(client).order(&order).await {
                    // a node drops an acceptance if its loss has changed since, and needs another
                    Ok(_) if ordered.contains(&id) => {}
                    Ok(_) => {
                        report(&format!("{id} continues with the data that is left"));
                        ordered.push(id);
                    }
                    // it has just ceased to be blocked
                    Err(error) if error.is(ErrorCode::Conflict) => {}
                    Err(error) => return Err(error).context(format!("cannot order {id}")),
                }
            }
            Ok(Step::Wait(what)) if reported_at.elapsed() >= PROGRESS_INTERVAL => {
                report(&what);
                reported_at = Instant::now();
            }
            Err(Refusal(why)) if complete_at.elapsed() > ABSENCE_MAX => {
                bail!("{why}; run this command again when all members are back")
            }
            Ok(Step::Wait(_)) | Err(_) => {}
        }
        sleep(POLL).await;
    }
}
