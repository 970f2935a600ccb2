//! Ring changes for operators: the verbs, the nodes that each can apply to now, and their descriptions.

mod summary;
pub mod watch;

pub use summary::summary;

use ringmaster_shared::{
    api::ring::{Change, TransitionInfo},
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    topology::ChangeKind,
};
use strum::IntoStaticStr;

use crate::{
    cluster::{Cluster, replicas::Replication, sees_only_itself},
    format::plural,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ChangeVerb {
    Join,
    Leave,
    Remove,
    Replace,
    Rebalance,
    Replicas,
    Cancel,
}

impl ChangeVerb {
    pub const ALL: [Self; 7] = [
        Self::Join,
        Self::Leave,
        Self::Remove,
        Self::Replace,
        Self::Rebalance,
        Self::Replicas,
        Self::Cancel,
    ];

    pub fn of(change: &Change) -> Self {
        match change {
            Change::Join { .. } => Self::Join,
            Change::Leave { .. } => Self::Leave,
            Change::Remove { .. } => Self::Remove,
            Change::Replace { .. } => Self::Replace,
            Change::Rebalance {} => Self::Rebalance,
            Change::Replicas { .. } => Self::Replicas,
            Change::Cancel {} => Self::Cancel,
        }
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Join => "Add waiting nodes",
            Self::Leave => "Decommission a node",
            Self::Remove => "Remove a dead node",
            Self::Replace => "Replace a dead node",
            Self::Rebalance => "Rebalance",
            Self::Replicas => "Replicas of each key",
            Self::Cancel => "Cancel the ring change",
        }
    }

    /// The word of the command line and of the prompt.
    pub fn word(self) -> &'static str {
        self.into()
    }

    /// What it is for, in a few sentences.
    pub fn about(self) -> &'static str {
        match self {
            Self::Join => {
                "Adds nodes that were started with --join manual to the ring. They copy their data \
                 before they count as replicas; reads and writes continue."
            }
            Self::Leave => {
                "Hands over all data of a live node, then removes it from the ring. Until the end it \
                 serves as before; then it stops, and its data directory is not needed any more."
            }
            Self::Remove => {
                "Removes a dead node from the ring; the others copy its data from the remaining \
                 replicas. For a node that will not come back."
            }
            Self::Replace => {
                "Replaces a dead node with a candidate, which copies the data from the remaining \
                 replicas. Nothing else moves."
            }
            Self::Rebalance => {
                "Spreads the partitions evenly over the same members and their zones, with the \
                 fewest moves. Reads and writes continue."
            }
            Self::Replicas => {
                "Changes the replication factor. With 3 replicas one node may fail, with 5 two. More \
                 replicas take more disk space and more work for each write. Reads and writes continue."
            }
            Self::Cancel => {
                "Cancels the ring change that is under way; the current ring stays as it is. Data \
                 that was copied for the change is dropped."
            }
        }
    }
}

/// The changes that `verb` can make now, most useful first.
pub fn choices(verb: ChangeVerb, cluster: &Cluster) -> Vec<Change> {
    if viewer_sees_only_itself(cluster) {
        return Vec::new();
    }
    match verb {
        ChangeVerb::Join => join_choices(candidates(cluster)),
        ChangeVerb::Leave if has_one_member(cluster) => Vec::new(),
        ChangeVerb::Leave => {
            let living = members(cluster, |status| status == Some(MemberStatus::Alive));
            let living = living.into_iter();
            living.map(|node| Change::Leave { node }).collect()
        }
        ChangeVerb::Remove => {
            let gone = dead(cluster);
            gone.into_iter()
                .map(|node| Change::Remove { node })
                .collect()
        }
        ChangeVerb::Replace => {
            let candidates = candidates(cluster);
            let pairs = dead(cluster).into_iter().flat_map(|dead| {
                let with = candidates.clone().into_iter();
                with.map(move |with| Change::Replace {
                    dead: dead.clone(),
                    with,
                })
            });
            pairs.collect()
        }
        ChangeVerb::Rebalance if cluster.ring.is_some() => vec![Change::Rebalance {}],
        ChangeVerb::Replicas => {
            let counts = cluster
                .replication()
                .into_iter()
                .flat_map(Replication::alternatives);
            counts.map(|count| Change::Replicas { count }).collect()
        }
        ChangeVerb::Cancel if transition(cluster).is_some() => vec![Change::Cancel {}],
        ChangeVerb::Rebalance | ChangeVerb::Cancel => Vec::new(),
    }
}

