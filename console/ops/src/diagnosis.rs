//! Runs the doctor without a dashboard. The rules are the same, so commands, gates and screens judge a state alike.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures_util::future::{join, join_all};
use jiff::Timestamp;
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{EventMark, Node, ObservationScope},
};
use ringmaster_shared::{api::ring::ClusterResponse, event::Event, member::Lifecycle};
use tokio::time::sleep;

use crate::{
    cluster::{Arrival, Cluster, NodeReport, Report},
    doctor::{Finding, code::Code, diagnose, verdict::Verdict},
    link::LinkView,
    snapshot::{Snapshot, members_of, probe_paths_as_observer, state_at, visibility::newest_of},
};

/// For one node to answer. A slower node has a problem.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Nothing gets stale while a command runs.
pub(crate) const INTERVAL_MS: u64 = 60_000;
/// A node that pauses now and then looks fine at most moments, and the members need seconds to mark one dead.
const EXTRA_ROUNDS_MAX: usize = 5;
pub(crate) const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// The findings in the members' answers alone, without events and response times. Pure.
pub fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    let Some(newest) = newest_of(snapshot.answering().map(|(_, view)| view)) else {
        return Vec::new();
    };
    let at = Arrival {
        now_ms: 0,
        utc: Timestamp::from_second(newest.status.timestamp).unwrap_or_default(),
    };
    let nodes = snapshot.members().map(|(target, view)| NodeReport {
        address: target.address.clone(),
        result: view.map(|view| view.status.clone()),
        rtt_ms: 0,
        interval_ms: INTERVAL_MS,
    });
    let mut cluster = Cluster::default();
    apply_round(&mut cluster, Some(newest), nodes, at);
    let link = LinkView::without_feed(newest.status.node.address.clone(), &addresses(snapshot));
    diagnose(&cluster, &link, at.now_ms, at.utc)
}

/// The findings in a snapshot, together with the events and response times of the nodes.
pub struct Diagnosis {
    pub cluster: Cluster,
    pub findings: Vec<Finding>,
    /// `None` while no node that answers belongs to a ring.
    pub verdict: Option<Verdict>,
    /// The view of the node that knows most.
    pub newest: ClusterResponse,
    link: LinkView,
    client: Client,
    began: Instant,
}

impl Diagnosis {
    /// Asks the endpoints, and then the members of their cluster, which also probe their paths. An error only if no
    /// endpoint answers.
    pub async fn take(client: &Client) -> Result<Self, ClientError> {
        let (snapshot, newest) = ask_endpoints(client).await?;
        let viewer = newest.status.node.address.clone();
        let mut diagnosis = Self {
            cluster: Cluster::default(),
            findings: Vec::new(),
            verdict: None,
            newest,
            link: LinkView {
                access: client.access().clone(),
                ..LinkView::without_feed(viewer, client.endpoints())
            },
            client: client.with_timeout(ANSWER_TIMEOUT),
            began: Instant::now(),
        };
        diagnosis.round(&snapshot, Vec::new()).await;
        let now_ms = elapsed_ms(diagnosis.began);
        let nodes = diagnosis.cluster.nodes.values();
        let nodes = nodes.filter_map(|node| Some((node.address.as_str(), node.answer(now_ms)?)));
        let failed = probe_paths_as_observer(&diagnosis.client, nodes.clone()).await;
        let known = nodes.flat_map(|(_, status)| {
            let unreached = status.gossip.iter().flat_map(|gossip| &gossip.unreached);
            let probed = unreached.filter(|path| path.cause.is_some());
            probed.map(|path| (status.node.id.clone(), path.node_id.clone()))
        });
        let known: BTreeSet<_> = known.collect();
        let failed: BTreeSet<_> = failed
            .into_iter()
            .map(|path| (path.from, path.to))
            .collect();
        // members that are down are not probed, so only their paths may be known and not have failed
        let has_healed = |(_, to): &(_, _)| diagnosis.cluster.available().contains(to);
        if !failed.is_subset(&known) || known.difference(&failed).any(has_healed) {
            diagnosis.another_round().await;
        }
        Ok(diagnosis)
    }

    /// Takes rounds for some seconds, or until a problem is certain.
    pub async fn watch(client: &Client) -> Result<Self, ClientError> {
        let mut diagnosis = Self::take(client).await?;
        for _ in 0..EXTRA_ROUNDS_MAX {
            let undecided = [Code::MemberSuspected, Code::NodeUnreachable];
            let is_undecided = |finding: &Finding| undecided.contains(&finding.code);
            if !diagnosis.is_well() && !diagnosis.findings.iter().any(is_undecided) {
                break;
            }
            // a fixed pause would meet a node that pauses regularly at the same point each time
            sleep(ROUND_PAUSE.mul_f64(rand::random_range(0.5..1.5))).await;
            diagnosis.another_round().await;
        }
        Ok(diagnosis)
    }

    /// Without an answer, the last round counts.
    async fn another_round(&mut self) {
        // not after the view: a node that has just answered is not paused
        let timed = self.cluster.nodes.values();
        let timed = join_all(timed.map(|node| probe(&self.client, &node.address)));
        if let (Ok((snapshot, newest)), timed) = join(ask_endpoints(&self.client), timed).await {
            self.newest = newest;
            self.round(&snapshot, timed).await;
        }
    }

