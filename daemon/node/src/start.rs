//! From an open port to a running member: store, cluster, gossip, coordinator.

mod access_files;
mod first_quorum;
pub mod in_process;
mod store;
mod workers;

use std::{net::UdpSocket, sync::Arc};

use ringd_base::{
    failpoints::broken,
    failure::Failure,
    time::{WRITTEN_UNIX_MS, unix_ms},
};
use ringd_gossip::{GossipHandle, GossipParts, claim};
use ringd_replication::{
    change_sets::{ChangeSetSettings, ChangeSets, Ledger},
    clock::HybridClock,
    coordinator::Coordinator,
    incoming_hints::IncomingHints,
    incoming_merge::IncomingMerge,
    network::LiveNetwork,
    promises::Promises,
    replica::LocalReplica,
    watched_keys::WatchedKeys,
};
use ringd_rpc::peers::Peers;
use ringd_storage::Store;
use ringd_topology::DriverParts;
use ringmaster_shared::{
    event::{Details, EventCode, Severity},
    id::{ClusterId, Generation},
};
use tokio::{runtime::Handle, sync::watch};

use self::store::{isolated_store, repair_settings};
use crate::{
    SharedNode,
    control::next_start,
    datagrams::ReceivedDatagrams,
    discovery::lookup::Lookup,
    lifecycle::{
        next_step::{Known, Step},
        preflight,
    },
    membership::{
        address_book::{GossipAddresses, RingAddresses},
        departure, duplicates,
        entry::{self, Entered, addresses, ring_members},
        forks, former_address, merge, missing, seed_refresh,
    },
    monitor::{announce, poller},
    stage::{Opened, Running, Stage, Started},
    status::load_log,
};

const DAY_MS: u64 = 24 * 3600 * 1000;

/// Starts the tasks that run in every stage, in standby too. `reloads`: requests to read certificates and tokens again.
pub fn spawn_watchers(node: &SharedNode, reloads: watch::Receiver<()>) {
    node.spawn_worker("status", poller::run(node.clone()));
    let saved = node.clone();
    node.spawn_worker("load_history", async move {
        load_log::keep_saving(&saved, &saved.observed.load_log).await;
    });
    node.spawn_worker("lifecycle", announce::lifecycle(node.clone()));
    node.spawn_worker("access_files", access_files::watch(node.clone(), reloads));
    node.spawn_worker("next_start", next_start::watch(node.clone()));
}

