//! Evaluates each [`Need`], and words the reason why it does not hold.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::{
    api::{health::StatusResponse, membership::MembersResponse},
    id::{ClusterId, NodeId},
    member::{Lifecycle, MemberStatus},
    quorum::{LostQuorums, partition_counts},
    time::TimeFormat,
};

use super::{Need, OperationKind, Request, Unmet};
use crate::{
    cluster::{
        Cluster,
        change::transition,
        paths::takes_part,
        restart::{DrainCause, is_progressing},
        same_address,
        split::{Sides, has_records},
        state::{can_spare, describe_state},
    },
    doctor::{
        code::{Check, Code},
        findings,
    },
    format,
};

/// A cluster of up to this size needs all members for a quorum, so every standby costs one.
const MEMBERS_WITHOUT_REDUNDANCY_MAX: usize = 2;

/// The checks that must pass before a node restarts. What fails the others is cured by a restart, or does
/// not get worse: a node that cannot write, UDP that is blocked, an upgrade that was interrupted.
const BEFORE_A_RESTART: [Check; 4] = [
    Check::MembersAnswer,
    Check::MembersServe,
    Check::EpochsAgree,
    Check::Quorum,
];

pub(super) fn unmet(need: Need, request: &Request, cluster: &Cluster) -> Option<Unmet> {
    let asked = Question {
        need,
        request,
        cluster,
    };
    match need {
        Need::SupportedRelease => asked.unsupported(),
        Need::NoOtherRestart => asked.other_restart(),
        Need::OneCluster => Some(asked.fails(cluster.several_clusters_message()?)),
        Need::OpenPaths => Some(asked.fails(cluster.cut_path_message(asked.joining())?)),
        Need::Ring => asked.no_ring(),
        Need::Endpoint => asked.beyond_tunnel(),
        Need::EveryEndpoint => asked.without_endpoint(),
        Need::Answers => asked.silent(),
        Need::OthersAreDown => asked.left_out_but_running(),
        Need::NotCutOff => asked.cut_off(),
        Need::NotConsideredAlive => asked.considered_alive(),
        Need::ReceiversRun => asked.receiver_has_ended(),
        Need::NoRingChange => transition(cluster)
            .map(|_| asked.passes("a ring change is under way; wait until it is done")),
        Need::NotInStandby => asked.not_serving(|own| own.node.lifecycle == Lifecycle::Standby),
        Need::NotDrained => {
            asked.not_serving(|own| DrainCause::of(own) == Some(DrainCause::Operator))
        }
        Need::Serving => (asked.not_serving(|own| own.node.lifecycle != Lifecycle::Serving))
            .or_else(|| asked.stuck()),
        Need::SeenAlive => asked.not_seen_alive(),
        Need::NoOutsiders => asked.outsiders(),
        Need::NoGraveFinding => asked.grave_finding(),
        Need::RoomForHints => asked.hints_without_room(),
        Need::Quorum => asked.no_quorum(),
        Need::Redundancy => request
            .nodes
            .iter()
            .find_map(|id| asked.no_quorum_without(id)),
        Need::KeepsQuorum => asked.loses_quorum(),
        Need::OtherNodeServes => asked.no_other_node(),
        Need::NoNamesake => asked.namesake(),
        Need::NextStart => asked.cannot_start(),
        Need::SameAddress => asked.moves(),
        Need::SameEndpoint => asked.leaves_forwarded_port(),
        Need::UpToDate => None,
    }
}

struct Question<'a> {
    need: Need,
    request: &'a Request,
    cluster: &'a Cluster,
}

impl<'a> Question<'a> {
    fn fails(&self, why: impl Into<String>) -> Unmet {
        Unmet {
            need: self.need,
            nodes: Vec::new(),
            own_endpoint: None,
            why: why.into(),
            is_passing: false,
        }
    }

    fn passes(&self, why: impl Into<String>) -> Unmet {
        Unmet {
            is_passing: true,
            ..self.fails(why)
        }
    }

