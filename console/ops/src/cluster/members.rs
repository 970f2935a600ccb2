//! The state of each member. Screens, subcommands and the doctor all read it here.

use std::collections::BTreeMap;

use jiff::Timestamp;
use ringmaster_shared::{
    api::{health::StatusResponse, membership::MemberInfo, ring::RingNode},
    id::{Generation, NodeId},
    member::{Lifecycle, Load, MemberStatus},
};

use super::{Cluster, NodeRecord, paths::uptime_s, sees_only_itself};

/// The other nodes need up to this long to notice a member that returned, and to connect to it.
pub const RETURNS_S: i64 = 10;
/// No process has this generation.
const UNSEEN: Generation = 0;

/// Whether gossip has not found this member of the ring since the connected node started, as after a power cut.
pub fn is_unseen(member: &MemberInfo) -> bool {
    member.generation == UNSEEN
}

/// Why a member is suspected or dead. The node's reason describes the moment of that decision, not the present.
pub fn reason_for_status(member: &MemberInfo) -> Option<String> {
    let reason = member.reason.as_ref()?;
    // the duration counts from the last contact of one node, and others may have had a later one
    let reason = reason
        .split_once(" for ")
        .filter(|(start, _)| start.starts_with("no answer"))
        .map_or(&**reason, |(start, _)| start);
    Some(match member.status {
        MemberStatus::Dead if !is_unseen(member) => format!("marked dead after {reason}"),
        _ => reason.to_owned(),
    })
}

fn unseen(node: &RingNode, viewer: &StatusResponse) -> MemberInfo {
    MemberInfo {
        node_id: node.id.clone(),
        address: node.address.clone(),
        status: MemberStatus::Dead,
        lifecycle: Lifecycle::Stopped,
        last_seen: viewer.node.start_time,
        status_since: viewer.node.start_time,
        generation: UNSEEN,
        incarnation: 0,
        heartbeat_seq: 0,
        zone: node.zone.clone(),
        version: String::new(),
        ring_epoch: 0,
        ring_digest: String::new(),
        load: Load::default(),
        udp_blocked: false,
        accusers: Vec::new(),
        reason: Some(format!("not seen since {} started", viewer.node.id)),
        process: None,
    }
}

impl Cluster {
    /// Lists the [unseen](is_unseen) members as dead, unless the connected node does not gossip.
    pub(super) fn list_unseen_members(&mut self) {
        let (Some(viewer), Some(members), Some(ring)) =
            (&self.status, &mut self.members, &self.ring)
        else {
            return;
        };
        let (viewer, listed) = (&viewer.value, &mut members.value.cluster_members);
        listed.retain(|id, member| !is_unseen(member) || *id == viewer.node.id);
        let ring = ring.value.nodes.iter();
        for node in ring.filter(|_| !sees_only_itself(viewer)) {
            let member = listed.entry(node.id.clone());
            member.or_insert_with(|| unseen(node, viewer));
            let record = self.nodes.entry(node.id.clone());
            record.or_insert_with(|| NodeRecord::at(&node.address));
        }
        members.value.total_members = listed.len();
    }

    /// A member as the connected node sees it.
    pub fn member(&self, id: &NodeId) -> Option<&MemberInfo> {
        self.members.as_ref()?.value.cluster_members.get(id)
    }

    /// The status of a member in the gossip of the connected node.
    pub(crate) fn gossip_status(&self, id: &NodeId) -> Option<MemberStatus> {
        Some(self.member(id)?.status)
    }

    /// How many members gossip considers alive, and how many there are.
    pub fn alive_of_all(&self) -> (usize, usize) {
        let Some(members) = &self.members else {
            return (0, 0);
        };
        let all = members.value.total_members + self.unlisted().count();
        (members.value.alive_members, all)
    }

    /// The members of the ring whose state the connected node does not know, because it does not gossip.
    pub fn unlisted(&self) -> impl Iterator<Item = &RingNode> {
        let ring = self.ring.iter().flat_map(|ring| &ring.value.nodes);
        ring.filter(|node| self.member(&node.id).is_none())
    }

