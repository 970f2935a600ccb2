//! Asks every member for its view, and records which do not answer.
//!
//! All endpoints that the operator named are asked, because one may belong to another cluster: then a
//! result for "all members" would not cover it. A silent endpoint alone is no problem.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use futures_util::future::join_all;
use ringmaster_client::{Client, Error as ClientError, admin::Node};
use ringmaster_shared::{
    api::{
        health::StatusResponse,
        membership::MembersResponse,
        procedure::ProcedureStatus,
        ring::{ClusterResponse, topology_from_response},
    },
    id::{ClusterId, NodeId},
    member::Lifecycle,
    quorum::{LostQuorums, Serving},
    topology::Topology,
};

use crate::{
    cluster::{
        paths::{CutPath, Runs, cut_paths, refusal, takes_part, uptime_s},
        restart::current_procedure,
        sees_only_itself,
    },
    progress::Target,
};

/// The cluster as all its members see it.
#[derive(Debug, Clone)]
pub struct Survey {
    /// Members of the newest ring, sorted by id.
    pub targets: Vec<Target>,
    /// The view of each target, in the same order.
    pub views: Vec<Result<ClusterResponse, String>>,
    /// Named endpoints that answered, members or not.
    pub heard: Vec<NamedEndpoint>,
    /// Paths that failed when they were tried; see [`Self::take_and_try`].
    pub failed: Vec<CutPath>,
}

/// A named endpoint that answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedEndpoint {
    /// `host:port`
    pub endpoint: String,
    pub id: NodeId,
    /// Empty while it belongs to none.
    pub cluster_id: String,
    /// Its lifecycle, and what it waits for.
    pub state: String,
}

impl NamedEndpoint {
    pub fn of(endpoint: &str, status: &StatusResponse) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            id: status.node.id.clone(),
            cluster_id: status.cluster.cluster_id.clone(),
            state: doing(status),
        }
    }
}

/// `joining, waiting for the store to open`, `draining: it is about to stop`
pub fn doing(status: &StatusResponse) -> String {
    let lifecycle = status.node.lifecycle;
    let name = lifecycle.as_str();
    match &status.node.waiting_for {
        Some(why) if lifecycle == Lifecycle::Draining => format!("{name}: {why}"),
        Some(what) => format!("{name}, waiting for {what}"),
        None => name.to_owned(),
    }
}

impl Survey {
    /// Asks all endpoints at once, and then the members of the newest ring among the answers. An error
    /// only if no endpoint answered.
    pub async fn take(client: &Client, endpoints: &[String]) -> Result<Self, ClientError> {
        let answers = ask(client, endpoints).await;
        let Some(newest) = newest(&answers) else {
            return Err(unreachable(answers));
        };
        let targets = members_of(newest);
        let heard = answers.iter().filter_map(|(endpoint, answer)| {
            let answer = answer.as_ref().ok()?;
            Some(NamedEndpoint::of(endpoint, &answer.status))
        });
        let heard = heard.collect();
        // no node is asked twice, because a silent one takes seconds
        let known: BTreeMap<&str, _> = answers.iter().map(|(e, a)| (e.as_str(), a)).collect();
        let views = join_all(targets.iter().map(|t| async {
            let view = match known.get(t.address.as_str()) {
                Some(answer) => (*answer).clone(),
                None => client.node(&t.address).cluster().await,
            };
            own_view(t, view)
        }))
        .await;
        Ok(Self {
            targets,
            views,
            heard,
            failed: Vec::new(),
        })
    }

