//! Asks all nodes for the content of a bundle. A node that does not answer never fails it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use futures_util::future::{join, join_all};
use jiff::Timestamp;
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{EventMark, Identity, Node, ObservationScope, PATIENT_TIMEOUT},
};
use ringmaster_shared::{
    api::{
        ring::ClusterResponse,
        top::{ROWS_DEFAULT, TopQuery},
    },
    id::{Generation, NodeId},
};
use tokio::time::sleep;

use super::{Bundle, Look, NodeAnswers};
use crate::{
    cluster::same_address,
    collect::{
        Collector, Probes,
        collector::survey::{ANSWER_TIMEOUT, Survey, timed_status},
        diagnosis::ROUND_PAUSE,
    },
};

/// As long as `doctor` watches. Unreachable nodes delay the rounds, but not the end.
pub const WATCH: Duration = Duration::from_secs(5);

pub struct Recorder {
    client: Client,
    survey: Survey,
}

impl Recorder {
    /// An error only if no endpoint answers.
    pub async fn find_nodes(client: &Client) -> Result<Self, ClientError> {
        Ok(Self {
            client: client.with_timeout(ANSWER_TIMEOUT),
            survey: Collector::new(client)
                .with_timeout(ANSWER_TIMEOUT)
                .survey(Probes::None)
                .await?,
        })
    }

    /// An error for each member whose address a node of another cluster has taken. The bundle gets only its status.
    pub fn foreign(&self) -> Vec<ClientError> {
        let errors = self.survey.reports.iter().filter_map(|report| {
            let member = self.survey.snapshot.target_at(&report.address)?;
            member.check(report.result.as_ref().ok()?).err()
        });
        errors.filter(ClientError::is_foreign).collect()
    }

    /// The members, and the other nodes that answered at an endpoint.
    pub fn node_count(&self) -> usize {
        let snapshot = &self.survey.snapshot;
        let members = snapshot
            .targets
            .iter()
            .map(|member| (member.cluster.clone(), member.id.clone()));
        let answered = snapshot.all_views().map(|(_, view)| identity(view));
        members.chain(answered).collect::<BTreeSet<_>>().len()
    }

    /// Takes at least [`WATCH`]. Only with `key_names` does the bundle name keys, prefixes and clients.
    pub async fn record(self, key_names: bool) -> Bundle {
        let (client, snapshot) = (&self.client, &self.survey.snapshot);
        let viewer = self.survey.viewer_address();
        let mut addresses = snapshot.addresses();
        let failed = snapshot.answers.iter().filter(|a| a.view.is_err());
        let mut failed: BTreeSet<&String> = failed.map(|answer| &answer.address).collect();
        // a member is known by its own address
        failed.retain(|other| !addresses.iter().any(|known| same_address(known, other)));
        addresses.extend(failed.into_iter().cloned());
        if !addresses.contains(&viewer) {
            addresses.push(viewer.clone());
        }
        let began = Instant::now();
        let mut looks = Vec::new();
        while began.elapsed() < WATCH {
            looks.push(look(client, &addresses, began).await);
            sleep(ROUND_PAUSE).await;
        }
        let answers = addresses.iter().map(|address| {
            let cluster = snapshot.target_at(address).map_or("", |t| &t.cluster);
            let expected = Identity::of_cluster(cluster);
            answers_of(client.node(address).expecting(expected), *address == viewer)
        });
        let (mut nodes, last) = join(join_all(answers), look(client, &addresses, began)).await;
        looks.push(last);
        keep_each_once(&mut nodes, &viewer);
        if let Some(node) = nodes.iter_mut().find(|node| node.address == viewer) {
            // it may have died since
            node.cluster.get_or_insert(self.survey.newest);
            if key_names {
                add_key_names(client, node).await;
            }
        }
        Bundle::new(client.endpoints(), viewer, nodes, looks)
    }
}

/// A node may have several addresses, and two clusters may use the same node ID.
fn identity(view: &ClusterResponse) -> (String, NodeId) {
    let status = &view.status;
    (status.cluster.cluster_id.clone(), status.node.id.clone())
}

/// Drops the answers of a node at its further addresses. An endpoint is asked although it is a member, because
/// the console may not reach the address that the member advertises.
pub(super) fn keep_each_once(nodes: &mut Vec<NodeAnswers>, viewer: &str) {
    let of = |node: &NodeAnswers| node.cluster.as_ref().map(identity);
    let shown = nodes.iter().filter(|node| node.address == viewer);
    let mut seen: BTreeSet<_> = shown.filter_map(of).collect();
    nodes.retain(|node| node.address == viewer || of(node).is_none_or(|id| seen.insert(id)));
}

async fn look(client: &Client, addresses: &[String], began: Instant) -> Look {
    let answers = join_all(
        addresses
            .iter()
            .map(|address| timed_status(client, address)),
    )
    .await;
    Look {
        ms: u32::try_from(began.elapsed().as_millis()).unwrap_or(u32::MAX),
        time: Timestamp::now(),
        answers,
    }
}

async fn answers_of(node: Node<'_>, is_viewer: bool) -> NodeAnswers {
    let of_all = async {
        let observations = node.observations(ObservationScope::All);
        if is_viewer {
            Some(join(observations, node.figures()).await)
        } else {
            None
        }
    };
    let (cluster, events, history, log, metrics, of_all) = tokio::join!(
        node.cluster(),
        node.events(Generation::default(), EventMark::default()),
        node.history(),
        node.log(None),
        node.metrics(),
        of_all,
    );
    let (observations, figures) = of_all.unzip();
    let mut missing = BTreeMap::new();
    let answers = NodeAnswers {
        address: node.address().to_owned(),
        cluster: given("cluster", cluster, &mut missing),
        events: given("events", events, &mut missing).map_or(Vec::new(), |(events, _)| events),
        history: given("history", history, &mut missing),
        log: given("log", log, &mut missing),
        metrics: given("metrics", metrics, &mut missing),
        observations: observations.and_then(|views| given("observations", views, &mut missing)),
        figures: figures.and_then(|figures| given("figures", figures, &mut missing)),
        ..NodeAnswers::default()
    };
    NodeAnswers { missing, ..answers }
}

async fn add_key_names(client: &Client, answers: &mut NodeAnswers) {
    let client = client.with_timeout(PATIENT_TIMEOUT);
    let (node, all) = (client.node(&answers.address), TopQuery::default());
    let (top, sizes) = join(node.top(&all), node.sizes("", ROWS_DEFAULT)).await;
    answers.top = given("top", top, &mut answers.missing);
    answers.sizes = given("sizes", sizes, &mut answers.missing);
}

fn given<T>(
    route: &str,
    answer: Result<T, ClientError>,
    missing: &mut BTreeMap<String, String>,
) -> Option<T> {
    match answer {
        Ok(answer) => Some(answer),
        Err(error) => {
            missing.insert(route.to_owned(), error.why().to_owned());
            None
        }
    }
}
