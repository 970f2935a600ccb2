//! Single nodes: unable to join, down, in standby, unreachable, drained, recovering.

use ringmaster_shared::{
    api::{
        health::{StatusResponse, WaitingCause},
        membership::MemberInfo,
    },
    event::Severity,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{
    access_rules::ADD_THE_TOKEN,
    case::{CONVERGENCE_MS, Case, waiting_line},
    code::Code,
    commands::SET_THE_CLOCK,
    finding::Finding,
    fix::{ANY_ENDPOINT, Fix, Operation},
    quorum_rules,
};
use crate::{
    cluster::{
        FailureCause, LinkState, NodeRecord,
        members::{RETURNS_S, is_unseen, reason_for_status},
        paths::uptime_s,
        restart::is_progressing,
        state_since,
    },
    format,
};

/// A new node needs up to this long to found or join a cluster.
const JOINS_S: i64 = 2;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(
        case.answering()
            .filter_map(|(id, s)| wont_join(case, id, s)),
    );
    found.extend(members_down(case));
    found.extend(standby(case));
    found.extend(case.answering().filter_map(|(id, s)| drained(case, id, s)));
    found.extend(recovering(case));
    if case.link.state != LinkState::Disconnected {
        let beyond = case.cluster.beyond_tunnel();
        let nodes = case
            .cluster
            .nodes
            .iter()
            .filter(|(id, _)| !beyond.contains(id));
        found.extend(nodes.filter_map(|(id, node)| unreachable(case, id, node)));
    }
    found
}

/// Problem 2 of the guide.
fn wont_join(case: &Case, id: &NodeId, status: &StatusResponse) -> Option<Finding> {
    if status.node.lifecycle != Lifecycle::Joining || status.replication.total_nodes > 1 {
        return None;
    }
    // its status is older than its join, or it has just started
    let is_listed = case.cluster.member(id).is_some_and(|member| {
        member.status.is_reachable() && member.generation >= status.node.generation
    });
    let is_viewer = case.cluster.status.iter().any(|s| s.value.node.id == *id);
    let has_joined = is_listed && !is_viewer;
    let grace_s = if case.is_in_ring(id) {
        RETURNS_S
    } else {
        JOINS_S
    };
    if has_joined || uptime_s(status) < grace_s {
        return None;
    }
    let waiting = status.node.waiting_for.as_deref();
    let waiting = waiting.unwrap_or("a reachable seed").trim_end_matches('.');
    let seed = case.known_seed(id);
    // nodes that form a cluster wait for each other
    let severity = if is_viewer || (seed.is_some() && uptime_s(status) >= RETURNS_S) {
        Severity::Warning
    } else {
        Severity::Info
    };
    let of = |title| Finding::new(severity, Code::NodeWontJoin, title).about([id]);
    if let Some(code) = status.node.join_refusal.as_deref() {
        let finding = of(format!("{id} is refused by its seed: {code}"))
            .explain("It keeps asking, and serves no requests until the cause is removed.")
            .evidence([format!("waiting for: {waiting}")])
            .advise(match code {
                "TOO_OLD" => "Upgrade it to the version of the cluster.",
                _ => "Look up the code under Node does not join in the runbook.",
            });
        return Some(finding.since(status.node.start_time));
    }
    if status.node.waiting_cause == Some(WaitingCause::Merging) {
        let finding = of(format!("{id} is merging into another cluster"))
            .explain("It pushes its data there, and then joins. Until then it serves no requests.")
            .evidence([format!("waiting for: {waiting}")])
            .advise("Wait: it continues automatically. If a node holds it up, start that node.");
        return Some(finding.caused_by([id]).since(status.node.start_time));
    }
    let first_steps = match seed.filter(|_| status.cluster.cluster_id.is_empty()) {
        Some(seed) => {
            // the members may know it by an earlier address
            let (node, at) = (id.clone(), status.node.address.clone());
            let is_seed_in_standby = |(_, own): &(&NodeId, &StatusResponse)| {
                own.node.address == seed && own.node.lifecycle == Lifecycle::Standby
            };
            match case.answering().find(is_seed_in_standby) {
                Some((member, _)) => vec![
                    Fix::advice(format!(
                        "If it belongs to this cluster, start {member} first, which admits no node in standby:"
                    )),
                    case.run(Operation::Start(vec![member.clone()])),
                ],
                None => vec![
                    Fix::advice("If it belongs to this cluster, give it a seed that works:"),
                    case.run(Operation::Seed { node, at, seed }),
                ],
            }
        }
        None => match case.known_seed(id) {
            Some(seed) => vec![case.curl(&[], &format!("{seed}/gossip/status"))],
            None => vec![
                Fix::advice("No node of a cluster answers. Start the node at one of its seeds."),
                Fix::advice(
                    "Or, if its cluster runs elsewhere, name one of those nodes as an endpoint, too:",
                ),
                case.run(Operation::Diagnose(vec![
                    case.address_of(id).to_owned(),
                    ANY_ENDPOINT.to_owned(),
                ])),
            ],
        },
    };
    let is_all_empty = case
        .answering()
        .all(|(_, own)| own.cluster.cluster_id.is_empty());
    let found_anew = is_all_empty.then(|| {
        Fix::LastResort(
            "If no node has any data, start one without a seed: it founds a new cluster."
                .to_owned(),
        )
    });
    let finding = of(format!("{id} cannot join the cluster"))
        .explain(
            "It keeps trying its seeds, and joins as soon as one of them answers. Until then it \
             serves no requests.",
        )
        .evidence([format!("{id}: joining, total_members 1")])
        .evidence([format!("waiting for: {waiting}")])
        .steps(first_steps)
        .steps(if is_service(case, id) {
            let advice = "Or name that seed in its settings, and restart its service.";
            vec![Fix::advice(advice)]
        } else if case.container_of(id).is_some() {
            let advice = "Or name that seed in its settings, and create its container again.";
            vec![Fix::advice(advice)]
        } else {
            let advice = "Or stop it (Ctrl+C) and start it with that seed:";
            vec![Fix::advice(advice), case.start_command(id)]
        })
        .steps(found_anew);
    Some(finding.caused_by([id]).since(status.node.start_time))
}

