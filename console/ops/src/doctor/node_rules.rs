//! Single nodes: unable to join, down, in standby, unreachable, with a wrong clock.

use ringmaster_shared::{
    api::membership::MemberInfo,
    event::{Event, EventCode, Severity},
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{Case, EVENT_FRESH_MS, Finding, code::Code, storage_rules::blocked_recoveries};
use crate::{cluster::restart::is_progressing, format};

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    wont_join(case, found);
    members(case, found);
    standby(case, found);
    drained(case, found);
    recovering(case, found);
    unanswered(case, found);
    clocks(case, found);
}

/// Problem 2 of the guide.
fn wont_join(case: &Case, found: &mut Vec<Finding>) {
    for (id, node) in case.answering() {
        let Some(status) = node.status.as_ref().map(|s| &s.value) else {
            continue;
        };
        let alone = status.replication.total_nodes <= 1;
        if status.node.lifecycle != Lifecycle::Joining || !alone {
            continue;
        }
        let seed = case.seed_for(id);
        let waiting = status
            .node
            .waiting_for
            .as_deref()
            .unwrap_or("a reachable seed");
        found.push(Finding {
            code: Code::NodeWontJoin,
            // the cluster itself is well
            severity: Severity::Info,
            title: format!("{id} cannot join the cluster"),
            explanation:
                "It keeps trying its seeds, and joins as soon as one of them answers. Until \
                          then it serves no requests. Check the seed's address, or give it another \
                          seed."
                    .to_owned(),
            evidence: vec![
                format!("{id}: joining, total_members 1"),
                format!("waiting for: {}", waiting.trim_end_matches('.')),
            ],
            fix: vec![
                format!("$ curl http://{seed}/gossip/status"),
                "Or stop it (Ctrl+C) and start it with that seed:".to_owned(),
                case.start_command(id),
            ],
            since: Some(status.node.start_time),
        });
    }
}

fn members(case: &Case, found: &mut Vec<Finding>) {
    let Some(members) = &case.cluster.members else {
        return;
    };
    let lost = case.cluster.partition_counts().map_or(0, |c| c.unavailable);
    let quorum = if lost > 0 {
        "quorum is lost"
    } else if found.iter().any(|f| f.code == Code::WriteQuorumLost) {
        "writes are refused"
    } else {
        "quorum holds"
    };
    let all = || members.value.cluster_members.values();
    let down = [
        MemberStatus::Dead,
        MemberStatus::Suspected,
        MemberStatus::Stopped,
    ];
    // the members that are missing from a quorum are named there
    let covered = found.iter().any(|f| f.code == Code::QuorumLost);
    let in_ring = |m: &MemberInfo| {
        let ring = case.cluster.topology.as_ref();
        ring.is_some_and(|ring| ring.contains(&m.node_id))
    };
    for status in down {
        found.extend(
            all()
                .filter(|m| m.status == status && !is_in_standby(case, m))
                .filter(|m| !covered || !in_ring(m))
                .filter(|m| !case.is_unstable(&m.node_id))
                .filter(|m| !case.cuts.iter().any(|cut| cut.to == m.node_id))
                .map(|m| {
                    let knows_ring = case.cluster.topology.is_some();
                    if m.status == MemberStatus::Dead && knows_ring && !in_ring(m) {
                        never_admitted(case, m)
                    } else {
                        gone(case, m, quorum)
                    }
                }),
        );
    }
}

/// Gossip lists such a member as stopped; [`standby`] reports it.
fn is_in_standby(case: &Case, m: &MemberInfo) -> bool {
    let own = case.answer_of(&m.node_id);
    own.is_some_and(|own| own.node.lifecycle == Lifecycle::Standby)
}

/// A dead node that had no place in the ring, and so no data.
fn never_admitted(case: &Case, m: &MemberInfo) -> Finding {
    let id = &m.node_id;
    let mut fix = case.start_advice("On its machine, start it again with any seed:", [id]);
    fix.push("Or do nothing: the members forget it an hour after it ended.".to_owned());
    Finding {
        code: Code::MemberDead,
        severity: Severity::Info,
        title: format!("{id} is dead; it was not in the ring"),
        explanation:
            "It ended before it was admitted, or after it was removed. It holds no data that \
                      others need, and misses no writes."
                .to_owned(),
        evidence: m.reason.iter().map(|r| format!("{id}: {r}")).collect(),
        fix,
        since: Some(m.status_since),
    }
}

