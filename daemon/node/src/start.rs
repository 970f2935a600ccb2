//! From an open port to a running member: store, cluster, gossip, coordinator.

mod first_quorum;

use std::{net::UdpSocket, sync::Arc, time::Duration};

use ringd_base::{
    failure::Failure,
    identity::ClusterMerge,
    lifecycle::facts::ProcessPhase,
    time::{WRITTEN_UNIX_MS, unix_ms},
};
use ringd_gossip::{GossipHandle, GossipParts, claim};
use ringd_replication::{
    clock::HybridClock,
    coordinator::{Coordinator, CoordinatorParts},
    incoming_hints::IncomingHints,
    promises::Promises,
    settings::RepairSettings,
    transfer::dropping::drop_old_copies,
};
use ringd_rpc::{frames::MemberState, names, peers::Peers};
use ringd_storage::{Store, StoreConfig};
use ringd_topology::DriverParts;
use ringmaster_shared::{
    event::EventCode,
    id::{ClusterId, Generation},
    key::PARTITION_COUNT_DEFAULT,
};

use crate::{
    SharedNode,
    data_dir::{STORE_DIR, mark_data_lost, on_disk, set_store_aside},
    lookup,
    membership::{
        address_book::Addresses,
        auto_merge, departure, duplicates,
        entry::{self, Entered, addresses, ring_members},
        merge,
        next_step::{Known, StartRefusal, Step, next_step},
    },
    peer_server::{FormationParts, PeerServer, reachability_check::ReceivedDatagrams, written},
    restart::shutdown_cause::Started,
    running::Running,
    watchers,
};

const DAY_MS: u64 = 24 * 3600 * 1000;

pub async fn start(
    node: &SharedNode,
    udp: UdpSocket,
    seeds: Vec<String>,
) -> Result<Started, Failure> {
    node.control
        .update(|facts| facts.phase = ProcessPhase::Starting);
    if let Some(message) = clock_warning(node.facts.generation, unix_ms()) {
        node.events
            .warn(EventCode::ClockSkew, Some(&node.facts.id), message);
    }
    for member in node.identity.remembered() {
        names::restore(&member.address, member.resolved);
    }
    let (known, step) = match prepare(node, seeds).await? {
        Prepared::Enters(known, step) => (known, step),
        Prepared::Ends(started) => return Ok(started),
    };
    let starting = "the store to open".to_owned();
    node.control
        .update(|facts| facts.waiting_for = Some(starting));
    let store = open_store(node).await?;
    // before other nodes can connect: they must not read data of the old cluster
    if let Step::Push(route) = step {
        return merge::push(node, &store, route).await;
    }
    let seeds = known.seeds().to_vec();
    node.seeds.send_replace(seeds.clone());
    lookup::spawn(node, seeds.clone())?;
    let arrived = ReceivedDatagrams::default();
    let (peers, server) = accept_peers(node, &store, &arrived);
    let members = match &step {
        Step::Found => entry::found(node, None).await?,
        Step::Join(through) => {
            // a member connects back before it admits this node
            let reading = arrived.listen(&udp);
            let _reading =
                reading.map_err(|e| Failure::Failed(format!("the UDP socket failed: {e}")))?;
            match entry::join(node, &peers, through).await? {
                Entered::With(members) => members,
                Entered::Again { why } => return Ok(Started::Again { why }),
            }
        }
        _ => entry::rejoin(node)?,
    };
    let cluster_id = node
        .identity
        .cluster_id()
        .ok_or_else(|| Failure::Failed("a bug: no cluster after joining".into()))?;
    peers.set_cluster(cluster_id.clone());
    merge::arrived(node).await?;
    let connected = Connected {
        store,
        peers,
        server,
    };
    let running = run_parts(
        node,
        udp,
        &seeds,
        known.remembered,
        cluster_id,
        members,
        connected,
    )?;
    if step == Step::Return {
        entry::spawn_seed_contact(&running, seeds);
    }
    Ok(Started::Runs)
}

enum Prepared {
    /// The step that needs the open store, and what led to it.
    Enters(Box<Known>, Step),
    Ends(Started),
}

