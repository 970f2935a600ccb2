//! The views of a cluster's nodes at one moment, as the [collector](super::collector) has received them.
//!
//! [`Snapshot::cluster`] turns them into the state that plans, the doctor and the screens judge.
//! A response counts for a member only if it has the member's cluster ID and node ID.

pub mod clusters;
pub mod visibility;

use std::collections::BTreeMap;

use jiff::Timestamp;
use ringmaster_client::{Error as ClientError, admin::Identity};
use ringmaster_shared::{
    api::{
        health::StatusResponse,
        ring::{ClusterResponse, RingNode, topology_from_response},
    },
    id::{ClusterId, NodeId},
    topology::Topology,
};

use self::visibility::newest_of;
use crate::cluster::{
    Arrival, Cluster, CutPath, FailureCause, Known, NodeReport, ROUND_INTERVAL_MS, Target,
    same_address,
    split::{by_cluster, has_records},
    target::members_of,
};

#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// Empty if no node that answers has joined a cluster.
    pub cluster_id: String,
    /// The members of the newest ring that an endpoint of that cluster knows, sorted by ID.
    pub targets: Vec<Target>,
    /// One for each address that was asked: the endpoints in their order, then the other members.
    pub answers: Vec<Answer>,
    /// The paths that have failed their probes.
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
    /// Of the cluster that the endpoints name.
    pub fn of(answers: Vec<Answer>) -> Self {
        Self::of_cluster(named_cluster(&answers).to_owned(), answers)
    }

    pub(super) fn of_cluster(cluster_id: String, answers: Vec<Answer>) -> Self {
        let mut snapshot = Self {
            cluster_id,
            answers,
            ..Self::default()
        };
        if let Ok(view) = snapshot.newest() {
            snapshot.targets = members_of(&view.ring, &view.members);
        }
        snapshot
    }

    pub fn answer_at(&self, address: &str) -> Option<&Answer> {
        self.answers.iter().find(|answer| answer.address == address)
    }

    /// The view of every node that answered, of any cluster, with the address at which it did.
    pub fn all_views(&self) -> impl Iterator<Item = (&str, &ClusterResponse)> {
        let answers = self.answers.iter();
        answers.filter_map(|answer| Some((answer.address.as_str(), answer.view.as_ref().ok()?)))
    }

    /// [`Self::all_views`] without other clusters.
    pub fn views(&self) -> impl Iterator<Item = (&str, &ClusterResponse)> {
        let own = Identity::of_cluster(&self.cluster_id);
        self.all_views()
            .filter(move |(_, view)| !own.excludes_cluster(cluster_of(view)))
    }

    /// The view with the newest ring. An error only if no node of the cluster answered.
    pub fn newest(&self) -> Result<&ClusterResponse, ClientError> {
        newest_of(self.views().map(|(_, view)| view)).ok_or_else(|| {
            let own = Identity::of_cluster(&self.cluster_id);
            let mut last = ClientError::no_endpoint();
            for Answer { address, view, .. } in &self.answers {
                let view = view.as_ref().map_err(Clone::clone);
                if let Err(error) =
                    view.and_then(|v| own.check(address, &v.status.node.id, cluster_of(v)))
                {
                    last.keep_more_informative(error);
                }
            }
            last
        })
    }

    /// Each member with its own view, or the reason why there is none.
    pub fn members(
        &self,
    ) -> impl Iterator<Item = (&Target, Result<&ClusterResponse, ClientError>)> {
        let targets = self.targets.iter();
        targets.map(|target| (target, self.view_of(target)))
    }

    /// A member counts only if that very node answers at its address, because admin commands go there.
    pub fn view_of(&self, target: &Target) -> Result<&ClusterResponse, ClientError> {
        let answer = self
            .answer_at(&target.address)
            .ok_or_else(ClientError::no_endpoint)?;
        let view = answer.view.as_ref().map_err(Clone::clone)?;
        target.check(&view.status).map(|()| view)
    }

    /// The error of the first of `ids` whose address a node of another cluster has taken.
    pub fn foreign<'a>(&self, ids: impl IntoIterator<Item = &'a NodeId>) -> Option<ClientError> {
        let mut errors = ids
            .into_iter()
            .filter_map(|id| self.view_of(self.target(id)?).err());
        errors.find(ClientError::is_foreign)
    }

    /// An error for each address at which a node of another cluster has answered in place of a member: with its
    /// address, or with its ID.
    pub fn foreign_answers(&self) -> Vec<ClientError> {
        let errors = self.all_views().filter_map(|(at, view)| {
            let id = &view.status.node.id;
            let member = self.target_at(at).or(self.target(id))?;
            member.identity().check(at, id, cluster_of(view)).err()
        });
        errors.filter(ClientError::is_foreign).collect()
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

    pub fn target_at(&self, address: &str) -> Option<&Target> {
        let mut targets = self.targets.iter();
        targets.find(|target| same_address(&target.address, address))
    }

    /// The status of a member that answered.
    pub fn status_of(&self, id: &NodeId) -> Option<&StatusResponse> {
        Some(&self.view_of(self.target(id)?).ok()?.status)
    }

    /// The members among `ids`, in that order.
    pub fn in_order_of(&self, ids: &[NodeId]) -> Vec<Target> {
        let targets = ids.iter().filter_map(|id| self.target(id));
        targets.cloned().collect()
    }

    /// [`Self::target`], or a node that only gossip lists, such as a candidate.
    pub fn listed(&self, id: &NodeId) -> Option<Target> {
        self.target(id).cloned().or_else(|| {
            let member = self.newest().ok()?.members.cluster_members.get(id)?;
            Some(Target::new(
                id.clone(),
                &self.cluster_id,
                member.address.clone(),
            ))
        })
    }

    /// The addresses of the members, then the other endpoints that answered.
    pub(super) fn addresses(&self) -> Vec<String> {
        let members = self
            .targets
            .iter()
            .map(|target| self.spelling_of(&target.address));
        let mut all: Vec<String> = members.map(str::to_owned).collect();
        for (endpoint, _) in self.all_views() {
            if !all.iter().any(|known| same_address(known, endpoint)) {
                all.push(endpoint.to_owned());
            }
        }
        all
    }

    /// An endpoint that answered replaces another spelling of its address, so that the node is asked once.
    pub(super) fn spelling_of<'a>(&'a self, address: &'a str) -> &'a str {
        let mut endpoints = self.all_views().map(|(at, _)| at);
        endpoints
            .find(|at| same_address(at, address))
            .unwrap_or(address)
    }

    /// The answers as the state that plans and the doctor judge. Its clock stands at zero.
    pub fn cluster(&self) -> Cluster {
        let endpoints = self.answers.iter().filter(|answer| answer.is_endpoint);
        let mut cluster = Cluster {
            failed_probes: self.failed_paths.clone(),
            silent_endpoints: endpoints.filter(|answer| answer.view.is_err()).count(),
            ..Cluster::default()
        };
        let of_members = newest_of(self.answering().map(|(_, view)| view));
        let of_any = self.newest().ok().filter(|_| !self.targets.is_empty());
        if let Some(newest) = of_members.or(of_any) {
            let at = Arrival {
                now_ms: 0,
                utc: time_of(&newest.status),
            };
            cluster.apply_round(Some(newest), self.members().map(report), at);
        }
        for (target, view) in self.answering() {
            if let Some(node) = cluster.nodes.get_mut(&target.id) {
                node.own_members = Some(view.members.clone());
            }
        }
        for answer in &self.answers {
            if let Ok(ClusterResponse { status, .. }) = &answer.view
                && (answer.is_endpoint || cluster.is_foreign(status))
                && self.answering().all(|(t, _)| t.address != answer.address)
            {
                cluster.add_outsider(answer.address.clone(), status);
            }
        }
        cluster
    }
}