fn gone(case: &Case, m: &MemberInfo, quorum: &str) -> Finding {
    let id = &m.node_id;
    let start = || case.start_advice("On its machine, start it again with any seed:", [id]);
    let asked = format!("$ curl http://{}/api/v1/status", m.address);
    let (code, severity, title, explanation, fix) = match m.status {
        MemberStatus::Suspected => (
            Code::MemberSuspected,
            Severity::Warning,
            format!("{id} did not answer a probe; {quorum}"),
            "Other nodes probe it, too. If none reaches it, it is marked dead in a few seconds. A \
             node that is suspected again and again is overloaded, or loses UDP packets.",
            vec!["Wait a few seconds.".to_owned(), asked],
        ),
        MemberStatus::Stopped => (
            Code::MemberStopped,
            Severity::Warning,
            match case.answer_of(id).map(|own| own.node.lifecycle) {
                Some(Lifecycle::Joining) => format!("{id} is starting again; {quorum}"),
                _ => format!("{id} was stopped on purpose; {quorum}"),
            },
            "It announced its shutdown and is expected back. Its partitions have one replica fewer; \
             the writes that it misses are kept as hints.",
            start(),
        ),
        _ => (
            Code::MemberDead,
            Severity::Warning,
            format!("{id} is dead; {quorum}"),
            "No node reached it within the suspicion timeout. No data has moved: its partitions have \
             one replica fewer, and the writes that it misses are kept as hints. Once started, it \
             catches up by itself.",
            start(),
        ),
    };
    let explanation = match case.hung_process(id) {
        Some(pid) => format!(
            "No connection to it is refused, so its machine is unreachable, or its process {pid} \
             exists and hangs: paused, swapping, or waiting for its disk. The writes that it misses \
             are kept as hints."
        ),
        None => explanation.to_owned(),
    };
    let mut fix = fix;
    let is_down = m.status == MemberStatus::Dead && case.advice_if_running(id).is_none();
    if is_down && case.ms_since(m.status_since) > super::LONG_GONE_MS {
        fix.push(
            "Or, if it will not come back, let the others take over its partitions:".to_owned(),
        );
        fix.push(format!("$ ringmaster remove {id}"));
    }
    let heard = format::age(format::between(m.last_seen, case.utc));
    let reason = m.reason.iter().map(|r| format!("{id}: {r}"));
    let hints = case.answering().filter_map(|(_, node)| {
        let storage = &node.status.as_ref()?.value.storage;
        storage.hints_owed.get(id)
    });
    let hints: u64 = hints.sum();
    let pending = (hints > 0).then(|| format!("{} hints pending for it", format::count(hints)));
    Finding {
        code,
        severity,
        title,
        explanation,
        evidence: std::iter::once(format!(
            "{} according to {}, last heard {heard} ago",
            m.status.as_str(),
            case.cluster
                .members
                .as_ref()
                .map_or("the cluster", |k| k.value.current_node.as_str()),
        ))
        .chain(reason)
        .chain(pending)
        .collect(),
        fix,
        since: Some(m.status_since),
    }
}

/// One finding for all nodes in standby, because they share the cause.
fn standby(case: &Case, found: &mut Vec<Finding>) {
    let own = case.answering().filter_map(|(id, node)| {
        let status = &node.status.as_ref()?.value.node;
        (status.lifecycle == Lifecycle::Standby).then_some((id, status))
    });
    let held: Vec<_> = own.collect();
    let Some(since) = held.iter().map(|(_, status)| status.start_time).min() else {
        return;
    };
    let ids: Vec<_> = held.iter().map(|(id, _)| *id).collect();
    let are = if ids.len() == 1 { "is" } else { "are" };
    let waits = held.iter().map(|(id, status)| {
        let why = status.waiting_for.as_deref();
        let why = why.unwrap_or("the order to start").trim_end_matches('.');
        format!("{id} is waiting for: {why}")
    });
    // a restart keeps nodes in standby for seconds; after that, its console may be gone
    let is_outage = take_over_outage(case, found, &ids);
    let severity = if is_outage {
        Severity::Error
    } else if case.ms_since(since) < super::CONVERGENCE_MS {
        Severity::Info
    } else {
        Severity::Warning
    };
    found.push(Finding {
        code: Code::NodeStandby,
        severity,
        title: format!(
            "{} {are} in standby{}",
            format::names(&ids),
            if is_outage {
                ", so reads and writes are refused"
            } else {
                ""
            }
        ),
        explanation:
            "A node in standby serves no requests until it is told to start. When its hold time \
                      expires, it starts by itself with the ring and data on its disk."
                .to_owned(),
        evidence: waits.collect(),
        fix: vec![format!(
            "$ ringmaster start {}",
            ids.iter()
                .map(|id| id.as_str())
                .collect::<Vec<_>>()
                .join(" ")
        )],
        since: Some(since),
    });
}

/// Whether the quorum is lost only because of these members. Then their own finding replaces the general one.
pub(super) fn take_over_outage(case: &Case, found: &mut Vec<Finding>, ids: &[&NodeId]) -> bool {
    let available = case.cluster.available();
    let ring = case.cluster.topology.iter().flat_map(|t| &t.members);
    let mut missing = ring.filter(|m| !available.contains(&m.id));
    let is_outage =
        found.iter().any(|f| f.code == Code::QuorumLost) && missing.all(|m| ids.contains(&&m.id));
    if is_outage {
        found.retain(|f| f.code != Code::QuorumLost);
    }
    is_outage
}