/// Takes all steps that come before the store is opened.
async fn prepare(node: &SharedNode, seeds: Vec<String>) -> Result<Prepared, Failure> {
    let (mut namesake, mut stays) = (None, false);
    loop {
        let known = Known {
            namesake,
            stays,
            ..known(node, seeds.clone())
        };
        match next_step(&known) {
            Step::SetAside => return duplicates::set_aside(node).await.map(Prepared::Ends),
            Step::AskNamesake(address) => {
                namesake = Some(duplicates::answers_at(node, &address).await);
            }
            Step::AskSeeds {
                seeds,
                patience,
                ordered,
            } => match merge::ask_about_merge(node, &seeds, patience, ordered).await? {
                Some(again) => return Ok(Prepared::Ends(again)),
                None => stays = true,
            },
            Step::Wipe(route) => merge::wipe(node, &route).await?,
            Step::Refuse(refusal) => {
                let id = &node.facts.id;
                return Err(match refusal {
                    StartRefusal::Outdated(successor) => duplicates::outdated(id, &successor),
                    StartRefusal::Copy(original) => duplicates::copied(node, &original),
                    StartRefusal::Departed(departure) => departure::refusal(id, &departure),
                });
            }
            step @ (Step::Push(_) | Step::Return | Step::Join(_) | Step::Found) => {
                return Ok(Prepared::Enters(Box::new(known), step));
            }
        }
    }
}

fn known(node: &SharedNode, seeds: Vec<String>) -> Known {
    let identity = &node.identity;
    let ring = identity.topology();
    let founder = identity
        .founding_claim()
        .filter(|claim| claim.founder != node.facts.id);
    Known {
        address: node.facts.address.clone(),
        seeds,
        adopt: node.config.adopt,
        discovers: node.config.discovery.is_some(),
        successor: identity.successor(),
        merge: identity.adopting(),
        departure: identity.departure(),
        has_cluster: identity.cluster_id().is_some(),
        has_ring: ring.is_some(),
        listed_at: ring.and_then(|ring| Some(ring.member(&node.facts.id)?.address.clone())),
        remembered: addresses(&identity.remembered()),
        founder: founder.map(|claim| claim.address),
        ..Known::default()
    }
}

/// Of the current ring or, during a merge, of the old cluster whose records are still stored.
fn partition_count(node: &SharedNode) -> u16 {
    if let Some(topology) = node.topology.current() {
        return topology.partition_count();
    }
    let adopting = node.identity.adopting();
    let route = adopting.as_ref().and_then(ClusterMerge::route);
    route.map_or(PARTITION_COUNT_DEFAULT, |r| r.partition_count)
}

/// After so long without writes, the store prepares for a quick start after a crash.
const STORE_QUIET: Duration = Duration::from_secs(10);

/// A store whose disk was missing at an earlier start, while the node copied its data to another one.
async fn set_outdated_store_aside(node: &SharedNode) -> Result<(), Failure> {
    let found = Store::marked_id(&node.config.data_dir.join(STORE_DIR));
    if found.is_none()
        || node
            .identity
            .store_id()
            .is_none_or(|own| found == Some(own))
    {
        return Ok(());
    }
    let moved = set_store_aside(node).await?;
    let message = format!(
        "this store is older than the one that {} used last; set it aside in {}",
        node.facts.id,
        moved.display()
    );
    node.events
        .warn(EventCode::StorageRecovered, Some(&node.facts.id), message);
    Ok(())
}

async fn open_store(node: &SharedNode) -> Result<Store, Failure> {
    set_outdated_store_aside(node).await?;
    let config = StoreConfig {
        dir: node.config.data_dir.join(STORE_DIR),
        partition_count: partition_count(node),
        segment_bytes: node.config.storage.segment_bytes,
        cache_bytes: node.config.storage.cache_bytes,
        hint_bytes_max: node.config.storage.hint_bytes_max,
        reserve_bytes: node.config.storage.reserve_bytes,
        min_free_bytes: node.config.storage.min_free_bytes,
        quiet: STORE_QUIET,
    };
    let dir = config.dir.clone();
    let opened = tokio::task::spawn_blocking(move || Store::open(config)).await;
    let (store, report) = opened
        .map_err(|e| Failure::Failed(format!("opening the store failed: {e}")))?
        .map_err(|e| Failure::Failed(e.to_string()))?;
    for aside in &report.set_aside {
        let message = format!("set aside unusable data: {aside}");
        node.events
            .warn(EventCode::StorageRecovered, Some(&node.facts.id), message);
    }
    if report.replayed > 0 || report.torn_bytes > 0 {
        let message = format!(
            "replayed {} records of the commit log, truncated {} bytes of an incomplete one",
            report.replayed, report.torn_bytes
        );
        node.events
            .info(EventCode::StorageRecovered, Some(&node.facts.id), message);
    }
    let settings = repair_settings(node);
    node.topology
        .before_gaining(drop_old_copies(store.clone(), settings));
    if report.lost_data {
        mark_data_lost(node, "its stored data could not be used").await?;
    } else if report.empty && node.identity.had_store() {
        mark_data_lost(node, "its store was wiped").await?;
    }
    if report.lost_data || report.empty {
        // the tombstone GC watermarks were lost as well, and delayed writes may arrive before the data
        // is back. Not earlier: a store with entries does not count as wiped
        let count = node.topology.current().map_or(0, |t| t.partition_count());
        let floor = settings.initial_gc_watermark(unix_ms());
        let floors = (0..count).map(|p| (p, floor)).collect();
        let raised = store.raise_gc_watermarks(floors).await;
        raised.map_err(|e| Failure::Failed(e.to_string()))?;
    }
    // in this order, so that the next start after a crash still detects the loss
    let new = report.lost_data || report.empty;
    on_disk(node, move |identity| {
        let id = identity.own_store(new)?;
        anyhow::Ok(Store::mark_in_use(&dir, &id)?)
    })
    .await?;
    // set once: `start` runs once per process
    let _ = node.store.set(store.clone());
    Ok(store)
}

