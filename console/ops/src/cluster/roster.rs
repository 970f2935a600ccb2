//! The members of the ring with their own answers, as plans need them. All is as of the member list.

use std::collections::BTreeSet;

use ringmaster_shared::{
    api::{health::StatusResponse, membership::MembersResponse},
    id::NodeId,
    member::MemberStatus,
};

use super::{
    Cluster,
    paths::{refusal, takes_part},
    split::several_clusters,
    state::state_at,
    target::{Target, members_of},
};

impl Cluster {
    /// The members of the ring, sorted by ID, at the addresses where they answer this console.
    pub fn targets(&self) -> Vec<Target> {
        let (Some(ring), Some(members)) = (&self.ring, &self.members) else {
            return Vec::new();
        };
        let targets = members_of(&ring.value, &members.value).into_iter();
        targets.map(|target| self.located(target)).collect()
    }

    /// A member, a candidate, or another node that has answered at an endpoint.
    pub fn target(&self, id: &NodeId) -> Option<Target> {
        let of_member = self.members.as_ref().filter(|_| self.is_listed(id));
        let of_member = of_member.map(|members| members.value.cluster_id.as_str());
        let cluster = of_member.or(self.cluster_of(id)).unwrap_or_default();
        let known = self.nodes.get(id).map(|node| &node.address);
        let address = known.or_else(|| Some(&self.topology.as_ref()?.member(id)?.address))?;
        Some(self.located(Target::new(id.clone(), cluster, address.clone())))
    }

    fn located(&self, target: Target) -> Target {
        let answers_at = self.nodes.get(&target.id).map(|node| &node.answers_at[..]);
        target.responding_at(answers_at.unwrap_or_default())
    }

    /// Whether gossip or the ring has a node with this ID.
    pub(super) fn is_listed(&self, id: &NodeId) -> bool {
        self.member(id).is_some() || self.topology.as_ref().is_some_and(|ring| ring.contains(id))
    }

    /// Each member with its own status, or the reason why there is none.
    pub fn roster(&self) -> Vec<(Target, Result<&StatusResponse, &str>)> {
        let with_status = |target: Target| {
            let error = self.error_of(&target.id);
            let error = error.or(self.unidentified.get(&target.advertised));
            let why = error.map_or("it has not answered recently", |e| &e.message);
            let status = self.own_status(&target.id).ok_or(why);
            (target, status)
        };
        self.targets().into_iter().map(with_status).collect()
    }

    /// The statuses of the members that answer.
    pub fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.roster().into_iter().filter_map(|(_, own)| own.ok())
    }

    /// Whether some member has a Redis port.
    pub fn serves_redis(&self) -> bool {
        self.statuses().any(|own| own.node.redis_port.is_some())
    }

    /// The lists of members that are known: that of the connected node, and those that a snapshot has asked for.
    pub fn member_lists(&self) -> impl Iterator<Item = &MembersResponse> {
        let own = self.nodes.values().flat_map(|node| &node.own_members);
        own.chain(self.members.as_ref().map(|known| &known.value))
    }

    /// Names a cut path between the members, or from them to `joining`, and what to do; `None` if all are open.
    pub fn cut_path_message(&self, joining: &[NodeId]) -> Option<String> {
        let is_member = |id: &NodeId| self.topology.as_ref().is_some_and(|ring| ring.contains(id));
        let runs = |id: &NodeId| {
            let own = self.own_status(id).filter(|_| is_member(id));
            joining.contains(id) || own.is_some_and(|own| takes_part(own.node.lifecycle))
        };
        let mut cuts = self.failed_probes.clone();
        cuts.extend(self.cut_paths(self.picture_ms()));
        cuts.retain(|cut| is_member(&cut.from) && runs(&cut.to));
        cuts.sort_by(|a, b| (&a.from, &a.to).cmp(&(&b.from, &b.to)));
        cuts.dedup_by(|a, b| (&a.from, &a.to) == (&b.from, &b.to));
        refusal(&cuts).or_else(|| self.running_but_marked_dead())
    }

    /// A cut counts only after some seconds, and nodes do not probe a member that they have marked dead.
    fn running_but_marked_dead(&self) -> Option<String> {
        let runs = |id: &NodeId| {
            let own = self
                .own_status(id)
                .filter(|_| self.ring_members().any(|own| own == id));
            own.filter(|own| takes_part(own.node.lifecycle))
        };
        let mut lists = self
            .member_lists()
            .filter(|list| runs(&list.current_node).is_some());
        lists.find_map(|list| {
            let (id, _) = list.cluster_members.iter().find(|(id, member)| {
                member.status == MemberStatus::Dead
                    && runs(id).is_some_and(|own| own.node.generation == member.generation)
            })?;
            Some(format!(
                "{} has marked {id} dead, although it runs and answers this console. If that lasts some seconds, \
                 their path is cut (`ringmaster doctor` has the steps)",
                list.current_node
            ))
        })
    }

    /// For the case that no node that answers has a ring.
    pub fn no_cluster_message(&self) -> String {
        let states: Vec<String> = self.all_answers().map(state_at).collect();
        let states = states.join("; ");
        format!("no node that answers has joined a cluster: {states}")
    }

    /// Names the clusters of the endpoints and members, and what to do; `None` if there is only one.
    pub fn several_clusters_message(&self) -> Option<String> {
        if let Some(copies) =
            super::duplicates::refusal(self.all_answers().map(|(_, status)| status))
        {
            return Some(copies);
        }
        let nodes = self.all_answers();
        let nodes = nodes.map(|(at, s)| (&*s.cluster.cluster_id, format!("{at} ({})", s.node.id)));
        let nodes: BTreeSet<_> = nodes.collect();
        let (count, list) = several_clusters(nodes, |id, at| format!("{id} at {at}"))?;
        Some(format!(
            "these endpoints belong to {count} clusters: {list}. Name only the endpoints of one, or merge them \
             (docs/operations/merge.md)"
        ))
    }

    /// Of members and other nodes, each with the address at which it answers.
    pub(crate) fn all_answers(&self) -> impl Iterator<Item = (&str, &StatusResponse)> {
        let nodes = self.nodes.values().filter_map(|node| {
            let address = node.stand_in().unwrap_or(&node.address);
            Some((address, node.answer(self.picture_ms())?))
        });
        nodes.chain(
            self.outsiders
                .iter()
                .map(|(at, own)| (at.as_str(), &own.value)),
        )
    }
}
