//! The last resort of every finding about members that are down: what to do if they will not come back.
//!
//! The steps are those that the cluster accepts in its state. A member that runs or may run gets none.

use std::collections::BTreeSet;

use ringmaster_shared::{
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    quorum::{partition_counts, quorum_size},
    topology::Topology,
};

use super::{
    case::Case,
    fix::{Fix, Operation},
};
use crate::cluster::{change::candidates, same_address};

impl Case<'_> {
    /// The steps for those of `ids` that are down. They come last in a finding.
    pub fn way_out<'i>(&self, ids: impl IntoIterator<Item = &'i NodeId>) -> Vec<Fix> {
        let is_down = |id: &&NodeId| self.is_in_ring(id) && self.advice_if_running(id).is_none();
        let named: Vec<&NodeId> = ids.into_iter().filter(is_down).collect();
        let (Some(ring), Some(first)) = (&self.cluster.topology, named.first()) else {
            return Vec::new();
        };
        let down: Vec<&NodeId> = self.ring_members().filter(is_down).collect();
        // these are of no help either, although they have other remedies
        let is_taken = |id: &&NodeId| {
            self.cluster.is_displaced(id) || self.successor_at_address_of(id).is_some()
        };
        let away: Vec<&NodeId> = self
            .ring_members()
            .filter(|id| down.contains(id) || is_taken(id))
            .collect();
        let voters = ring.voters();
        let voting = voters.iter().filter(|id| !away.contains(id)).count();
        let has_majority = voting >= ring.voter_majority();
        if has_majority && self.keeps_quorums_without(ring, &away) {
            self.replace_or_remove(ring, first, named.len())
        } else if has_majority || down.len() == 1 {
            self.rebuild(&down)
        } else {
            most_nodes_lost()
        }
    }

    /// A node with another ID that runs, or may run, at the address of `id`.
    pub fn successor_at_address_of(&self, id: &NodeId) -> Option<&NodeId> {
        let answering = self.answering().find(|(other, own)| {
            *other != id && same_address(&own.node.address, self.address_of(id))
        });
        let listed = || {
            self.members().find(|m| {
                self.has_taken_address(&m.node_id, id)
                    && !matches!(m.status, MemberStatus::Stopped | MemberStatus::Left)
            })
        };
        let successor = answering
            .map(|(other, _)| other)
            .or_else(|| Some(&listed()?.node_id));
        successor.filter(|_| self.container_of(id).is_none())
    }

    /// Whether the member `new` started at the address of `id`, and later. Containers get the addresses of others all
    /// the time.
    pub fn has_taken_address(&self, new: &NodeId, id: &NodeId) -> bool {
        let generation = self.cluster.member(id).map_or(0, |old| old.generation);
        let is_later_there = self.cluster.member(new).is_some_and(|new| {
            same_address(&new.address, self.address_of(id)) && new.generation > generation
        });
        is_later_there && self.container_of(id).is_none()
    }

    /// `id` cannot start while `new` has its port. Usually its host was renamed.
    pub fn advice_if_renamed(&self, id: &NodeId, new: &NodeId) -> Vec<Fix> {
        let taken = format!("{new} has the address of {id}, {}.", self.address_of(id));
        let undo = format!(
            "stop {new}, and start that machine's node under its old ID, with its old data directory"
        );
        match &self.cluster.topology {
            Some(ring) if !ring.contains(id) => vec![Fix::Advice(taken)],
            Some(ring)
                if ring.contains(new)
                    && self.available.contains(new)
                    && self.keeps_quorums_without(ring, &self.unavailable(self.ring_members())) =>
            {
                vec![
                    Fix::Advice(format!(
                        "{taken} If it was renamed, remove the old ID (shows the plan; --yes applies it):"
                    )),
                    self.run(Operation::Remove(id.clone())),
                    Fix::Advice(format!("Otherwise start {id} at another address.")),
                ]
            }
            Some(ring) if ring.contains(new) => vec![
                Fix::Advice(format!("{taken} If it was renamed, {undo}.")),
                Fix::Advice(format!(
                    "If keys lack a quorum with either of them, run both: start {id} at another address."
                )),
            ],
            _ if self.answer_of(new).is_none()
                && self.cluster.gossip_status(new) == Some(MemberStatus::Dead) =>
            {
                vec![
                    Fix::Advice(format!("{taken} If it was renamed, {undo}.")),
                    Fix::Advice(format!(
                        "{new} is marked dead too. If either of them runs, check its network."
                    )),
                ]
            }
            _ => vec![Fix::Advice(format!("{taken} If it was renamed, {undo}."))],
        }
    }

    /// [`Self::start_advice`], and then the way out.
    pub fn start_or_replace(&self, how: &str, ids: &[&NodeId]) -> Vec<Fix> {
        let mut steps = self.start_advice(how, ids.iter().copied());
        steps.extend(self.way_out(ids.iter().copied()));
        steps
    }

    /// A ring change copies each partition from a quorum of replicas that have their data.
    fn keeps_quorums_without(&self, ring: &Topology, down: &[&NodeId]) -> bool {
        let is_recovering = |id: &NodeId| {
            let member = self.cluster.member(id);
            member.is_some_and(|m| m.lifecycle == Lifecycle::Recovering)
        };
        let members = self.ring_members();
        let sources = members.filter(|id| !down.contains(id) && !is_recovering(id));
        partition_counts(ring, &sources.cloned().collect()).unavailable == 0
    }

    fn replace_or_remove(&self, ring: &Topology, id: &NodeId, down: usize) -> Vec<Fix> {
        let change = ring.transition.as_ref();
        if down == 1 && change.is_some_and(|change| change.leaving.contains(id)) {
            let advice = "If it will not come back, let the ring change finish: it takes the node \
                          out of the ring.";
            return vec![Fix::LastResort(advice.to_owned())];
        }
        let opening = match down {
            1 => "If it will not come back, replace it".to_owned(),
            _ => format!("If they will not come back, replace one after the other, first {id}"),
        };
        let when = change.map_or("", |_| " once the ring change has ended or is cancelled");
        let plan = "(shows the plan; --yes applies it):";
        let packaged = self.is_packaged(id).then(|| new_machines(&[id]));
        let dead = id.clone();
        let mut steps = if let Some(with) = candidates(self.cluster).into_iter().next() {
            let advice = format!("{opening}{when}. {with} waits as a candidate {plan}");
            let replace = self.run(Operation::Replace { dead, with });
            vec![Fix::LastResort(advice), replace]
        } else if let Some(successor) = self.new_container(id).or(packaged) {
            vec![Fix::LastResort(format!("{opening}{when}.")), successor]
        } else {
            let (with, needs) = (self.unused_id(), self.needs());
            vec![
                Fix::LastResort(format!("{opening}{when}. Start a new node{needs}:")),
                self.new_node_command(id, &with),
                Fix::Advice(format!("Then give it the partitions of {id} {plan}")),
                self.run(Operation::Replace { dead, with }),
            ]
        };
        steps.push(Fix::Advice(removal(ring, id)));
        steps.push(self.run(Operation::Remove(id.clone())));
        steps
    }

    /// Without a quorum the ring cannot change, but a member can start again without its data.
    fn rebuild(&self, down: &[&NodeId]) -> Vec<Fix> {
        let (they, each) = match down {
            [_] => ("it", "a new node under its ID"),
            _ => ("they", "new nodes under their IDs"),
        };
        let mut steps = vec![Fix::LastResort(format!(
            "If {they} will not come back, start {each}{}. Writes that no other replica has are \
             lost:",
            self.needs()
        ))];
        if down.iter().all(|id| self.is_packaged(id)) {
            steps.push(new_machines(down));
        } else {
            steps.extend(down.iter().map(|id| {
                self.new_container(id)
                    .unwrap_or_else(|| self.new_node_command(id, id))
            }));
        }
        steps.push(Fix::advice(
            "Then ask the doctor again: recovery may wait until you accept that loss.",
        ));
        steps
    }

    /// What a new node needs beside its flags.
    fn needs(&self) -> &'static str {
        if self.uses_tls() {
            ", with a certificate, the tokens and the keyring"
        } else {
            ""
        }
    }

    fn uses_tls(&self) -> bool {
        let mut access = self.answering().filter_map(|(_, s)| s.access.as_ref());
        access.any(|access| access.tls)
    }

    /// Whether the node ran as `init` sets it up. A command line would start its successor without those files.
    fn is_packaged(&self, id: &NodeId) -> bool {
        let unit = self.process_of(id).and_then(|process| process.unit);
        let mut files = self
            .answering()
            .filter_map(|(_, own)| own.node.config_file.as_ref());
        let is_installed = files.any(|file| file.path.ends_with("/ringd/ringd.toml"));
        (is_installed || unit.as_deref() == Some("ringd.service")) && self.uses_tls()
    }

    /// The first of `node-4`, `node-5`, .. that the cluster does not know.
    fn unused_id(&self) -> NodeId {
        let listed = self.members().map(|member| &member.node_id);
        let used: BTreeSet<&NodeId> = listed.chain(self.ring_members()).collect();
        let numbers = used.len() + 1..=2 * used.len() + 1;
        let mut ids = numbers.filter_map(|n| NodeId::new(&format!("node-{n}")).ok());
        let unused = ids.find(|id| !used.contains(id));
        unused.expect("there are more numbers than nodes")
    }
}