fn repair_settings(node: &SharedNode) -> RepairSettings {
    RepairSettings {
        tombstone_grace: node.config.storage.tombstone_grace,
        hint_max_age: node.config.storage.hint_max_age,
    }
}

/// Other nodes can connect from here on.
fn accept_peers(
    node: &SharedNode,
    store: &Store,
    arrived: &ReceivedDatagrams,
) -> (Peers, Arc<PeerServer>) {
    let peers = Peers::new(node.local_peer());
    peers.set_address_book(Arc::new(Addresses {
        gossip: node.gossip.clone(),
        topology: node.topology.clone(),
    }));
    if let Some(cluster) = node.identity.cluster_id() {
        peers.set_cluster(cluster);
    }
    let own = (node.identity.clone(), store.clone());
    peers.set_written(Arc::new(move || written(&own.0, &own.1)));
    let server = PeerServer {
        marks: peers.marks(),
        process: Arc::new(node.facts.process()),
        node_id: node.facts.id.clone(),
        identity: node.identity.clone(),
        encryption: node.encryption.clone(),
        events: node.events.clone(),
        lifecycle: node.lifecycle.clone(),
        store: store.clone(),
        topology: node.topology.clone(),
        promises: Promises::of_this_node(&node.identity),
        incoming_hints: IncomingHints::default(),
        own_writes: Arc::default(),
        clock: HybridClock::of_this_node(node.identity.clock_bound()),
        grace_ms: repair_settings(node).grace_ms(),
        gossip: node.gossip.clone(),
        formation: FormationParts {
            seeds: node.seeds.clone(),
            orders: node.orders.clone(),
            arrived: arrived.clone(),
        },
        tls: node.access.tls.clone(),
        stop: node.stop.clone(),
    };
    let server = Arc::new(server);
    let _ = node.peers.set(peers.clone());
    let _ = node.peer_server.set(Arc::clone(&server));
    (peers, server)
}

/// What a node has before it belongs to a cluster.
struct Connected {
    store: Store,
    peers: Peers,
    server: Arc<PeerServer>,
}

fn run_parts(
    node: &SharedNode,
    udp: UdpSocket,
    seeds: &[String],
    mut remembered: Vec<String>,
    cluster_id: ClusterId,
    members: Vec<MemberState>,
    connected: Connected,
) -> Result<Running, Failure> {
    discard_packets(&udp).map_err(|e| Failure::Failed(format!("the UDP socket failed: {e}")))?;
    let Connected {
        store,
        peers,
        server,
    } = connected;
    if let Some(topology) = node.topology.current() {
        remembered.extend(addresses(&ring_members(&topology, node)));
    }
    remembered.sort();
    remembered.dedup();
    watchers::update_place(node);
    let gossip = GossipHandle::start(
        GossipParts {
            config: node.config.gossip.clone(),
            cluster_id,
            local: node.member_state(),
            socket: udp,
            seeds: seeds.to_vec(),
            remembered,
            peers: peers.clone(),
            events: node.events.clone(),
            round_trips: node.metrics.gossip.round_trips.clone(),
            encryption: node.encryption.clone(),
            stop: node.stop.clone(),
        },
        members,
    );
    let _ = node.gossip.set(gossip.clone());
    node.topology.spawn_driver(DriverParts {
        gossip: gossip.clone(),
        peers: peers.clone(),
        stop: node.stop.clone(),
    });
    let coordinator = Coordinator::start(CoordinatorParts {
        node_id: node.facts.id.clone(),
        identity: node.identity.clone(),
        lifecycle: node.lifecycle.clone(),
        store: store.clone(),
        topology: node.topology.clone(),
        gossip: gossip.clone(),
        peers: peers.clone(),
        events: node.events.clone(),
        clock: server.clock.clone(),
        promises: server.promises.clone(),
        incoming_hints: server.incoming_hints.clone(),
        own_writes: server.own_writes.clone(),
        repair: repair_settings(node),
        stop: node.stop.clone(),
    });
    let _ = node.coordinator.set(coordinator);
    let running = Running {
        node: node.clone(),
        store,
        peers,
        server,
        gossip,
    };
    first_quorum::spawn(&running);
    watchers::spawn_running(&running);
    auto_merge::spawn(&running);
    let message = format!(
        "{} runs at {} (version {}, generation {})",
        node.facts.id, node.facts.address, node.facts.build.version, node.facts.generation
    );
    node.events
        .info(EventCode::NodeStarted, Some(&node.facts.id), message);
    Ok(running)
}