/// All candidates together, then each alone.
fn join_choices(candidates: Vec<NodeId>) -> Vec<Change> {
    let mut choices = Vec::new();
    if candidates.len() > 1 {
        choices.push(Change::Join {
            nodes: candidates.clone(),
        });
    }
    let each = candidates.into_iter();
    choices.extend(each.map(|node| Change::Join { nodes: vec![node] }));
    choices
}

/// Why there is nothing to choose.
pub fn nothing_for(verb: ChangeVerb, cluster: &Cluster) -> String {
    let text = match verb {
        _ if cluster.ring.is_none() => "the ring is not known yet",
        _ if viewer_sees_only_itself(cluster) => "not now: the connected node does not serve",
        ChangeVerb::Leave if has_one_member(cluster) => "the only member cannot leave",
        ChangeVerb::Leave => "no member of the ring is alive",
        ChangeVerb::Remove => "no member of the ring is dead",
        ChangeVerb::Replace if dead(cluster).is_empty() => "no member of the ring is dead",
        ChangeVerb::Join | ChangeVerb::Replace => {
            "there is no candidate; start one with --join manual"
        }
        ChangeVerb::Rebalance => "the ring is not known yet",
        ChangeVerb::Replicas => {
            let now = cluster.replication().map_or(0, |now| now.replicas);
            let safer = if now < 3 { 3 } else { 5 };
            return format!("each key has {now}; {safer} replicas need {safer} members");
        }
        ChangeVerb::Cancel => "no ring change is under way",
    };
    text.to_owned()
}

/// The change under way, as the node that delivers the feed reports it.
pub fn transition(cluster: &Cluster) -> Option<&TransitionInfo> {
    cluster.ring.as_ref()?.value.transition.as_ref()
}

/// Nodes that wait for an operator to add them to the ring.
pub fn candidates(cluster: &Cluster) -> Vec<NodeId> {
    let Some(members) = &cluster.members else {
        return Vec::new();
    };
    let all = members.value.cluster_members.values();
    all.filter(|m| m.status == MemberStatus::Alive && m.lifecycle == Lifecycle::Candidate)
        .map(|m| m.node_id.clone())
        .collect()
}

/// Members of the ring that are unreachable or unknown to gossip, and do not answer this console: the
/// connected node may be the only one that does not reach them.
fn dead(cluster: &Cluster) -> Vec<NodeId> {
    let gone = |status: Option<MemberStatus>| status.is_none_or(|s| !s.is_reachable());
    let answers = |id: &NodeId| cluster.error_of(id).is_none() && cluster.last_status(id).is_some();
    let mut gone = members(cluster, gone);
    gone.retain(|id| !answers(id));
    gone
}

fn has_one_member(cluster: &Cluster) -> bool {
    members(cluster, |_| true).len() == 1
}

/// Whether the connected node does not know the state of the other members.
fn viewer_sees_only_itself(cluster: &Cluster) -> bool {
    let viewer = cluster.status.as_ref();
    viewer.is_some_and(|viewer| sees_only_itself(&viewer.value))
}

/// Members of the current ring, selected by their status in gossip.
fn members(cluster: &Cluster, wanted: impl Fn(Option<MemberStatus>) -> bool) -> Vec<NodeId> {
    let ring = cluster.ring.iter().flat_map(|r| &r.value.nodes);
    ring.filter(|n| !n.joining)
        .filter(|n| wanted(cluster.gossip_status(&n.id)))
        .map(|n| n.id.clone())
        .collect()
}

/// A change in a few words: `node-4 joins`, `node-3 is removed`.
pub fn words(change: &Change) -> String {
    match change {
        Change::Join { nodes } => match nodes.as_slice() {
            [one] => format!("{one} joins"),
            all => format!("{} join", list(all)),
        },
        Change::Leave { node } => format!("{node} leaves"),
        Change::Remove { node } => format!("{node} is removed"),
        Change::Replace { dead, with } => format!("{with} replaces {dead}"),
        Change::Rebalance {} => "the members are rebalanced".to_owned(),
        Change::Replicas { count } => {
            format!("each key gets {}", plural((*count).into(), "replica"))
        }
        Change::Cancel {} => "the ring change is cancelled".to_owned(),
    }
}