    /// [`Self::take`], and has every member connect to the others: they report a path only some seconds
    /// after it was cut.
    pub async fn take_and_try(client: &Client, endpoints: &[String]) -> Result<Self, ClientError> {
        let mut survey = Self::take(client, endpoints).await?;
        let members = survey.targets.iter().zip(&survey.views);
        let running = members.filter(|(_, view)| {
            let lifecycle = view.as_ref().map(|view| view.status.node.lifecycle);
            lifecycle.is_ok_and(takes_part)
        });
        let running: Vec<&Target> = running.map(|(target, _)| target).collect();
        let tries = running.iter().map(|target| async {
            // versions without this route report cut paths in their status only
            let tried = client.node(&target.address).try_paths().await.ok();
            let failed = tried.map_or_else(Vec::new, |tried| tried.unreached);
            failed
                .into_iter()
                .map(|path| CutPath::new(&target.id, &path))
        });
        let mut failed: Vec<CutPath> = join_all(tries).await.into_iter().flatten().collect();
        failed.retain(|path| running.iter().any(|target| target.id == path.to));
        survey.failed = failed;
        Ok(survey)
    }

    /// The members among `ids`, in that order.
    pub fn in_order_of(&self, ids: &[NodeId]) -> Vec<Target> {
        let target = |id: &NodeId| self.targets.iter().find(|t| t.id == *id).cloned();
        ids.iter().filter_map(target).collect()
    }

    /// Whether some other member answers clients while `nodes` do not. The only member of a cluster may be
    /// drained anyway.
    pub fn can_spare(&self, nodes: &[NodeId]) -> bool {
        let members = self.targets.iter().zip(&self.views);
        let mut others = members.filter(|(target, _)| !nodes.contains(&target.id));
        let serves = |view: &ClusterResponse| {
            let status = &view.status;
            status.node.lifecycle == Lifecycle::Serving && status.replication.quorum_available
        };
        self.targets.len() == 1 || others.any(|(_, view)| view.as_ref().is_ok_and(serves))
    }

    /// The newest ring among the answers.
    pub fn topology(&self) -> Option<Topology> {
        let newest = self.views.iter().flatten().max_by_key(|v| v.ring.epoch)?;
        let cluster = ClusterId::new(&newest.status.cluster.cluster_id).ok()?;
        topology_from_response(&newest.ring, &cluster)
    }

    /// What is lost while `nodes` serve nothing.
    pub fn quorums_lost_without(&self, nodes: &[NodeId]) -> LostQuorums {
        let Some(topology) = self.topology() else {
            return LostQuorums::default();
        };
        let members = self.targets.iter().zip(&self.views);
        let (mut available, mut full) = (BTreeSet::new(), BTreeSet::new());
        for (target, view) in members {
            let Ok(ClusterResponse { status, .. }) = view else {
                continue;
            };
            if status.node.lifecycle.counts_for_quorum() {
                available.insert(target.id.clone());
            }
            if status.storage.read_only {
                full.insert(&target.id);
            }
        }
        Serving::new(available, |id| full.contains(id)).lost_without(&topology, nodes)
    }

    /// The restart procedure under way, as its nodes report it.
    pub fn procedure(&self) -> Option<ProcedureStatus> {
        let nodes = self.views.iter().flatten();
        current_procedure(nodes.filter_map(|view| view.status.node.procedure.as_ref()))
    }

    /// The paths between these members that are cut, and what to do; `None` if all are open.
    pub fn cut(&self) -> Option<String> {
        if let Some(failed) = refusal(&self.failed) {
            return Some(failed);
        }
        let members = || self.targets.iter().zip(&self.views);
        let runs = |id: &NodeId| {
            let (_, view) = members().find(|(target, _)| target.id == *id)?;
            let status = &view.as_ref().ok()?.status;
            let for_s = uptime_s(status);
            takes_part(status.node.lifecycle).then_some(Runs::Answers { for_s })
        };
        let statuses = self.views.iter().flatten().map(|view| &view.status);
        refusal(&cut_paths(statuses, runs))
    }

    /// The message if no node that answered has a ring.
    pub fn nobody(&self) -> String {
        let who: Vec<String> = self
            .heard
            .iter()
            .map(|h| format!("{} ({}) is {}", h.endpoint, h.id, h.state))
            .collect();
        format!(
            "no node that answers has joined a cluster: {}",
            who.join("; ")
        )
    }