/// Alive for the cluster, but unreachable for this console: behind a firewall, or ended a moment ago.
fn unanswered(case: &Case, found: &mut Vec<Finding>) {
    let Some(members) = &case.cluster.members else {
        return;
    };
    if case.link.state == crate::link::LinkState::Disconnected {
        return;
    }
    for (id, node) in &case.cluster.nodes {
        let alive = members
            .value
            .cluster_members
            .get(id)
            .is_some_and(|m| m.status == MemberStatus::Alive);
        let alive = alive && !case.is_in_cut(id) && !case.is_unstable(id);
        let Some(error) = node.error.as_ref().filter(|_| alive) else {
            continue;
        };
        found.push(Finding {
            code: Code::NodeUnreachable,
            severity: Severity::Warning,
            title: format!("{id} does not answer this console; the members consider it alive"),
            explanation:
                "If it has just ended, they mark it dead within seconds. Otherwise its advertised address may not \
                 work from here, or a firewall blocks this machine."
                    .to_owned(),
            evidence: vec![format!("{}: {}", node.address, error.message)],
            fix: vec![format!("$ curl http://{}/api/v1/status", node.address)],
            since: None,
        });
    }
}

/// The newest event of a code from each reporter, at most [`EVENT_FRESH_MS`] old.
pub(super) fn recent<'a>(case: &Case<'a>, code: EventCode) -> Vec<&'a Event> {
    let mut seen: Vec<&Event> = Vec::new();
    for event in case.cluster.events.iter().rev() {
        let fresh = event.code == code && case.ms_since(event.time) <= EVENT_FRESH_MS;
        if fresh && !seen.iter().any(|e| e.reporter == event.reporter) {
            seen.push(event);
        }
    }
    seen
}

/// Nodes that an operator has drained.
fn drained(case: &Case, found: &mut Vec<Finding>) {
    for (id, node) in case.answering() {
        let Some(status) = node.status.as_ref().map(|s| &s.value) else {
            continue;
        };
        if status.node.lifecycle != Lifecycle::Draining || is_progressing(status) {
            continue;
        }
        let why = status.node.waiting_for.iter();
        found.push(Finding {
            code: Code::NodeDrained,
            severity: Severity::Warning,
            title: format!("{id} is drained: other nodes answer its clients"),
            explanation:
                "It stays so until it is resumed or restarts. It still stores its replicas and takes part \
                          in every quorum."
                    .to_owned(),
            evidence: why.map(|why| format!("{id}: {why}")).collect(),
            fix: vec![format!("$ ringmaster resume {id}")],
            since: None,
        });
    }
}

/// Members that copy back their data, or whose clock is far off.
fn recovering(case: &Case, found: &mut Vec<Finding>) {
    let members = case.cluster.members.as_ref();
    let members = members.into_iter().flat_map(|m| &m.value.cluster_members);
    let recovering = members.filter(|(_, member)| {
        member.status == MemberStatus::Alive && member.lifecycle == Lifecycle::Recovering
    });
    let blocked = blocked_recoveries(case);
    for (id, member) in recovering.filter(|(id, _)| !blocked.contains_key(id)) {
        let own = case.answer_of(id);
        let waits = own.and_then(|own| own.node.waiting_for.as_deref());
        found.push(Finding {
            code: Code::NodeRecovering,
            severity: Severity::Warning,
            title: format!("{id} is recovering and does not count for reads yet"),
            explanation:
                "Its answers count again once it has all its data and the right time. Until then its \
                          partitions have one replica fewer."
                    .to_owned(),
            evidence: waits
                .map(|what| format!("{id} is waiting for: {}", what.trim_end_matches('.')))
                .into_iter()
                .collect(),
            fix: vec!["Wait. It copies its data from the other replicas by itself.".to_owned()],
            since: Some(member.status_since),
        });
    }
}

/// Nodes whose clocks differ from those of the others, whichever this console is connected to.
fn clocks(case: &Case, found: &mut Vec<Finding>) {
    let off = case.cluster.clocks_off(case.now_ms, case.utc);
    let events = recent(case, EventCode::ClockSkew);
    if found.iter().any(|f| f.code == Code::ClockSkew) || (off.is_empty() && events.is_empty()) {
        return;
    }
    let describe = |(id, seconds): (&NodeId, &i64)| {
        let by = format::age(std::time::Duration::from_secs(seconds.unsigned_abs()));
        let way = if *seconds > 0 { "ahead of" } else { "behind" };
        format!("the clock of {id} is {by} {way} the others")
    };
    let mut evidence: Vec<String> = off.iter().map(describe).collect();
    evidence.extend(events.iter().map(|e| e.message.clone()));
    let wrong: Vec<&NodeId> = off.keys().collect();
    let on = wrong.first().map(|id| case.on_machine(id));
    found.push(Finding {
        code: Code::ClockSkew,
        severity: Severity::Warning,
        title: match wrong[..] {
            [] => "The nodes' clocks differ".to_owned(),
            [one] => format!("The clock of {one} is wrong"),
            ref some => format!("The clocks of {} are wrong", format::names(some)),
        },
        explanation:
            "Which of two concurrent writes wins depends on the clocks, so the later one may lose. No write \
                      is dropped."
                .to_owned(),
        evidence,
        fix: on
            .map(|on| format!("{on}:"))
            .into_iter()
            .chain(["$ timedatectl status".to_owned(), "$ chronyc tracking".to_owned()])
            .collect(),
        since: events.first().map(|e| e.time),
    });
}
