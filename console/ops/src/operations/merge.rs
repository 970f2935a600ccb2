//! Merges clusters into one after a split brain. The nodes of the losing clusters are ordered, one
//! after the other, to push their data into the remaining cluster and to join it.
//!
//! The daemon does the work and loses no data. A node is done when it serves in the other cluster.
//! `ringmaster adopt` merges the nodes that it is given, and the dashboard whole clusters.

pub mod order;
pub mod readiness;
mod runner;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use ringmaster_client::{Client, Error as ClientError, admin::Node};
use ringmaster_shared::{
    api::{health::StatusResponse, membership::MembersResponse, ring::RingNode},
    id::NodeId,
};
use serde::Serialize;

pub use crate::cluster::split::Sides;
use crate::{cluster::sees_only_itself, operations::procedure::Refusal};
pub use runner::{COUNTING, run, run_as_procedure};

/// One node of a losing cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Step {
    pub node_id: NodeId,
    pub endpoint: String,
    /// The cluster it belongs to now.
    pub cluster_id: String,
    pub state: State,
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Pending,
    AlreadyThere,
    Adopted,
    Failed,
}

impl Step {
    pub fn is_pending(&self) -> bool {
        self.state == State::Pending
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// The cluster that remains.
    pub into_cluster: String,
    pub steps: Vec<Step>,
    /// Members of the losing clusters that are not merged: data that only they have stays there.
    pub left_out: Vec<String>,
}

/// What the named nodes of all clusters answered.
#[derive(Debug, Clone)]
pub struct Participants {
    /// The remaining cluster and its members.
    pub into: MembersResponse,
    /// Whether the remaining cluster refuses nodes without certificates.
    pub requires_tls: bool,
    pub losing: Vec<Losing>,
}

/// A node of a losing cluster, as it describes itself.
#[derive(Debug, Clone)]
pub struct Losing {
    pub endpoint: String,
    pub status: StatusResponse,
    pub members: MembersResponse,
    pub ring: Vec<RingNode>,
}

impl Losing {
    fn cluster(&self) -> &str {
        &self.status.cluster.cluster_id
    }
}

/// A node by its cluster and its ID: two clusters may use the same ID.
type ClusterMember = (String, NodeId);

impl Participants {
    /// Members of the losing clusters that were not asked, with their newest addresses.
    ///
    /// Gossip alone is not enough: a lone survivor that has restarted knows the others only from the
    /// ring.
    fn unasked(&self) -> BTreeMap<ClusterMember, String> {
        let into = &self.into.cluster_id;
        let left = || self.losing.iter().filter(|n| n.cluster() != into);
        let ring = left().flat_map(|n| n.ring.iter().map(move |m| (n, &m.id, &m.address)));
        let heard = left().flat_map(|n| {
            let members = n.members.cluster_members.values();
            members.map(move |m| (n, &m.node_id, &m.address))
        });
        let was_asked = |cluster: &str, id: &NodeId| {
            let mut asked = self.losing.iter().filter(|n| n.status.node.id == *id);
            // its old cluster still lists a node that has merged
            asked.any(|n| n.cluster() == cluster || n.cluster() == into)
        };
        let has_merged = |id: &NodeId, address: &str| {
            let member = self.into.cluster_members.get(id);
            member.is_some_and(|member| member.address == address && member.status.is_reachable())
        };
        ring.chain(heard)
            .filter(|(n, id, address)| !was_asked(n.cluster(), id) && !has_merged(id, address))
            .map(|(n, id, address)| ((n.cluster().to_owned(), id.clone()), address.clone()))
            .collect()
    }

