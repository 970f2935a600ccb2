//! Finds members that run an older release, and refuses the first start on a data directory beside them.
//!
//! That comes before any file changes, so the old binary still starts afterwards. Members that are stopped do not
//! respond, which is why stopping all nodes and starting them all upgrades from any release.

use std::time::Duration;

use futures_util::{StreamExt, stream::FuturesUnordered};
use ringd_base::{failure::Failure, identity::Recorded};
use ringd_rpc::{
    frames::{Request, Response},
    peers::{LocalPeer, PeerError, Peers},
};
use ringmaster_shared::release;

use crate::{access, config::Config};

/// For the handshake with a member, and the question.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// Each member reports the versions of all, so a large cluster needs no more.
const ASKED_MAX: usize = 32;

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
    let seeds = config.other_seeds();
    let members = seeds.iter().chain(upgrade.members.iter().take(ASKED_MAX));
    let mut answers: FuturesUnordered<_> = members.map(|at| older_at(&peers, at)).collect();
    while let Some(answer) = answers.next().await {
        if let Some(why) = answer {
            let id = &config.node_id;
            return Err(Failure::Failed(format!("{id} cannot start: {why}")));
        }
    }
    Ok(())
}

/// The refusal of the node at this address, or of a running member that it knows. A node that does not serve knows none.
async fn older_at(peers: &Peers, address: &str) -> Option<String> {
    let asked = peers.call_address(address, Request::Members, ANSWER_TIME);
    match asked.await {
        Ok((_, Response::Members { members })) => {
            let mut running = members.iter().filter(|m| m.status.is_reachable());
            let older = running.find(|m| release::is_too_old(&m.version))?;
            Some(release::refusal(&older.id, &older.version))
        }
        Err(PeerError::TooOld { why, .. }) => Some(why),
        _ => None,
    }
}
