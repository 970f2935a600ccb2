//! Runs the [`Link`] state machine: opens feeds, polls, and passes the data to the console. `statuses` requests
//! the status of every node. The driver owns all network tasks of the link, which end with it.
//!
//! A node of another cluster counts as unreachable. Only its status is passed on.

mod statuses;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::{Duration, Instant},
};

use ringmaster_client::{Client, admin::EventMark};
use ringmaster_shared::{
    api::{
        health::StatusResponse,
        membership::MembersResponse,
        ring::{ClusterResponse, RingNode, RingResponse},
    },
    feed::{Frame, FrameBody},
    id::{Epoch, Generation},
    member::{Lifecycle, MemberStatus},
};
use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinSet},
    time::{MissedTickBehavior, interval, sleep},
};

use self::statuses::ASK_TICK_MS;
use super::{
    FrameKind, HEDGE_MS, Input, Link, Output, POLL_INTERVAL_MS, POLL_TIMEOUT_MS, TryId,
    seen::TaskReport, websocket,
};
use crate::{
    cluster::{FailureCause, LinkView, Report, link::ClusterIds, sees_only_itself},
    collect::snapshot::clusters::foreign_endpoints,
};

/// Queued reports of network tasks.
const SEEN_QUEUE: usize = 256;
/// Queued commands of the console.
const COMMAND_QUEUE: usize = 8;

/// What the link passes to its owner.
#[derive(Debug, Clone, PartialEq)]
pub enum Update {
    Link(Box<LinkView>),
    Report(Report),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkCommand {
    RetryNow,
    AcceptCluster(String),
    AddEndpoints(Vec<String>),
}

/// The console's handle of the link. Dropping it ends the link.
#[derive(Debug)]
pub struct LinkHandle {
    commands: mpsc::Sender<LinkCommand>,
}

impl LinkHandle {
    /// Reconnects if needed, and requests the status of every node. Never blocks; if the queue is full, a retry is already pending.
    pub fn retry_now(&self) {
        let _ = self.commands.try_send(LinkCommand::RetryNow);
    }

    pub fn add_endpoints(&self, addresses: Vec<String>) {
        let _ = self.commands.try_send(LinkCommand::AddEndpoints(addresses));
    }

    /// Moves to the cluster with this ID. The view names it before any of its data arrives.
    pub fn accept_cluster(&self, id: String) {
        let _ = self.commands.try_send(LinkCommand::AcceptCluster(id));
    }
}

/// Starts the link to the client's endpoints. `epoch` is the zero of the console's clock.
pub fn spawn<M: From<Update> + Send + 'static>(
    client: &Client,
    epoch: Instant,
    out: mpsc::Sender<M>,
) -> LinkHandle {
    let (commands, orders) = mpsc::channel(COMMAND_QUEUE);
    let (seen_tx, seen_rx) = mpsc::channel(SEEN_QUEUE);
    let client = client.clone();
    tokio::spawn(async move {
        let (cluster, foreign) = foreign_endpoints(&client, Duration::from_millis(HEDGE_MS)).await;
        let mut driver = Driver::new(&client, epoch, out, seen_tx);
        // otherwise a foreign node at the first endpoint would choose the cluster
        if !foreign.is_empty() {
            driver.cluster_ids.accept(cluster);
        }
        driver.run(orders, seen_rx).await;
    });
    LinkHandle { commands }
}

