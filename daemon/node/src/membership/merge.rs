//! Merging this node into another cluster without losing data: what a start does about it.
//!
//! The node leaves its cluster, pushes all its records into the other one, and only then wipes its
//! store and joins as a new node. Guarantees:
//!
//! - Until the node has left its old cluster, nothing changes for it. A rejected request leaves no
//!   trace on disk.
//! - From then on it serves neither peers nor clients until it is a member of the other cluster.
//! - No record is removed here before a write quorum there has synced it.
//! - A start after a crash resumes at the same step.
//!
//! [`plan`] decides, [`cluster_reader`] queries the other cluster, [`mod@push`] copies the records. The persisted
//! steps are in `ringd_base::identity::ClusterMerge`.

mod cluster_reader;
mod paths;
pub mod plan;
mod push;

use std::{path::Path, time::Duration};

use ringd_base::{
    failure::Failure,
    identity::{ClusterMerge, IdentityStore, MergeRoute, RememberedMember},
};
use ringd_rpc::names;
use ringd_storage::{StorageError, Store};
use ringmaster_shared::{
    api::health::WaitingCause, database::RESERVED_PREFIX, event::EventCode, id::NodeId,
    key::PARTITION_COUNT_DEFAULT,
};
use tokio::time::{Instant, sleep};

use self::{
    cluster_reader::ClusterReader,
    plan::{Seen, Us, Verdict, judge},
};
use crate::{
    data_dir::{STORE_DIR, blocking, on_disk},
    lifecycle::state::Order,
    membership::{
        LocalMember,
        seeds::{BACKOFF, WaitReporter},
    },
    stage::Started,
};

pub use self::paths::check_paths;

/// How long an operator's request waits for the seeds.
const ORDER_TIME: Duration = Duration::from_secs(8);

/// Asks the seeds which cluster they belong to. `Some`: the node has left its own cluster; otherwise it stays.
/// `open_store` is awaited only if the decision depends on the stored data.
pub async fn ask_about_merge(
    node: &LocalMember,
    seeds: &[String],
    patience: Option<Duration>,
    ordered: bool,
    open_store: impl Future<Output = Result<Store, Failure>>,
) -> Result<Option<Started>, Failure> {
    let trigger = if ordered {
        // the request is from before the restart, which may be long ago
        let seeds = seeds.join(", ");
        tracing::info!(
            "resuming the requested merge into the cluster of {seeds}; asking which one it is"
        );
        let waits = format!("a seed to say which cluster to merge into: {seeds}");
        node.control
            .update(|facts| facts.wait_for(WaitingCause::Merging, waits));
        Trigger::Order
    } else {
        Trigger::Flag
    };
    let mut outcome = ask_seeds(node, seeds, patience, trigger).await;
    if matches!(
        outcome,
        Outcome::Go {
            lacks_databases: true,
            ..
        }
    ) {
        // only the store knows whether that matters
        open_store.await?;
        outcome = ask_seeds(node, seeds, patience, trigger).await;
    }
    match (outcome, trigger) {
        (Outcome::Go { route, .. }, _) => return leave_cluster(node, route).await.map(Some),
        (Outcome::Nothing(why), Trigger::Flag) => {
            tracing::info!("{why}; starting as usual");
        }
        (Outcome::Silent(why), Trigger::Flag) => {
            tracing::warn!(
                "no seed said which cluster it belongs to: {why}; starting as a member of this node's own cluster and retrying in the background"
            );
        }
        // it served before its restart, so it continues in its own cluster
        (Outcome::Refused(why), Trigger::Flag) if node.restarted.was_member() => {
            node.error(EventCode::SeedRefused, why);
        }
        (Outcome::Refused(why), Trigger::Flag) => return Err(Failure::Failed(why)),
        (Outcome::Nothing(why) | Outcome::Silent(why) | Outcome::Refused(why), Trigger::Order) => {
            on_disk(&node.identity, IdentityStore::cancel_merge).await?;
            report_cancelled(node, &why);
        }
    }
    Ok(None)
}

