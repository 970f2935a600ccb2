//! Cluster membership by SWIM gossip with the Lifeguard extensions.
//!
//! [`GossipHandle`] is the interface to the rest of the node. `types.rs` defines its types and
//! `config.rs` the timing. `swim.rs` is the pure protocol state machine, `claim.rs` orders claims
//! about a member, `members.rs` and `dissemination.rs` store the member list and the gossip queue,
//! `codec.rs` encodes packets, and `driver.rs`, `addresses.rs` and `exchange.rs` do the I/O.
//!
//! Guarantees: liveness is advisory (a status change never moves data by itself); isolated and dead
//! members are retried forever; no operation waits for a slow peer; a node sends nothing after
//! [`GossipHandle::announce_stopped`].

#[cfg(test)]
extern crate self as ringd_gossip; // the fixtures name this crate as other crates do

mod addresses;
pub mod claim;
mod codec;
mod config;
mod dissemination;
mod driver;
pub mod encryption;
mod envelope;
mod exchange;
mod members;
mod node_map;
mod reconcile;
pub mod recovering;
mod rejected;
mod report;
mod stats;
mod swim;
mod types;
pub mod view_diff;
mod wire;

#[cfg(test)]
mod driver_tests;
#[cfg(test)]
#[path = "../tests/simulation/mod.rs"]
mod simulation;
#[cfg(test)]
#[path = "../../../tests/fixtures/gossip.rs"]
pub mod testing;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow};
use jiff::Timestamp;
use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use rand::{SeedableRng, rngs::SmallRng};
use ringd_base::events::Events;
use ringd_rpc::{frames::RefusalCode, peers::Peers};
use ringmaster_shared::{
    api::{
        health::GossipHealth,
        membership::{GossipConfigInfo, GossipStatus, GossipTraffic, Rumor},
    },
    event::EventCode,
    id::{ClusterId, Generation, NodeId},
    member::{Lifecycle, Load, MemberStatus, RingStamp},
};
use tokio::{
    sync::{Semaphore, mpsc, oneshot, watch},
    task::{JoinError, JoinHandle},
};
use tokio_util::sync::CancellationToken;

use self::{
    driver::{COMMANDS_MAX, Clock, Command, Driver, LocalState, Published, Report},
    encryption::Encryption,
    envelope::{ENVELOPE_BYTES, VersionRange},
    exchange::{Exchange, OverPeers},
    wire::MessageCodec,
};
use crate::swim::Core;

pub use self::{
    config::{GossipConfig, Lifeguard},
    exchange::Served,
    types::{Evidence, GossipNotice, HealthReason, HealthSign, HealthView, MemberView, Members},
};
pub use ringd_rpc::frames::MemberState;

/// Timeout of a command to the gossip engine.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a push/pull with a given address, connection setup included.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(15);
/// A seed that has been silent this long is listed in the node's status.
const SEED_SILENT_MS: i64 = 60_000;
/// Push/pull requests served at once; further ones are refused, and their sender retries later.
const SERVING_MAX: usize = 16;
/// Timeout for sending the leave messages.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(1200);

/// What the driver needs to start.
pub struct GossipParts {
    pub config: GossipConfig,
    pub cluster_id: ClusterId,
    /// This node, alive.
    pub local: MemberState,
    /// The UDP socket on the node's port.
    pub socket: std::net::UdpSocket,
    pub seeds: Vec<String>,
    /// Addresses of members that earlier processes of this node knew; retried until all `ring_members` are found.
    pub remembered: Vec<String>,
    /// The members of the ring, without this node.
    pub ring_members: Vec<NodeId>,
    pub peers: Peers,
    pub events: Events,
    /// Records the round trips of pings, in seconds.
    pub round_trips: Histogram,
    /// Gossip encryption keys, if configured.
    pub encryption: Option<Encryption>,
    pub stop: CancellationToken,
}

/// Cheap handle to the running engine, which ends with its stop token or its last handle.
#[derive(Clone)]
pub struct GossipHandle {
    shared: Arc<Shared>,
}

struct Shared {
    config: GossipConfig,
    node: NodeId,
    /// The generation that this process started with.
    generation: Generation,
    started: Instant,
    local: watch::Sender<LocalState>,
    commands: mpsc::Sender<Command>,
    published: Arc<Published>,
    /// Limits concurrent push/pull requests.
    serving: Semaphore,
    engine: Mutex<Option<JoinHandle<()>>>,
}

impl GossipHandle {
    /// Starts the engine task. `members`, from the seed's join response, are merged first. Needs a
    /// tokio runtime.
    pub fn start(parts: GossipParts, members: Vec<MemberState>) -> Self {
        let exchange = OverPeers {
            peers: parts.peers.clone(),
            cluster: parts.cluster_id.clone(),
        };
        Self::start_engine(parts, exchange, VersionRange::OURS, members)
    }