    /// The zones with several members that are all dead, with those members, if the ring has other zones.
    pub fn zones_down(&self) -> Vec<(&str, Vec<&NodeId>)> {
        let mut zones: BTreeMap<&str, Vec<&NodeId>> = BTreeMap::new();
        for member in self.topology.iter().flat_map(|ring| &ring.members) {
            zones.entry(&member.zone).or_default().push(&member.id);
        }
        let is_dead = |id: &&NodeId| {
            self.gossip_status(id) == Some(MemberStatus::Dead) && self.own_status(id).is_none()
        };
        let has_several = zones.len() > 1;
        zones.retain(|_, ids| has_several && ids.len() > 1 && ids.iter().all(is_dead));
        zones.into_iter().collect()
    }

    /// The status of a node that answers, as of the member list.
    pub fn own_status(&self, id: &NodeId) -> Option<&StatusResponse> {
        self.answer_of(id, self.picture_ms())
    }

    /// Whether the others have marked a member dead that answers this console.
    pub fn is_dead_but_answers(&self, id: &NodeId) -> bool {
        matches!(self.state_of(id), Some((MemberStatus::Dead, _)))
            && self.own_status(id).is_some_and(|own| !self.is_foreign(own))
    }

    /// The status and lifecycle to show for a member. Gossip lists it as stopped or dead while its next process is
    /// in standby or starts; only its own answer shows the difference.
    pub fn state_of(&self, id: &NodeId) -> Option<(MemberStatus, Lifecycle)> {
        let member = self.member(id)?;
        let own = self.own_status(id).map(|own| own.node.lifecycle);
        Some(match member.status {
            status if !status.is_reachable() && own == Some(Lifecycle::Standby) => {
                (MemberStatus::Alive, Lifecycle::Standby)
            }
            _ if self.is_rejoining(id) => (MemberStatus::Alive, Lifecycle::Joining),
            status => (status, member.lifecycle),
        })
    }

    /// Whether gossip considers the member alive, and some other member has not failed to reach it.
    pub fn is_reached_by_members(&self, id: &NodeId) -> bool {
        let mut others = self
            .statuses()
            .filter(|own| own.node.id != *id)
            .filter_map(|own| own.gossip.as_ref());
        self.gossip_status(id)
            .is_some_and(MemberStatus::is_reachable)
            && others.any(|gossip| {
                gossip
                    .unreached
                    .iter()
                    .all(|path| path.node_id != *id || !path.tcp)
            })
    }

    /// Whether the member answers neither this console nor the other members.
    pub fn is_silent_to_all(&self, id: &NodeId) -> bool {
        self.own_status(id).is_none() && !self.is_reached_by_members(id)
    }

    /// Whether a new process of a stopped or dead member answers this console, and gossip has not found it yet.
    pub fn is_rejoining(&self, id: &NodeId) -> bool {
        let both = self.member(id).zip(self.own_status(id));
        both.is_some_and(|(member, own)| {
            let cluster = &own.cluster.cluster_id;
            let is_ours = cluster.is_empty() || cluster == self.listed_cluster_id();
            let is_newer = own.node.generation > member.generation;
            !member.status.is_reachable() && is_ours && is_newer
        })
    }

    /// When gossip found the member alive, if that was less than [`RETURNS_S`] ago and it may have been down before.
    /// The statuses of the other nodes may be older.
    pub fn returned_at(&self, id: &NodeId) -> Option<Timestamp> {
        let member = self.member(id)?;
        let own = self.own_status(id);
        let own = own.filter(|own| own.node.generation >= member.generation);
        let answers_for_s = self.nodes.get(id).map_or(0, NodeRecord::answers_for_s);
        let has_run = own.is_some_and(|own| uptime_s(own).min(answers_for_s) >= RETURNS_S);
        let now = self.members.as_ref()?.stamped;
        let is_recent = now.as_second() - member.status_since.as_second() < RETURNS_S;
        (member.status == MemberStatus::Alive && is_recent && !has_run)
            .then_some(member.status_since)
    }

    /// Whether gossip and the member itself agree that it serves. True if this console has never asked it.
    pub fn has_settled(&self, id: &NodeId) -> bool {
        let Some(member) = self.member(id) else {
            return false;
        };
        let was_asked = self.last_status(id).is_some() || self.error_of(id).is_some();
        let agrees = self.own_status(id).is_some_and(|own| {
            own.node.generation == member.generation
                && own.node.lifecycle == Lifecycle::Serving
                && !self.disagrees(id)
        });
        member.status == MemberStatus::Alive
            && member.lifecycle == Lifecycle::Serving
            && (agrees || !was_asked)
    }
}
