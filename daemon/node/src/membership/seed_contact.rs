//! A returning node contacts its seeds in the background, and serves in the meantime.
//!
//! [`seed_step`] decides what it does about a seed of another cluster.

use std::time::Duration;

use ringd_base::failure::Failure;
use ringmaster_shared::event::EventCode;
use tokio::time::{sleep, timeout};

use super::{
    LocalMember, auto_merge,
    entry::apply_ring,
    merge,
    seed_step::{Comparison, ForeignSeed, SeedStep, seed_step},
    seeds::{Foreign, JoinRefused, WaitMode, Welcome, join_through},
};
use crate::{lifecycle::state::Order, stage::Running};

/// Between two requests to a seed of another cluster.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns an order if the node has to stop, or to restart for a merge.
pub async fn contact_seeds(
    node: &LocalMember,
    running: &Running,
    mut seeds: Vec<String>,
) -> Option<Order> {
    let warn = |message| node.warn(EventCode::SeedRefused, message);
    let (mut silent_attempts, mut is_late) = (0, false);
    while !seeds.is_empty() {
        let foreign = match join_through(node, &running.peers, &seeds, WaitMode::Serves).await {
            Ok(welcome) => {
                on_welcome(node, running, welcome).await;
                return None;
            }
            Err(JoinRefused::Foreign(foreign)) => foreign,
            Err(JoinRefused::Broken(failure)) => return refuse(node, failure, is_late),
        };
        is_late |= foreign.is_late;
        let seed = &foreign.seed;
        let mut comparison = Comparison::Pending;
        loop {
            match seed_step(known(node, running, &foreign, comparison, silent_attempts)) {
                SeedStep::Compare => {
                    let decision = auto_merge::compare_clusters(node, running, seed, true).await;
                    comparison = decision.map_or(Comparison::Silent, Comparison::Decided);
                    continue;
                }
                SeedStep::SkipLeftBehind => {
                    warn(format!(
                        "the seed {seed} still belongs to the cluster this node has left; name another seed, or merge that node as well"
                    ));
                    seeds.retain(|other| other != seed);
                    break;
                }
                SeedStep::MergeByFlag => {
                    return match merge::restart_to_merge(node, seed).await {
                        Ok(order) => Some(order),
                        Err(why) => refuse(node, Failure::Failed(why), is_late),
                    };
                }
                SeedStep::MergeOurs => {
                    return match auto_merge::merge_ours(node, seed).await {
                        Ok(order) => Some(order),
                        Err(why) => refuse(node, Failure::Failed(why), is_late),
                    };
                }
                SeedStep::MergeTheirs => {
                    if let Err(why) = auto_merge::merge_theirs(node, seed).await {
                        tracing::warn!("{why}; asking again");
                    }
                }
                SeedStep::Retry => silent_attempts += 1,
                SeedStep::Stay => {
                    warn(format!(
                        "{}; this node stays in its cluster. `ringmaster doctor` with a node of each proposes how to merge the two. --adopt would move this node into the other cluster",
                        foreign.why
                    ));
                    seeds.retain(|other| other != seed);
                }
                SeedStep::Refuse => {
                    return refuse(node, JoinRefused::Foreign(foreign).failure(node), is_late);
                }
            }
            sleep(RETRY_PAUSE).await;
            break;
        }
    }
    None
}

fn known(
    node: &LocalMember,
    running: &Running,
    foreign: &Foreign,
    comparison: Comparison,
    silent_attempts: u32,
) -> ForeignSeed {
    let left = node.identity.previous_cluster();
    ForeignSeed {
        left_behind: left.is_some() && foreign.theirs == left,
        adopt: node.config.adopt,
        comparison,
        silent_attempts,
        vacant: super::standing::is_vacant(&running.replica, Some(&running.gossip)),
        has_other_members: node
            .topology
            .current()
            .is_some_and(|ring| ring.members.len() > 1),
        others_are_silent: foreign.others_are_silent,
    }
}

/// Ends a node that an operator has just started. One that served before its restart, or while its seed was silent,
/// continues: it has clients, and no operator may be watching.
fn refuse(node: &LocalMember, failure: Failure, is_late: bool) -> Option<Order> {
    node.error(EventCode::SeedRefused, failure.to_string());
    (!is_late && !node.restarted.was_member()).then_some(Order::Fail(failure))
}

async fn on_welcome(node: &LocalMember, running: &Running, welcome: Welcome) {
    if let Err(failure) = apply_ring(node, welcome.topology).await {
        tracing::warn!("{failure}");
    }
    // gossip retries automatically
    let _ = timeout(
        Duration::from_secs(20),
        running.gossip.contact(&welcome.seed),
    )
    .await;
}