/// Pushes everything in the store, instead of serving.
pub async fn push(
    node: &LocalMember,
    store: &Store,
    route: MergeRoute,
) -> Result<Started, Failure> {
    let through = push::everything(node, store, route).await?;
    on_disk(&node.identity, move |identity| identity.pushed(through)).await?;
    let why = "all records are pushed; it joins with an empty store".to_owned();
    Ok(Started::Again { why })
}

/// Completes a merge, if one was under way, once this node has the ring of the other cluster.
pub async fn arrived(node: &LocalMember) -> Result<(), Failure> {
    if !matches!(node.identity.adopting(), Some(ClusterMerge::Joining(_))) {
        return Ok(());
    }
    if let Some(route) = on_disk(&node.identity, IdentityStore::finish_merge).await? {
        let message = format!(
            "{} has left cluster {} for {}, which has all its data",
            node.facts.id, route.from, route.into
        );
        node.info(EventCode::ClusterAdopted, message);
    }
    Ok(())
}

/// Why a merge request is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Declined {
    /// The merge is impossible, or there is nothing to merge.
    No(String),
    /// A later request may succeed.
    NotNow(String),
}

/// Checks with the seeds whether the merge is possible. Changes nothing: [`Order::Restart`] with these
/// seeds starts the merge.
pub async fn check_request(node: &LocalMember, seeds: &[String]) -> Result<(), Declined> {
    match ask_seeds(node, seeds, Some(ORDER_TIME), Trigger::Order).await {
        Outcome::Go { .. } => Ok(()),
        Outcome::Nothing(why) | Outcome::Refused(why) => Err(Declined::No(why)),
        Outcome::Silent(why) => Err(Declined::NotNow(why)),
    }
}

/// Why the cluster of these seeds would never admit this node, as far as one request to each shows.
pub async fn refused(node: &LocalMember, seeds: &[String]) -> Option<String> {
    match ask_seeds(node, seeds, Some(Duration::ZERO), Trigger::Order).await {
        Outcome::Refused(why) => Some(why),
        Outcome::Go { .. } | Outcome::Nothing(_) | Outcome::Silent(_) => None,
    }
}

/// Persists a merge request for the next start. To be called when nothing can reject it any more.
pub async fn persist_request(node: &LocalMember, seeds: Vec<String>) {
    let noted = on_disk(&node.identity, move |identity| {
        identity.schedule_merge(seeds)
    })
    .await;
    if let Err(failure) = noted {
        report_cancelled(node, &failure.to_string());
    }
}

/// Removes a persisted merge request.
pub async fn cancel_request(node: &LocalMember) {
    if let Err(failure) = on_disk(&node.identity, IdentityStore::cancel_merge).await {
        let message = format!(
            "cannot cancel the requested merge: {failure}; the next start will carry it out"
        );
        node.error(EventCode::SeedRefused, message);
    }
}

/// Cancels the merge request that an ended process persisted for a restart that will not happen.
pub fn cancel_after_exit(data_dir: &Path, node_id: &NodeId) {
    let opened = IdentityStore::open(data_dir, node_id).map_err(|error| error.to_string());
    let dropped = opened.and_then(|identity| {
        let dropped = identity.cancel_merge();
        dropped.map_err(|error| format!("{error:#}"))
    });
    match dropped {
        Ok(()) => tracing::error!(
            "the requested merge was cancelled, and this node stays in its own cluster: it was asked to \
             stop before it had restarted"
        ),
        Err(why) => tracing::error!(
            "cannot cancel the requested merge: {why}; the next start will carry it out"
        ),
    }
}

/// A start that is interrupted while it asks the seeds keeps the persisted merge request.
pub fn log_pending_request(node: &LocalMember) {
    if matches!(node.identity.adopting(), Some(ClusterMerge::Ordered { .. })) {
        tracing::info!("the requested merge stays pending; the next start will carry it out");
    }
}

