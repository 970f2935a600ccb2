//! How a node enters its cluster: it founds one, joins one through seeds, or rejoins its own.
//!
//! Guarantees: a second cluster is never founded by accident, and an interrupted entry resumes.
//! `start.rs` assembles the parts that run afterwards.

use ringd_base::{
    failure::Failure,
    identity::{FoundingClaim, GENERATIONS_LEASED, IdentityStore, RememberedMember},
    time::unix_ms,
};
use ringd_gossip::claim;
use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    api::health::WaitingCause,
    event::EventCode,
    export::SALVAGE_WARNING,
    id::Generation,
    key::PARTITION_COUNT_DEFAULT,
    topology::{RingMember, Topology},
};

use crate::{
    config::seeds::without_self,
    data_dir::{mark_data_lost, on_disk},
    membership::{
        LocalMember, forks,
        formation::{self, Formed, new_cluster_id},
        seeds::{self, WaitMode, Welcome},
    },
    stage::Opened,
};

/// The result of joining.
pub enum Entered {
    /// Joined; these are the members that the seed named.
    With(Vec<MemberState>),
    /// Only a new process can join: with a higher generation, or without the store.
    Again { why: String },
}

/// The configured seeds, unless an order names others. A node that has lost its data directory in a restart asks the
/// members that it knew before.
pub fn seeds_to_use(node: &LocalMember, ordered: Option<Vec<String>>) -> Vec<String> {
    let config = &node.config;
    let mut configured = config.other_seeds();
    if node.identity.cluster_id().is_none() {
        // the configured seeds may have left the ring
        let mut members = node.restarted.members.clone().unwrap_or_default();
        members.retain(|member| !configured.contains(member));
        configured.extend(members);
    }
    let Some(ordered) = ordered else {
        return configured;
    };
    let ordered = without_self(&ordered, &config.advertise, config.bind, config.port);
    // a node that was to join must not found a second cluster because of a restart procedure
    if ordered.is_empty() && !configured.is_empty() && node.identity.topology().is_none() {
        tracing::warn!(
            "asked to start without seeds, but this node has not joined a cluster yet; using the configured seeds"
        );
        return configured;
    }
    ordered
}

/// Founds a cluster, with the claim that the seeds support or alone.
pub async fn found(
    node: &LocalMember,
    opened: &Opened,
    claim: Option<FoundingClaim>,
) -> Result<Vec<MemberState>, Failure> {
    let why = match (&claim, &opened.lookup) {
        (None, _) => "no seed was given and there was no cluster in the data directory",
        (Some(_), Some(lookup)) if lookup.decides() => {
            "the discovery service recorded this node as the founder"
        }
        (Some(_), _) => "no seed belonged to a cluster, and all of them agreed",
    };
    let cluster_id = match claim {
        Some(claim) => claim.cluster_id,
        None => new_cluster_id()?,
    };
    let founder = RingMember {
        id: node.facts.id.clone(),
        address: node.facts.address.clone(),
        zone: node.facts.zone.clone(),
    };
    let mut topology = Topology::initial(
        cluster_id.clone(),
        founder,
        node.config.replication_factor,
        PARTITION_COUNT_DEFAULT,
    );
    let directory = node.identity.directory();
    topology
        .directories
        .insert(node.facts.id.clone(), directory);
    topology.has_redis_databases = true;
    let id = cluster_id.clone();
    on_disk(&node.identity, move |identity| identity.set_cluster(id)).await?;
    apply_ring(node, topology).await?;
    let message = format!(
        "founded cluster {cluster_id} in {}: {why}",
        node.config.data_dir.display()
    );
    node.info(EventCode::ClusterFounded, message);
    Ok(Vec::new())
}