/// What the operator has to type to apply the change; `None` if Enter is enough, because the change can
/// be undone and removes nothing. `factor`: the replication factor before the change.
pub fn word_to_type(change: &Change, factor: Option<u8>) -> Option<String> {
    match change {
        Change::Replicas { count } => (Some(*count) < factor).then(|| count.to_string()),
        Change::Leave { node } | Change::Remove { node } => Some(node.to_string()),
        Change::Replace { dead, .. } => Some(dead.to_string()),
        Change::Join { .. } | Change::Rebalance {} | Change::Cancel {} => None,
    }
}

/// The request of an operator that leads to this transition.
pub fn seen(transition: &TransitionInfo) -> Change {
    let joining = || transition.joining.clone();
    let leaving = transition.leaving.first().cloned();
    match (transition.kind, leaving) {
        (ChangeKind::Leave, Some(node)) => Change::Leave { node },
        (ChangeKind::Remove, Some(node)) => Change::Remove { node },
        (ChangeKind::Replace, Some(dead)) => match transition.joining.first() {
            Some(with) => Change::Replace {
                dead,
                with: with.clone(),
            },
            None => Change::Remove { node: dead },
        },
        (ChangeKind::Rebalance, _) => match transition.replicas {
            Some(count) => Change::Replicas { count },
            None => Change::Rebalance {},
        },
        _ => Change::Join { nodes: joining() },
    }
}

/// `a, b and c`.
pub fn list(ids: &[NodeId]) -> String {
    ringmaster_shared::list::with_and(ids, "no node")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, id};

    #[test]
    fn the_choices_depend_on_the_members() {
        let healthy = fixture::healthy().cluster;
        assert_eq!(choices(ChangeVerb::Leave, &healthy).len(), 3);
        for verb in [ChangeVerb::Join, ChangeVerb::Remove, ChangeVerb::Replace] {
            assert!(choices(verb, &healthy).is_empty(), "{verb:?}");
        }
        assert!(choices(ChangeVerb::Cancel, &healthy).is_empty());

        let dead = fixture::one_dead().cluster;
        let node = id("node-3");
        assert_eq!(
            choices(ChangeVerb::Remove, &dead),
            [Change::Remove { node }]
        );
        assert_eq!(choices(ChangeVerb::Leave, &dead).len(), 2);
        assert!(nothing_for(ChangeVerb::Replace, &dead).contains("candidate"));

        let waiting = fixture::candidate().cluster;
        let (dead, with) = (id("node-3"), id("node-4"));
        assert_eq!(
            choices(ChangeVerb::Replace, &waiting),
            [Change::Replace { dead, with }]
        );
        assert_eq!(
            choices(ChangeVerb::Join, &waiting),
            [Change::Join {
                nodes: vec![id("node-4")]
            }]
        );
    }

    #[test]
    fn several_candidates_can_join_together() {
        let both = vec![id("a"), id("b")];
        let choices = join_choices(both.clone());
        assert_eq!(choices.len(), 3);
        assert_eq!(choices[0], Change::Join { nodes: both });
        assert_eq!(words(&choices[0]), "a and b join");
    }

    #[test]
    fn removals_are_confirmed_by_typing() {
        let node = id("n");
        let typed = |change| word_to_type(&change, Some(3));
        assert_eq!(
            typed(Change::Leave { node: node.clone() }).as_deref(),
            Some("n")
        );
        assert_eq!(
            typed(Change::Remove { node: node.clone() }).as_deref(),
            Some("n")
        );
        let with = id("w");
        assert_eq!(
            typed(Change::Replace { dead: node, with }).as_deref(),
            Some("n")
        );
        assert_eq!(typed(Change::Rebalance {}), None);
        assert_eq!(typed(Change::Replicas { count: 5 }), None);
        assert_eq!(typed(Change::Replicas { count: 1 }).as_deref(), Some("1"));
    }
}