/// A warning when this node's generation is ahead of its clock. Generations never decrease, so either
/// the clock was far ahead at an earlier start, or it is behind now (no battery, time not synchronised
/// yet). The message has to tell the two apart: wiping the data directory in the second case would lose
/// data for nothing.
fn clock_warning(generation: Generation, unix_ms: u64) -> Option<String> {
    let days = generation.saturating_sub(unix_ms) / DAY_MS;
    if days == 0 {
        return None;
    }
    let behind = "correct it, restart this node and keep its --data-dir";
    if unix_ms < WRITTEN_UNIX_MS {
        return Some(format!(
            "this node's clock is wrong: it says {}, which is before this program was written, and {days} days behind an earlier start of this node: {behind}",
            ringd_base::time::timestamp_of_ms(unix_ms)
        ));
    }
    let ahead = if claim::is_too_far_ahead(generation, unix_ms) {
        "members reject a generation so far ahead, so this node stays isolated: only then start it with an empty --data-dir, and it gets its data back from the other replicas (without other nodes all its data would be lost)"
    } else {
        "nothing needs to be done (members would reject a generation more than a year ahead)"
    };
    Some(format!(
        "an earlier start of this node had its clock {days} days ahead of the current one. Check the clock first. If it is behind now: {behind}. If it is right now and was ahead then: {ahead}"
    ))
}

/// Discards packets that arrived before gossip runs: they are out of date.
fn discard_packets(socket: &UdpSocket) -> std::io::Result<()> {
    /// More than any receive buffer holds.
    const PACKETS_MAX: usize = 100_000;
    socket.set_nonblocking(true)?;
    let mut byte = [0; 1];
    for _ in 0..PACKETS_MAX {
        match socket.recv_from(&mut byte) {
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => break,
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_behind_an_earlier_start_is_reported() {
        let now = 1_780_000_000_000;
        let keeps = "keep its --data-dir";
        let empties = "empty --data-dir";
        let cases: [(u64, u64, &[&str], &[&str]); 4] = [
            (now, 2, &["2 days", keeps], &[empties]),
            (now, 400, &["400 days", keeps, "right now", empties], &[]),
            // booted without a battery: wiping the data directory would lose everything for nothing
            (5_000, 20_600, &["1970-01-01", keeps], &[empties]),
            (
                WRITTEN_UNIX_MS - 1,
                9_000,
                &["2025-12-31", keeps],
                &[empties],
            ),
        ];
        for (now, ahead_days, says, says_not) in cases {
            let warning = clock_warning(now + ahead_days * DAY_MS, now).expect("a warning");
            for part in says {
                assert!(warning.contains(part), "{part}: {warning}");
            }
            for part in says_not {
                assert!(!warning.contains(part), "{part}: {warning}");
            }
        }
        assert_eq!(clock_warning(now, now), None);
        assert_eq!(clock_warning(now - DAY_MS, now), None);
    }

    #[test]
    fn old_packets_are_discarded() {
        let bind = || UdpSocket::bind(("127.0.0.1", 0)).expect("a port");
        let (socket, sender) = (bind(), bind());
        let at = socket.local_addr().expect("bound");
        for _ in 0..5 {
            sender.send_to(b"old", at).expect("sent");
        }
        discard_packets(&socket).expect("discarded");
        let error = socket.recv_from(&mut [0; 8]).expect_err("empty");
        assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
    }
}