    fn start_engine(
        parts: GossipParts,
        exchange: impl Exchange,
        supported: VersionRange,
        members: Vec<MemberState>,
    ) -> Self {
        let clock = Clock::start(parts.local.generation);
        let now = clock.now();
        let (node, generation) = (parts.local.id.clone(), parts.local.generation);
        let local = LocalState {
            lifecycle: parts.local.lifecycle,
            ring: parts.local.ring,
            load: parts.local.load,
        };
        let wire = MessageCodec::new(
            parts.local.id.clone(),
            parts.cluster_id.clone(),
            supported,
            parts.encryption.clone(),
            parts.config.packet_bytes_max,
        );
        let mut config = parts.config.clone();
        // the core budgets for an unencrypted envelope
        let encryption_bytes = wire::overhead_bytes(parts.encryption.as_ref()) - ENVELOPE_BYTES;
        config.packet_bytes_max = config.packet_bytes_max.saturating_sub(encryption_bytes);
        let mut core = Core::new(
            config,
            parts.cluster_id.clone(),
            parts.local,
            parts.seeds,
            SmallRng::from_os_rng(),
            now,
        );
        core.remember(parts.remembered);
        core.seek(parts.ring_members);
        core.welcome(now, members.into_iter().map(Arc::new).collect());
        let (local, local_seen) = watch::channel(local);
        let (commands, commands_taken) = mpsc::channel(COMMANDS_MAX);
        let report = Report {
            status: core.status(0),
            rumors: core.rumors(),
        };
        let published = Arc::new(Published {
            members: watch::Sender::new(Arc::new(core.views(now))),
            notices: watch::Sender::new(None),
            report: watch::Sender::new(Arc::new(report)),
            foreign: watch::Sender::new(None),
            traffic: Mutex::default(),
        });
        let engine = match async_socket(parts.socket) {
            Ok(socket) => {
                let driver = Driver {
                    core,
                    wire,
                    clock,
                    cluster: parts.cluster_id,
                    socket,
                    exchange,
                    events: parts.events,
                    published: Arc::clone(&published),
                    local: local_seen,
                    commands: commands_taken,
                    stop: parts.stop,
                    round_trips: parts.round_trips,
                };
                Some(tokio::spawn(driver.run()))
            }
            Err(error) => {
                let text = format!("cannot use the gossip UDP socket, stopping this node: {error}");
                parts.events.error(EventCode::NodeStopping, None, text);
                parts.stop.cancel();
                None
            }
        };
        let shared = Shared {
            config: parts.config,
            node,
            generation,
            started: Instant::now(),
            local,
            commands,
            published,
            serving: Semaphore::new(SERVING_MAX),
            engine: engine.into(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Ends when the engine does, and panics if it has. For one caller.
    pub fn supervise(&self) -> impl Future<Output = ()> + use<> {
        let engine = self.shared.engine.lock().take();
        async move {
            if let Some(engine) = engine
                && let Err(Ok(panic)) = engine.await.map_err(JoinError::try_into_panic)
            {
                std::panic::resume_unwind(panic);
            }
        }
    }

    /// Time since the start. At first, running members are missing from the list.
    pub fn age(&self) -> Duration {
        self.shared.started.elapsed()
    }

    /// All members but those that left, sorted by id.
    pub fn members(&self) -> Members {
        Arc::clone(&self.shared.published.members.borrow())
    }

    /// The generation that this node advertises: that of its process, or a later one that it took
    /// to refute a claim at the highest incarnation.
    pub fn generation(&self) -> Generation {
        let members = self.shared.published.members.borrow();
        let own = members.iter().find(|m| m.state.id == self.shared.node);
        own.map_or(self.shared.generation, |m| m.state.generation)
    }

    /// Notifies when the list changed in anything but counters, times and load.
    pub fn watch(&self) -> watch::Receiver<Members> {
        self.shared.published.members.subscribe()
    }

    pub fn notices(&self) -> watch::Receiver<Option<GossipNotice>> {
        let mut notices = self.shared.published.notices.subscribe();
        // a subscriber must also see a notice published before it subscribed
        if notices.borrow().is_some() {
            notices.mark_changed();
        }
        notices
    }

    /// Notifies when the address of a seed or member turns out to belong to another cluster.
    pub fn foreign(&self) -> watch::Receiver<Option<String>> {
        self.shared.published.foreign.subscribe()
    }

    pub fn set_lifecycle(&self, lifecycle: Lifecycle) {
        self.set_local(|local| local.lifecycle = lifecycle);
    }

    pub fn set_ring(&self, ring: RingStamp) {
        self.set_local(|local| local.ring = ring);
    }

    pub fn set_load(&self, load: Load) {
        self.set_local(|local| local.load = load);
    }

    fn set_local(&self, change: impl FnOnce(&mut LocalState)) {
        self.shared.local.send_if_modified(|local| {
            let before = *local;
            change(local);
            *local != before
        });
    }

    /// Admits a joining node; returns all members that this node knows.
    pub async fn admit(&self, member: MemberState) -> Vec<MemberState> {
        let admit = |reply| Command::Admit { member, reply };
        match self.ask(admit, COMMAND_TIMEOUT).await {
            Ok(states) => states,
            // stopped or overloaded: the last published list is good enough
            Err(_) => self.states(),
        }
    }

    /// Server side of push/pull: answers a request that `from` sent over TCP.
    pub async fn exchange(&self, from: &NodeId, message: Vec<u8>) -> Served {
        let busy = |reason: &str| Served::Refused {
            code: RefusalCode::TooBusy,
            reason: reason.to_owned(),
        };
        let Ok(_place) = self.shared.serving.try_acquire() else {
            return busy("too many push/pull exchanges in progress");
        };
        let from = from.clone();
        let serve = |reply| Command::Serve {
            from,
            message,
            reply,
        };
        match self.ask(serve, COMMAND_TIMEOUT).await {
            Ok(served) => served,
            Err(_) => busy("the gossip engine did not respond"),
        }
    }

    /// Network traffic since the start.
    pub fn traffic(&self) -> GossipTraffic {
        *self.shared.published.traffic.lock()
    }

    /// All members but those that left.
    pub fn states(&self) -> Vec<MemberState> {
        let members = self.members();
        members.iter().map(|m| (*m.state).clone()).collect()
    }

    /// Starts a push/pull with that address; returns the node that answered.
    pub async fn contact(&self, address: &str) -> anyhow::Result<NodeId> {
        let address = address.to_owned();
        let contact = |reply| Command::Contact { address, reply };
        Ok(self.ask(contact, CONTACT_TIMEOUT).await??)
    }

    pub fn status(&self) -> GossipStatus {
        GossipStatus {
            traffic: self.traffic(),
            ..self.shared.published.report.borrow().status.clone()
        }
    }

    /// A summary for the node's status.
    pub fn health(&self) -> GossipHealth {
        let report = self.shared.published.report.borrow();
        let status = &report.status;
        let now = Timestamp::now().as_millisecond();
        let long_silent = |since: Timestamp| now - since.as_millisecond() >= SEED_SILENT_MS;
        let seeds = status.seeds.iter();
        let unreachable = seeds.filter(|s| s.silent_since.is_some_and(long_silent));
        GossipHealth {
            health_score: status.health_score,
            health_reasons: status.health_reasons.clone(),
            udp_blocked: status.udp_blocked.clone(),
            own_udp_blocked_since: status.own_udp_blocked_since,
            seeds_unreachable: unreachable.map(|s| s.address.clone()).collect(),
            // the caller also knows the connections
            unreached: Vec::new(),
        }
    }

    pub fn config_info(&self) -> GossipConfigInfo {
        let members = self.members();
        let reachable = members.iter().filter(|m| m.state.status.is_reachable());
        self.shared.config.in_words(reachable.count())
    }

    pub fn rumors(&self) -> Vec<Rumor> {
        self.shared.published.report.borrow().rumors.clone()
    }

    /// Announces a planned stop; returns when members have confirmed it, or all leave messages are sent (bounded).
    pub async fn announce_stopped(&self) {
        self.announce(MemberStatus::Stopped).await;
    }

    /// As [`Self::announce_stopped`], for a node that leaves the cluster for good.
    pub async fn announce_left(&self) {
        self.announce(MemberStatus::Left).await;
    }

    /// Marks a dead or stopped member as left, so that it is no longer listed. No effect on any
    /// other member. Dropped when the engine is overloaded, so the caller has to repeat it.
    pub fn mark_left(&self, node: &NodeId) {
        let node = node.clone();
        let _ = self.shared.commands.try_send(Command::MarkLeft { node });
    }

    /// Takes a generation above that of another process with this node's ID. The identity file has
    /// reserved it and the next `GENERATIONS_LEASED`.
    pub async fn outrank(&self, generation: Generation) {
        let command = Command::Outrank { generation };
        // fails only when the engine has ended
        let _ = self.shared.commands.send(command).await;
    }

    /// Reports a node of another cluster whose connection was refused. Dropped when the engine is
    /// overloaded.
    pub fn report_foreign_node(&self, who: &NodeId, theirs: &ClusterId) {
        let (who, theirs) = (who.clone(), theirs.to_string());
        let met = Command::ForeignNode { who, theirs };
        let _ = self.shared.commands.try_send(met);
    }

    async fn announce(&self, last: MemberStatus) {
        let announce = |reply| Command::Announce { last, reply };
        if let Err(error) = self.ask(announce, LEAVE_TIMEOUT).await {
            tracing::debug!(%error, "could not finish sending the leave messages");
        }
    }

    /// Sends one command and waits for its reply.
    async fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
        timeout: Duration,
    ) -> anyhow::Result<T> {
        let (reply, answer) = oneshot::channel();
        let asked = async {
            let sent = self.shared.commands.send(command(reply)).await;
            sent.map_err(|_| anyhow!("gossip has stopped"))?;
            answer.await.map_err(|_| anyhow!("gossip has stopped"))
        };
        tokio::time::timeout(timeout, asked)
            .await
            .context("the gossip engine did not respond in time")?
    }
}

fn async_socket(socket: std::net::UdpSocket) -> std::io::Result<tokio::net::UdpSocket> {
    socket.set_nonblocking(true)?;
    tokio::net::UdpSocket::from_std(socket)
}