    /// `timed` are the status requests that were made already.
    async fn round(&mut self, snapshot: &Snapshot, timed: Vec<NodeReport>) {
        let addresses = addresses_to_probe(snapshot);
        // the next round must not depend on the endpoints alone: they may be what fails
        let mut endpoints = self.client.endpoints().to_vec();
        for address in &addresses {
            if !endpoints.contains(address) {
                endpoints.push(address.clone());
            }
        }
        self.client = self.client.with_endpoints(&endpoints);
        let nodes = addresses.iter();
        let nodes = join_all(
            nodes.map(|address| status_and_events(&self.client, snapshot, &timed, address)),
        );
        let viewer = self.client.node(&self.newest.status.node.address);
        let (nodes, observations) = join(nodes, viewer.observations(ObservationScope::All)).await;
        let (nodes, events): (Vec<_>, Vec<_>) = nodes.into_iter().unzip();
        let at = Arrival {
            now_ms: elapsed_ms(self.began),
            utc: Timestamp::now(),
        };
        apply_round(&mut self.cluster, Some(&self.newest), nodes, at);
        for events in events {
            self.cluster.apply(Report::Events(events), at);
        }
        if let Ok(observations) = observations {
            let report = Report::Observations {
                observations: Box::new(observations),
                interval_ms: INTERVAL_MS,
            };
            self.cluster.apply(report, at);
        }
        self.cluster.sample(at);
        self.findings = diagnose(&self.cluster, &self.link, at.now_ms, at.utc);
        self.verdict = Verdict::of(&self.cluster, &self.findings, at.now_ms);
    }

    /// Whether nothing needs an operator.
    pub fn is_well(&self) -> bool {
        self.verdict.is_some_and(Verdict::is_well)
    }

    /// Why there is no verdict.
    pub fn no_verdict_message(&self) -> String {
        let states = self.cluster.nodes.values().filter_map(|node| {
            let status = &node.status.as_ref()?.value;
            (status.node.lifecycle != Lifecycle::Serving).then(|| state_at((&node.address, status)))
        });
        let states = states.collect::<Vec<_>>().join("; ");
        format!("no node that answers knows a cluster that serves: {states}")
    }
}

/// The answers of the endpoints, and the newest view. An error only if no endpoint answers.
pub(crate) async fn ask_endpoints(
    client: &Client,
) -> Result<(Snapshot, ClusterResponse), ClientError> {
    let mut snapshot = Snapshot::of_endpoints(&client.with_timeout(ANSWER_TIMEOUT)).await;
    if let Ok(newest) = snapshot.newest().cloned() {
        return Ok((snapshot, newest));
    }
    // all endpoints may be slow
    let newest = client.read(Node::cluster).await?;
    snapshot.targets = members_of(&newest.ring, &newest.members);
    Ok((snapshot, newest))
}

fn addresses(snapshot: &Snapshot) -> Vec<String> {
    snapshot.targets.iter().map(|t| t.address.clone()).collect()
}

/// The members, then the other endpoints that answered.
pub(crate) fn addresses_to_probe(snapshot: &Snapshot) -> Vec<String> {
    let mut all = addresses(snapshot);
    for (address, _) in snapshot.views() {
        if !all.iter().any(|known| known == address) {
            all.push(address.to_owned());
        }
    }
    all
}

/// Gives the doctor one round of answers: the view of one node, and the status of each.
pub(crate) fn apply_round(
    cluster: &mut Cluster,
    view: Option<&ClusterResponse>,
    nodes: impl IntoIterator<Item = NodeReport>,
    at: Arrival,
) {
    if let Some(view) = view {
        let report = Report::ClusterState {
            picture: Box::new(view.clone()),
            interval_ms: INTERVAL_MS,
        };
        cluster.apply(report, at);
    }
    for mut node in nodes {
        node.interval_ms = INTERVAL_MS;
        cluster.apply(Report::Node(Box::new(node)), at);
    }
}

/// Times a status request, as the dashboard does. A whole view would take longer in a larger cluster.
pub(crate) async fn probe(client: &Client, address: &str) -> NodeReport {
    let began = Instant::now();
    let result = client.node(address).status().await;
    NodeReport {
        address: address.to_owned(),
        result: result.map_err(|e| e.why().to_owned()),
        rtt_ms: elapsed_ms(began),
        interval_ms: INTERVAL_MS,
    }
}

async fn status_and_events(
    client: &Client,
    snapshot: &Snapshot,
    timed: &[NodeReport],
    address: &str,
) -> (NodeReport, Vec<Event>) {
    let timed = timed.iter().find(|report| report.address == address);
    let report = match (
        timed,
        snapshot.answer_at(address).map(|answer| &answer.view),
    ) {
        (Some(report), _) => report.clone(),
        // a second timeout would add nothing
        (None, Some(Err(error))) => NodeReport {
            address: address.to_owned(),
            result: Err(error.reason().to_owned()),
            rtt_ms: 0,
            interval_ms: INTERVAL_MS,
        },
        _ => probe(client, address).await,
    };
    let Ok(status) = &report.result else {
        return (report, Vec::new());
    };
    let node = client.node(address);
    let events = node.events(status.node.generation, EventMark::default());
    let (events, _) = events.await.unwrap_or_default();
    (report, events)
}

fn elapsed_ms(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}