    /// Reports nodes of different clusters, and what to do; `None` if there is only one cluster.
    pub fn split(&self) -> Option<String> {
        let mut clusters: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        let named = self.heard.iter();
        let named = named.map(|h| (h.cluster_id.as_str(), h.endpoint.as_str(), &h.id));
        let members = self.targets.iter().zip(&self.views);
        let members = members.filter_map(|(target, view)| {
            let cluster = view.as_ref().ok()?.status.cluster.cluster_id.as_str();
            Some((cluster, target.address.as_str(), &target.id))
        });
        for (cluster, endpoint, id) in named.chain(members) {
            // a node without a cluster is no conflict
            if !cluster.is_empty() {
                let of = clusters.entry(cluster).or_default();
                of.insert(format!("{endpoint} ({id})"));
            }
        }
        if clusters.len() < 2 {
            return None;
        }
        let parts: Vec<String> = clusters
            .iter()
            .map(|(cluster, who)| {
                let who: Vec<&str> = who.iter().map(String::as_str).collect();
                format!("{cluster} at {}", who.join(", "))
            })
            .collect();
        Some(format!(
            "these endpoints belong to {} clusters: {}. Merge them with `ringmaster adopt` (see \
             docs/operations/maintenance.md, \"Merge two clusters\"), or name only the \
             endpoints of one cluster",
            clusters.len(),
            parts.join("; ")
        ))
    }
}

/// The view of each endpoint, in their order.
async fn ask(
    client: &Client,
    endpoints: &[String],
) -> Vec<(String, Result<ClusterResponse, ClientError>)> {
    join_all(
        endpoints
            .iter()
            .map(|e| async { (e.clone(), client.node(e).cluster().await) }),
    )
    .await
}

/// How much of the cluster a node sees, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sight {
    Whole,
    /// It serves, but does not reach a quorum. The others may.
    Cut,
    /// It is stopping or starting.
    Passing,
    /// It knows the ring, but only its own state.
    OnlyItself,
}

impl Sight {
    fn of(status: &StatusResponse) -> Self {
        use Lifecycle::{Draining, Joining, Standby, Stopped};
        match status.node.lifecycle {
            _ if sees_only_itself(status) => Self::OnlyItself,
            Draining | Joining | Standby | Stopped => Self::Passing,
            _ if !status.replication.quorum_available => Self::Cut,
            _ => Self::Whole,
        }
    }
}

/// The answer with the newest ring; of several the one that sees most, and of equals the first.
pub fn newest(
    answers: &[(String, Result<ClusterResponse, ClientError>)],
) -> Option<&ClusterResponse> {
    newest_of(answers.iter().filter_map(|(_, a)| a.as_ref().ok()))
}

pub fn newest_of<'a>(
    answers: impl Iterator<Item = &'a ClusterResponse>,
) -> Option<&'a ClusterResponse> {
    answers.min_by_key(|a| (Reverse(a.ring.epoch), Sight::of(&a.status)))
}

fn unreachable(answers: Vec<(String, Result<ClusterResponse, ClientError>)>) -> ClientError {
    let mut last = ClientError::no_endpoint();
    for error in answers.into_iter().filter_map(|(_, a)| a.err()) {
        last.keep_more_informative(error);
    }
    last
}

/// Members of the ring, with their addresses from gossip: it learns a changed one before the ring does.
pub fn members_of(view: &ClusterResponse) -> Vec<Target> {
    let target = |node: &ringmaster_shared::api::ring::RingNode| {
        let live = view.members.cluster_members.get(&node.id);
        Target {
            id: node.id.clone(),
            address: live.map_or_else(|| node.address.clone(), |m| m.address.clone()),
        }
    };
    let mut targets: Vec<Target> = view.ring.nodes.iter().map(target).collect();
    targets.sort();
    targets
}

fn own_view(
    target: &Target,
    view: Result<ClusterResponse, ClientError>,
) -> Result<ClusterResponse, String> {
    match view {
        Ok(view) if view.status.node.id == target.id => Ok(view),
        Ok(view) => Err(format!(
            "{} is {}, not {}",
            target.address, view.status.node.id, target.id
        )),
        Err(e) => Err(e.to_string()),
    }
}