fn members_down(case: &Case) -> Vec<Finding> {
    use MemberStatus::{Dead, Stopped, Suspected};
    let lost = case.cluster.partition_counts().map_or(0, |c| c.unavailable);
    let quorum = if lost > 0 {
        "quorum is lost"
    } else if case.cluster.read_only_partitions() > 0 {
        "writes are refused"
    } else {
        "quorum holds"
    };
    let zones = case.cluster.zones_down();
    let zones_down = zones
        .iter()
        .map(|(zone, ids)| zone_down(case, zone, ids, quorum));
    let mut found: Vec<Finding> = zones_down.collect();
    let is_down_alone =
        |id: &NodeId| zones.iter().all(|(_, ids)| !ids.contains(&id)) && !case.is_cut_off(id);
    for status in [Dead, Suspected, Stopped] {
        let members = case.members().filter(|m| m.status == status);
        for m in members.filter(|m| is_down_alone(&m.node_id)) {
            let is_outside = case.cluster.topology.is_some() && !case.is_in_ring(&m.node_id);
            let finding = if status == Dead && is_outside {
                dead_outside_ring(case, m)
            } else {
                member_down(case, m, quorum)
            };
            let finding = finding.about([&m.node_id]).caused_by([&m.node_id]);
            found.push(finding.since(state_since(m)));
        }
    }
    found
}

/// One cause has stopped all its nodes, and their disks are probably intact. So it offers no removal.
fn zone_down(case: &Case, zone: &str, ids: &[&NodeId], quorum: &str) -> Finding {
    let members = ids.iter().filter_map(|id| case.cluster.member(id));
    let how = "Check its power and network first. If its machines run, start the nodes:";
    Finding::warning(Code::MemberDead, format!("Zone {zone} is down; {quorum}"))
        .explain(format!(
            "Its {} nodes are dead. The writes that they miss are kept as hints, and they catch \
             up when the zone returns.",
            ids.len()
        ))
        .evidence([format!("dead: {}", format::names(ids))])
        .steps(case.start_advice(how, ids.iter().copied()))
        .about(ids.iter().copied())
        .caused_by(ids.iter().copied())
        .since(members.map(|member| member.status_since).max())
}

fn is_service(case: &Case, id: &NodeId) -> bool {
    case.process_of(id).is_some_and(|p| p.unit.is_some())
}