struct Driver<M> {
    link: Link,
    cluster_ids: ClusterIds,
    client: Client,
    epoch: Instant,
    out: mpsc::Sender<M>,
    seen: mpsc::Sender<TaskReport>,
    feeds: HashMap<TryId, AbortHandle>,
    /// All tasks of the link; aborted when the driver is dropped.
    tasks: JoinSet<()>,
    /// Addresses with a running status request.
    asking: HashSet<String>,
    /// Time of the last status request to each address.
    asked_ms: BTreeMap<String, u64>,
    /// The state of the member at each address, as the connected node last reported it.
    states: HashMap<String, (MemberStatus, Lifecycle, Generation)>,
    /// The members of the ring, of which gossip may lack some.
    ring: Vec<RingNode>,
    /// Whether the connected node takes part in a restart.
    is_restarting: bool,
    has_met_feed_limit: bool,
    /// Addresses of nodes whose load in the last hour the console has without a gap.
    without_gap: HashSet<String>,
    /// Where to continue with the events of the node at each address.
    event_marks: BTreeMap<String, EventMark>,
    shown: Option<LinkView>,
    /// Epoch and digest of the ring whose table the console has.
    table_of: Option<(Epoch, String)>,
    fetching_table: bool,
}

/// The console has ended.
struct Gone;

impl<M: From<Update>> Driver<M> {
    fn new(
        client: &Client,
        epoch: Instant,
        out: mpsc::Sender<M>,
        seen: mpsc::Sender<TaskReport>,
    ) -> Self {
        Self {
            link: Link::new(client.endpoints(), epoch.elapsed().as_millis() as u64),
            cluster_ids: ClusterIds::default(),
            client: client.with_timeout(Duration::from_millis(POLL_TIMEOUT_MS)),
            epoch,
            out,
            seen,
            feeds: HashMap::new(),
            tasks: JoinSet::new(),
            asking: HashSet::new(),
            asked_ms: BTreeMap::new(),
            states: HashMap::new(),
            ring: Vec::new(),
            is_restarting: false,
            has_met_feed_limit: false,
            without_gap: HashSet::new(),
            event_marks: BTreeMap::new(),
            shown: None,
            table_of: None,
            fetching_table: false,
        }
    }