/// The view with the newest ring; all endpoints are asked.
pub async fn newest_answer(
    client: &Client,
    endpoints: &[String],
) -> Result<ClusterResponse, ClientError> {
    let answers = ask(client, endpoints).await;
    match newest(&answers) {
        Some(answer) => Ok(answer.clone()),
        None => Err(unreachable(answers)),
    }
}

/// The view of the first endpoint that sees the whole cluster; if none does, of the one that sees most.
pub async fn first_answer(
    client: &Client,
    endpoints: &[String],
) -> Result<ClusterResponse, ClientError> {
    let mut last = ClientError::no_endpoint();
    let mut best: Option<(Sight, ClusterResponse)> = None;
    let accept = |_, answer: Result<ClusterResponse, ClientError>| {
        match answer.map(|view| (Sight::of(&view.status), view)) {
            Ok((Sight::Whole, view)) => return ControlFlow::Break(view),
            Ok(seen) if best.as_ref().is_none_or(|other| seen.0 < other.0) => best = Some(seen),
            Ok(_) => {}
            Err(e) => last.keep_more_informative(e),
        }
        ControlFlow::Continue(())
    };
    let client = client.with_endpoints(endpoints);
    let whole = client.read_until(Node::cluster, accept).await;
    whole.or(best.map(|(_, view)| view)).ok_or(last)
}

/// The endpoints in the order in which a request should try them: first one that sees the whole cluster,
/// last those that see less or do not answer.
pub async fn seeing_first(client: &Client, endpoints: &[String]) -> Vec<String> {
    if endpoints.len() < 2 {
        return endpoints.to_vec();
    }
    let mut sights = BTreeMap::new();
    let accept = |endpoint: &str, status: Result<StatusResponse, ClientError>| {
        let sight = status.ok().map(|status| Sight::of(&status));
        sights.insert(endpoint.to_owned(), sight);
        if sight == Some(Sight::Whole) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    };
    client
        .with_endpoints(endpoints)
        .read_until(Node::status, accept)
        .await;
    let rank = |endpoint: &String| match sights.get(endpoint) {
        Some(Some(Sight::Whole)) => 0,
        // not asked, or silent so far
        None => 1,
        Some(Some(Sight::Cut)) => 2,
        Some(Some(Sight::Passing)) => 3,
        Some(Some(Sight::OnlyItself)) => 4,
        Some(None) => 5,
    };
    let mut ranked = endpoints.to_vec();
    ranked.sort_by_key(rank);
    ranked
}

/// `/api/v1/status` of each target.
pub async fn statuses(
    client: &Client,
    targets: &[Target],
) -> Vec<(Target, Result<StatusResponse, ClientError>)> {
    join_all(
        targets
            .iter()
            .map(|t| async { (t.clone(), client.node(&t.address).status().await) }),
    )
    .await
}