    /// Puts a node behind the others of its cluster. A cluster that is merged in part has lost replicas, so it
    /// is finished before the next one begins.
    fn add(&mut self, node: Losing) {
        let mut known = self.losing.iter();
        let last = known.rposition(|other| other.cluster() == node.cluster());
        let at = last.map_or(self.losing.len(), |last| last + 1);
        self.losing.insert(at, node);
    }
}

async fn ask(client: &Client, endpoint: &str) -> Result<Losing, ClientError> {
    Ok(Losing {
        endpoint: endpoint.to_owned(),
        status: client.node(endpoint).status().await?,
        members: client.node(endpoint).members().await?,
        ring: client.node(endpoint).ring().await?.nodes,
    })
}

/// How each cluster is reached. A token of one is never sent to the other.
#[derive(Clone)]
pub struct Clients {
    pub losing: Client,
    pub into: Client,
}

impl From<Client> for Clients {
    fn from(both: Client) -> Self {
        Self {
            losing: both.clone(),
            into: both,
        }
    }
}

/// Asks the named nodes. Every one must answer: a merge that stops half-way is worse than none.
pub async fn survey(clients: &Clients, sides: &Sides) -> Result<Participants, ClientError> {
    let client = clients.into.with_endpoints(&sides.into);
    let into = client.read(Node::members).await;
    let status = client.read(Node::status).await;
    let access = status.ok().and_then(|status: StatusResponse| status.access);
    let losing = sides.losing.iter();
    let losing = join_all(losing.map(|endpoint| ask(&clients.losing, endpoint))).await;
    Ok(Participants {
        into: into?,
        requires_tls: access.is_some_and(|access| access.enforced),
        losing: losing.into_iter().collect::<Result<_, _>>()?,
    })
}

/// Like [`survey`], with all members of the losing clusters that answer.
pub async fn survey_whole(clients: &Clients, sides: &Sides) -> Result<Participants, ClientError> {
    let client = &clients.losing;
    let mut survey = survey(clients, sides).await?;
    let mut silent: BTreeSet<ClusterMember> = BTreeSet::new();
    loop {
        let unasked = survey.unasked().into_iter();
        let unasked = unasked.filter(|(member, _)| !silent.contains(member));
        let answers = join_all(
            unasked.map(|(member, address)| async move { (member, ask(client, &address).await) }),
        );
        let answers = answers.await;
        if answers.is_empty() {
            return Ok(survey);
        }
        for ((cluster, id), answer) in answers {
            match answer {
                // another node may use its address
                Ok(node) if node.status.node.id == id && node.cluster() == cluster => {
                    survey.add(node);
                }
                _ => {
                    silent.insert((cluster, id));
                }
            }
        }
    }
}

/// The nodes to merge, in the order in which they were named.
pub fn plan(survey: &Participants) -> Result<Plan, Refusal> {
    let into = &survey.into.cluster_id;
    if into.is_empty() {
        return Err(Refusal(format!(
            "{} belongs to no cluster yet; name a node of the cluster that remains",
            survey.into.current_node
        )));
    }
    let mut steps: Vec<Step> = Vec::new();
    for Losing {
        endpoint,
        status,
        members,
        ring,
    } in &survey.losing
    {
        let id = &status.node.id;
        let own = &status.cluster.cluster_id;
        let member = survey
            .into
            .cluster_members
            .get(id)
            .filter(|m| own == into && m.status.is_reachable());
        if let Some(member) = member.filter(|member| member.address != status.node.address) {
            return Err(Refusal(format!(
                "{id} at {endpoint} is a copy of the member at {}, and cannot merge; `ringmaster doctor` with both \
                 endpoints has the remedy",
                member.address
            )));
        }
        match steps.iter().find(|step| step.node_id == *id) {
            Some(same) if same.cluster_id == *own => continue,
            Some(twin) => {
                return Err(Refusal(format!(
                    "{id} is the ID of two nodes, at {} and {endpoint}, and a cluster admits only one; merge \
                     without one of them, and copy its keys with ringmaster backup and restore",
                    twin.endpoint
                )));
            }
            None => {}
        }
        if own != into
            && let Some(twin) = survey.into.cluster_members.get(id)
            && twin.status.is_reachable()
            && twin.address != status.node.address
        {
            let address = &twin.address;
            // without the endpoint, a command could reach the twin
            let mut others = members.cluster_members.values();
            let way = match others.find(|m| m.node_id != *id && m.status.is_reachable()) {
                Some(other) => format!(
                    "remove it from the losing cluster first: ringmaster --endpoint {} leave {id}",
                    other.address
                ),
                None => format!(
                    "save its keys with ringmaster --endpoint {endpoint} backup, and restore them into the remaining \
                     cluster"
                ),
            };
            return Err(Refusal(format!(
                "{id} is also the ID of a live member of the remaining cluster, at {address}; {way}"
            )));
        }
        let has_tls = status.access.as_ref().is_some_and(|access| access.tls);
        if own != into && survey.requires_tls && !has_tls {
            return Err(Refusal(format!(
                "the remaining cluster requires TLS, and {id} has no certificates; give it the files of a new \
                 node of that cluster, and restart it"
            )));
        }
        // a removed node keeps its cluster ID; unlike a candidate, it takes no part in gossip
        let has_departed = sees_only_itself(status) && ring.iter().all(|member| member.id != *id);
        steps.push(Step {
            node_id: id.clone(),
            endpoint: endpoint.clone(),
            cluster_id: own.clone(),
            state: if own == into && !has_departed {
                State::AlreadyThere
            } else {
                State::Pending
            },
            message: String::new(),
        });
    }
    let left_out = survey.unasked().into_iter();
    Ok(Plan {
        into_cluster: into.clone(),
        steps,
        left_out: left_out
            .map(|((_, id), address)| format!("{id} ({address})"))
            .collect(),
    })
}

/// What ends on the nodes that merge, and what happens to the keys that several clusters know.
pub const EFFECTS: [&str; 4] = [
    "a node refuses requests while it merges",
    "its clients lose their tags, limits, loaded scripts and locks with a TTL; a command under such a lock stops",
    "keys written in several clusters keep all values as siblings",
    "a key that one cluster deleted after another wrote it reads as deleted; `list --siblings` finds the value",
];

impl Plan {
    /// The nodes that have yet to merge, in their order.
    pub fn pending(&self) -> impl Iterator<Item = &NodeId> {
        let steps = self.steps.iter().filter(|step| step.is_pending());
        steps.map(|step| &step.node_id)
    }

    /// The plan in sentences, one a line.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("merge into cluster {}", self.into_cluster)];
        for (n, step) in self.steps.iter().enumerate() {
            let what = if step.is_pending() && step.cluster_id == self.into_cluster {
                "is out of the ring: pushes its data, joins again".to_owned()
            } else if step.is_pending() && step.cluster_id.is_empty() {
                "belongs to no cluster at present: pushes any data, joins".to_owned()
            } else if step.is_pending() {
                format!("leaves cluster {}, pushes its data, joins", step.cluster_id)
            } else {
                "already belongs to it".to_owned()
            };
            lines.push(format!(
                "  {}. {} at {} {what}",
                n + 1,
                step.node_id,
                step.endpoint
            ));
        }
        let kept = if self.left_out.is_empty() {
            "no data is lost"
        } else {
            "no data of these nodes is lost"
        };
        lines.extend(EFFECTS.map(|what| format!("  {what}")));
        lines.push(format!("  {kept}"));
        lines
    }
}

#[cfg(test)]
mod tests;
