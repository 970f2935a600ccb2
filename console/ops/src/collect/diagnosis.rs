//! Runs the doctor without a dashboard. The rules are the same, so commands, gates and screens judge a state alike.

use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use jiff::Timestamp;
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{EventMark, Node, ObservationScope},
};
use ringmaster_shared::{
    api::{health::UnreachedMember, ring::ClusterResponse},
    event::Event,
    member::Lifecycle,
};
use strum::IntoEnumIterator;
use tokio::time::sleep;

use crate::{
    cluster::{
        Arrival, Cluster, NodeReport, ROUND_INTERVAL_MS, Report,
        link::LinkView,
        paths::add_failed_paths,
        state::state_at,
        target::{members_of, same_address},
    },
    collect::snapshot::{Snapshot, probe_paths, probes_for_any_token},
    doctor::{
        Finding,
        check::{self, CheckResult},
        code::{Check, Code},
        culprits::Inquiry,
        diagnose,
        verdict::Verdict,
    },
};

/// For one node to answer. A slower node has a problem.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Answers that lie further apart are requested again, because the doctor compares their clocks and views.
const SPREAD_MAX: Duration = Duration::from_secs(1);
/// A node that pauses now and then looks fine at most moments, and the members need seconds to mark one dead.
const EXTRA_ROUNDS_MAX: usize = 5;
pub(crate) const ROUND_PAUSE: Duration = Duration::from_secs(1);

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
    /// When the last round arrived.
    judged: Arrival,
}

impl Diagnosis {
    /// Asks the endpoints, and then the members of their cluster, which also probe their paths. An error only if no
    /// endpoint answers.
    pub async fn take(client: &Client) -> Result<Self, ClientError> {
        let (newest, nodes) = ask_all(client, Paths::Probe).await?;
        let viewer = viewer_address(&newest, &nodes).to_owned();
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
            judged: Arrival {
                now_ms: 0,
                utc: Timestamp::now(),
            },
        };
        diagnosis.judge(nodes).await;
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
            // without an answer, the last round counts
            if let Ok((newest, nodes)) = ask_all(&diagnosis.client, Paths::AsKnown).await {
                diagnosis.newest = newest;
                diagnosis.judge(nodes).await;
            }
        }
        Ok(diagnosis)
    }

    /// Adds one round of statuses, with the events of their nodes.
    async fn judge(&mut self, nodes: Vec<NodeReport>) {
        // the next round must not depend on the endpoints alone: they may be what fails
        let mut endpoints = self.client.endpoints().to_vec();
        for node in &nodes {
            if !endpoints.contains(&node.address) {
                endpoints.push(node.address.clone());
            }
        }
        self.client = self.client.with_endpoints(&endpoints);
        let events = join_all(nodes.iter().map(|node| events_of(&self.client, node)));
        let viewer = self.client.node(viewer_address(&self.newest, &nodes));
        let (events, observations) = join(events, viewer.observations(ObservationScope::All)).await;
        let at = Arrival {
            now_ms: elapsed_ms(self.began),
            utc: Timestamp::now(),
        };
        self.cluster.apply_round(Some(&self.newest), nodes, at);
        for events in events {
            self.cluster.apply(Report::Events(events), at);
        }
        if let Ok(observations) = observations {
            let report = Report::Observations {
                observations: Box::new(observations),
                interval_ms: ROUND_INTERVAL_MS,
            };
            self.cluster.apply(report, at);
        }
        self.cluster.sample(at);
        self.judged = at;
        self.findings = diagnose(&self.cluster, &self.link, at.now_ms, at.utc);
        self.verdict = Verdict::of(&self.cluster, &self.findings, at.now_ms);
    }

    /// Adds the clients, keys and prefixes that cause the findings to their evidence. The verdict stays.
    pub async fn name_culprits(&mut self) {
        let viewer = self.cluster.nodes.get(&self.newest.status.node.id);
        let Some(viewer) = viewer.and_then(|node| node.answers_at.first().cloned()) else {
            return;
        };
        let at = self.judged;
        for report in Inquiry::of(&self.findings).ask(&self.client, &viewer).await {
            self.cluster.apply(report, at);
        }
        self.findings = diagnose(&self.cluster, &self.link, at.now_ms, at.utc);
    }

    /// Whether nothing needs an operator.
    pub fn is_well(&self) -> bool {
        self.verdict.is_some_and(Verdict::is_well)
    }

    /// Every check in order, or a single failed one if no cluster serves.
    pub fn checks(&self) -> Vec<CheckResult> {
        if self.verdict.is_none() {
            return vec![CheckResult {
                check: Check::MembersAnswer,
                ok: false,
                message: self.no_verdict_message(),
            }];
        }
        Check::iter()
            .map(|check| check::result(check, &self.cluster, &self.findings))
            .collect()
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

/// Where the node of `view` answers this console. Its advertised address may work only between the nodes.
fn viewer_address<'a>(view: &'a ClusterResponse, nodes: &'a [NodeReport]) -> &'a str {
    let own = &view.status.node;
    let is_viewer = |node: &&NodeReport| {
        let status = node.result.as_ref();
        status.is_ok_and(|status| status.node.id == own.id && status.node.address == own.address)
    };
    let answered = nodes.iter().filter(is_viewer);
    let answered = answered.max_by_key(|node| node.address == own.address);
    answered.map_or(&own.address, |node| &node.address)
}

/// What the statuses say about the paths between the nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Paths {
    /// The nodes probe them first.
    Probe,
    AsKnown,
}