/// Reports that a requested merge was cancelled.
pub fn report_cancelled(node: &LocalMember, why: &str) {
    let message =
        format!("the requested merge was cancelled, and this node stays in its own cluster: {why}");
    node.error(EventCode::SeedRefused, message);
}

/// The order for a node that runs with `--adopt` and finds that a seed belongs to another cluster.
pub async fn restart_to_merge(node: &LocalMember, seed: &str) -> Result<Order, String> {
    let why = format!("to merge into the cluster of {seed}");
    let seeds = vec![seed.to_owned()];
    let adopt = match check_request(node, &seeds).await {
        Ok(()) => Some(seeds),
        Err(Declined::No(why)) => return Err(why),
        // the next start asks the seeds again
        Err(Declined::NotNow(_)) => None,
    };
    Ok(Order::Restart { why, adopt })
}

/// What asked for the merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Flag,
    Order,
}

/// What the seeds answered.
enum Outcome {
    Go {
        route: MergeRoute,
        /// This node's cluster has Redis databases, and the other one has none.
        lacks_databases: bool,
    },
    Nothing(String),
    Refused(String),
    Silent(String),
}

/// Asks all seeds in rounds until one answer decides.
async fn ask_seeds(
    node: &LocalMember,
    seeds: &[String],
    patience: Option<Duration>,
    trigger: Trigger,
) -> Outcome {
    let reader = ClusterReader::new(node);
    let until = patience.map(|p| Instant::now() + p);
    let mut reporter = WaitReporter::default();
    let mut attempt = 0;
    loop {
        let mut reasons = Vec::new();
        let mut nothing = None;
        for seed in seeds {
            let seen = reader.fetch(seed).await;
            let has_databases = node
                .topology
                .current()
                .is_some_and(|t| t.has_redis_databases);
            let lacks_databases = has_databases
                && seen
                    .as_ref()
                    .is_ok_and(|seen| !seen.topology.has_redis_databases);
            let verdict = match seen {
                Ok(seen) if trigger == Trigger::Flag && has_left(node, &seen) => {
                    Verdict::Wait(format!(
                        "{seed}: belongs to the cluster this node has left; only an explicit request merges back into it"
                    ))
                }
                Ok(seen) => verdict(node, &seen),
                Err(why) => Verdict::Wait(why),
            };
            match verdict {
                Verdict::Go(route) => return check_store(node, route, lacks_databases).await,
                Verdict::Refuse(why) => return Outcome::Refused(why),
                Verdict::Nothing(why) => nothing = Some(why),
                Verdict::Wait(why) => reasons.push(why),
            }
        }
        if let Some(why) = nothing {
            return Outcome::Nothing(why);
        }
        let reasons = reasons.join("; ");
        let next = BACKOFF.jittered(attempt);
        if until.is_some_and(|until| Instant::now() + next > until) {
            return Outcome::Silent(reasons);
        }
        if node.stage().store().is_none() {
            reporter.report_seeds(node, &reasons);
        }
        sleep(next).await;
        attempt += 1;
    }
}

/// Refuses the merge if the store is open, and has keys of Redis databases that the other cluster lacks.
async fn check_store(node: &LocalMember, route: MergeRoute, lacks_databases: bool) -> Outcome {
    let store = node.stage().store().filter(|_| lacks_databases).cloned();
    let partitions: Vec<_> = (0..route.partition_count).collect();
    let search = move || {
        store.map_or(Ok(Vec::new()), |store| {
            store.list(&partitions, RESERVED_PREFIX, None, 1)
        })
    };
    match tokio::task::spawn_blocking(search)
        .await
        .unwrap_or(Err(StorageError::Closed))
    {
        Ok(keys) if keys.is_empty() => Outcome::Go {
            route,
            lacks_databases,
        },
        Ok(_) => Outcome::Refused(format!(
            "{} holds keys of Redis databases other than 0, and the other cluster has no databases: run `ringmaster enable-databases` there, or delete these keys",
            node.facts.id
        )),
        Err(error) => Outcome::Refused(format!(
            "cannot check whether the other cluster can serve the data: {error}"
        )),
    }
}

