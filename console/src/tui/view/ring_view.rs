//! The ring as the screens draw it: its members, the copies of each partition, and what may fail.
//!
//! Owners come from the topology, and health from the quorum rules shared with the daemon.

use std::{collections::BTreeSet, ops::Range, rc::Rc};

use ringmaster_ops::{
    cluster::{
        Cluster, natural,
        reach::{Fingerprint, Reach, StopEffect},
        replicas::tolerated,
    },
    format,
};
use ringmaster_shared::{
    id::{NodeId, PartitionId},
    quorum::{PartitionHealth, quorum_size, spare_replicas},
    topology::Table,
};

use super::names::SharedParts;
use crate::tui::{memo::Memo, theme::Tone};

/// The classes of keys, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Copies {
    NoQuorum,
    Short,
    All,
}

impl Copies {
    pub const WORST_FIRST: [Self; 3] = [Self::NoQuorum, Self::Short, Self::All];

    pub fn tone(self) -> Tone {
        match self {
            Self::NoQuorum => Tone::Bad,
            Self::Short => Tone::Warn,
            Self::All => Tone::Good,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// Indexes into [`RingView::members`], the primary first.
    pub replicas: Vec<usize>,
    /// The new replicas of a moving partition.
    pub incoming: Vec<usize>,
    /// Those of `replicas` and `incoming` that do not count.
    pub missing: Vec<usize>,
    /// How many of `replicas` count.
    pub live: usize,
    /// The fewest live copies that one of its keys may have, because some replicas lag.
    pub least: usize,
    pub health: PartitionHealth,
}

impl Part {
    /// A copy that is still on its way to a new replica is not missing.
    pub fn copies(&self) -> Copies {
        match self.health {
            PartitionHealth::Unavailable => Copies::NoQuorum,
            _ if self.live < self.replicas.len() => Copies::Short,
            _ => Copies::All,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    /// An index into [`RingView::zones`].
    pub zone: usize,
    /// Whether its replicas count.
    pub is_up: bool,
    /// Its partitions now, and after the running change.
    pub partitions: usize,
    pub after: usize,
    /// What would happen if it stopped now.
    pub stop: StopEffect,
}

impl Member {
    pub fn may_stop(&self) -> bool {
        self.is_up && self.stop.is_safe()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone {
    pub name: String,
    /// Indexes into [`RingView::members`].
    pub members: Range<usize>,
    /// What would happen if all of them stopped now.
    pub stop: StopEffect,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RingView {
    /// By zone, then by name.
    pub members: Vec<Member>,
    pub zones: Vec<Zone>,
    pub parts: Vec<Part>,
    /// Partitions that can be read, but not written.
    pub read_only: usize,
    /// See [`Reach::is_untroubled`].
    is_untroubled: bool,
    /// See [`Reach::cut_off`].
    pub(super) cut_off: Vec<NodeId>,
    pub(super) shared_parts: SharedParts,
}

thread_local!(static LAST: Memo<(Option<Fingerprint>, BTreeSet<NodeId>), RingView> = const { Memo::new() });

impl RingView {
    pub fn of(cluster: &Cluster) -> Rc<Self> {
        let reach = cluster.reach();
        let compute = |(_, lagging): &(_, _)| match &reach {
            Some(reach) => Self::new(reach, lagging),
            None => Self::default(),
        };
        let key = (reach.as_ref().map(Reach::fingerprint), cluster.lagging());
        LAST.with(|last| last.get(key, compute))
    }

    fn new(reach: &Reach, lagging: &BTreeSet<NodeId>) -> Self {
        let (topology, counted) = (reach.topology(), reach.counted());
        let mut sorted: Vec<_> = topology.members.iter().enumerate().collect();
        sorted.sort_by(|(_, a), (_, b)| a.zone.cmp(&b.zone).then_with(|| natural(&a.id, &b.id)));
        let target = topology
            .transition
            .as_ref()
            .map_or(&topology.table, |t| &t.target);
        let names: Vec<&str> = sorted
            .iter()
            .map(|(_, member)| member.id.as_str())
            .collect();
        let mut ring = Self {
            shared_parts: SharedParts::of(&names),
            read_only: reach.read_only_partitions().into(),
            is_untroubled: reach.is_untroubled(),
            cut_off: reach.cut_off().into_keys().collect(),
            ..Self::default()
        };
        for zone in sorted.chunk_by(|(_, a), (_, b)| a.zone == b.zone) {
            let first = ring.members.len();
            for (index, member) in zone {
                let is_own = |i: &&u16| usize::from(**i) == *index;
                let held = |table: &Table| table.iter().flatten().filter(is_own).count();
                ring.members.push(Member {
                    id: member.id.clone(),
                    zone: ring.zones.len(),
                    is_up: counted.contains(&member.id),
                    partitions: held(&topology.table),
                    after: held(target),
                    stop: reach.effect_of_stop(std::slice::from_ref(&member.id)),
                });
            }
            let ids: Vec<NodeId> = zone.iter().map(|(_, member)| member.id.clone()).collect();
            ring.zones.push(Zone {
                name: format::printable(&zone[0].1.zone),
                members: first..ring.members.len(),
                stop: reach.effect_of_stop(&ids),
            });
        }
        ring.parts = (0..topology.partition_count())
            .map(|p| ring.part(reach, p, lagging))
            .collect();
        ring
    }

    fn part(&self, reach: &Reach, partition: PartitionId, lagging: &BTreeSet<NodeId>) -> Part {
        let indexes = |ids: Vec<NodeId>| -> Vec<usize> {
            ids.iter().filter_map(|id| self.index_of(id)).collect()
        };
        let topology = reach.topology();
        let replicas = indexes(topology.replicas(partition));
        let mut incoming = indexes(topology.target_replicas(partition).unwrap_or_default());
        incoming.retain(|i| !replicas.contains(i));
        let (health, counted) = reach.partition(partition);
        let is_missing = |i: &usize| !counted.contains(&self.members[*i].id);
        let live = || replicas.iter().filter(|i| !is_missing(i));
        let lags = live().filter(|i| lagging.contains(&self.members[**i].id));
        // an acknowledged write has reached a quorum
        let may_miss = replicas
            .len()
            .saturating_sub(quorum_size(replicas.len(), self.members.len()));
        Part {
            missing: replicas
                .iter()
                .chain(&incoming)
                .copied()
                .filter(is_missing)
                .collect(),
            live: live().count(),
            least: live().count() - lags.count().min(may_miss),
            replicas,
            incoming,
            health,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// The copies that a key has while all nodes serve.
    pub fn copies(&self) -> usize {
        self.parts
            .iter()
            .map(|p| p.replicas.len())
            .max()
            .unwrap_or(0)
    }

    pub fn quorum(&self) -> usize {
        quorum_size(self.copies(), self.members.len())
    }

    pub fn index_of(&self, id: &NodeId) -> Option<usize> {
        self.members.iter().position(|member| member.id == *id)
    }

    /// The partitions of a class.
    pub fn parts_in(&self, class: Copies) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(move |part| part.copies() == class)
    }

    pub fn count(&self, class: Copies) -> usize {
        self.parts_in(class).count()
    }

    /// So many partitions as a share of the keys: `60%`.
    pub fn share(&self, partitions: usize) -> String {
        format::share(partitions, self.parts.len())
    }

    pub fn worst(&self) -> Copies {
        self.parts
            .iter()
            .map(Part::copies)
            .min()
            .unwrap_or(Copies::All)
    }

    /// The classes that a key can be in, the best first. With one or two copies, a quorum needs all.
    pub fn classes(&self) -> impl Iterator<Item = Copies> {
        let can_be_short = self.quorum() < self.copies();
        Copies::WORST_FIRST
            .into_iter()
            .rev()
            .filter(move |class| can_be_short || *class != Copies::Short)
    }

    /// `3 copies`, `2 copies`, `no quorum`; `2–3 copies` unless all keys of the class are known to have the same.
    pub fn label(&self, class: Copies) -> String {
        let possible = match class {
            Copies::NoQuorum => return "no quorum".to_owned(),
            Copies::Short => (self.quorum(), self.copies().saturating_sub(1)),
            Copies::All => (self.copies(), self.copies()),
        };
        let least = self.parts_in(class).map(|part| part.least).min();
        let most = self.parts_in(class).map(|part| part.live).max();
        let (least, most) = least.zip(most).unwrap_or(possible);
        copies_label(least, most)
    }

    /// Whether every key has all its copies.
    pub fn is_complete(&self) -> bool {
        self.parts
            .iter()
            .all(|part| part.least == part.replicas.len())
    }

    /// For each member, the partitions that it shares with this one.
    pub fn shared_with(&self, member: usize) -> Vec<usize> {
        let mut shared = vec![0; self.members.len()];
        for part in self
            .parts
            .iter()
            .filter(|part| part.replicas.contains(&member))
        {
            for other in part.replicas.iter().filter(|other| **other != member) {
                shared[*other] += 1;
            }
        }
        shared
    }

    /// Whether some zone has several nodes, and there are several zones.
    pub fn has_zones(&self) -> bool {
        (2..self.members.len()).contains(&self.zones.len())
    }

    /// The zones that screens group the members by; none unless it [has zones](Self::has_zones).
    pub fn shown_zones(&self) -> &[Zone] {
        if self.has_zones() { &self.zones } else { &[] }
    }

    /// If each member may stop, how many may together: `any 2 nodes`. Beside any trouble, only one is certain.
    pub fn any_nodes(&self) -> String {
        match spare_replicas(self.copies()) {
            2.. if self.is_untroubled => tolerated(self.copies()),
            _ => "any one node".to_owned(),
        }
    }

    /// What may fail without harm to any key: `any one node`, `only node-4 and node-6`.
    pub fn may_fail(&self) -> String {
        let safe: Vec<&NodeId> = self
            .members
            .iter()
            .filter(|m| m.may_stop())
            .map(|m| &m.id)
            .collect();
        let up = self.members.iter().filter(|member| member.is_up).count();
        let is_whole = up == self.members.len();
        let zones_may = self.has_zones() && self.zones.iter().all(|zone| zone.stop.is_safe());
        let is_the_safe_part = |zone: &&Zone| {
            let up = self.members[zone.members.clone()]
                .iter()
                .filter(|member| member.is_up);
            up.map(|member| &member.id).eq(safe.iter().copied())
        };
        match safe.len() {
            0 if is_whole || self.worst() == Copies::NoQuorum => "no node".to_owned(),
            0 => "no other node".to_owned(),
            all if all == up && !is_whole => "any one other node".to_owned(),
            all if all == up && zones_may => format!("{}, or one whole zone", self.any_nodes()),
            all if all == up => self.any_nodes(),
            1..=2 => format!("only {}", format::names(&safe)),
            some => match self.shown_zones().iter().find(is_the_safe_part) {
                Some(zone) => format!("only nodes of zone {}", zone.name),
                None => format!("one of {some} nodes"),
            },
        }
    }
}

/// `2 copies`, or `3–4 copies`.
pub fn copies_label(least: usize, most: usize) -> String {
    if least < most {
        return format!("{least}–{most} copies");
    }
    format::plural_of(least, "copy", "copies")
}