/// The newest view, and the status of each member and of each other endpoint that answers.
async fn ask_all(
    client: &Client,
    paths: Paths,
) -> Result<(ClusterResponse, Vec<NodeReport>), ClientError> {
    let (quick, began) = (&client.with_timeout(ANSWER_TIMEOUT), Instant::now());
    let others = async {
        let (snapshot, newest) = ask_endpoints(client).await?;
        let addresses = addresses_to_probe(&snapshot);
        let others = addresses
            .iter()
            .filter(|at| !client.endpoints().contains(at));
        let others = join_all(others.map(|at| ask_node(quick, at, paths))).await;
        Ok((newest, addresses, others))
    };
    // Not after the views: the timeouts would add up, and a node that has just answered is not paused.
    let endpoints = join_all(
        client
            .endpoints()
            .iter()
            .map(|at| ask_node(quick, at, paths)),
    );
    let (mut nodes, others) = join(endpoints, others).await;
    let (mut newest, addresses, others) = others?;
    nodes.retain(|(node, _)| addresses.contains(&node.address));
    nodes.extend(others);
    let has_news = |(node, failed): &(NodeReport, Vec<_>)| {
        let known = node.result.iter().flat_map(|status| &status.gossip);
        paths == Paths::Probe
            && known.flat_map(|gossip| &gossip.unreached).count() + failed.len() > 0
    };
    if began.elapsed() > SPREAD_MAX || nodes.iter().any(has_news) {
        let viewer = nodes.iter().find(|(node, _)| {
            node.result
                .as_ref()
                .is_ok_and(|status| status.node.id == newest.status.node.id)
        });
        let view = viewer.map(|(node, _)| node.address.clone());
        let view = async { quick.node(&view?).cluster().await.ok() };
        let answering = nodes.iter_mut().filter(|(node, _)| node.result.is_ok());
        let again = join_all(answering.map(async |(node, _)| {
            let again = probe(quick, &node.address).await;
            (node.result, node.cause) = (again.result, again.cause);
        }));
        newest = join(view, again).await.0.unwrap_or(newest);
    }
    let with_paths = |(mut node, failed): (NodeReport, Vec<_>)| {
        if let Ok(status) = &mut node.result {
            add_failed_paths(status, &failed);
        }
        node
    };
    Ok((newest, nodes.into_iter().map(with_paths).collect()))
}

/// Its status, and the paths that have failed their probes since.
async fn ask_node(
    client: &Client,
    address: &str,
    paths: Paths,
) -> (NodeReport, Vec<UnreachedMember>) {
    let report = probe(client, address).await;
    let failed = match &report.result {
        Ok(status) if paths == Paths::Probe && probes_for_any_token(status) => {
            probe_paths(client, address, status).await
        }
        _ => Vec::new(),
    };
    (report, failed)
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

/// The members, then the other endpoints that answered. An endpoint replaces another spelling of its address, such as
/// a `localhost` that does not resolve.
pub(crate) fn addresses_to_probe(snapshot: &Snapshot) -> Vec<String> {
    let mut all: Vec<String> = snapshot.targets.iter().map(|t| t.address.clone()).collect();
    for (address, _) in snapshot.views() {
        match all.iter_mut().find(|known| same_address(known, address)) {
            Some(known) => address.clone_into(known),
            None => all.push(address.to_owned()),
        }
    }
    all
}

/// Times a status request, as the dashboard does. A whole view would take longer in a larger cluster.
pub(crate) async fn probe(client: &Client, address: &str) -> NodeReport {
    let began = Instant::now();
    let result = client.node(address).status().await;
    NodeReport {
        address: address.to_owned(),
        cause: result
            .as_ref()
            .err()
            .map(crate::cluster::failure::FailureCause::of),
        result: result.map_err(|e| e.why().to_owned()),
        rtt_ms: elapsed_ms(began),
        interval_ms: ROUND_INTERVAL_MS,
    }
}

async fn events_of(client: &Client, report: &NodeReport) -> Vec<Event> {
    let Ok(status) = &report.result else {
        return Vec::new();
    };
    let node = client.node(&report.address);
    let events = node.events(status.node.generation, EventMark::default());
    let (events, _) = events.await.unwrap_or_default();
    events
}

fn elapsed_ms(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}
