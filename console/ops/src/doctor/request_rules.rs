//! Client requests that fail at a node, however few, until their cause has ended.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use ringmaster_shared::{
    api::{
        health::{ProblemCode, StatusResponse},
        procedure::ProcedureKind,
    },
    error::ErrorCode,
    event::{Details, Event, EventCode},
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{
    case::{Case, names_of},
    code::Code,
    culprits,
    finding::Finding,
    fix::Operation,
};
use crate::format;

/// The nodes learn at different moments that a cause has ended.
const NOTICED_WITHIN: SignedDuration = SignedDuration::from_secs(2);
/// A request that began before the end of its cause times out after it, with the default `limits.request_timeout`.
const TIMED_OUT_WITHIN: SignedDuration = SignedDuration::from_secs(6);
/// `refused_per_s` covers the ten whole seconds before the current one.
const RATE_COVERS: SignedDuration = SignedDuration::from_secs(11);
/// A node reports its failed requests for so long.
const FAILURES_COVER_MS: u64 = 30_000;
/// A cause that ends so often within [`RELAPSES_WITHIN_MS`] has not ended.
const RELAPSES: usize = 3;
const RELAPSES_WITHIN_MS: u64 = 60_000;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(connections_full(case));
    found.extend(overloaded(case));
    found.extend(failing(case));
    found
}

fn connections_full(case: &Case) -> Option<Finding> {
    let full = case.reporting(ProblemCode::ConnectionsFull);
    let since = full.iter().map(|(_, problem)| problem.since).min()?;
    let holders = full.iter().map(|(_, problem)| problem.message.clone());
    let title = format!("Clients hold all connections of {}", names_of(&full));
    let finding = Finding::warning(Code::ConnectionsFull, title)
        .explain(
            "New clients are refused, and a dashboard gets no live feed. Connected clients, the other nodes, \
             /healthz and this console still work.",
        )
        .brief(holders.clone().take(1).map(|held| held + "."))
        .brief(["Restart the program that leaks them, or raise limits.connections.".to_owned()])
        .evidence(holders)
        .advise("If one program holds most of them, it probably leaks connections: restart it.")
        .advise("Otherwise raise limits.connections, and the limit of open files if the node's log names it.");
    Some(finding.about(full.iter().map(|(id, _)| *id)).since(since))
}

/// A warning while a node refuses requests, and then a note, because an overload may come in bursts.
fn overloaded(case: &Case) -> Option<Finding> {
    let events = case.recent_events(EventCode::Overloaded);
    let newest = events.first()?;
    let nodes: Vec<_> = events.iter().map(|e| &e.reporter).collect();
    let names = format::names(&nodes);
    let lasts = events.iter().any(|event| overload_lasts(case, event));
    let finding = if lasts {
        let title = format!("{names} refused requests: too many at once");
        Finding::warning(Code::Overloaded, title)
    } else {
        Finding::info(
            Code::Overloaded,
            format!("The overload of {names} has ended"),
        )
    };
    let finding = finding
        .explain(
            "Beyond its limit a node refuses requests at once (429 with Retry-After) instead of \
             queueing them. A refused request has no effect. Clients should back off and use all \
             nodes; if this persists, the cluster is too small.",
        )
        .evidence(culprits::of_overload(case, &nodes))
        .evidence(events.iter().map(|e| e.message.clone()))
        .advise("Find the clients and keys that cause the load:")
        .step(case.run(Operation::ShowLoad))
        .about(nodes)
        .since(newest.time);
    if !lasts {
        return Some(finding);
    }
    let finding = finding
        .advise("Compare the nodes' rates and latency on Overview (1): does one get more requests?")
        .advise("If so, spread the clients over all nodes. Otherwise add a node.");
    Some(finding)
}

/// A node logs its overload at most once a minute, so its failures decide about an older event.
fn overload_lasts(case: &Case, event: &Event) -> bool {
    let Some(status) = case.answer_of(&event.reporter) else {
        // it may be too busy to answer
        return case
            .cluster
            .gossip_status(&event.reporter)
            .is_some_and(MemberStatus::is_reachable);
    };
    let failures = Failures::of(case, status);
    let may_be_overload = |code: &Option<ErrorCode>| code.is_none_or(|is| is == ErrorCode::TooBusy);
    case.ms_since(event.time) <= FAILURES_COVER_MS
        || failures.is_some_and(|failures| failures.codes.iter().any(may_be_overload))
}

/// The failed requests of one node.
struct Failures {
    /// `None`: a code of a later release, or an older bundle, which has no codes.
    codes: Vec<Option<ErrorCode>>,
    /// The latest failure was not before this time.
    last: Timestamp,
    summary: String,
}

impl Failures {
    fn of(case: &Case, status: &StatusResponse) -> Option<Self> {
        let Some(failed) = &status.replication.failures else {
            let rate = status.replication.refused_per_s;
            return (rate > 0).then(|| Self {
                codes: vec![None],
                last: case.utc - RATE_COVERS,
                // the node rounds up
                summary: format!("up to {} a second", format::count(rate.into())),
            });
        };
        let parse = |code: &String| serde_json::from_value(code.as_str().into()).ok();
        let counts = failed.by_code.iter();
        let counts = counts.map(|(code, n)| format!("{} {code}", format::count(*n)));
        Some(Self {
            codes: failed.by_code.keys().map(parse).collect(),
            last: failed.last,
            summary: format!(
                "{} in {}, the last {} ago; {} served",
                format::printable(&counts.collect::<Vec<_>>().join(", ")),
                format::age(Duration::from_secs(failed.seconds)),
                case.age_of(failed.last),
                format::count(failed.served),
            ),
        })
    }

