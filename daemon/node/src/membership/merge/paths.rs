//! Tests the paths that a merge needs. Otherwise a node would leave its own cluster, and then wait for one to open.

use std::collections::BTreeSet;

use futures_util::future::{join_all, select_ok};
use ringd_rpc::{
    frames::{FormationRequest, FormationResponse, MemberState},
    peers::Peers,
};
use ringmaster_shared::{id::NodeId, quorum::partition_counts};
use tokio::time::{Instant, sleep};

use super::{BACKOFF, Declined, ORDER_TIME, cluster_reader::ClusterReader, plan::Seen};
use crate::{
    SharedNode,
    membership::formation::{formation, signed},
};

/// Checks that this node and enough of the live members of the seeds' cluster reach each other, and so do this
/// node and each of `peers`.
pub async fn check_paths(
    node: &SharedNode,
    seeds: &[String],
    peers: &[String],
) -> Result<(), Declined> {
    let reader = ClusterReader::new(node);
    let seen = first_answer(&reader, seeds).await?;
    let members = seen
        .members
        .iter()
        .filter(|member| member.status.is_reachable() && member.id != node.facts.id);
    let both_ways = async |address: &String| {
        let (there, back) = tokio::join!(reader.fetch(address), path_back(node, address));
        there.and(back)
    };
    let ask = async |member: &MemberState| (member.id.clone(), both_ways(&member.address).await);
    let (answers, of_peers) = tokio::join!(
        join_all(members.map(ask)),
        join_all(peers.iter().map(both_ways))
    );
    if let Some(why) = of_peers.into_iter().find_map(Result::err) {
        return Err(Declined::No(format!(
            "{} lacks a path to or from another node: {why}; open that path first",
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

/// Waits for a seed as long as an order does, because a script may have started them a moment ago.
async fn first_answer(reader: &ClusterReader, seeds: &[String]) -> Result<Seen, Declined> {
    let (until, mut attempt) = (Instant::now() + ORDER_TIME, 0);
    loop {
        let asked = seeds.iter().map(|seed| Box::pin(reader.fetch(seed)));
        let pause = BACKOFF.jittered(attempt);
        match select_ok(asked).await {
            Ok((seen, _)) => return Ok(seen),
            Err(why) if Instant::now() + pause > until => return Err(Declined::NotNow(why)),
            Err(_) => sleep(pause).await,
        }
        attempt += 1;
    }
}

/// Fails only if the member at `address` says that it does not reach this node. One of 0.6.0 or earlier cannot say.
async fn path_back(node: &SharedNode, address: &str) -> Result<(), String> {
    let file = node.config.file_status();
    let moves = file.is_some_and(|file| file.changed.iter().any(|key| key == "advertise"));
    // only a running node accepts peers, and the merge applies a new address
    if node.running().is_none() || moves {
        return Ok(());
    }
    let request = FormationRequest::Reaches { from: signed(node) };
    match formation(&Peers::new(node.local_peer()), address, request).await {
        Ok(FormationResponse::Declined { reason }) => Err(reason),
        _ => Ok(()),
    }
}
