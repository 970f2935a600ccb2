//! Asks the nodes of a cluster for their views, and holds their answers.
//!
//! [`Snapshot::cluster`] turns them into the state that plans, the doctor and the screens judge.
//!
//! Every endpoint is asked, because one may belong to another cluster: a result for "all members" would not cover it.
//! An unreachable endpoint alone is no problem. No address is asked twice, because a timeout takes seconds.

pub mod clusters;
mod locate;
pub mod visibility;

use futures_util::future::join_all;
use jiff::Timestamp;
use ringmaster_client::{Client, Error as ClientError, admin::Node};
use ringmaster_shared::{
    api::{
        health::{StatusResponse, UnreachedMember},
        ring::{ClusterResponse, topology_from_response},
    },
    id::{ClusterId, NodeId},
    topology::Topology,
};

use self::visibility::newest_of;
use crate::cluster::{
    Arrival, Cluster, NodeReport, ROUND_INTERVAL_MS,
    failure::FailureCause,
    paths::{CutPath, add_failed_paths, takes_part},
    target::{Target, members_of},
};

#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// The members of the newest ring that an endpoint knows, sorted by ID.
    pub targets: Vec<Target>,
    /// One for each address that was asked: the endpoints in their order, then the other members.
    pub answers: Vec<Answer>,
    /// The paths that failed in [`Self::take_with_paths`].
    pub failed_paths: Vec<CutPath>,
}

#[derive(Debug, Clone)]
pub struct Answer {
    /// `host:port`
    pub address: String,
    /// Whether the operator named this address. The node there need not be a member.
    pub is_endpoint: bool,
    pub view: Result<ClusterResponse, ClientError>,
}

impl Snapshot {
    /// Asks the endpoints, and then the members of their newest ring. An error only if no endpoint answers.
    pub async fn take(client: &Client) -> Result<Self, ClientError> {
        Self::take_again(client, &[]).await
    }

    /// [`Self::take`], with the members of an earlier snapshot at the addresses found for them. They keep these while
    /// they restart.
    pub async fn take_again(client: &Client, earlier: &[Target]) -> Result<Self, ClientError> {
        let mut snapshot = Self::of_endpoints(client).await;
        snapshot.newest()?;
        for target in &mut snapshot.targets {
            let is_same = |t: &&Target| t.id == target.id && t.advertised == target.advertised;
            if let Some(found) = earlier.iter().find(is_same) {
                target.address.clone_from(&found.address);
            }
        }
        snapshot.locate(client).await;
        snapshot.ask_members(client, snapshot.targets.clone()).await;
        Ok(snapshot)
    }

    /// Like [`Self::take`], but asks a member only to find its address.
    pub async fn locate_members(client: &Client) -> Result<Self, ClientError> {
        let mut snapshot = Self::of_endpoints(client).await;
        snapshot.newest()?;
        snapshot.locate(client).await;
        Ok(snapshot)
    }

    /// [`Self::take`], and has every member probe its paths: an idle node does not notice a cut.
    pub async fn take_with_paths(client: &Client) -> Result<Self, ClientError> {
        let mut snapshot = Self::take(client).await?;
        snapshot.probe_paths(client, |_| true).await;
        Ok(snapshot)
    }

    /// Has the chosen nodes probe their paths, and adds the failures to their statuses.
    pub(crate) async fn probe_paths(
        &mut self,
        client: &Client,
        is_chosen: fn(&StatusResponse) -> bool,
    ) {
        let probe = async |answer: &mut Answer| {
            let status = &mut answer
                .view
                .as_mut()
                .ok()
                .filter(|view| is_chosen(&view.status))?
                .status;
            let failed = probe_paths(client, &answer.address, status).await;
            add_failed_paths(status, &failed);
            let failed = failed
                .iter()
                .map(|path| CutPath::new(&status.node.id, path));
            Some(failed.collect::<Vec<_>>())
        };
        let failed = join_all(self.answers.iter_mut().map(probe)).await;
        self.failed_paths = failed.into_iter().flatten().flatten().collect();
    }