impl Cluster {
    /// Adds the status of a node that is no member to the state of a [`Snapshot`].
    pub(crate) fn add_outsider(&mut self, address: String, status: &StatusResponse) {
        let known = Known {
            value: status.clone(),
            stamped: time_of(status),
            received_ms: 0,
            interval_ms: ROUND_INTERVAL_MS,
        };
        self.outsiders.insert(address, known);
    }
}

fn report((target, view): (&Target, Result<&ClusterResponse, ClientError>)) -> NodeReport {
    NodeReport {
        cause: view.as_ref().err().map(FailureCause::of),
        address: match view {
            Ok(_) => target.address.clone(),
            // without an answer, only this address identifies the member
            Err(_) => target.advertised.clone(),
        },
        result: view
            .map(|view| view.status.clone())
            .map_err(|error| error.to_string()),
        rtt_ms: 0,
        interval_ms: ROUND_INTERVAL_MS,
    }
}

/// Of several clusters, the one for which most endpoints answer. Of equals, it is the one whose ring lists most
/// endpoints, then the one with most members, then one with keys, and then the one with the newest ring.
fn named_cluster(answers: &[Answer]) -> &str {
    let views = || answers.iter().flat_map(|answer| &answer.view);
    let is_endpoint = |node: &&RingNode| {
        answers
            .iter()
            .any(|a| same_address(&a.address, &node.address))
    };
    let weight = |own: Vec<&ClusterResponse>| {
        let ring = newest_of(own.iter().copied()).map(|view| &view.ring.nodes);
        (
            own.len(),
            ring.into_iter().flatten().filter(is_endpoint).count(),
            own.iter()
                .map(|view| view.status.replication.total_nodes)
                .max(),
            own.iter().any(|view| has_records(&view.status)),
        )
    };
    let clusters = by_cluster(views().map(|view| (cluster_of(view), view))).into_iter();
    let weights: BTreeMap<&str, _> = clusters.map(|(id, own)| (id, weight(own))).collect();
    let most = weights.values().max();
    newest_of(views().filter(|view| weights.get(cluster_of(view)) == most)).map_or("", cluster_of)
}

fn cluster_of(view: &ClusterResponse) -> &str {
    &view.status.cluster.cluster_id
}

fn time_of(status: &StatusResponse) -> Timestamp {
    Timestamp::from_second(status.timestamp).unwrap_or_default()
}

/// `None` if the node belongs to no cluster.
pub fn topology_of(view: &ClusterResponse) -> Option<Topology> {
    let cluster = ClusterId::new(&view.status.cluster.cluster_id).ok()?;
    topology_from_response(&view.ring, &cluster)
}

#[cfg(test)]
mod tests;