pub async fn join(
    node: &LocalMember,
    opened: &Opened,
    through: &[String],
) -> Result<Entered, Failure> {
    let waits = format!("a seed to answer: {}", through.join(", "));
    node.control
        .update(|facts| facts.wait_for(WaitingCause::Seed, waits));
    let welcome = if node.identity.cluster_id().is_some() {
        let welcome = seeds::join_through(node, &opened.peers, through, WaitMode::Waits).await;
        welcome.map_err(|refused| refused.failure(node))?
    } else {
        match formation::form(node, opened).await? {
            Formed::Joins(welcome) => *welcome,
            Formed::Founds(claim) => {
                return found(node, opened, Some(claim)).await.map(Entered::With);
            }
        }
    };
    if let Some(earlier) = generation_to_exceed(&node.member_state(), &welcome.members, unix_ms()) {
        return restart_with_higher_generation(node, earlier, welcome).await;
    }
    let is_new = node.identity.cluster_id().is_none() && !welcome.topology.contains(&node.facts.id);
    if is_new && opened.store.stats().keys > 0 {
        return restart_without_store(node, welcome).await;
    }
    let remembered = to_remember(&welcome, node);
    let (cluster_id, topology) = (welcome.cluster_id, welcome.topology);
    if topology.contains(&node.facts.id) {
        let why = format!(
            "{} is already a member of the ring, but {} has none of its data",
            node.facts.id,
            node.config.data_dir.display()
        );
        mark_data_lost(&node.identity, &node.events, &why).await?;
        // the acceptor state was lost with the data directory; the other voters are asked for it
        on_disk(&node.identity, IdentityStore::mark_acceptor_state_lost).await?;
    }
    let id = cluster_id.clone();
    // in the same write, unless the node must prepare before it uses the ring
    let ring = (!topology.contains(&node.facts.id)).then(|| topology.clone());
    on_disk(&node.identity, move |identity| {
        identity.enter_cluster(id, remembered, ring)
    })
    .await?;
    opened.peers.set_cluster(cluster_id.clone());
    forks::follow_seed(&opened.peers, &welcome.seed).await;
    apply_ring(node, topology).await?;
    let message = format!("joined cluster {cluster_id} through {}", welcome.seed);
    node.info(EventCode::ClusterJoined, message);
    Ok(Entered::With(welcome.members))
}

/// The generation of an earlier process of this node that the members know, if it is higher than this one.
///
/// That process ran with its clock ahead, and the data directory that recorded it is gone. The members
/// ignore this node until it starts with a higher generation. If the other process is alive elsewhere, two
/// nodes share an id, and this one gives way.
fn generation_to_exceed(
    own: &MemberState,
    members: &[MemberState],
    unix_ms: u64,
) -> Option<Generation> {
    let later = |m: &&MemberState| m.id == own.id && m.generation > own.generation;
    let known = members.iter().find(later)?;
    let is_over = !known.status.is_reachable() || known.address == own.address;
    let next = known.generation.saturating_add(GENERATIONS_LEASED + 1);
    // members would reject such a generation, and have rejected that one
    (is_over && !claim::is_too_far_ahead(next, unix_ms)).then_some(known.generation)
}

async fn restart_with_higher_generation(
    node: &LocalMember,
    earlier: Generation,
    welcome: Welcome,
) -> Result<Entered, Failure> {
    /// Each start raises the generation by a second, so quick restarts carry it ahead of a correct clock.
    const BY_RESTARTS_MS: u64 = 60 * GENERATIONS_LEASED;
    let ahead_ms = earlier.saturating_sub(node.facts.generation);
    let is_by_clock = ahead_ms > BY_RESTARTS_MS;
    let cause = if is_by_clock {
        "Its clock was ahead then"
    } else {
        "It restarted in quick succession, or its clock was ahead"
    };
    let why = format!(
        "the members know an earlier process of {} with a generation {} s ahead of this one, and {} has no record of it. {cause}, so this node restarts with a higher generation",
        node.facts.id,
        ahead_ms.div_ceil(1000),
        node.config.data_dir.display()
    );
    if is_by_clock {
        node.warn(EventCode::ClockSkew, why.clone());
    }
    let remembered = to_remember(&welcome, node);
    on_disk(&node.identity, move |identity| {
        identity.start_above(earlier)?;
        // the next process joins, even if a start order named the seeds of this one
        identity.enter_cluster(welcome.cluster_id, remembered, None)
    })
    .await?;
    Ok(Entered::Again { why })
}

/// A new member deletes what it has of each partition that it gains. So a store whose identity file was lost is set
/// aside first: it may have the only copy of some keys.
async fn restart_without_store(node: &LocalMember, welcome: Welcome) -> Result<Entered, Failure> {
    let dir = node.config.data_dir.display();
    let why = format!(
        "{dir} has keys but had no identity.json, and cluster {} does not know {}; its store is set aside, and it joins as a new node",
        welcome.cluster_id, node.facts.id
    );
    let advice =
        format!("If no other node has these keys, import what `ringd --salvage {dir}` prints");
    node.warn(
        EventCode::StorageRecovered,
        format!("{why}. {advice}. {SALVAGE_WARNING}"),
    );
    let remembered = to_remember(&welcome, node);
    on_disk(&node.identity, move |identity| {
        // the next process sets a store with another ID aside
        identity.own_store(true)?;
        identity.enter_cluster(welcome.cluster_id, remembered, None)
    })
    .await?;
    Ok(Entered::Again { why })
}