pub async fn start(
    node: &SharedNode,
    udp: UdpSocket,
    gossip_runtime: &Handle,
    seeds: Vec<String>,
) -> Result<Started, Failure> {
    if let Some(message) = clock_warning(node.facts.generation, unix_ms()) {
        node.events
            .warn(EventCode::ClockSkew, Some(&node.facts.id), message);
    }
    let (known, step) = match prepare(node, seeds).await? {
        Prepared::Enters(known, step) => (known, step),
        Prepared::Ends(started) => return Ok(started),
    };
    // a later generation of this process has the new store
    if step == Step::Return && node.restarted.re_replicates && node.stage().store().is_none() {
        return duplicates::mark_outdated(node).await;
    }
    let store = isolated_store(node).await?;
    // before other nodes can connect: they must not read data of the old cluster
    if let Step::Push(route) = step {
        return merge::push(node, &store, route).await;
    }
    former_address::record(node, &store, known.listed_at.clone()).await?;
    forks::record_start(node, &store).await?;
    let seeds = known.seeds().to_vec();
    node.seeds.send_replace(seeds.clone());
    let lookup = seed_refresh::register(node)?;
    if let Some(lookup) = &lookup {
        workers::refresh_seeds(node, lookup.clone(), seeds.clone());
    }
    let gossip_started = watch::Sender::new(None);
    let opened = opened(node, store, gossip_started.subscribe(), lookup);
    node.enter(Stage::Opened(Box::new(opened.clone())));
    let members = match &step {
        Step::Found => entry::found(node, &opened, None).await?,
        Step::Join(through) => {
            // a member connects back before it admits this node
            let reading = opened.arrived.listen(&udp);
            let _reading =
                reading.map_err(|e| Failure::Failed(format!("the UDP socket failed: {e}")))?;
            match entry::join(node, &opened, through).await? {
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
    opened.peers.set_cluster(cluster_id.clone());
    merge::arrived(node).await?;
    missing::resume_refusal(node).await?;
    discard_packets(&udp).map_err(|e| Failure::Failed(format!("the UDP socket failed: {e}")))?;
    announce::update_place(node);
    let parts = gossip_parts(node, &opened, udp, cluster_id.clone(), &known);
    let gossip = {
        let _entered = gossip_runtime.enter();
        GossipHandle::start(parts, members)
    };
    gossip_started.send_replace(Some(gossip.clone()));
    let running = run(node, opened, gossip, &cluster_id);
    if step == Step::Return {
        workers::contact_seeds(node, &running, seeds);
    }
    Ok(Started::Runs)
}

enum Prepared {
    /// The step that needs the open store, and what led to it.
    Enters(Box<Known>, Step),
    Ends(Started),
}

/// Takes all steps that come before the store is opened.
async fn prepare(node: &SharedNode, mut seeds: Vec<String>) -> Result<Prepared, Failure> {
    let (mut namesake, mut stays) = (None, false);
    let mut may_found = node.config.new_cluster;
    loop {
        let (recorded, was_member) = (node.identity.recorded(), node.restarted.was_member());
        let known = Known {
            namesake,
            stays,
            ..Known::new(&node.config, recorded, seeds.clone(), was_member)
        };
        match preflight::start(&known).map_err(|refusal| refusal.failure(&node.config))? {
            Step::SetAside => return duplicates::set_aside(node).await.map(Prepared::Ends),
            Step::AskNamesake(address) => {
                namesake = Some(duplicates::answers_at(node, &address).await);
            }
            Step::AskSeeds {
                seeds,
                patience,
                ordered,
            } => {
                match merge::ask_about_merge(node, &seeds, patience, ordered, isolated_store(node))
                    .await?
                {
                    Some(again) => return Ok(Prepared::Ends(again)),
                    None => stays = true,
                }
            }
            Step::Wipe(route) => merge::wipe(node, &route).await?,
            Step::Wait(departure) => return departure::wait(node, &departure).await,
            Step::Found if !may_found => {
                seeds.extend(missing::wait_for_call(node).await);
                may_found = true;
            }
            step @ (Step::Push(_) | Step::Return | Step::Join(_) | Step::Found) => {
                return Ok(Prepared::Enters(Box::new(known), step));
            }
        }
    }
}

/// Other nodes can connect once the node has entered this stage.
pub fn opened(
    node: &SharedNode,
    store: Store,
    gossip_started: watch::Receiver<Option<GossipHandle>>,
    lookup: Option<Arc<Lookup>>,
) -> Opened {
    let peers = Peers::new(node.local_peer());
    peers.set_address_book(Arc::new(RingAddresses(node.topology.clone())));
    if let Some(cluster) = node.identity.cluster_id() {
        peers.set_cluster(cluster);
    }
    let own = store.clone();
    peers.set_store(node.identity.clone(), move || own.last_lsn());
    peers.set_fork_guard(forks::guard(node, &store));
    let replica = LocalReplica {
        node_id: node.facts.id.clone(),
        identity: node.identity.clone(),
        lifecycle: node.lifecycle.clone(),
        store: store.clone(),
        topology: node.topology.clone(),
        promises: Promises::of_this_node(&node.identity),
        incoming_hints: IncomingHints::default(),
        incoming_merge: IncomingMerge::default(),
        watched: WatchedKeys::default(),
        jobs: node.jobs.clone(),
        own_writes: Arc::default(),
        clock: HybridClock::of_this_node(node.identity.clock_bound()),
        grace_ms: repair_settings(node).grace_ms(),
    };
    Opened {
        store,
        peers,
        replica,
        gossip_started,
        arrived: ReceivedDatagrams::default(),
        lookup,
    }
}

pub fn gossip_parts(
    node: &SharedNode,
    opened: &Opened,
    socket: UdpSocket,
    cluster_id: ClusterId,
    known: &Known,
) -> GossipParts {
    let mut remembered = known.remembered.clone();
    let ring = node.topology.current();
    let members = ring.map_or_else(Vec::new, |ring| ring_members(&ring, node));
    remembered.extend(addresses(&members));
    remembered.sort();
    remembered.dedup();
    GossipParts {
        config: node.config.gossip.clone(),
        cluster_id,
        local: node.member_state(),
        socket,
        seeds: known.seeds().to_vec(),
        remembered,
        ring_members: members.into_iter().map(|m| m.id).collect(),
        peers: opened.peers.clone(),
        events: node.events.clone(),
        round_trips: node.metrics.round_trips.clone(),
        encryption: node.encryption.clone(),
        stop: node.stop.clone(),
    }
}

pub fn change_sets(
    node: &SharedNode,
    coordinator: &Coordinator,
    cluster: &ClusterId,
) -> ChangeSets {
    let config = &node.config;
    let settings = ChangeSetSettings {
        max_age: config.history.max_age,
        plan_bytes: config.history.bytes_max,
        takeover_after: ChangeSetSettings::TAKEOVER_AFTER,
    };
    let ledger = Ledger::new(coordinator.clone(), cluster, config.limits.request_timeout);
    ChangeSets::start(ledger, settings)
}

/// Starts everything that needs gossip.
fn run(
    node: &SharedNode,
    opened: Opened,
    gossip: GossipHandle,
    cluster: &ClusterId,
) -> Arc<Running> {
    let Opened { peers, replica, .. } = &opened;
    peers.set_address_book(Arc::new(GossipAddresses {
        gossip: gossip.clone(),
        ring: RingAddresses(node.topology.clone()),
    }));
    store::attach(node, &opened.store, replica.clock.clone());
    node.jobs.spawn_worker("gossip", gossip.supervise());
    let topology = node.topology.driver(DriverParts {
        gossip: gossip.clone(),
        peers: peers.clone(),
        stop: node.stop.clone(),
    });
    node.jobs.spawn_worker("topology", topology);
    let network = LiveNetwork {
        gossip: gossip.clone(),
        peers: peers.clone(),
    };
    let coordinator = Coordinator::start(
        replica.clone(),
        Arc::new(network),
        node.events.clone(),
        repair_settings(node),
        node.stop.clone(),
    );
    coordinator.lease_dots_ahead();
    let running = Arc::new(Running {
        change_sets: change_sets(node, &coordinator, cluster),
        opened,
        gossip,
        coordinator,
    });
    node.enter(Stage::Running(running.clone()));
    first_quorum::spawn(node, &running);
    workers::spawn_all(node, &running);
    if broken("old-task") {
        tokio::spawn(running.replica.promises.clone().keep_bound_ahead());
    }
    let message = format!(
        "{} runs at {} (version {}, generation {})",
        node.facts.id, node.facts.address, node.facts.build.version, node.facts.generation
    );
    let version = node.facts.build.version.to_owned();
    let (details, id) = (Details::NodeStarted { version }, Some(&node.facts.id));
    node.events.report(&details, Severity::Info, id, message);
    running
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