    /// The first half of [`Self::take`].
    pub async fn of_endpoints(client: &Client) -> Self {
        let endpoints = client.endpoints().iter();
        let answers = join_all(endpoints.map(|address| ask(client, address.clone(), true)));
        Self::of(answers.await)
    }

    pub fn of(answers: Vec<Answer>) -> Self {
        let newest = newest_of(answers.iter().flat_map(|answer| &answer.view));
        Self {
            targets: newest.map_or_else(Vec::new, |view| members_of(&view.ring, &view.members)),
            answers,
            failed_paths: Vec::new(),
        }
    }

    /// The second half of [`Self::take`].
    pub(crate) async fn ask_members(&mut self, client: &Client, mut members: Vec<Target>) {
        members.retain(|member| self.answer_at(&member.address).is_none());
        let members = members.into_iter();
        let answers = join_all(members.map(|member| ask(client, member.address, false)));
        self.answers.extend(answers.await);
    }

    pub fn answer_at(&self, address: &str) -> Option<&Answer> {
        self.answers.iter().find(|answer| answer.address == address)
    }

    /// The view of every node that answered, member or not, with the address at which it did.
    pub fn views(&self) -> impl Iterator<Item = (&str, &ClusterResponse)> {
        let answers = self.answers.iter();
        answers.filter_map(|answer| Some((answer.address.as_str(), answer.view.as_ref().ok()?)))
    }

    /// The view with the newest ring. An error only if no node answered.
    pub fn newest(&self) -> Result<&ClusterResponse, ClientError> {
        newest_of(self.views().map(|(_, view)| view)).ok_or_else(|| {
            let mut last = ClientError::no_endpoint();
            for answer in &self.answers {
                if let Err(error) = &answer.view {
                    last.keep_more_informative(error.clone());
                }
            }
            last
        })
    }

    /// Each member with its own view, or the reason why there is none.
    pub fn members(&self) -> impl Iterator<Item = (&Target, Result<&ClusterResponse, String>)> {
        let targets = self.targets.iter();
        targets.map(|target| (target, self.view_of(target)))
    }

    /// The members that answered.
    pub fn answering(&self) -> impl Iterator<Item = (&Target, &ClusterResponse)> {
        let members = self.members();
        members.filter_map(|(target, view)| Some((target, view.ok()?)))
    }