/// `/gossip/members` of each target.
pub async fn members(
    client: &Client,
    targets: &[Target],
) -> Vec<(Target, Result<MembersResponse, ClientError>)> {
    join_all(
        targets
            .iter()
            .map(|t| async { (t.clone(), client.node(&t.address).members().await) }),
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::procedure::fixture::{CLUSTER, heard, id, survey};

    const OTHER: &str = "d32d7c1e-2f43-4a52-9f7e-3c1de9c0a222";

    #[test]
    fn silent_and_joining_nodes_are_no_split() {
        let mut one = survey(&["a", "b", "c"], &[5, 5, 5]);
        assert_eq!(one.split(), None);
        one.views[1] = Err("connection refused".into());
        one.heard = vec![heard("a:1", "a", CLUSTER), heard("d:1", "d", "")];
        assert_eq!(one.split(), None);
    }

    #[test]
    fn a_split_names_every_cluster_and_its_endpoints() {
        let mut two = survey(&["a"], &[5]);
        two.heard = vec![heard("a:1", "a", CLUSTER), heard("b:1", "b", OTHER)];
        let why = two.split().expect("two clusters");
        for part in [
            "2 clusters",
            &format!("{CLUSTER} at a:1 (a)"),
            &format!("{OTHER} at b:1 (b)"),
            "ringmaster adopt",
            "Merge two clusters",
        ] {
            assert!(why.contains(part), "no {part}: {why}");
        }
        // a member of another cluster counts, even if it was not named
        let mut inner = survey(&["a", "b"], &[5, 5]);
        if let Ok(view) = &mut inner.views[1] {
            view.status.cluster.cluster_id = OTHER.into();
        }
        let why = inner.split().expect("two clusters");
        assert!(why.contains(&format!("{OTHER} at b:1 (b)")), "{why}");
    }

    #[test]
    fn the_newest_ring_counts_and_of_equals_the_first() {
        let views = survey(&["a", "b", "c"], &[0, 7, 7]).views;
        let names = ["a:1", "b:1", "c:1"].map(str::to_owned);
        let refused = || ("d:1".to_owned(), Err(ClientError::no_endpoint()));
        let answers = names
            .into_iter()
            .zip(views)
            .map(|(e, v)| (e, Ok(v.expect("a view"))));
        let answers: Vec<_> = std::iter::once(refused()).chain(answers).collect();
        let best = newest(&answers).expect("an answer");
        assert_eq!(best.status.node.id, id("b"));
        assert!(newest(&[refused()]).is_none());
        assert!(unreachable(vec![refused()]).is_unreachable());
    }

    /// The view of a node in this lifecycle, with or without gossip.
    fn view(who: &str, lifecycle: Lifecycle, gossips: bool) -> ClusterResponse {
        let view = survey(&[who], &[7]).views.remove(0);
        let mut view = view.expect("a view");
        view.status.node.lifecycle = lifecycle;
        view.status.gossip = gossips.then(Default::default);
        view
    }

    #[test]
    fn of_equal_rings_the_node_that_sees_most_counts() {
        use Lifecycle::{Draining, Joining, Recovering, Serving, Standby};
        let held = || view("held", Standby, false);
        let cases = [
            (vec![held(), view("b", Serving, true)], "b"),
            (
                vec![view("a", Joining, false), view("b", Recovering, true)],
                "b",
            ),
            (
                vec![view("a", Draining, true), view("b", Serving, true)],
                "b",
            ),
            // a joining node that copies its data knows the others
            (vec![held(), view("b", Joining, true)], "b"),
            (vec![held(), view("a", Standby, false)], "held"),
        ];
        for (views, best) in cases {
            let answers: Vec<_> = views.into_iter().map(|v| (String::new(), Ok(v))).collect();
            let found = newest(&answers).expect("an answer");
            assert_eq!(found.status.node.id, id(best));
        }
    }

    #[tokio::test]
    async fn a_node_that_sees_only_itself_is_the_last_choice() {
        use fake_node::{FakeNode, nobody, ok};

        let node = async |view: ClusterResponse| {
            let answers = move |request: &str, _: &_| match request {
                "GET /api/v1/status" => ok(&view.status),
                _ => ok(&view),
            };
            FakeNode::start(answers).await
        };
        let held = node(view("held", Lifecycle::Standby, false)).await;
        let going = node(view("going", Lifecycle::Draining, true)).await;
        let serves = node(view("serves", Lifecycle::Serving, true)).await;
        let [held, going, serves] = [&held, &going, &serves].map(|n| n.address.clone());
        let silent = nobody();
        let client = crate::fixture::client(&[]);
        let cases = [
            (vec![&held, &silent, &serves, &going], "serves"),
            (vec![&held, &going, &silent], "going"),
            (vec![&silent, &held], "held"),
        ];
        for (endpoints, best) in cases {
            let endpoints: Vec<String> = endpoints.into_iter().cloned().collect();
            let answer = first_answer(&client, &endpoints).await.expect("an answer");
            assert_eq!(answer.status.node.id, id(best));
            let order = seeing_first(&client, &endpoints).await;
            let first = client.node(&order[0]).status().await.expect("a status");
            assert_eq!((first.node.id, order.len()), (id(best), endpoints.len()));
        }
        let nobody = first_answer(&client, &[silent]).await;
        assert!(nobody.expect_err("silence").is_unreachable());
    }
}