    fn fails_for(&self, own: &StatusResponse, why: String) -> Unmet {
        Unmet {
            nodes: vec![own.node.id.clone()],
            own_endpoint: self.cluster.own_endpoint(own),
            ..self.fails(why)
        }
    }

    /// The nodes that the operation depends on.
    fn scope(&self) -> Vec<NodeId> {
        match self.request.kind {
            OperationKind::RollingRestart | OperationKind::Rebalance | OperationKind::Replicas => {
                self.cluster.ring_members().cloned().collect()
            }
            _ => self.request.nodes.clone(),
        }
    }

    fn joining(&self) -> &[NodeId] {
        match self.request.kind {
            OperationKind::Join => &self.request.nodes,
            OperationKind::Remove => &self.request.nodes[1..],
            _ => &[],
        }
    }

    fn statuses_at(&self, addresses: &[String]) -> Vec<&'a StatusResponse> {
        let all = self
            .cluster
            .answers_of_all_clusters(self.cluster.picture_ms())
            .into_iter();
        all.filter(|(at, _)| addresses.contains(at))
            .map(|(_, own)| own)
            .collect()
    }

    /// The nodes of the cluster that remains. A node that merges may have the address of one of its members.
    fn remaining(&self, sides: &Sides) -> Vec<&'a StatusResponse> {
        let losing = self.statuses_at(&sides.losing);
        let mut kept = self.statuses_at(&sides.into);
        kept.retain(|own| {
            losing
                .iter()
                .all(|other| other.cluster.cluster_id != own.cluster.cluster_id)
        });
        kept
    }

    /// Of those among `ids` that answer; in a merge, of the nodes that leave their cluster.
    fn statuses_of(&self, ids: &[NodeId]) -> Vec<&'a StatusResponse> {
        if let Some(at) = &self.request.at {
            let all = self.cluster.all_answers().map(|(_, own)| own);
            return all.filter(|own| own.node.address == *at).collect();
        }
        match &self.request.sides {
            Some(sides) => self.statuses_at(&sides.losing),
            None => ids
                .iter()
                .filter_map(|id| self.cluster.own_status(id))
                .collect(),
        }
    }

    fn unsupported(&self) -> Option<Unmet> {
        let sides = self.request.sides.as_ref();
        let merging = sides.map_or_else(Vec::new, |sides| self.statuses_at(&sides.losing));
        Some(self.fails(self.cluster.unsupported_with(merging)?.to_string()))
    }

    fn other_restart(&self) -> Option<Unmet> {
        use OperationKind::{CleanRestart, RollingRestart, TakeOver};
        let Some(other) = self.cluster.procedure_under_way(self.cluster.picture_ms()) else {
            return self.restart_of_other_side();
        };
        let is_held = || {
            self.statuses_of(&self.request.nodes)
                .iter()
                .any(|own| own.node.procedure.is_some())
        };
        let collides =
            matches!(self.request.kind, CleanRestart | RollingRestart | TakeOver) || is_held();
        (collides && self.request.procedure.as_ref() != Some(&other.procedure.id)).then(|| {
            self.fails(format!(
                "a {} is under way. Wait until it is done, or take it over: `ringmaster restart --finish --yes` \
                 continues it, `ringmaster restart --abort --yes` aborts it",
                other.sentence(&TimeFormat::Script)
            ))
        })
    }

    /// No console can take that over during a split brain.
    fn restart_of_other_side(&self) -> Option<Unmet> {
        let merging = self.statuses_at(&self.request.sides.as_ref()?.losing);
        let held = merging.iter().find(|own| own.node.procedure.is_some())?;
        let id = &held.node.id;
        Some(self.fails(format!(
            "{id} takes part in a restart; wait until that is done, or its lease has expired"
        )))
    }

    fn no_ring(&self) -> Option<Unmet> {
        if self
            .cluster
            .statuses()
            .any(|own| ClusterId::new(&own.cluster.cluster_id).is_ok())
        {
            return None;
        }
        Some(self.fails(match self.cluster.roster().first() {
            Some((_, Err(why))) => format!("no member answers: {why}"),
            _ => self.cluster.no_cluster_message(),
        }))
    }

    fn beyond_tunnel(&self) -> Option<Unmet> {
        let (nodes, beyond) = (&self.request.nodes, self.cluster.beyond_tunnel());
        (!nodes.is_empty() && nodes.iter().all(|id| beyond.contains(&id)))
            .then(|| self.no_endpoint(nodes))
    }

    fn without_endpoint(&self) -> Option<Unmet> {
        let nodes = self.cluster.without_endpoint(&self.request.nodes);
        (!nodes.is_empty()).then(|| self.no_endpoint(&nodes))
    }

    fn no_endpoint(&self, nodes: &[NodeId]) -> Unmet {
        let names = format::names(nodes);
        self.fails(format!(
            "this console uses a proxy or a forwarded port, and no endpoint leads to {names}"
        ))
    }

    fn silent(&self) -> Option<Unmet> {
        let mut nodes = self.scope();
        nodes.retain(|id| self.cluster.own_status(id).is_none());
        let why = |id| {
            self.cluster
                .silence_of(id)
                .map_or("it has not answered recently", |error| &error.message)
        };
        let first = nodes.first()?;
        let why = if matches!(
            self.request.kind,
            OperationKind::CleanRestart | OperationKind::TakeOver
        ) {
            let missing: Vec<String> = nodes
                .iter()
                .map(|id| format!("{id} ({})", why(id)))
                .collect();
            format!(
                "a clean restart needs every running member, because a missing one would restore the old gossip state: no answer from {}",
                missing.join(", ")
            )
        } else {
            format!("{first} must answer first: {}", why(first))
        };
        Some(Unmet {
            nodes,
            ..self.fails(why)
        })
    }

    fn left_out_but_running(&self) -> Option<Unmet> {
        let mut left_out = self
            .cluster
            .ring_members()
            .filter(|id| !self.request.nodes.contains(id));
        left_out.find_map(|id| {
            let why = if self.cluster.own_status(id).is_some() {
                "it answers, and would spread the old gossip state"
            } else if self.cluster.is_reached_by_members(id) {
                "the other members reach it, so it would spread the old gossip state. Let this console reach it, or stop it"
            } else {
                return None;
            };
            Some(self.fails(format!("cannot leave out {id}: {why}")))
        })
    }

    /// A member that the others consider dead may still run and answer this console. It would continue with its old ring.
    fn cut_off(&self) -> Option<Unmet> {
        let id = self.request.nodes.first()?;
        let own = self
            .cluster
            .own_status(id)
            .filter(|own| takes_part(own.node.lifecycle))?;
        let mut lists = self
            .cluster
            .member_lists()
            .filter(|list| list.current_node != *id);
        // if all others reach it, the plan of the ring change refuses to remove it
        lists.any(|list| !list.cluster_members.get(id).is_some_and(|m| m.status.is_reachable())).then(|| {
            self.fails(format!(
                "{id} runs at {} and answers this console: only the path to the other nodes is cut. Open it, or \
                 stop the node first",
                own.node.address
            ))
        })
    }

    fn considered_alive(&self) -> Option<Unmet> {
        let id = self.request.nodes.first()?;
        self.cluster
            .gossip_status(id)
            .is_some_and(MemberStatus::is_reachable)
            .then(|| {
                self.passes(format!(
                    "the members consider {id} alive; if it has ended, wait until they mark it dead"
                ))
            })
    }

    fn receiver_has_ended(&self) -> Option<Unmet> {
        let has_ended =
            |id: &&NodeId| self.request.receivers.contains(id) && self.cluster.is_silent_to_all(id);
        let id = self.cluster.ring_members().find(has_ended)?;
        Some(self.fails(format!("{id} would take over partitions, but answers neither this console nor the other members")))
    }

    fn not_serving(&self, is_in_the_state: fn(&StatusResponse) -> bool) -> Option<Unmet> {
        let own = self
            .statuses_of(&self.scope())
            .into_iter()
            .find(|own| is_in_the_state(own))?;
        let why = format!("{} is not serving but {}", own.node.id, describe_state(own));
        Some(Unmet {
            is_passing: is_progressing(own),
            ..self.fails_for(own, why)
        })
    }

    fn not_seen_alive(&self) -> Option<Unmet> {
        let members = self.scope();
        let not_alive = |list: &MembersResponse| {
            let viewer = &list.current_node;
            members
                .iter()
                .find_map(|id| match list.cluster_members.get(id) {
                    Some(m) if m.status == MemberStatus::Alive => None,
                    Some(m) => Some(format!("{viewer} sees {id} as {}", m.status.as_str())),
                    None => Some(format!("{viewer} does not list {id}")),
                })
        };
        Some(self.fails(self.cluster.member_lists().find_map(not_alive)?))
    }

    /// If such a node kept running, it would spread the old gossip state to the restarted members.
    fn outsiders(&self) -> Option<Unmet> {
        let members: BTreeSet<&NodeId> = self.cluster.ring_members().collect();
        let listed = self
            .cluster
            .member_lists()
            .flat_map(|list| &list.cluster_members);
        let outside =
            listed.filter(|(id, member)| member.status.is_reachable() && !members.contains(id));
        let outside: BTreeMap<&NodeId, Lifecycle> =
            outside.map(|(id, member)| (id, member.lifecycle)).collect();
        let describe = |(id, lifecycle): (&&NodeId, &Lifecycle)| match lifecycle {
            Lifecycle::Candidate => {
                format!("{id} is a candidate: stop it first, or add it to the ring")
            }
            Lifecycle::Joining => {
                format!("{id} is joining: stop it first, or wait until it serves")
            }
            other => format!(
                "{id} is {} and not in the ring: stop it first",
                other.as_str()
            ),
        };
        let each = outside
            .iter()
            .map(describe)
            .reduce(|all, next| format!("{all}; {next}"))?;
        let why = format!(
            "a clean restart needs every node down at the same time, but can only stop members of the ring: {each}"
        );
        Some(Unmet {
            nodes: outside.into_keys().cloned().collect(),
            ..self.fails(why)
        })
    }

    /// So a new rule of the doctor holds up restarts, too, if it fails one of [`BEFORE_A_RESTART`].
    fn grave_finding(&self) -> Option<Unmet> {
        let mut found = findings(self.cluster).into_iter();
        // nodes may need a restart to take writes again, with another limit for their disks
        let finding = found.find(|finding| {
            finding.code != Code::WriteQuorumLost
                && finding
                    .check()
                    .is_some_and(|check| BEFORE_A_RESTART.contains(&check))
        })?;
        Some(self.fails(finding.title))
    }

    /// A procedure would wait for such a node. The operator may restart it alone.
    fn stuck(&self) -> Option<Unmet> {
        let scope = self.scope();
        let own = self
            .statuses_of(&scope)
            .into_iter()
            .find(|own| own.storage.stuck)?;
        let id = &own.node.id;
        Some(self.fails(format!(
            "the disk of {id} is stuck; repair it first, or run `ringmaster restart {id}`"
        )))
    }

    /// A rolling restart waits for pending hints, but not for space on a disk.
    fn hints_without_room(&self) -> Option<Unmet> {
        let (from, to, count) = pending_hints(self.cluster.statuses())
            .find(|(_, to, _)| self.cluster.is_read_only(to))?;
        let hints = format::plural(count as usize, "hint");
        Some(self.fails(format!(
            "{to} is read-only and cannot take the {hints} that {from} has for it; free space on its disk first"
        )))
    }

    fn no_quorum(&self) -> Option<Unmet> {
        let (why, is_own) = match &self.request.sides {
            Some(sides) => {
                // an empty member has nothing to push, and needs no ring change to return
                let is_empty_member = |own: &&StatusResponse| {
                    !has_records(own) && self.cluster.ring_members().any(|id| *id == own.node.id)
                };
                if self.statuses_at(&sides.losing).iter().all(is_empty_member) {
                    return None;
                }
                let kept = self.remaining(sides);
                if kept
                    .iter()
                    .any(|own| own.replication.quorum_available && takes_part(own.node.lifecycle))
                {
                    return None;
                }
                let why = "the cluster that remains has no quorum, so it cannot take the data of the others";
                (why, !self.cluster.is_foreign(kept.first()?))
            }
            None if self.cluster.partition_counts()?.unavailable == 0 => return None,
            None => ("some partitions have no quorum", true),
        };
        let available = self.cluster.available();
        let missing = self
            .cluster
            .ring_members()
            .filter(|id| is_own && !available.contains(*id) && !self.cluster.is_displaced(id));
        let nodes: Vec<NodeId> = missing.cloned().collect();
        let start = (!nodes.is_empty()).then(|| format!("; it lacks {}", format::names(&nodes)));
        Some(Unmet {
            nodes,
            ..self.fails(format!("{why}{}", start.unwrap_or_default()))
        })
    }

    fn no_quorum_without(&self, node: &NodeId) -> Option<Unmet> {
        let reach = self.cluster.reach()?;
        let others = self
            .cluster
            .ring_members()
            .filter(|id| *id != node)
            .cloned()
            .collect();
        let counts = partition_counts(reach.topology(), &others);
        let lost = reach.effect_of_stop(std::slice::from_ref(node)).lost;
        let (affected, effect) = if counts.unavailable > 0 {
            (
                counts.unavailable,
                "have no quorum; use a clean restart, or add nodes first".to_owned(),
            )
        } else if lost.all > 0 {
            (
                lost.all,
                "have no quorum, because some nodes do not reach each other".to_owned(),
            )
        } else if lost.writes > 0 {
            let full = self.cluster.statuses().filter(|own| own.storage.read_only);
            let full: Vec<_> = full.map(|own| &own.node.id).collect();
            let (cure, full) = (self.cluster.cure_of_disks(&full), format::names(&full));
            (
                lost.writes,
                format!("take no writes, because {full} cannot write either; {cure} first"),
            )
        } else {
            return None;
        };
        Some(self.fails(format!(
            "without {node}, {affected} of {} partitions would {effect}",
            counts.total
        )))
    }

    fn loses_quorum(&self) -> Option<Unmet> {
        let (cluster, nodes) = (self.cluster, &self.request.nodes);
        // the ring of another cluster is not known, only how many members its node misses
        if self.request.at.is_some() {
            let own = *self.statuses_of(nodes).first()?;
            let (alive, all) = (own.replication.alive_nodes, own.replication.total_nodes);
            return (alive < all && all > MEMBERS_WITHOUT_REDUNDANCY_MAX).then(|| {
                let id = &own.node.id;
                self.fails(format!(
                    "the cluster of {id} lacks a member, so its restart may cost a quorum"
                ))
            });
        }
        let reach = cluster
            .reach()
            .filter(|_| cluster.ring_members().count() > MEMBERS_WITHOUT_REDUNDANCY_MAX)?;
        let effect = describe_loss(reach.effect_of_stop(nodes).lost)?;
        let available = cluster.available();
        let missing = cluster
            .ring_members()
            .filter(|id| !available.contains(*id) && !nodes.contains(id));
        let why = format!("without {}, {effect}", format::names(nodes));
        Some(Unmet {
            nodes: missing.cloned().collect(),
            ..self.fails(why)
        })
    }

    fn no_other_node(&self) -> Option<Unmet> {
        let (cluster, nodes) = (self.cluster, &self.request.nodes);
        let serves = |id| {
            cluster
                .member(id)
                .is_some_and(|m| m.lifecycle == Lifecycle::Serving)
        };
        let one_beyond_serves = cluster
            .beyond_tunnel()
            .into_iter()
            .any(|id| !nodes.contains(id) && serves(id));
        let is_spare = |id| {
            one_beyond_serves || can_spare(cluster.serving_with(id, cluster.picture_ms()), nodes)
        };
        // the only member of a cluster may be drained anyway
        (cluster.ring_members().count() > 1 && !nodes.iter().all(is_spare)).then(|| {
            self.fails(format!(
                "without {}, no node would answer clients",
                format::names(nodes)
            ))
        })
    }

    fn namesake(&self) -> Option<Unmet> {
        let kept = self.remaining(self.request.sides.as_ref()?);
        let members = self
            .cluster
            .members
            .as_ref()
            .filter(|_| kept.iter().all(|own| !self.cluster.is_foreign(own)))?;
        self.statuses_of(&[]).into_iter().filter(|own| self.cluster.is_foreign(own)).find_map(|own| {
            let id = &own.node.id;
            let twin = members.value.cluster_members.get(id).filter(|twin| twin.status.is_reachable())?;
            Some(if same_address(&twin.address, &own.node.address) {
                self.passes(format!("the remaining cluster has not marked its member {id} dead yet, which takes some seconds"))
            } else {
                self.fails(format!(
                    "{id} is also the ID of a live member of the remaining cluster, at {}; save the keys of the other \
                     with `ringmaster --endpoint {} backup DIR`, stop it, and restore them into the remaining cluster",
                    twin.address, own.node.address
                ))
            })
        })
    }

    fn cannot_start(&self) -> Option<Unmet> {
        let mut own = self.statuses_of(&self.request.nodes).into_iter();
        own.find_map(|own| {
            // the end of a standby needs a new process only for changed settings
            let restarts = self.request.kind != OperationKind::Start || has_changed_settings(own);
            let at = &own.node.address;
            let of_start = self.cluster.refused_starts.get(at);
            let why = of_start
                .filter(|_| self.request.kind == OperationKind::Start)
                .or(self.cluster.refused_restarts.get(at).filter(|_| restarts))?;
            Some(self.fails_for(own, why.clone()))
        })
    }

    fn moves(&self) -> Option<Unmet> {
        let own = self
            .statuses_of(&self.request.nodes)
            .into_iter()
            .find(|own| has_new_port(own))?;
        Some(self.fails_for(
            own,
            format!(
                "{} has to restart alone, because its address would change",
                own.node.id
            ),
        ))
    }

    fn leaves_forwarded_port(&self) -> Option<Unmet> {
        let is_renewal = |own: &StatusResponse| {
            self.request.kind == OperationKind::Standby && own.node.lifecycle == Lifecycle::Standby
        };
        let own = self.statuses_of(&self.request.nodes).into_iter();
        own.filter(|own| has_new_port(own) && !is_renewal(own)).find_map(|own| {
            let (id, new) = (&own.node.id, self.cluster.unreached_moves.get(&own.node.address)?);
            Some(self.fails(format!(
                "{id} would move away from the port that is forwarded to this console; run the console where it reaches {new}"
            )))
        })
    }
}