    /// The statuses of the members that answered.
    pub fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.answering().map(|(_, view)| &view.status)
    }

    pub fn target(&self, id: &NodeId) -> Option<&Target> {
        self.targets.iter().find(|target| target.id == *id)
    }

    /// The status of a member that answered.
    pub fn status_of(&self, id: &NodeId) -> Option<&StatusResponse> {
        Some(&self.view_of(self.target(id)?).ok()?.status)
    }

    /// A member counts only if that very node answers at its address, because orders go there.
    pub fn view_of(&self, target: &Target) -> Result<&ClusterResponse, String> {
        let Target { id, address, .. } = target;
        let mut views = self.views();
        let own = views.find(|(at, view)| *at == address.as_str() && view.status.node.id == *id);
        own.map(|(_, view)| view).ok_or_else(|| {
            match self.answer_at(address).map(|answer| &answer.view) {
                Some(Ok(other)) => format!("{address} is {}, not {id}", other.status.node.id),
                Some(Err(error)) => error.to_string(),
                None => "it was never asked".to_owned(),
            }
        })
    }

    /// The members among `ids`, in that order.
    pub fn in_order_of(&self, ids: &[NodeId]) -> Vec<Target> {
        let targets = ids.iter().filter_map(|id| self.target(id));
        targets.cloned().collect()
    }

    /// The answers as the state that plans and the doctor judge. Its clock stands at zero.
    pub fn cluster(&self) -> Cluster {
        let is_outside = |answer: &&Answer| {
            let mut members = self.answering();
            answer.is_endpoint && members.all(|(target, _)| target.address != answer.address)
        };
        let outsiders = self.answers.iter().filter(is_outside).filter_map(|answer| {
            Some((
                answer.address.clone(),
                answer.view.as_ref().ok()?.status.clone(),
            ))
        });
        let mut cluster = Cluster {
            outsiders: outsiders.collect(),
            failed_probes: self.failed_paths.clone(),
            ..Cluster::default()
        };
        let of_members = newest_of(self.answering().map(|(_, view)| view));
        let of_any = self.newest().ok().filter(|_| !self.targets.is_empty());
        let Some(newest) = of_members.or(of_any) else {
            return cluster;
        };
        let at = Arrival {
            now_ms: 0,
            utc: Timestamp::from_second(newest.status.timestamp).unwrap_or_default(),
        };
        let nodes = self.members().map(|(target, view)| NodeReport {
            cause: self.failure_at(&target.address),
            address: match view {
                Ok(_) => target.address.clone(),
                // without an answer, only this address identifies the member
                Err(_) => target.advertised.clone(),
            },
            result: view.map(|view| view.status.clone()),
            rtt_ms: 0,
            interval_ms: ROUND_INTERVAL_MS,
        });
        cluster.apply_round(Some(newest), nodes, at);
        for (target, view) in self.answering() {
            if let Some(node) = cluster.nodes.get_mut(&target.id) {
                node.own_members = Some(view.members.clone());
            }
        }
        cluster
    }

    fn failure_at(&self, address: &str) -> Option<FailureCause> {
        let error = self.answer_at(address)?.view.as_ref().err()?;
        Some(FailureCause::of(error))
    }
}

/// The members of the newest ring, without asking them. An error only if no endpoint answers.
pub async fn find_targets(client: &Client) -> Result<Vec<Target>, ClientError> {
    Ok(Snapshot::locate_members(client).await?.targets)
}

/// Where `targets` answer: the dashboard may not have found the forwarded port of each yet.
pub async fn current_addresses(client: &Client, targets: Vec<Target>) -> Vec<String> {
    let found = find_targets(client).await.unwrap_or_default();
    let address = |target: Target| {
        let same = found
            .iter()
            .find(|f| f.id == target.id && f.advertised == target.advertised);
        let stand_in = same.filter(|found| found.address != found.advertised);
        stand_in.map_or(target.address, |found| found.address.clone())
    };
    targets.into_iter().map(address).collect()
}

/// Has a node probe its paths; returns those that fail. None if it cannot be asked.
pub(crate) async fn probe_paths(
    client: &Client,
    address: &str,
    status: &StatusResponse,
) -> Vec<UnreachedMember> {
    if !takes_part(status.node.lifecycle) {
        return Vec::new();
    }
    let probed = client.node(address).try_paths().await;
    probed.map(|probed| probed.unreached).unwrap_or_default()
}

/// Whether a verb that any token may use can ask this node for probes. Earlier releases require the right to operate;
/// while access is introduced, they would report the token as insufficient.
pub(crate) fn probes_for_any_token(status: &StatusResponse) -> bool {
    status
        .access
        .as_ref()
        .is_none_or(|access| access.enforced || !access.login)
}

async fn ask(client: &Client, address: String, is_endpoint: bool) -> Answer {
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
    let answers = join_all(targets.iter().map(|t| request(client.node(&t.address))));
    let answers = answers.await.into_iter().zip(targets);
    let answers = answers.map(|(answer, t)| (t.id.clone(), answer.map_err(|e| e.to_string())));
    answers.collect()
}

/// `None` if the node belongs to no cluster.
pub fn topology_of(view: &ClusterResponse) -> Option<Topology> {
    let cluster = ClusterId::new(&view.status.cluster.cluster_id).ok()?;
    topology_from_response(&view.ring, &cluster)
}

#[cfg(test)]
mod tests;
