//! One generation of a node: from its identity file to a reason to stop, and on to the next one inside the process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{net::UdpSocket, pin::pin, time::Duration};

use ringd_base::{failure::Failure, identity::IdentityStore, lifecycle::facts::ProcessPhase, time};
use ringd_gossip::encryption::Encryption;
use ringd_node::{
    Node, ProcessParts, SharedNode,
    access::Access,
    config::{Config, image, warnings},
    data_dir::STORE_DIR,
    lifecycle::{
        hold, in_process,
        orders::{self, OrderReceiver},
        shutdown_cause::{Cause, NextProcess, Started},
        standby::{self, StandbyEnd},
        ticket::StandbyTicket,
    },
    membership::entry,
    start,
};
use ringd_storage::Store;
use ringmaster_shared::member::Lifecycle;
use tokio::{runtime::Handle, sync::watch, time::timeout};

use crate::{api::server::Server, logging, signals::Signals};

/// For clients to read the last responses of a stopped generation. Slower ones are disconnected.
const LAST_RESPONSES: Duration = Duration::from_millis(200);
/// For its remaining tasks to end.
const LAST_TASKS: Duration = Duration::from_secs(2);

pub struct Generation {
    pub node: SharedNode,
    pub received: OrderReceiver,
    reloads: watch::Receiver<()>,
    ticket: Option<StandbyTicket>,
}

impl Generation {
    /// Reads identity, keyring, certificates and tokens. With a ticket it begins in standby.
    pub fn open(
        config: &Config,
        process: &ProcessParts,
        signals: &Signals,
        ticket: Option<&StandbyTicket>,
    ) -> Result<Self, Failure> {
        // before the files are read, so that no reload falls in between
        let reloads = signals.reloads();
        // first, because opening the identity writes to disk
        Store::make_room(
            &config.data_dir.join(STORE_DIR),
            config.storage.reserve_bytes,
        );
        let identity = IdentityStore::open(&config.data_dir, &config.node_id)?;
        if let Some(name) = &config.copy {
            let copied = identity.become_copy(name);
            let copied = copied.map_err(|e| Failure::Failed(format!("{e:#}")))?;
            if let Some(cluster) = copied {
                tracing::info!("this data directory belongs to the copy {name}, cluster {cluster}");
            }
        }
        entry::check_seeds(config, &identity)?;
        let encryption = Encryption::load(
            config.encryption.keyring_file.as_deref(),
            &config.data_dir,
            config.encryption.verify,
            identity.generation(),
        )
        .map_err(|e| Failure::Usage(e.to_string()))?;
        let access = Access::open(config, encryption.is_some(), identity.access_enforced())?;
        access.begin(&identity)?;
        let (orders, received) = orders::channel();
        signals.stop(orders.clone());
        let phase = match ticket {
            Some(_) => ProcessPhase::Standby,
            None => ProcessPhase::Starting,
        };
        let node = Node::new(
            config.clone(),
            identity,
            encryption,
            access,
            orders,
            phase,
            process,
        )?;
        if let Some(lease) = ticket.and_then(|ticket| ticket.lease.as_ref()) {
            node.leases.resume(lease, time::unix_ms());
        }
        Ok(Self {
            node,
            received,
            reloads,
            ticket: ticket.cloned(),
        })
    }

    /// Returns the reason to stop.
    pub async fn run(&mut self, udp: &UdpSocket, gossip_runtime: &Handle) -> Cause {
        let (node, ticket) = (&self.node, self.ticket.take());
        let udp = match udp.try_clone() {
            Ok(udp) => udp,
            Err(e) => return Cause::Fail(Failure::Failed(format!("the UDP socket failed: {e}"))),
        };
        start::spawn_watchers(node, self.reloads.clone());
        tokio::select! {
            biased;
            cause = start_and_wait(node, udp, gossip_runtime, ticket, &mut self.received) => cause,
            never = hold::release_when_due(node) => match never {},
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

/// Starts the node, then waits for a reason to stop.
async fn start_and_wait(
    node: &SharedNode,
    udp: UdpSocket,
    gossip_runtime: &Handle,
    ticket: Option<StandbyTicket>,
    received: &mut OrderReceiver,
) -> Cause {
    let mut seeds = None;
    if let Some(ticket) = ticket {
        match standby::hold(node, ticket, received).await {
            StandbyEnd::Start { seeds: given } => seeds = given,
            StandbyEnd::End(cause) => return cause,
        }
    }
    let seeds = entry::seeds_to_use(node, seeds);
    let started = tokio::select! {
        started = start::start(node, udp, gossip_runtime, seeds) => started,
        cause = next_cause(received) => return cause,
    };
    match started {
        Ok(Started::Runs) => tokio::select! {
            cause = next_cause(received) => cause,
            () = log_next_step(node) => next_cause(received).await,
        },
        Ok(Started::Again { why }) => Cause::Replace(NextProcess::restart(why)),
        Err(failure) => Cause::Fail(failure),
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

async fn next_cause(received: &mut OrderReceiver) -> Cause {
    while let Some(order) = received.recv().await {
        // a start order that arrives as the standby times out changes nothing
        if let Some(cause) = Cause::of(order) {
            return cause;
        }
    }
    let why = "the order channel is closed".to_owned();
    Cause::Stop { why }
}
