//! Asks all nodes of a cluster once. Subcommands, gates, the doctor and bundles find their members only here.
//!
//! 1. Every endpoint is asked, because one may belong to another cluster. An unreachable endpoint alone is no problem.
//! 2. The newest ring names the members, and [`locate`] chooses the address of each.
//! 3. Each member is asked there. No address is asked twice, because a timeout takes seconds.

mod locate;
pub mod survey;

use std::{
    io::ErrorKind,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{Identity, Node, Order},
};
use ringmaster_shared::{
    api::{
        admin::{RestartOrder, StartOrder},
        health::{StatusResponse, UnreachedMember},
    },
    error::ErrorCode,
    id::NodeId,
    member::Lifecycle,
};
use tokio::{net::TcpStream, time::timeout};

use super::snapshot::{Answer, Snapshot};
use crate::{
    cluster::{
        Cluster, Target,
        messages::RESTART_ALONE,
        paths::{CutPath, add_failed_paths, takes_part},
        restart::DrainCause,
        same_address,
    },
    doctor::needs::checks::has_changed_settings,
};

const CONNECT_TIME: Duration = Duration::from_secs(3);

/// Which nodes probe their paths to the other members. An idle node does not notice a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probes {
    None,
    All,
}

impl Probes {
    /// The paths of a node that fail their probes; none if it is not asked.
    async fn run(self, node: Node<'_>, status: &StatusResponse) -> Vec<UnreachedMember> {
        if self == Self::None || !takes_part(status.node.lifecycle) {
            return Vec::new();
        }
        let probed = node.try_paths().await;
        probed.map(|probed| probed.unreached).unwrap_or_default()
    }
}

pub struct Collector {
    client: Client,
    /// For a second attempt, if no endpoint answers within the timeout of `client`.
    patient: Option<Client>,
    known: Vec<Target>,
}