fn start_again(case: &Case, id: &NodeId) -> &'static str {
    if let Some(how) = case.how_to_start_container(id) {
        how
    } else if is_service(case, id) {
        "Start its service:"
    } else {
        "On its machine, start it again with any seed:"
    }
}

/// As the node itself reports it now.
fn lifecycle_of(case: &Case, id: &NodeId) -> Option<Lifecycle> {
    case.answer_of(id).map(|own| own.node.lifecycle)
}

/// Why the members changed its status.
fn reason_line(m: &MemberInfo) -> Option<String> {
    reason_for_status(m).map(|why| format!("{}: {why}", m.node_id))
}

/// A dead node that had no place in the ring, and so no data.
fn dead_outside_ring(case: &Case, m: &MemberInfo) -> Finding {
    let id = &m.node_id;
    let title = format!("{id} is dead; it was not in the ring");
    Finding::info(Code::MemberDead, title)
        .explain(
            "It ended before it was admitted, or after it was removed. It holds no data that \
             others need, and misses no writes.",
        )
        .evidence(reason_line(m))
        .advise("Nothing has to be done: the members forget it an hour after it ended.")
        .step(Fix::LastResort(
            "If it should join, make sure that its process has ended, and start it again."
                .to_owned(),
        ))
        .steps(case.start_advice("", [id]))
}

fn member_down(case: &Case, m: &MemberInfo, quorum: &str) -> Finding {
    let id = &m.node_id;
    let is_starting = lifecycle_of(case, id) == Some(Lifecycle::Joining)
        || case
            .answer_of(id)
            .is_some_and(|own| uptime_s(own) < RETURNS_S);
    let title = |state: &str| match (case.cluster.is_rejoining(id), is_starting) {
        (true, true) => format!("{id} is starting again; {quorum}"),
        (true, false) => format!("{id} runs, but has not rejoined; {quorum}"),
        (false, _) => format!("{id} is {state}; {quorum}"),
    };
    let finding = match m.status {
        MemberStatus::Suspected => {
            let title = format!("{id} did not answer a probe; {quorum}");
            Finding::warning(Code::MemberSuspected, title)
                .explain(
                    "Other nodes probe it, too. If none reaches it, it is marked dead in a few \
                     seconds. A node that is suspected again and again is overloaded, or loses UDP \
                     packets.",
                )
                .advise("Wait a few seconds.")
                .step(case.curl_status(&m.address))
        }
        MemberStatus::Stopped => {
            let title = match lifecycle_of(case, id) {
                Some(Lifecycle::Joining) => format!("{id} is starting again; {quorum}"),
                _ => title("stopped"),
            };
            Finding::warning(Code::MemberStopped, title)
                .explain(
                    "It announced its shutdown, and has not returned; its log has the reason. Its \
                     partitions have one replica fewer; the writes that it misses are kept as \
                     hints.",
                )
                .steps(case.start_advice(start_again(case, id), [id]))
        }
        _ => dead(case, m, title("dead")),
    };
    let (status, age) = (m.status.as_str(), case.age_of(m.status_since));
    let viewer = case.cluster.members.as_ref();
    let viewer = viewer.map_or("the cluster", |known| known.value.current_node.as_str());
    let seen = format!("{status} according to {viewer}, for {age}");
    let seen = (!is_unseen(m)).then_some(seen);
    let hints = case.answering();
    let hints: u64 = hints
        .filter_map(|(_, s)| s.storage.hints_owed.get(id))
        .sum();
    let state = match m.status {
        MemberStatus::Stopped => "It announced its shutdown.".to_owned(),
        _ if is_unseen(m) => format!("It has been {status} for at least {age}."),
        _ => format!("It has been {status} for {age}."),
    };
    let brief = [
        format!("{state} Others keep hints for it."),
        case.how_to_start_container(id)
            .unwrap_or("Start it on its machine, and it will catch up:")
            .to_owned(),
    ];
    let finding = finding.brief(brief.into_iter().filter(|_| case.has_ended(id)));
    let finding = finding.steps(case.way_out([id]));
    finding.evidence(seen).evidence(reason_line(m)).evidence(
        (hints > 0).then(|| format!("{} pending for it", format::plural(hints as usize, "hint"))),
    )
}

