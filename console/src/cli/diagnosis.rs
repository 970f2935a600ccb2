//! What `doctor`, `check` and `status` know of the cluster: one look at all members, judged by the rules of the
//! dashboard.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use futures_util::future::{join, join_all};
use jiff::Timestamp;
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{EventMark, ObservationScope},
};
use ringmaster_ops::{
    cluster::{Arrival, Cluster, NodeReport, Report},
    doctor::{Finding, code::Code, diagnose, verdict::Verdict},
    link::LinkView,
    procedure::survey::{doing, members_of, newest},
};
use ringmaster_shared::{api::ring::ClusterResponse, member::Lifecycle};

/// For one node to answer. Those that are slower have a problem.
pub const ANSWER_TIME: Duration = Duration::from_secs(2);
/// Nothing gets stale while a command runs.
const INTERVAL_MS: u64 = 60_000;

pub struct Diagnosis {
    pub cluster: Cluster,
    pub findings: Vec<Finding>,
    /// `None` while no node that answers belongs to a ring.
    pub verdict: Option<Verdict>,
    /// The view of the node that knows most.
    pub newest: ClusterResponse,
    link: LinkView,
    client: Client,
    endpoints: Vec<String>,
    began: Instant,
}

/// The nodes that the endpoints lead to.
pub struct Found {
    /// The view of the node that knows most.
    pub newest: ClusterResponse,
    pub addresses: Vec<String>,
    /// Why endpoints do not answer, by address.
    pub silent: BTreeMap<String, String>,
}

impl Found {
    /// Asks the endpoints. An error only if none answers.
    pub async fn through(client: &Client, endpoints: &[String]) -> Result<Self, ClientError> {
        let quick = client.with_timeout(ANSWER_TIME);
        let states = endpoints.iter().map(|endpoint| async {
            let state = quick.node(endpoint).cluster().await;
            (endpoint.clone(), state)
        });
        let states = join_all(states).await;
        let newest = match newest(&states) {
            Some(newest) => newest.clone(),
            // all of them may be slow
            None => {
                client
                    .with_endpoints(endpoints)
                    .read(ringmaster_client::admin::Node::cluster)
                    .await?
            }
        };
        let silent: BTreeMap<String, String> = states
            .into_iter()
            .filter_map(|(endpoint, state)| Some((endpoint, state.err()?.why().to_owned())))
            .collect();
        let mut addresses: Vec<String> =
            members_of(&newest).into_iter().map(|m| m.address).collect();
        for endpoint in endpoints {
            if !addresses.contains(endpoint) && !silent.contains_key(endpoint) {
                addresses.push(endpoint.clone());
            }
        }
        Ok(Self {
            newest,
            addresses,
            silent,
        })
    }
}

impl Diagnosis {
    /// Asks the endpoints, and then the members of their cluster. An error only if no endpoint answers.
    pub async fn take(client: &Client) -> Result<Self, ClientError> {
        let endpoints = client.endpoints();
        let found = Found::through(client, endpoints).await?;
        let at = found.newest.status.node.address.clone();
        let mut diagnosis = Self {
            cluster: Cluster::default(),
            findings: Vec::new(),
            verdict: None,
            newest: found.newest.clone(),
            link: LinkView {
                access: client.access().clone(),
                ..LinkView::without_feed(at, endpoints)
            },
            client: client.with_timeout(ANSWER_TIME),
            endpoints: endpoints.to_vec(),
            began: Instant::now(),
        };
        diagnosis.look(found).await;
        Ok(diagnosis)
    }

    /// Looks at the cluster once more, for what only time shows.
    pub async fn look_again(&mut self) {
        // without an answer, the last look counts
        if let Ok(found) = Found::through(&self.client, &self.endpoints).await {
            self.look(found).await;
        }
    }

    /// Asks all members.
    async fn look(&mut self, found: Found) {
        let Found {
            newest,
            addresses,
            silent,
        } = found;
        let at = &newest.status.node.address;
        // the next look must not depend on the endpoints alone: they may be what fails
        for address in &addresses {
            if !self.endpoints.contains(address) {
                self.endpoints.push(address.clone());
            }
        }
        let asked = addresses.iter().map(|address| async {
            match silent.get(address) {
                Some(why) => vec![failed(address, why)],
                None => ask(&self.client, address).await,
            }
        });
        let views = self.client.node(at).observations(ObservationScope::All);
        let (answers, views) = join(join_all(asked), views).await;
        let mut reports = vec![Report::ClusterState {
            picture: Box::new(newest.clone()),
            interval_ms: INTERVAL_MS,
        }];
        if let Ok(observations) = views {
            reports.push(Report::Observations {
                observations: Box::new(observations),
                interval_ms: INTERVAL_MS,
            });
        }
        reports.extend(answers.into_iter().flatten());
        let arrival = arrival(self.began);
        for report in reports {
            self.cluster.apply(report, arrival);
        }
        self.newest = newest;
        self.judge();
    }

    fn judge(&mut self) {
        let arrival = arrival(self.began);
        let Arrival { now_ms, utc } = arrival;
        self.cluster.sample(arrival);
        self.findings = diagnose(&self.cluster, &self.link, now_ms, utc);
        self.verdict = Verdict::of(&self.cluster, &self.findings, now_ms);
    }

    /// Whether nothing needs an operator.
    pub fn is_well(&self) -> bool {
        self.verdict.is_some_and(Verdict::is_well)
    }

    /// Whether the members are still finding out if a node is dead.
    pub fn is_undecided(&self) -> bool {
        let codes = [Code::MemberSuspected, Code::NodeUnreachable];
        self.findings
            .iter()
            .any(|found| codes.contains(&found.code))
    }

    /// Why there is no verdict.
    pub fn unknown(&self) -> String {
        let nodes = self.cluster.nodes.values();
        let states = nodes.filter_map(|node| {
            let status = &node.status.as_ref()?.value;
            (status.node.lifecycle != Lifecycle::Serving)
                .then(|| format!("{} ({}) is {}", node.address, status.node.id, doing(status)))
        });
        let states: Vec<String> = states.collect();
        format!(
            "no node that answers knows a cluster that serves: {}",
            states.join("; ")
        )
    }
}

fn arrival(began: Instant) -> Arrival {
    Arrival {
        now_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
        utc: Timestamp::now(),
    }
}

/// The events and the status of one node.
async fn ask(client: &Client, address: &str) -> Vec<Report> {
    let node = status(client, address).await;
    let Report::Node(report) = &node else {
        return vec![node];
    };
    let events = match &report.result {
        Ok(own) => {
            let generation = own.node.generation;
            let events = client
                .node(address)
                .events(generation, EventMark::default());
            events.await.ok()
        }
        Err(_) => None,
    };
    let events = events.map(|(events, _)| Report::Events(events));
    events.into_iter().chain([node]).collect()
}

pub async fn status(client: &Client, address: &str) -> Report {
    let asked = Instant::now();
    let result = client.node(address).status().await;
    Report::Node(Box::new(NodeReport {
        address: address.to_owned(),
        result: result.map_err(|e| e.why().to_owned()),
        rtt_ms: u64::try_from(asked.elapsed().as_millis()).unwrap_or(u64::MAX),
        interval_ms: INTERVAL_MS,
    }))
}

fn failed(address: &str, why: &str) -> Report {
    Report::Node(Box::new(NodeReport {
        address: address.to_owned(),
        result: Err(why.to_owned()),
        rtt_ms: 0,
        interval_ms: INTERVAL_MS,
    }))
}