    fn ended_with(&self, recovery: Timestamp) -> bool {
        let within = if self.codes.contains(&Some(ErrorCode::DeadlineExceeded)) {
            TIMED_OUT_WITHIN
        } else {
            NOTICED_WITHIN
        };
        // no recovery ends an overload
        self.last.duration_since(recovery) <= within
            && !self.codes.contains(&Some(ErrorCode::TooBusy))
    }
}

/// The codes with which requests fail at this node; see [`Failures::codes`].
pub(super) fn failure_codes(case: &Case, id: &NodeId) -> Vec<Option<ErrorCode>> {
    let failures = case.answer_of(id).and_then(|own| Failures::of(case, own));
    failures.map_or(Vec::new(), |failures| failures.codes)
}

/// Requests that fail, unless their cause has ended.
fn failing(case: &Case) -> Option<Finding> {
    let restart = case.cluster.restart_in_effect(case.now_ms);
    if restart.is_some_and(|r| r.procedure.kind == ProcedureKind::CleanRestart) {
        return None;
    }
    let all = case.answering();
    let all = all.filter_map(|(id, status)| Some((id, Failures::of(case, status)?)));
    let mut failing: Vec<(&NodeId, Failures)> = all.collect();
    failing
        .retain(|(id, failures)| last_recovery(case, id).is_none_or(|at| !failures.ended_with(at)));
    let (first, _) = failing.first()?;
    let mut advice: Vec<&str> = Vec::new();
    let codes = failing.iter().flat_map(|(_, failures)| &failures.codes);
    for line in codes.filter_map(|code| advice_for((*code)?)) {
        if !advice.contains(&line) {
            advice.push(line);
        }
    }
    let nodes: Vec<_> = failing.iter().map(|(id, _)| *id).collect();
    let title = format!("Requests fail at {}", names_of(&failing));
    let finding = Finding::warning(Code::RequestsRefused, title)
        .explain(
            "The node refuses them, or they time out. A refused request had no effect; a write \
             that timed out may have been stored. This finding ends half a minute after the last \
             failure.",
        )
        .evidence(failing.iter().map(|(id, f)| format!("{id}: {}", f.summary)))
        .evidence(culprits::of_overload(case, &nodes))
        .evidence(culprits::of_slow_requests(case, &nodes))
        .about(nodes.iter().copied())
        .waiting_for(nodes);
    let finding = advice.into_iter().fold(finding, Finding::advise);
    let read = Operation::ReadCanary(case.address_of(first).to_owned());
    let advice = "The errors that clients get name the cause; try a read through that node:";
    let finding = finding.advise(advice).step(case.run(read));
    let advice = "List the failed requests with their clients and keys:";
    Some(finding.advise(advice).step(case.run(Operation::ShowLoad)))
}

fn advice_for(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::DeadlineExceeded => {
            "Replicas answer too late: check their disks, the network and its MTU, and \
             limits.request_timeout of that node."
        }
        ErrorCode::QuorumNotMet => {
            "That node reaches too few replicas: start those that are down, and check its network."
        }
        ErrorCode::TooBusy => {
            "That node is at a limit: let clients back off and use all nodes, or add a node."
        }
        ErrorCode::NotServing => {
            "That node did not serve, and found none that does: resume or start one."
        }
        ErrorCode::ReadOnly => "Replicas take no writes: free space on their disks.",
        ErrorCode::Internal | ErrorCode::StorageUnavailable => "Read the log of that node.",
        _ => return None,
    })
}

/// When a cause of failures at the node `id` last ended: a replica or the quorum returned, or a disk had space again.
fn last_recovery(case: &Case, id: &NodeId) -> Option<Timestamp> {
    // the failures are those of this process, so the restarts before it are no relapses
    let started = case.answer_of(id)?.node.start_time;
    let is_fresh = |e: &&Event| e.time >= started && case.ms_since(e.time) <= RELAPSES_WITHIN_MS;
    let events = case.cluster.events.iter().filter(is_fresh);
    let events: Vec<&Event> = events.filter(|e| is_recovery(case, e, id)).collect();
    let relapses = |event: &Event| {
        let same = events.iter().filter(|other| {
            (other.code, &other.reporter, &other.subject)
                == (event.code, &event.reporter, &event.subject)
        });
        same.count() >= RELAPSES
    };
    let flaps = |member: &NodeId| {
        let mut about = events.iter().filter(|e| e.subject.as_ref() == Some(member));
        case.is_unstable(member) || about.any(|event| relapses(event))
    };
    let returned = case.members().filter(|m| {
        m.status == MemberStatus::Alive && case.is_in_ring(&m.node_id) && !flaps(&m.node_id)
    });
    let lasting = events
        .iter()
        .filter(|event| !relapses(event) && !event.subject.as_ref().is_some_and(flaps));
    let times = returned.map(|member| member.status_since);
    times.chain(lasting.map(|event| event.time)).max()
}

fn is_recovery(case: &Case, event: &Event, id: &NodeId) -> bool {
    let is_of_replica = event.subject.as_ref().is_some_and(|id| case.is_in_ring(id));
    match event.code {
        EventCode::QuorumRegained => event.reporter == *id,
        EventCode::RingChanged => true,
        EventCode::DiskWritable
        | EventCode::DiskUnstuck
        | EventCode::MemberRestarted
        | EventCode::MemberReturned => is_of_replica,
        EventCode::LifecycleChanged => {
            let lifecycle = Lifecycle::Serving;
            is_of_replica && Details::of(event) == Some(Details::LifecycleChanged { lifecycle })
        }
        _ => false,
    }
}