fn dead(case: &Case, m: &MemberInfo, title: String) -> Finding {
    let id = &m.node_id;
    let finding = Finding::warning(Code::MemberDead, title)
        .steps(case.start_advice(start_again(case, id), [id]));
    match case.hung_process(id) {
        Some(pid) if case.container_of(id).is_none() => finding.explain(format!(
            "{}, or its process {pid} exists and hangs: paused, swapping, or waiting for its disk. The writes that it \
             misses are kept as hints.",
            if case.cluster.uses_tunnel() {
                "This console has no endpoint for it. It has ended, its machine is unreachable"
            } else {
                "Connections time out, so its machine is unreachable"
            }
        )),
        _ if case.cluster.is_rejoining(id) => finding.explain(
            "Its new process answers this console, but gossip has not found it yet. If that lasts, \
             read its log, and check that UDP and TCP pass between it and the other nodes.",
        ),
        _ if is_unseen(m) => finding.explain(
            "The other nodes have restarted, and it has not returned with them. Its partitions have \
             one replica fewer. Once started, it catches up automatically.",
        ),
        _ => finding.explain(
            "No node reached it within the suspicion timeout. No data has moved: its partitions \
             have one replica fewer, and the writes that it misses are kept as hints. Once \
             started, it catches up automatically.",
        ),
    }
}

/// One finding for all nodes in standby, because they share the cause.
fn standby(case: &Case) -> Option<Finding> {
    let mut nodes: Vec<_> = case.answering().map(|(id, s)| (id, &s.node)).collect();
    nodes.retain(|(_, node)| node.lifecycle == Lifecycle::Standby);
    let since = nodes.iter().map(|(_, node)| node.start_time).min()?;
    let ids: Vec<_> = nodes.iter().map(|(id, _)| *id).collect();
    // a restart keeps nodes in standby for seconds; after that, its console may be gone
    let (severity, effect) = if quorum_rules::is_lost_only_by(case, &ids) {
        (Severity::Error, ", so reads and writes are refused")
    } else if case.ms_since(since) < CONVERGENCE_MS {
        (Severity::Info, "")
    } else {
        (Severity::Warning, "")
    };
    let has_ring = case.cluster.topology.is_some();
    let (members, removed): (Vec<NodeId>, _) = ids
        .iter()
        .copied()
        .cloned()
        .partition(|id| !has_ring || case.is_in_ring(id));
    let are = if ids.len() == 1 { "is" } else { "are" };
    let title = format!("{} {are} in standby{effect}", format::names(&ids));
    let finding = Finding::new(severity, Code::NodeStandby, title)
        .explain(
            "A node in standby serves no requests until it is told to start. When its hold time \
             expires, it starts automatically with the ring and data on its disk.",
        )
        .evidence(nodes.iter().map(|(id, node)| {
            let what = node.waiting_for.as_deref();
            waiting_line(id, what.unwrap_or("the order to start"))
        }))
        .about(ids.iter().copied())
        .caused_by(ids.iter().copied())
        .steps(case.end_standby(members))
        .steps(
            removed.iter().map(|id| {
                Fix::Advice(format!("{id} was removed from the ring: stop its process."))
            }),
        );
    Some(finding.since(since))
}

/// Alive for the cluster, but unreachable for this console: behind a firewall, or ended a moment ago.
fn unreachable(case: &Case, id: &NodeId, node: &NodeRecord) -> Option<Finding> {
    let error = node.error.as_ref()?;
    let is_alive = case.cluster.member(id)?.status == MemberStatus::Alive;
    if !is_alive || case.is_in_cut(id) || case.returned_at(id).is_some() {
        return None;
    }
    let of = |title: String| Finding::warning(Code::NodeUnreachable, title);
    let finding = if error.cause == FailureCause::Token {
        of(format!("{id} refuses the token of this console"))
            .explain(
                "Other nodes accept it, so the tokens files differ. The console can neither \
                 examine this node nor give it orders.",
            )
            .advise(ADD_THE_TOKEN)
    } else if error.cause == FailureCause::Certificate {
        of(format!("This console refuses the certificate of {id}"))
            .explain("The node runs, but clients with the same CA and address refuse it, too.")
            .advise(
                "Give the node a valid certificate for this address (`ringmaster cert create`), or \
                 add its CA to the console's CA file.",
            )
    } else {
        of(format!(
            "{id} does not answer this console; the members consider it alive"
        ))
        .explain(
            "If it has just ended, they mark it dead within seconds. Otherwise its advertised \
                 address may not work from here, or a firewall blocks this machine.",
        )
        .step(case.curl_status(&node.address))
        .advise("If it persists, open its port for this machine, or correct its --advertise.")
    };
    let finding = finding.evidence([format!("{}: {}", node.address, error.message)]);
    Some(finding.about([id]).caused_by([id]))
}