/// Not a step to run: it needs an address, and the directory of `init`, which is on another machine.
fn new_machines(ids: &[&NodeId]) -> Fix {
    let nodes: Vec<String> = ids.iter().map(|id| format!("{id}=<address>")).collect();
    Fix::Advice(format!(
        "A new machine takes over the name, with the same settings and an empty data directory. For a cluster of \
         `init`, run `ringmaster init {}{}` beside its directory, and follow what it prints.",
        nodes.join(" "),
        if ids.len() > 1 { " --at-once" } else { "" }
    ))
}

/// The advice before `remove`, with its cost.
fn removal(ring: &Topology, id: &NodeId) -> String {
    let (wanted, left) = (
        usize::from(ring.replication_factor),
        ring.settled_members().count().saturating_sub(1),
    );
    if left >= wanted {
        return format!("Or remove {id}; the other members take over its partitions:");
    }
    let cost = if quorum_size(wanted, left) >= left {
        ", and one more failure stops reads and writes"
    } else {
        ""
    };
    format!("Or remove {id}. Each key then has only {left} of {wanted} copies{cost}:")
}

fn most_nodes_lost() -> Vec<Fix> {
    let opening = "If they will not come back, no ring change can replace or remove them: it needs \
                   a majority. Start as many as you can.";
    vec![
        Fix::LastResort(opening.to_owned()),
        Fix::advice(
            "If that restores no quorum, stop the remaining nodes and save their data directories. \
             Then follow Most nodes lost in the runbook (docs/operations/runbook.md).",
        ),
    ]
}
