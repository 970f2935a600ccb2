//! Tests the paths that a merge needs. Otherwise a node would leave its own cluster, and be unable to join the other.

use std::collections::BTreeSet;

use futures_util::future::{join_all, select_ok};
use ringd_rpc::{
    frames::{FormationRequest, FormationResponse, MemberState},
    names,
    peers::Peers,
};
use ringmaster_shared::{id::NodeId, quorum::partition_counts};
use tokio::time::{Instant, sleep};

use super::{
    BACKOFF, Declined, ORDER_TIME,
    cluster_reader::{ANSWER_TIME, ClusterReader},
};
use crate::membership::{
    LocalMember,
    formation::{formation, signed},
};

/// Checks that this node and enough of the live members of the seeds' cluster reach each other, and so do this
/// node and each of `peers`. Tries until [`ORDER_TIME`] after `began`, because a script may have just started them.
pub async fn check_paths(
    node: &LocalMember,
    seeds: &[String],
    peers: &[String],
    began: Instant,
) -> Result<(), Declined> {
    let mut attempt = 0;
    loop {
        let (tested, pause) = (
            test_once(node, seeds, peers).await,
            BACKOFF.jittered(attempt),
        );
        if tested.is_ok() || began.elapsed() + pause > ORDER_TIME {
            return tested;
        }
        sleep(pause).await;
        attempt += 1;
    }
}

async fn test_once(node: &LocalMember, seeds: &[String], peers: &[String]) -> Result<(), Declined> {
    let reader = ClusterReader::new(node);
    // this process may still know the address of a name that no longer resolves, but the one that merges will not
    let fetch = async |address: &String| {
        let name = names::lookup_anew(address, ANSWER_TIME);
        let (name, seen) = tokio::join!(name, reader.fetch(address));
        name.map_err(|why| format!("{address}: {why}")).and(seen)
    };
    let asked = seeds.iter().map(|seed| Box::pin(fetch(seed)));
    let (seen, _) = select_ok(asked).await.map_err(Declined::NotNow)?;
    let members = seen
        .members
        .iter()
        .filter(|member| member.status.is_reachable() && member.id != node.facts.id);
    let both_ways = async |address: &String| {
        let (there, back) = tokio::join!(fetch(address), path_back(node, address));
        there.and(back)
    };
    let ask = async |member: &MemberState| {
        (
            member.id.clone(),
            Box::pin(both_ways(&member.address)).await,
        )
    };
    let (answers, of_peers) = tokio::join!(
        join_all(members.map(ask)),
        join_all(peers.iter().map(both_ways))
    );
    if let Some(why) = of_peers.into_iter().find_map(Result::err) {
        return Err(Declined::No(format!(
            "{} needs a path to and from each of the other nodes: {why}; open that path first",
            node.facts.id
        )));
    }
    let has_quorum =
        |ids: BTreeSet<NodeId>| partition_counts(&seen.topology, &ids).unavailable == 0;
    let reached = answers
        .iter()
        .filter(|(_, answer)| answer.is_ok())
        .map(|(id, _)| id.clone());
    let is_cut = has_quorum(answers.iter().map(|(id, _)| id.clone()).collect())
        && !has_quorum(reached.collect());
    match answers.into_iter().find_map(|(_, answer)| answer.err()) {
        Some(why) if is_cut => Err(Declined::No(format!(
            "{} and a quorum of the other cluster do not reach each other: {why}; open that path first",
            node.facts.id
        ))),
        _ => Ok(()),
    }
}

/// Fails only if the member at `address` reports that it does not reach this node.
async fn path_back(node: &LocalMember, address: &str) -> Result<(), String> {
    let file = node.config.file_status();
    let is_edited = file.is_some_and(|file| !file.changed.is_empty());
    // only a running node accepts peers, and the merge applies the config file, which may open the path
    if node.running().is_none() || is_edited {
        return Ok(());
    }
    let request = FormationRequest::Reaches { from: signed(node) };
    match formation(&Peers::new(node.local_peer()), address, request).await {
        Ok(FormationResponse::Declined { reason }) => Err(reason),
        _ => Ok(()),
    }
}
