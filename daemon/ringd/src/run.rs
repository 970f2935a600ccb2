//! Runs a node: sockets, identity, HTTP API, then the parts of the node, until there is a reason to stop.

pub mod bind;
mod descriptors;
mod runtimes;
mod shutdown;

use ringd_base::{
    failpoints, failure::Failure, identity::IdentityStore, lifecycle::facts::ProcessPhase, time,
};
use ringd_gossip::encryption::Encryption;
use ringd_node::{
    Build, Node, SharedNode,
    access::Access,
    config::{Config, image, warnings},
    data_dir::STORE_DIR,
    membership::entry,
    restart::{
        orders::{self, OrderReceiver},
        shutdown_cause::{Cause, End, NextProcess, Started},
        standby::{self, StandbyEnd},
        ticket::StandbyTicket,
    },
    start,
    status::load_log,
};
use ringd_rpc::accept::limit_connections;
use ringd_storage::{KeptTable, Store};
use ringmaster_shared::member::Lifecycle;
use sd_notify::NotifyState;
use tokio::runtime::Handle;

use self::runtimes::Runtimes;
use crate::{
    api::{
        self, ApiState,
        redis::RedisApi,
        server::{Server, ServerLimits, ServerParts},
    },
    exec::Program,
    signals::Signals,
};

/// Shown by `--version` and `/api/v1/status`.
const BUILD: Build = Build {
    version: env!("CARGO_PKG_VERSION"),
    commit: env!("RINGD_COMMIT"),
};

/// Runs the node until it stops or restarts. With a ticket it begins in standby. Its table is left in `table`.
pub fn run(
    config: &Config,
    program: &Program,
    ticket: Option<StandbyTicket>,
    signals: &Signals,
    table: &mut Option<KeptTable>,
) -> Result<End, Failure> {
    let runtimes = Runtimes::start(config.limits.threads)
        .map_err(|e| Failure::Failed(format!("cannot create threads: {e}")))?;
    let gossip = runtimes.gossip.handle();
    let node = run_node(config, program, ticket, signals, gossip, table);
    let end = runtimes.requests.block_on(node);
    runtimes.shut_down();
    end
}

async fn run_node(
    config: &Config,
    program: &Program,
    ticket: Option<StandbyTicket>,
    signals: &Signals,
    gossip_runtime: &Handle,
    table: &mut Option<KeptTable>,
) -> Result<End, Failure> {
    failpoints::log_broken_rules();
    if let Some(warning) = warnings::address(config) {
        tracing::warn!("{warning}");
    }
    // before the files are read, so that no reload falls in between
    let reloads = signals.reloads();
    let sockets = bind::bind(config.bind, config.port).await?;
    let redis = match config.redis_port {
        Some(port) => Some(bind::bind_redis(config.bind, port).await?),
        None => None,
    };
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
    let (orders, mut received) = orders::channel();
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
        BUILD,
    )?;
    if let Some(lease) = ticket.as_ref().and_then(|ticket| ticket.lease.as_ref()) {
        node.leases.resume(lease, time::unix_ms());
    }
    let connections = descriptors::connections(config.limits.connections);
    limit_connections(connections.nodes);
    let limits = ServerLimits {
        clients: connections.clients,
        newcomers: connections.newcomers,
        header_timeout: config.limits.header_timeout,
    };
    let state = ApiState::new(node.clone(), program.clone());
    let server = Server::start(
        sockets.tcp,
        api::router(state.clone()),
        &limits,
        ServerParts {
            metrics: &node.metrics,
            tls: node.access.tls.clone(),
        },
        node.stop_serving.clone(),
    );
    if let Some(listeners) = redis {
        server.serve_redis(listeners, RedisApi::new(state));
    }
    tell_supervisor(NotifyState::Ready);
    start::spawn_watchers(&node, reloads);
    let cause = start_and_wait(&node, sockets.udp, gossip_runtime, ticket, &mut received).await;
    if !matches!(cause, Cause::Replace(_)) {
        tell_supervisor(NotifyState::Stopping);
    }
    let end = shutdown::shutdown(&node, server, cause, &mut received).await;
    load_log::save_at_end(&node).await;
    node.events.flush();
    *table = node.stage().store().map(Store::keep_table);
    end
}

/// For `Type=notify` of systemd. The node is ready for orders as soon as it has its port; it may wait for seeds
/// for hours.
fn tell_supervisor(state: NotifyState) {
    // without a supervisor there is nothing to do
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!("cannot notify the supervisor of this process: {error}");
    }
}

/// Starts the node, then waits for a reason to stop.
async fn start_and_wait(
    node: &SharedNode,
    udp: std::net::UdpSocket,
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

/// Helps an operator with a node that was started by hand.
async fn log_next_step(node: &SharedNode) {
    let mut lifecycle = node.lifecycle.watch();
    let serves = lifecycle.wait_for(|now| now.lifecycle == Lifecycle::Serving);
    if serves.await.is_ok() {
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
