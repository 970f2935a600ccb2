//! Finds members that run an older release, and refuses the first start on a data directory beside them.
//!
//! That comes before any file changes, so the old binary still starts afterwards. Members that are stopped do not
//! respond, which is why stopping all nodes and starting them all upgrades from any release.

use std::time::Duration;

use futures_util::{StreamExt, stream::FuturesUnordered};
use ringd_base::{failure::Failure, identity::Recorded};
use ringd_gossip::GossipHandle;
use ringd_rpc::peers::{LocalPeer, PeerError, Peers};

use ringmaster_shared::{
    id::{Generation, NodeId},
    release,
};

use super::join_refusal::JoinRefusal;
use crate::{access, config::Config};

/// For the handshake with a member, and for each question.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// Each member reports the versions of all, so a large cluster needs no more.
const ASKED_MAX: usize = 32;

/// Why a member whose handshake names no version is refused, in this generation or a later one. Only its member state
/// tells whether it is older than the previous release, or has missed a migration.
pub(crate) fn known(gossip: &GossipHandle, id: &NodeId, since: Generation) -> Option<String> {
    let members = gossip.members();
    let states = || members.iter().map(|member| &member.state);
    let member = states().find(|state| state.id == *id)?;
    if !member.status.is_reachable() || member.generation < since {
        return None;
    }
    let (version, ring) = (&member.version, &member.ring);
    if release::is_too_old(version) {
        let (id, version) = (id.clone(), version.clone());
        return Some(JoinRefusal::TooOld { id, version }.to_string());
    }
    // no epoch fences off its writes in the older format
    let mut upgraded = states().filter(|state| state.version == release::CURRENT);
    let is_unmigrated = upgraded.any(|state| state.ring.epoch == ring.epoch && state.ring != *ring);
    is_unmigrated.then(|| {
        format!(
            "{id} runs {version} and has not migrated its data directory: stop it, and start it with {}",
            release::CURRENT
        )
    })
}

/// Changes nothing, and asks no member at later starts.
pub async fn refuse(config: &Config, recorded: &Recorded) -> Result<(), Failure> {
    let (Some(upgrade), Some(cluster)) = (&recorded.upgrade, &recorded.cluster) else {
        return Ok(());
    };
    let peers = Peers::new(LocalPeer {
        node_id: config.node_id.clone(),
        generation: recorded.leased_generation,
        directory: Some(upgrade.directory),
        tls: access::tls_of(config)?,
    });
    peers.set_cluster(cluster.clone());
    let ask = async |address| {
        let visit = peers.visit(address, ANSWER_TIME).await?;
        visit.check_release(ANSWER_TIME).await
    };
    let seeds = config.other_seeds();
    let members = seeds.iter().chain(upgrade.members.iter().take(ASKED_MAX));
    let mut answers: FuturesUnordered<_> = members.map(|address| ask(address.as_str())).collect();
    while let Some(answer) = answers.next().await {
        if let Err(PeerError::TooOld { why, .. }) = answer {
            let id = &config.node_id;
            return Err(Failure::Failed(format!("{id} cannot start: {why}")));
        }
    }
    Ok(())
}