impl Collector {
    pub fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            patient: None,
            known: Vec::new(),
        }
    }

    /// A slower node counts as unreachable, unless all endpoints are slower.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self {
            client: self.client.with_timeout(timeout),
            patient: Some(self.client),
            ..self
        }
    }

    /// Stays with the cluster of these members. They keep their addresses, which cannot be found while they restart.
    #[must_use]
    pub fn expecting(self, members: &[Target]) -> Self {
        Self {
            known: members.to_vec(),
            ..self
        }
    }

    /// The views of the endpoints alone.
    pub async fn endpoints(&self) -> Snapshot {
        self.ask_endpoints(&self.client).await
    }

    /// [`Self::endpoints`], with the address of each member. An error only if no endpoint answers.
    pub async fn addresses(&self) -> Result<Snapshot, ClientError> {
        let mut snapshot = self.some_endpoint().await?;
        (snapshot.targets, _) = self.each_member(&snapshot, |_| async {}).await;
        Ok(snapshot)
    }

    /// The views of the endpoints and of all members. An error only if no endpoint answers.
    pub async fn snapshot(&self, probes: Probes) -> Result<Snapshot, ClientError> {
        let mut snapshot = self.some_endpoint().await?;
        self.ask_members(&mut snapshot).await;
        self.probe_paths(&mut snapshot, probes).await;
        Ok(snapshot)
    }

    /// Records the round trip to each member that answers. Unlike a snapshot, it uses connections that are open.
    pub async fn measure_round_trips(&self, snapshot: &Snapshot, cluster: &mut Cluster) {
        let measure = async |target: &Target| {
            let began = Instant::now();
            target.node(&self.client).status().await.ok()?;
            u64::try_from(began.elapsed().as_millis()).ok()
        };
        let targets: Vec<&Target> = snapshot.answering().map(|(target, _)| target).collect();
        // twice, so that one busy moment does not count as distance
        let first = join_all(targets.iter().map(|target| measure(target))).await;
        let second = join_all(targets.iter().map(|target| measure(target))).await;
        for (target, (first, second)) in targets.iter().zip(first.into_iter().zip(second)) {
            if let Some(node) = cluster.nodes.get_mut(&target.id) {
                node.fastest_ms = first.min(second);
            }
        }
    }

    /// Has each node with a new binary or changed settings test its next start, and records the refusals. That changes nothing.
    pub async fn test_restarts(&self, cluster: &mut Cluster) {
        self.test_restarts_of(cluster, |_, own| {
            own.node.program_replaced || has_changed_settings(own)
        })
        .await;
    }

    /// Has each node in a standby of the operator test its `start`, and records the refusals. That changes nothing.
    pub(crate) async fn test_starts(&self, cluster: &mut Cluster) {
        let order = Order::Start(StartOrder {
            check_only: true,
            ..StartOrder::default()
        });
        let refusal = async |(at, own): (&str, &StatusResponse)| {
            let error = self.client.node(at).order(&order).await.err()?;
            let is_refused = error.is(ErrorCode::Conflict);
            is_refused.then(|| (own.node.address.clone(), error.why().to_owned()))
        };
        let due = cluster.all_answers().filter(|(_, own)| {
            own.node.lifecycle == Lifecycle::Standby
                && own.node.procedure.is_none()
                && cluster.lacks_operate().is_none()
        });
        let refusals = join_all(due.map(refusal)).await;
        cluster.refused_starts = refusals.into_iter().flatten().collect();
    }

    /// [`Self::test_restarts`] for the nodes that are chosen by their addresses and statuses.
    pub(crate) async fn test_restarts_of(
        &self,
        cluster: &mut Cluster,
        is_wanted: impl Fn(&str, &StatusResponse) -> bool,
    ) {
        let order = Order::Restart(RestartOrder {
            check_only: true,
            ..RestartOrder::default()
        });
        let test = async |(at, own): (&str, &StatusResponse)| {
            // a node with a lease accepts orders only from that procedure
            let client = match &own.node.procedure {
                Some(held) => self.client.in_procedure(&held.procedure.id),
                None => self.client.clone(),
            };
            let answer = client.node(at).order(&order).await;
            (
                own.node.address.clone(),
                !same_address(at, &own.node.address),
                answer,
            )
        };
        // a node that is stopping, or that a procedure holds in standby, has passed its test
        let is_due = |own: &StatusResponse| {
            let is_held = own.node.procedure.is_some() && own.node.lifecycle == Lifecycle::Standby;
            !is_held && DrainCause::of(own) != Some(DrainCause::Stopping)
        };
        let due = cluster.all_answers().filter(|(at, own)| {
            is_wanted(at, own) && is_due(own) && cluster.lacks_operate().is_none()
        });
        let answers = join_all(due.map(test)).await;
        cluster.refused_restarts.clear();
        cluster.unreached_moves.clear();
        for (address, is_forwarded, answer) in answers {
            match answer.map(|answer| answer.moves_to) {
                Err(error) if error.is(ErrorCode::Conflict) => {
                    // only the test of a procedure proposes that command, and its lease would refuse it
                    let why = error.why().replace(RESTART_ALONE, "");
                    cluster.refused_restarts.insert(address, why);
                }
                Ok(Some(new)) if is_forwarded && !has_path(&new).await => {
                    cluster.unreached_moves.insert(address, new);
                }
                _ => {}
            }
        }
    }

    /// Adds the views of the members to those of the endpoints.
    pub(crate) async fn ask_members(&self, snapshot: &mut Snapshot) {
        let ask = |Target { address, .. }| async move {
            if self.client.endpoints().contains(&address) {
                return None;
            }
            Some(view(&self.client, address, false).await)
        };
        let (targets, answers) = self.each_member(snapshot, ask).await;
        snapshot.targets = targets;
        snapshot.answers.extend(answers.into_iter().flatten());
    }

    /// Has the nodes of the cluster probe their paths, and adds the failures to their statuses.
    pub(crate) async fn probe_paths(&self, snapshot: &mut Snapshot, probes: Probes) {
        let own = Identity::of_cluster(&snapshot.cluster_id);
        let probe = async |answer: &mut Answer| {
            let status = &mut answer.view.as_mut().ok()?.status;
            if own.excludes_cluster(&status.cluster.cluster_id) {
                return None;
            }
            let failed = probes.run(self.client.node(&answer.address), status).await;
            add_failed_paths(status, &failed);
            let cut = |path| CutPath::new(&status.node.id, path);
            Some(failed.iter().map(cut).collect::<Vec<_>>())
        };
        let failed = join_all(snapshot.answers.iter_mut().map(probe)).await;
        snapshot.failed_paths = failed.into_iter().flatten().flatten().collect();
    }

    async fn ask_endpoints(&self, client: &Client) -> Snapshot {
        let endpoints = client.endpoints().iter();
        let answers = join_all(endpoints.map(|address| view(client, address.clone(), true))).await;
        let mut snapshot = match self.known.first() {
            Some(Target { cluster, .. }) if !cluster.is_empty() => {
                Snapshot::of_cluster(cluster.clone(), answers)
            }
            _ => Snapshot::of(answers),
        };
        for target in &mut snapshot.targets {
            let is_same = |t: &&Target| t.id == target.id && t.advertised == target.advertised;
            if let Some(known) = self.known.iter().find(is_same) {
                target.address.clone_from(&known.address);
            }
        }
        snapshot
    }

    async fn some_endpoint(&self) -> Result<Snapshot, ClientError> {
        let mut snapshot = self.endpoints().await;
        if let Some(patient) = self.patient.as_ref().filter(|_| snapshot.newest().is_err()) {
            snapshot = self.ask_endpoints(patient).await;
        }
        snapshot.newest()?;
        Ok(snapshot)
    }

    /// Finds the address of each member and asks it, without waiting for the other members.
    async fn each_member<F: Future>(
        &self,
        snapshot: &Snapshot,
        ask: impl Fn(Target) -> F,
    ) -> (Vec<Target>, Vec<F::Output>) {
        let ask = &ask;
        let answers = snapshot.targets.iter().map(|target| async move {
            let target = locate::locate(&self.client, snapshot, target.clone()).await;
            (target.clone(), ask(target).await)
        });
        join_all(answers).await.into_iter().unzip()
    }
}

impl Target {
    /// The routes of this member. A request fails without effect if another node responds at its address.
    pub fn node<'a>(&'a self, client: &'a Client) -> Node<'a> {
        client.node(&self.address).expecting(self.identity())
    }
}

async fn view(client: &Client, address: String, is_endpoint: bool) -> Answer {
    let view = client.node(&address).cluster().await;
    Answer {
        address,
        is_endpoint,
        view,
    }
}

/// Sends one request to each target at once. For gates that poll often, and need less than a whole view.
pub async fn ask_each<'a, T, F>(
    client: &'a Client,
    targets: &'a [Target],
    request: impl Fn(Node<'a>) -> F,
) -> Vec<(NodeId, Result<T, String>)>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let answers = join_all(targets.iter().map(|t| request(t.node(client))));
    let answers = answers.await.into_iter().zip(targets);
    let answers = answers.map(|(answer, t)| (t.id.clone(), answer.map_err(|e| e.to_string())));
    answers.collect()
}

/// Whether packets reach an address at which nothing listens yet.
async fn has_path(address: &str) -> bool {
    let connected = timeout(CONNECT_TIME, TcpStream::connect(address)).await;
    connected.is_ok_and(|result| {
        result
            .err()
            .is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused)
    })
}
