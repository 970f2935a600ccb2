//! Runs a node: its sockets and server, and behind them one generation after the other, until the process has to end.

pub mod bind;
mod descriptors;
mod generation;
mod runtimes;
mod shutdown;

use ringd_base::{failpoints, failure::Failure};
use ringd_node::{
    Build, ProcessParts, Restarted,
    config::{Config, warnings},
    lifecycle::{
        shutdown_cause::{Cause, End},
        ticket::StandbyTicket,
    },
};
use ringd_rpc::accept::limit_connections;
use ringd_storage::{KeptTable, Store};
use sd_notify::NotifyState;
use tokio::{net::TcpListener, runtime::Handle};

use self::{generation::Generation, runtimes::Runtimes, shutdown::Stopped};
use crate::{
    api::{
        self, ApiState,
        server::{Server, ServerLimits},
    },
    exec::Program,
    listeners::Listeners,
    signals::{HANDOVER, Signals},
};

/// Shown by `--version` and `/api/v1/status`.
const BUILD: Build = Build {
    version: env!("CARGO_PKG_VERSION"),
    commit: env!("RINGD_COMMIT"),
};

/// What stays open when [`run`] returns.
pub struct Leftovers {
    pub table: Option<KeptTable>,
    /// For the next run or the next process.
    pub listeners: Listeners,
    /// Why the next run is in the old process.
    pub failure: Option<String>,
}

/// Runs the node until it stops, or needs a new process. With a ticket it begins in standby.
pub fn run(
    config: &Config,
    program: &Program,
    ticket: Option<StandbyTicket>,
    signals: &Signals,
    left: &mut Leftovers,
) -> Result<End, Failure> {
    let runtimes = Runtimes::start(config.limits.threads)
        .map_err(|e| Failure::Failed(format!("cannot create threads: {e}")))?;
    let gossip = runtimes.gossip.handle();
    let node = run_node(config, program, ticket, signals, gossip, left);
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
    left: &mut Leftovers,
) -> Result<End, Failure> {
    failpoints::log_broken_rules();
    for warning in warnings::all(config).iter().chain(&config.data_dir_warning) {
        tracing::warn!("{warning}");
    }
    let inherited = std::mem::take(&mut left.listeners);
    let sockets = bind::bind(config.bind, config.port, inherited).await?;
    left.listeners = Listeners::of(&sockets.tcp)
        .map_err(|e| Failure::Failed(format!("cannot listen on port {}: {e}", config.port)))?;
    let mut restarted = Restarted {
        was_member: ticket.as_ref().is_some_and(|ticket| ticket.lease.is_some()),
        failure: left.failure.take(),
    };
    let mut config = config.clone();
    let redis = open_redis_port(&mut config, &mut restarted).await?;
    let config = &config;
    let process = ProcessParts::new(config, BUILD, program.path().to_owned(), restarted);
    let mut generation = Generation::open(config, &process, signals, ticket.as_ref())?;
    let connections = descriptors::connections(config.limits.connections);
    limit_connections(connections.nodes);
    let limits = ServerLimits {
        clients: connections.clients,
        newcomers: connections.newcomers,
        header_timeout: config.limits.header_timeout,
    };
    let server = Server::start(
        sockets.tcp,
        &limits,
        process.metrics.clone(),
        process.hold.clone(),
    );
    if let Some(listeners) = redis {
        server.serve_redis(listeners, &generation.node);
    }
    tell_supervisor(NotifyState::Ready);
    loop {
        let state = ApiState::new(generation.node.clone(), program.clone());
        server.attach(api::backend(state));
        let cause = generation.run(&sockets.udp, gossip_runtime).await;
        if !matches!(cause, Cause::Replace(_)) {
            tell_supervisor(NotifyState::Stopping);
            left.listeners = Listeners::default();
        }
        let stopped = shutdown::shutdown(&mut generation, &server, cause).await;
        let (store, ticket) = match stopped {
            Stopped::Generation(store, ticket) => (store, ticket),
            Stopped::Process(end) => {
                left.table = generation.node.stage().store().map(Store::keep_table);
                return end;
            }
        };
        let open = || Generation::open(config, &process, signals, Some(&ticket));
        generation = match generation.hand_over(&store, &server, open).await {
            Ok(next) => next,
            Err(why) => {
                tracing::warn!("replacing the process, because {why}");
                process.hold.release(config.limits.requests);
                shutdown::close_remains(&server, &store).await;
                left.table = Some(store.keep_table());
                return Ok(End::Replace {
                    standby: Some(ticket),
                    adopts: false,
                });
            }
        };
    }
}

/// Another node may have taken the port since the check before a restart. The cluster should not lose a member for
/// that, so a restarted node runs without the port.
async fn open_redis_port(
    config: &mut Config,
    restarted: &mut Restarted,
) -> Result<Option<Vec<TcpListener>>, Failure> {
    let Some(port) = config.redis_port else {
        return Ok(None);
    };
    match bind::bind_redis(config.bind, port).await {
        Err(why) if std::env::var_os(HANDOVER).is_some() || restarted.failure.is_some() => {
            let failure = format!("its Redis port is closed: {why}, and restart it again");
            tracing::error!("{} starts, but {failure}", config.node_id);
            restarted.failure.get_or_insert(failure);
            config.redis_port = None;
            Ok(None)
        }
        bound => bound.map(Some),
    }
}

/// For `Type=notify` of systemd. The node is ready for orders as soon as it has its port; it may wait for seeds
/// for hours.
fn tell_supervisor(state: NotifyState) {
    // without a supervisor there is nothing to do
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!("cannot notify the supervisor of this process: {error}");
    }
}