pub fn rejoin(node: &LocalMember) -> Result<Vec<MemberState>, Failure> {
    let Some(topology) = node.topology.current() else {
        return Err(Failure::Failed(format!(
            "the ring in the identity file cannot be used; start with a seed and an empty --data-dir, and keep {}: writes that reached only this node are nowhere else",
            node.config.data_dir.display()
        )));
    };
    if node.identity.cluster_id().as_ref() != Some(&topology.cluster_id) {
        let why = "the identity file names one cluster and the ring of another";
        return Err(Failure::Failed(why.into()));
    }
    tracing::info!(
        "rejoining cluster {} at epoch {}, members: {}",
        topology.cluster_id,
        topology.epoch,
        topology.members.len()
    );
    Ok(Vec::new())
}

pub(super) async fn apply_ring(node: &LocalMember, topology: Topology) -> Result<(), Failure> {
    let adopted = node.topology.adopt(topology).await;
    adopted
        .map(|_| ())
        .map_err(|e| Failure::Failed(format!("cannot apply the ring: {e:#}")))
}

fn to_remember(welcome: &Welcome, node: &LocalMember) -> Vec<RememberedMember> {
    let others = welcome.members.iter().filter(|m| m.id != node.facts.id);
    let mut remembered: Vec<_> = others
        .map(|m| RememberedMember::new(m.id.clone(), m.address.clone()))
        .collect();
    if remembered.is_empty() {
        remembered.extend(ring_members(&welcome.topology, node));
    }
    remembered
}

pub fn ring_members(topology: &Topology, node: &LocalMember) -> Vec<RememberedMember> {
    topology
        .members
        .iter()
        .filter(|m| m.id != node.facts.id)
        .map(|m| RememberedMember::new(m.id.clone(), m.address.clone()))
        .collect()
}

pub fn addresses(members: &[RememberedMember]) -> Vec<String> {
    let known = members.iter().filter(|m| !m.address.is_empty());
    known.map(|m| m.address.clone()).collect()
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::{
        id::NodeId,
        member::{Lifecycle, Load, MemberStatus, RingStamp},
    };

    use super::*;

    fn state(name: &str, address: &str, status: MemberStatus, generation: u64) -> MemberState {
        MemberState {
            id: NodeId::new(name).expect("valid"),
            address: address.into(),
            zone: "z".into(),
            version: "0".into(),
            status,
            lifecycle: Lifecycle::Joining,
            generation,
            incarnation: 0,
            ring: RingStamp::default(),
            load: Load::default(),
        }
    }

    #[test]
    fn an_ended_process_with_a_higher_generation_is_exceeded() {
        use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
        const NOW: u64 = 1_780_000_000_000;
        const YEAR: u64 = 365 * 24 * 3600 * 1000;
        let own = state("n3", "h:3", Alive, NOW);
        let later = NOW + 5 * 3600 * 1000;
        let cases = [
            ("n3", "h:3", Dead, later, true),
            ("n3", "h:9", Dead, later, true),
            ("n3", "h:9", Stopped, later, true),
            ("n3", "h:9", Left, later, true),
            ("n3", "h:3", Alive, later, true),
            ("n3", "h:3", Suspected, later, true),
            // another process uses this id
            ("n3", "h:9", Alive, later, false),
            ("n3", "h:9", Suspected, later, false),
            // not ahead of this process
            ("n3", "h:3", Alive, NOW, false),
            ("n3", "h:3", Dead, NOW, false),
            ("n3", "h:3", Dead, NOW - 1, false),
            ("n2", "h:3", Dead, later, false),
            ("n3", "h:3", Dead, NOW + YEAR - GENERATIONS_LEASED - 1, true),
            ("n3", "h:3", Dead, NOW + YEAR - GENERATIONS_LEASED, false),
        ];
        for (name, address, status, generation, exceeds) in cases {
            let members = [
                state("n1", "h:1", Alive, later),
                state(name, address, status, generation),
            ];
            let found = generation_to_exceed(&own, &members, NOW);
            let wants = exceeds.then_some(generation);
            assert_eq!(found, wants, "{name} {address} {status:?} {generation}");
        }
    }
}
