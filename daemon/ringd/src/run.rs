//! Runs a node: its sockets and server, and behind them one generation after the other, until the process has to end.

pub mod bind;
mod descriptors;
mod generation;
mod runtimes;
mod shutdown;

use ringd_base::{failpoints, failure::Failure};
use ringd_node::{
    Build, Node, ProcessParts, Restarted,
    config::{Config, warnings},
    control::inspect,
    data_dir::STORE_DIR,
    lifecycle::{
        judge::Expected,
        start_report::Start,
        state::{Order, Restart, State},
        ticket::{Handover, StandbyTicket},
    },
    membership::older_members,
};
use ringd_rpc::accept::limit_connections;
use ringd_storage::{Closed, KeptTable, Store};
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

/// Enough to find the cluster again, and few enough for an environment variable.
const HANDED_MEMBERS_MAX: usize = 16;

/// How a run ended without a failure.
pub enum End {
    Stopped,
    /// The node has stopped, and needs a new process.
    Restart {
        state: State,
        /// How its last generation had started.
        start: Box<Start>,
        /// Asked only if it would re-replicate.
        has_replicas: bool,
    },
}

/// What one [`run`] passes to the next, or to the next process.
pub struct Leftovers {
    pub table: Option<KeptTable>,
    pub listeners: Listeners,
    /// With a ticket, the node begins in standby.
    pub ticket: Option<StandbyTicket>,
    pub handover: Handover,
    /// Why the next run is in the old process.
    pub failure: Option<String>,
}

/// Runs the node until it stops, or needs a new process.
pub fn run(
    config: &Config,
    program: &Program,
    signals: &Signals,
    left: &mut Leftovers,
) -> Result<End, Failure> {
    let runtimes = Runtimes::start(config.limits.threads)
        .map_err(|e| Failure::Failed(format!("cannot create threads: {e}")))?;
    let gossip = runtimes.gossip.handle();
    let node = run_node(config, program, signals, gossip, left);
    let end = runtimes.requests.block_on(node);
    runtimes.shut_down();
    end
}

async fn run_node(
    config: &Config,
    program: &Program,
    signals: &Signals,
    gossip_runtime: &Handle,
    left: &mut Leftovers,
) -> Result<End, Failure> {
    failpoints::log_broken_rules();
    for warning in warnings::all(config).iter().chain(&config.location.warning) {
        tracing::warn!("{warning}");
    }
    let ticket = left.ticket.take();
    let mut restarted = restarted(config, left, ticket.as_ref());
    // before anything is bound or created; a standby gets its seeds later
    if ticket.is_none() {
        let known = restarted
            .seeds
            .iter()
            .chain(&restarted.members)
            .flatten()
            .cloned();
        let seeds = known.chain(config.other_seeds()).collect();
        let (recorded, _) = inspect::first_step(config, seeds, restarted.was_member())?;
        // the check before a restart has asked the members already
        if std::env::var_os(HANDOVER).is_none() {
            older_members::refuse(config, &recorded).await?;
        }
    }
    let inherited = std::mem::take(&mut left.listeners);
    let sockets = bind::bind(config.bind, config.port, inherited).await?;
    left.listeners = Listeners::of(&sockets.tcp)
        .map_err(|e| Failure::Failed(format!("cannot listen on port {}: {e}", config.port)))?;
    let mut config = config.clone();
    let redis = open_redis_port(&mut config, &mut restarted).await?;
    let config = &config;
    let build = Build {
        version: env!("CARGO_PKG_VERSION"),
        commit: crate::version::commit(),
    };
    let process = ProcessParts::new(config, build, program.path().to_owned(), restarted);
    let mut generation = Generation::open(config, &process, signals, ticket, false)?;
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
    tokio::spawn(crate::logging::failures::keep_logging_counts());
    tell_supervisor(NotifyState::Ready);
    loop {
        let state = ApiState::new(generation.node.clone(), program.clone());
        server.attach(api::backend(state));
        let node = generation.node.clone();
        let live = async {
            generation.run(&sockets.udp, gossip_runtime, program).await;
            if node.state.cause().await.restart().is_none() {
                tell_supervisor(NotifyState::Stopping);
                left.listeners = Listeners::default();
            }
            let stopped = shutdown::shutdown(&node, &server).await;
            if !matches!(
                stopped,
                Ok(Stopped {
                    kept_store: Some(_),
                    ..
                })
            ) {
                left.table = node.stage().store().map(Store::keep_table);
            }
            stopped
        };
        let stop_on_signal = async {
            let why = signals.until_asked().await.to_owned();
            node.order(Order::Stop { why });
            std::future::pending().await
        };
        let Stopped {
            cause,
            ticket,
            kept_store,
        } = tokio::select! {
            biased;
            never = stop_on_signal => never,
            stopped = live => stopped,
        }?;
        let Some(restart) = cause.restart() else {
            return Ok(End::Stopped);
        };
        left.handover = handover(&node, restart, std::mem::take(&mut left.handover));
        let has_replicas = restart.re_replicates && inspect::has_replicas(&node).await;
        let start = Box::new(node.start.clone());
        if let Some(store) = kept_store {
            drop(node);
            let open = || Generation::open(config, &process, signals, ticket.clone(), true);
            match generation.hand_over(&store, &server, open).await {
                Ok(next) => {
                    generation = next;
                    continue;
                }
                Err(why) => tracing::warn!("replacing the process, because {why}"),
            }
            process.hold.release(config.limits.requests);
            shutdown::close_remains(&server, &store).await;
            left.table = Some(store.keep_table());
        }
        left.ticket = ticket;
        let state = State::Stopping(cause);
        return Ok(End::Restart {
            state,
            start,
            has_replicas,
        });
    }
}

fn restarted(config: &Config, left: &mut Leftovers, ticket: Option<&StandbyTicket>) -> Restarted {
    let closed = ticket.and_then(|_| Closed::of(&config.data_dir.join(STORE_DIR)));
    Restarted {
        members: left.handover.members.clone(),
        seeds: left.handover.seeds.take(),
        expected: Expected {
            cluster: None,
            store: left.handover.store.clone(),
            lsn: left.handover.lsn,
            closed_table_bytes: closed.map(|closed| closed.table_bytes),
        },
        re_replicates: left.handover.re_replicates,
        failure: left.failure.take(),
    }
}

/// What this generation does not know stays as it was in the `earlier` handover.
fn handover(node: &Node, restart: &Restart, earlier: Handover) -> Handover {
    let mut others = inspect::other_members(node);
    others.retain(|address| !address.is_empty());
    others.truncate(HANDED_MEMBERS_MAX);
    let Expected { store, lsn, .. } = inspect::expected(node);
    Handover {
        members: node.topology.current().map(|_| others).or(earlier.members),
        seeds: restart.seeds.clone(),
        store,
        lsn,
        // the last check decides that
        re_replicates: false,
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
