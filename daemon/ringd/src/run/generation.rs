//! One generation of a node: from its identity file to a reason to stop, and on to the next one inside the process.

use std::{
    net::UdpSocket,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use ringd_base::{
    failure::Failure,
    identity::{ClusterMerge, IdentityStore},
    time,
};
use ringd_gossip::encryption::Encryption;
use ringd_node::{
    Node, ProcessParts, SharedNode,
    access::Access,
    config::{Config, image, warnings},
    control::driver,
    data_dir::STORE_DIR,
    lifecycle::{
        state::{Order, State},
        ticket::StandbyTicket,
    },
    start::{self, in_process},
};
use ringd_rpc::names;
use ringd_storage::Store;
use ringmaster_shared::member::Lifecycle;
use tokio::{runtime::Handle, sync::watch, time::timeout};

use crate::{api::server::Server, exec::Program, logging, signals::Signals};

/// For clients to read the last responses of a stopped generation. Slower ones are disconnected.
const LAST_RESPONSES: Duration = Duration::from_millis(200);
/// For its remaining tasks to end.
const LAST_TASKS: Duration = Duration::from_secs(2);

pub struct Generation {
    pub node: SharedNode,
    reloads: watch::Receiver<()>,
}

impl Generation {
    /// Reads identity, keyring, certificates and tokens. With a ticket it begins in standby.
    /// `has_store`: it will get the open store of the last generation.
    pub fn open(
        config: &Config,
        process: &ProcessParts,
        signals: &Signals,
        ticket: Option<StandbyTicket>,
        has_store: bool,
    ) -> Result<Self, Failure> {
        // before the files are read, so that no reload falls in between
        let reloads = signals.reloads();
        // first, because opening the identity writes to disk
        Store::make_room(
            &config.data_dir.join(STORE_DIR),
            config.storage.reserve_bytes,
        );
        let identity = IdentityStore::open(&config.data_dir, &config.node_id)?;
        config.location.create_link(&config.data_dir);
        if let Some(name) = &config.copy {
            let copied = identity.become_copy(name);
            let copied = copied.map_err(|e| Failure::Failed(format!("{e:#}")))?;
            if let Some(cluster) = copied {
                tracing::info!("this data directory belongs to the copy {name}, cluster {cluster}");
            }
        }
        // before a standby, in which a clean restart deletes the remembered members
        for member in identity.remembered() {
            names::restore(&member.address, member.resolved);
        }
        if let Some(route) = identity.adopting().as_ref().and_then(ClusterMerge::route) {
            for (address, found) in &route.resolved {
                names::restore(address, found.clone());
            }
        }
        let encryption = Encryption::load(
            config.encryption.keyring_file.as_deref(),
            &config.data_dir,
            config.encryption.verify,
            identity.generation(),
        )
        .map_err(|e| Failure::Usage(e.to_string()))?;
        let access = Access::open(config, encryption.is_some(), identity.access_enforced())?;
        access.begin(&identity)?;
        let lease = ticket.as_ref().and_then(|ticket| ticket.lease.clone());
        let state = State::new(ticket, has_store);
        let node = Node::new(config.clone(), identity, encryption, access, state, process)?;
        if let Some(lease) = lease {
            node.leases.resume(&lease, time::unix_ms());
        }
        Ok(Self { node, reloads })
    }

    /// Returns when the node has to shut down.
    pub async fn run(&self, udp: &UdpSocket, gossip_runtime: &Handle, program: &Program) {
        let node = &self.node;
        let udp = match udp.try_clone() {
            Ok(udp) => udp,
            Err(e) => {
                return node.order(Order::Fail(Failure::Failed(format!(
                    "the UDP socket failed: {e}"
                ))));
            }
        };
        start::spawn_watchers(node, self.reloads.clone());
        let start = |seeds| Box::pin(start::start(node, udp, gossip_runtime, seeds));
        let mut running = pin!(driver::run(node, program, start));
        tokio::select! {
            biased;
            () = &mut running => {}
            () = log_next_step(node) => running.await,
        }
    }

    /// Replaces this stopped generation with the one from `open`, which gets the store. Fails with the reason why that
    /// takes a new process.
    pub async fn hand_over(
        self,
        store: &Store,
        server: &Server,
        open: impl FnOnce() -> Result<Self, Failure>,
    ) -> Result<Self, String> {
        let load = self.node.admission.pressure().load;
        let mut ended = pin!(in_process::ended(self.node.identity.clone(), store));
        drop(self);
        if timeout(LAST_RESPONSES, &mut ended).await.is_err() {
            server.disconnect_stragglers();
            let ended = timeout(LAST_TASKS, ended).await;
            ended.map_err(|_| "a task of the old generation did not end in time")?;
        }
        logging::begin_generation();
        let next = open().map_err(|failure| failure.to_string())?;
        in_process::take_over(&next.node, store.clone())?;
        next.node.admission.resume(load);
        Ok(next)
    }
}

/// Helps an operator with a node that was started by hand; once in a process.
async fn log_next_step(node: &SharedNode) {
    static IS_LOGGED: AtomicBool = AtomicBool::new(false);
    let mut lifecycle = node.lifecycle.watch();
    let serves = lifecycle.wait_for(|now| now.lifecycle == Lifecycle::Serving);
    if serves.await.is_ok() && !IS_LOGGED.swap(true, Ordering::Relaxed) {
        let in_use = node.topology.current().map(|ring| ring.replication_factor);
        if let Some(warning) = in_use.and_then(|n| warnings::replication_factor(&node.config, n)) {
            tracing::warn!("{warning}");
        }
        if node.config.is_in_image {
            let members = node.topology.current().map_or(0, |ring| ring.members.len());
            for warning in image::warnings(&node.config, members) {
                tracing::warn!("{warning}");
            }
            return;
        }
        let address = &node.facts.address;
        tracing::info!("to open the console: ringmaster -e {address}");
        tracing::info!("to add a node, start it with --seed-node={address}");
        if let Some(port) = node.config.redis_port {
            tracing::info!("Redis clients connect to port {port}");
        }
    }
}