fn has_new_port(status: &StatusResponse) -> bool {
    let file = status.node.config_file.as_ref();
    file.is_some_and(|file| file.changed.iter().any(|key| key == "port"))
}

/// Whether the config file of a node differs from its running settings, or cannot be read.
pub fn has_changed_settings(status: &StatusResponse) -> bool {
    let file = status.node.config_file.as_ref();
    file.is_some_and(|file| file.error.is_some() || !file.changed.is_empty())
}

/// The node that has hints, the node that they are for, and their number.
pub fn pending_hints<'a>(
    statuses: impl Iterator<Item = &'a StatusResponse>,
) -> impl Iterator<Item = (&'a NodeId, &'a NodeId, u64)> {
    statuses.flat_map(|status| {
        let pending = status.storage.hints_owed.iter().filter(|(_, n)| **n > 0);
        pending.map(|(to, n)| (&status.node.id, to, *n))
    })
}

/// `None` if nothing is lost.
pub fn describe_loss(lost: LostQuorums) -> Option<String> {
    let partitions = |count: u16| format::plural(count.into(), "partition");
    match lost {
        LostQuorums { all: 0, writes: 0 } => None,
        LostQuorums { all: 0, writes } => Some(format!(
            "{} would take no writes, because other nodes cannot write either",
            partitions(writes)
        )),
        LostQuorums { all, .. } => Some(format!(
            "{} would lose their quorum: reads and writes of their keys are refused",
            partitions(all)
        )),
    }
}
