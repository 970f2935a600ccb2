//! Runs the doctor without a dashboard. The rules are the same, so commands, gates and screens judge a state alike.

use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use jiff::Timestamp;
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{EventMark, ObservationScope},
};
use ringmaster_shared::{
    api::{health::StatusResponse, ring::ClusterResponse},
    event::Event,
    member::Lifecycle,
};
use strum::IntoEnumIterator;
use tokio::time::sleep;

use super::{
    collector::{
        Collector, Probes,
        survey::{ANSWER_TIMEOUT, Survey},
    },
    snapshot::Snapshot,
};
use crate::{
    cluster::{Arrival, Cluster, LinkView, NodeReport, ROUND_INTERVAL_MS, Report, state::state_at},
    doctor::{
        Finding,
        check::{self, CheckResult},
        code::{Check, Code},
        culprits::Inquiry,
        diagnose,
        impact::impact,
        text,
        verdict::Verdict,
    },
};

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
        let collector = Collector::new(client).with_timeout(ANSWER_TIMEOUT);
        let survey = Box::pin(collector.survey(Probes::All)).await?;
        let mut diagnosis = Self {
            cluster: Cluster::default(),
            findings: Vec::new(),
            verdict: None,
            newest: survey.newest.clone(),
            link: LinkView {
                access: client.access().clone(),
                ..LinkView::without_feed(survey.viewer_address(), client.endpoints())
            },
            client: client.with_timeout(ANSWER_TIMEOUT),
            began: Instant::now(),
            judged: Arrival {
                now_ms: 0,
                utc: Timestamp::now(),
            },
        };
        Box::pin(diagnosis.judge(survey)).await;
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
            let collector =
                Collector::new(&diagnosis.client).expecting(&diagnosis.cluster.targets());
            // without an answer, the last round counts
            if let Ok(survey) = collector.survey(Probes::None).await {
                diagnosis.judge(survey).await;
            }
        }
        Ok(diagnosis)
    }

    /// Adds one round of statuses, with the events of their nodes.
    async fn judge(&mut self, survey: Survey) {
        let viewer = survey.viewer_address();
        let (snapshot, nodes) = (&survey.snapshot, survey.reports);
        self.newest = survey.newest;
        // the next round asks the members, and waits for no endpoint that is silent and no member
        let endpoints: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
        self.client = self.client.with_endpoints(&endpoints);
        let events = nodes.iter().map(|n| events_of(&self.client, snapshot, n));
        let observations = self
            .client
            .node(&viewer)
            .observations(ObservationScope::All);
        let (events, observations) = join(join_all(events), observations).await;
        let at = Arrival {
            now_ms: self.began.elapsed().as_millis() as u64,
            utc: Timestamp::now(),
        };
        self.cluster.apply_round(Some(&self.newest), nodes, at);
        self.cluster.assume_failed_probes(at.now_ms);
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

    /// Adds the clients, keys and prefixes that cause the findings to their evidence, and finds out whether the restarts
    /// and starts that they propose would work. The verdict stays.
    pub async fn complete_advice(&mut self) {
        let viewer = self.cluster.nodes.get(&self.newest.status.node.id);
        let Some(viewer) = viewer.and_then(|node| node.answers_at.first().cloned()) else {
            return;
        };
        let at = self.judged;
        let collector = Collector::new(&self.client);
        collector.test_restarts(&mut self.cluster).await;
        collector.test_starts(&mut self.cluster).await;
        for report in Inquiry::of(&self.cluster, &self.findings)
            .ask(&self.client, &viewer)
            .await
        {
            self.cluster.apply(report, at);
        }
        self.findings = diagnose(&self.cluster, &self.link, at.now_ms, at.utc);
    }

    /// The findings as text, after what clients notice of them.
    pub fn report(&self) -> Vec<String> {
        let impact = impact(&self.cluster, &self.findings, self.judged.now_ms);
        text::report(impact, &self.findings)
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

/// None of a foreign node with a member's ID: they would count as that member's.
async fn events_of(client: &Client, snapshot: &Snapshot, report: &NodeReport) -> Vec<Event> {
    let is_genuine = |status: &&StatusResponse| {
        snapshot
            .target(&status.node.id)
            .is_none_or(|member| member.check(status).is_ok())
    };
    let Some(status) = report.result.as_ref().ok().filter(is_genuine) else {
        return Vec::new();
    };
    let node = client.node(&report.address);
    let events = node.events(status.node.generation, EventMark::default());
    let (events, _) = events.await.unwrap_or_default();
    events
}