    async fn run(
        mut self,
        mut orders: mpsc::Receiver<LinkCommand>,
        mut seen: mpsc::Receiver<TaskReport>,
    ) {
        let mut asks = interval(Duration::from_millis(ASK_TICK_MS));
        asks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let wait = self.link.deadline_ms().saturating_sub(self.now_ms());
            let step = tokio::select! {
                order = orders.recv() => match order {
                    Some(LinkCommand::RetryNow) => self.retry_now().await,
                    Some(LinkCommand::AcceptCluster(id)) => self.accept_cluster(id).await,
                    Some(LinkCommand::AddEndpoints(addresses)) => self.add_endpoints(addresses).await,
                    None => return,
                },
                Some(report) = seen.recv() => self.take(report).await,
                _ = asks.tick() => {
                    self.ask_nodes();
                    Ok(())
                }
                () = sleep(Duration::from_millis(wait.min(60_000))) => self.input(Input::Tick).await,
                Some(_) = self.tasks.join_next() => Ok(()),
            };
            if step.is_err() {
                return;
            }
        }
    }

    fn now_ms(&self) -> u64 {
        self.epoch.elapsed().as_millis() as u64
    }

    async fn retry_now(&mut self) -> Result<(), Gone> {
        self.asked_ms.clear();
        self.ask_nodes();
        self.input(Input::RetryNow).await
    }

    async fn add_endpoints(&mut self, addresses: Vec<String>) -> Result<(), Gone> {
        for address in addresses {
            self.input(Input::Added(address)).await?;
        }
        self.retry_now().await
    }

    async fn accept_cluster(&mut self, id: String) -> Result<(), Gone> {
        self.cluster_ids.accept(id);
        self.event_marks.clear();
        self.without_gap.clear();
        self.table_of = None;
        for id in self.feeds.keys().copied().collect::<Vec<_>>() {
            self.end_feed(id, "the console has switched clusters".to_owned())
                .await?;
        }
        self.retry_now().await
    }

    /// Checks the cluster of a feed or a poll. The first one becomes the console's own.
    fn check_cluster(&mut self, status: &StatusResponse) -> Result<(), String> {
        let id = &status.cluster.cluster_id;
        if self.cluster_ids.own.is_none() && !id.is_empty() {
            self.cluster_ids.accept(id.clone());
            // the requests so far were only for the status
            self.asked_ms.clear();
        }
        self.cluster_ids.check(id)
    }

    async fn end_feed(&mut self, id: TryId, reason: String) -> Result<(), Gone> {
        if let Some(feed) = self.feeds.remove(&id) {
            feed.abort();
        }
        self.input(Input::FeedEnded { id, reason }).await
    }

    /// Passes an input to the state machine, runs its outputs, and reports a changed view.
    async fn input(&mut self, input: Input) -> Result<(), Gone> {
        let now_ms = self.now_ms();
        let outputs = self.link.handle(input, now_ms, rand::random());
        for output in outputs {
            match output {
                Output::OpenFeed { id, address } => {
                    let feed = websocket::run(id, address, self.client.clone(), self.seen.clone());
                    self.feeds.insert(id, self.tasks.spawn(feed));
                }
                Output::CloseFeed { id } => {
                    if let Some(feed) = self.feeds.remove(&id) {
                        feed.abort();
                    }
                }
                Output::Poll { id, address } => self.poll(id, address),
            }
        }
        let view = LinkView {
            access: self.client.access().clone(),
            cluster_ids: self.cluster_ids.clone(),
            has_met_feed_limit: self.has_met_feed_limit,
            ..self.link.view()
        };
        if self.shown.as_ref() != Some(&view) {
            self.shown = Some(view.clone());
            self.send(Update::Link(Box::new(view))).await?;
        }
        Ok(())
    }

    async fn send(&self, msg: Update) -> Result<(), Gone> {
        self.out.send(msg.into()).await.map_err(|_| Gone)
    }

    async fn take(&mut self, seen: TaskReport) -> Result<(), Gone> {
        match seen {
            TaskReport::Frame { id, frame } => self.frame(id, frame).await?,
            TaskReport::Pong { id, rtt_ms } => self.input(Input::Pong { id, rtt_ms }).await?,
            TaskReport::FeedLimit => self.has_met_feed_limit = true,
            TaskReport::FeedEnded { id, reason } => self.end_feed(id, reason).await?,
            TaskReport::Polled { id, rtt_ms, result } => self.polled(id, rtt_ms, result).await?,
            TaskReport::Asked { report, events } => self.asked(*report, events).await?,
            TaskReport::Observed(report) => self.send(Update::Report(report)).await?,
            TaskReport::History { address, history } => {
                self.without_gap.insert(address);
                self.send(Update::Report(Report::History(history))).await?;
            }
            TaskReport::Table(ring) => {
                self.fetching_table = false;
                if let Some(ring) = ring {
                    self.table_of = Some((ring.epoch, ring.digest.clone()));
                    self.send(Update::Report(Report::Ring(ring))).await?;
                }
            }
        }
        Ok(())
    }

    async fn frame(&mut self, id: TryId, frame: Box<Frame>) -> Result<(), Gone> {
        let (status, members, ring) = match &frame.body {
            FrameBody::Snapshot(s) => (Some(&s.status), Some(&s.members), Some(&s.ring)),
            FrameBody::Delta(d) => (d.status.as_ref(), d.members.as_ref(), d.ring.as_ref()),
            _ => (None, None, None),
        };
        if let Some(Err(reason)) = status.map(|status| self.check_cluster(status)) {
            return self.end_feed(id, reason).await;
        }
        let seq = frame.seq;
        let kind = match frame.body {
            FrameBody::Snapshot(_) => FrameKind::Snapshot { seq },
            _ => FrameKind::Other { seq },
        };
        let alone = status.map(sees_only_itself);
        self.input(Input::Frame { id, kind, alone }).await?;
        if !self.link.is_live(id) {
            return Ok(());
        }
        self.has_met_feed_limit = false;
        if let Some(ring) = ring {
            self.ring.clone_from(&ring.nodes);
        }
        let addresses = members.map(|members| member_addresses(members, &self.ring));
        // a node that sees only itself knows the other members from the ring
        let learned = if self.link.is_isolated() {
            ring.map(ring_members)
        } else {
            addresses.map(Input::Members)
        };
        if let Some(learned) = learned {
            self.input(learned).await?;
        }
        if let Some(members) = members {
            self.ask_changed(members);
        }
        if let Some(status) = status {
            self.ask_after_restart(status);
        }
        if let Some(ring) = ring {
            self.fetch_table_if_missing(ring);
        }
        self.send(Update::Report(Report::Frame(frame))).await
    }

    fn poll(&mut self, id: TryId, address: String) {
        let (client, seen) = (self.client.clone(), self.seen.clone());
        self.tasks.spawn(async move {
            let asked = Instant::now();
            let result = client.node(&address).cluster().await;
            let result = result.map(Box::new);
            let rtt_ms = asked.elapsed().as_millis() as u64;
            let _ = seen.send(TaskReport::Polled { id, rtt_ms, result }).await;
        });
    }

    async fn polled(
        &mut self,
        id: TryId,
        rtt_ms: u64,
        result: Result<Box<ClusterResponse>, ringmaster_client::Error>,
    ) -> Result<(), Gone> {
        // Too late: another answer won, or the feed is back.
        if !self.link.is_polling(id) {
            return Ok(());
        }
        let result = result.map_err(|error| (error.why().to_owned(), FailureCause::of(&error)));
        let checked = result.and_then(|picture| match self.check_cluster(&picture.status) {
            Ok(()) => Ok(picture),
            Err(reason) => Err((reason, FailureCause::Other)),
        });
        match checked {
            Ok(picture) => {
                let alone = sees_only_itself(&picture.status);
                let accepted = self.link.accepts_answer(id, alone);
                let answered = Input::PollAnswered { id, rtt_ms, alone };
                self.input(answered).await?;
                if !accepted {
                    return Ok(());
                }
                let members = if alone {
                    ring_members(&picture.ring)
                } else {
                    Input::Members(member_addresses(&picture.members, &picture.ring.nodes))
                };
                self.input(members).await?;
                self.ask_changed(&picture.members);
                let report = Report::ClusterState {
                    picture,
                    interval_ms: POLL_INTERVAL_MS,
                };
                self.send(Update::Report(report)).await
            }
            Err((reason, cause)) => self.input(Input::PollFailed { id, reason, cause }).await,
        }
    }

    /// Fetches the ring's table once, because the feed's first snapshot omits it.
    fn fetch_table_if_missing(&mut self, ring: &RingResponse) {
        let stamp = (ring.epoch, ring.digest.clone());
        if !ring.table.is_empty() || ring.ring.partitions == 0 {
            self.table_of = Some(stamp);
            return;
        }
        let Some(address) = self.link.endpoint().map(str::to_owned) else {
            return;
        };
        if self.table_of.as_ref() == Some(&stamp) || self.fetching_table {
            return;
        }
        self.fetching_table = true;
        let (client, seen) = (self.client.clone(), self.seen.clone());
        self.tasks.spawn(async move {
            let ring = client.node(&address).ring().await.ok().map(Box::new);
            let _ = seen.send(TaskReport::Table(ring)).await;
        });
    }
}

/// Also of the ring's members that gossip has not found: they may run.
fn member_addresses(members: &MembersResponse, ring: &[RingNode]) -> Vec<String> {
    let listed = &members.cluster_members;
    let unseen = ring.iter().filter(|node| !listed.contains_key(&node.id));
    let addresses = listed.values().map(|m| m.address.clone());
    addresses
        .chain(unseen.map(|node| node.address.clone()))
        .collect()
}

fn ring_members(ring: &RingResponse) -> Input {
    Input::RingMembers(ring.nodes.iter().map(|n| n.address.clone()).collect())
}