/// A node that an operator has drained.
fn drained(case: &Case, id: &NodeId, status: &StatusResponse) -> Option<Finding> {
    let reason = status.node.waiting_cause;
    if reason == Some(WaitingCause::SecondCluster) {
        return Some(second_cluster(case, id, status));
    }
    let has_departed = matches!(reason, Some(WaitingCause::Left | WaitingCause::NoMember));
    let is_ordered = !is_progressing(status) && !has_departed;
    if status.node.lifecycle != Lifecycle::Draining || !is_ordered {
        return None;
    }
    let why = status.node.waiting_for.as_ref();
    let title = if case.cluster.is_all_drained() {
        format!("{id} is drained, and no node answers its clients")
    } else {
        format!("{id} is drained: other nodes answer its clients")
    };
    let finding = Finding::warning(Code::NodeDrained, title)
        .explain(
            "It stays drained until it is resumed or restarts. It still stores its replicas and takes \
             part in every quorum.",
        )
        .evidence(why.map(|why| format!("{id}: {why}")));
    Some(
        finding
            .about([id])
            .step(case.run(Operation::Resume(id.clone()))),
    )
}

fn second_cluster(case: &Case, id: &NodeId, status: &StatusResponse) -> Finding {
    let both = vec![ANY_ENDPOINT.to_owned(), status.node.address.clone()];
    let title = format!("{id} has founded a second cluster, and refuses keys");
    Finding::error(Code::NodeWontJoin, title)
        .explain("It was started empty and without a seed, while its cluster could not reach it.")
        .evidence(status.node.waiting_for.clone())
        .advise("Name a node of that cluster too, to get the steps that keep the keys of both:")
        .step(case.run(Operation::Diagnose(both)))
        .about([id])
}

/// Members that copy back their data, or whose clock is far off.
fn recovering(case: &Case) -> impl Iterator<Item = Finding> {
    let alive = case.members().filter(|m| m.status == MemberStatus::Alive);
    let recovering = alive.filter(|m| m.lifecycle == Lifecycle::Recovering);
    recovering.map(|member| {
        let id = &member.node_id;
        let waits = case.answer_of(id).and_then(|s| s.node.waiting_for.as_ref());
        let title = format!("{id} is recovering and does not count for reads yet");
        let finding = Finding::warning(Code::NodeRecovering, title)
            .explain(
                "Its answers count again once it has all its data and the right time. Until then \
                 its partitions have one replica fewer.",
            )
            .evidence(waits.map(|what| waiting_line(id, what)))
            .about([id]);
        with_recovery_steps(case, id, finding).since(member.status_since)
    })
}

fn with_recovery_steps(case: &Case, id: &NodeId, finding: Finding) -> Finding {
    let status = case.answer_of(id);
    if status.and_then(|s| s.node.waiting_cause) == Some(WaitingCause::WrongClock) {
        let finding = finding.step(case.on_machine(id, ":"));
        return finding.shell("timedatectl status").advise(SET_THE_CLOCK);
    }
    if case.cluster.is_read_only(id) {
        let cure = format::capitalised(&case.cluster.cure_of_disks(&[id]));
        let free = Fix::StillThere(format!("{cure}; the node then continues automatically."));
        let steps = [case.on_machine(id, ":"), case.disk_command(id), free];
        return finding.steps(steps).waiting_for([id]);
    }
    let mut down = case.unavailable(case.ring_members());
    down.retain(|other| case.advice_if_running(other).is_none());
    let how = "It may need the data of the members that are down; start them:";
    finding
        .advise("Wait. It copies its data from the other replicas automatically.")
        .steps(case.start_or_replace(how, &down))
        .waiting_for(down)
}