/// An `--adopt` flag that stays in a script must not move a node back and forth.
fn has_left(node: &LocalMember, seen: &Seen) -> bool {
    node.identity.previous_cluster().as_ref() == Some(&seen.topology.cluster_id)
}

fn verdict(node: &LocalMember, seen: &Seen) -> Verdict {
    let state = node.identity.adopting();
    let on_the_way = state.as_ref().and_then(ClusterMerge::route);
    let topology = node.topology.current();
    let cluster = on_the_way
        .map(|route| route.from.clone())
        .or_else(|| node.identity.cluster_id());
    let Some(cluster) = cluster else {
        return Verdict::Nothing(
            "this node belongs to no cluster yet: there is nothing to merge".into(),
        );
    };
    let partition_count = match (on_the_way, &topology) {
        (Some(route), _) => route.partition_count,
        (None, Some(topology)) => topology.partition_count(),
        (None, None) => PARTITION_COUNT_DEFAULT,
    };
    let us = Us {
        id: &node.facts.id,
        address: &node.facts.address,
        cluster: &cluster,
        topology: topology.as_deref(),
        partition_count,
        left_cluster: on_the_way.is_some(),
    };
    judge(&us, seen)
}

async fn leave_cluster(node: &LocalMember, mut route: MergeRoute) -> Result<Started, Failure> {
    let known = route.through.iter().map(|at| (at.clone(), names::last(at)));
    route.resolved = known.filter(|(_, found)| !found.is_empty()).collect();
    let message = if route.from == route.into {
        format!(
            "cluster {} removed {}; its data is copied back into the cluster, then it joins as a new node",
            route.from, node.facts.id
        )
    } else {
        format!(
            "{} leaves cluster {} for {}; its data is copied there first",
            node.facts.id, route.from, route.into
        )
    };
    on_disk(&node.identity, move |identity| {
        identity.leave_cluster(route)
    })
    .await?;
    node.warn(EventCode::ClusterAdopted, message);
    let why = "it left its old cluster".to_owned();
    Ok(Started::Again { why })
}

pub async fn wipe(node: &LocalMember, route: &MergeRoute) -> Result<(), Failure> {
    let dir = node.config.data_dir.join(STORE_DIR);
    let (shown, into) = (dir.display().to_string(), &route.into);
    let wiped = blocking(&format!("wiping {shown}"), move || Store::wipe(&dir)).await?;
    wiped.map_err(|e| {
        Failure::Failed(format!(
            "cannot wipe {shown}: {e}; all its data is in cluster {into}, so it can be deleted by hand"
        ))
    })?;
    tracing::info!("wiped {shown}: all its data is in cluster {into}");
    // member ids are learned on joining; the route has the addresses
    let remembered: Vec<RememberedMember> = Vec::new();
    on_disk(&node.identity, move |identity| {
        identity.mark_wiped(remembered)
    })
    .await
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::id::ClusterId;

    use super::*;

    /// The process was asked to stop before it restarted.
    #[test]
    fn a_merge_request_is_cancelled_when_the_restart_does_not_happen() {
        let dir = tempfile::TempDir::new().expect("temp dir");
        let node_id = NodeId::new("a").expect("valid");
        let open = || IdentityStore::open(dir.path(), &node_id).expect("opens");
        let identity = open();
        let cluster = ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid");
        identity.set_cluster(cluster.clone()).expect("writes");
        identity
            .schedule_merge(vec!["b:8080".into()])
            .expect("writes");
        drop(identity);
        cancel_after_exit(dir.path(), &node_id);
        let identity = open();
        assert_eq!(identity.adopting(), None);
        assert_eq!(
            identity.cluster_id(),
            Some(cluster),
            "its cluster is unchanged"
        );
    }
}
