//! Nodes that take part but are slow or unstable, or whose process crashes repeatedly.

use std::{collections::BTreeMap, slice};

use ringmaster_shared::{
    event::{Event, EventCode},
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{
    case::Case,
    code::Code,
    containers::Task,
    culprits,
    finding::Finding,
    fix::{Fix, Operation},
};
use crate::{
    cluster::{Answers, Latency, Trouble, state::can_spare},
    format::shell_word,
};

/// So many crashes within this time are reported.
const CRASHES_MIN: usize = 3;
const CRASHES_WITHIN_MS: u64 = 10 * 60 * 1_000;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    found.extend(crashes(case));
    for (id, trouble) in &case.cluster.troubles {
        let finding = match *trouble {
            // the finding about its paths names the cause
            Trouble::CutOff => continue,
            Trouble::Unstable { times } => unstable(case, id, times),
            Trouble::Slow {
                what,
                ms,
                others_ms,
            } => slow(case, id, what, (ms, others_ms)),
        };
        found.push(finding.about([id]));
    }
    found
}

/// Nodes that restarted without having been stopped, by the member that saw this most often.
fn crashes(case: &Case) -> impl Iterator<Item = Finding> {
    let mut seen: BTreeMap<(&NodeId, &NodeId), Vec<&Event>> = BTreeMap::new();
    for event in &case.cluster.events {
        let was_stopped = event.details["was"] == MemberStatus::Stopped.as_str();
        if event.code == EventCode::MemberRestarted
            && !was_stopped
            && case.ms_since(event.time) <= CRASHES_WITHIN_MS
            && let Some(subject) = &event.subject
        {
            seen.entry((subject, &event.reporter))
                .or_default()
                .push(event);
        }
    }
    let mut most: BTreeMap<&NodeId, Vec<&Event>> = BTreeMap::new();
    for ((subject, _), events) in seen {
        let known = most.entry(subject).or_default();
        if events.len() > known.len() {
            *known = events;
        }
    }
    let has_left = |id| {
        let is_there = case
            .cluster
            .gossip_status(id)
            .is_some_and(MemberStatus::is_reachable);
        case.cluster.topology.is_some() && !case.is_in_ring(id) && !is_there
    };
    most.retain(|id, events| events.len() >= CRASHES_MIN && !has_left(id));
    most.into_iter().map(|(id, events)| {
        let (count, reporter) = (events.len(), &events[0].reporter);
        let seen = format!("{count} new processes in the last 10 minutes, according to {reporter}");
        let read_log = match case.process_of(id).and_then(|process| process.unit) {
            Some(unit) => Fix::Shell(format!("journalctl -u {} -n 100", shell_word(&unit))),
            None => case
                .container_command(id, Task::ReadLog)
                .unwrap_or_else(|| Fix::advice("Read the end of its log.")),
        };
        Finding::warning(Code::NodeCrashes, format!("{id} crashes repeatedly"))
            .explain(
                "Its process ends without being stopped, and is started again. The last lines of \
                 its log give the reason. If they do not, the process was killed, probably because \
                 the machine had no memory left.",
            )
            .evidence([seen])
            .steps([case.on_machine(id, ":"), read_log])
            .shell("dmesg | grep -i 'killed process'")
            .advise("Remove that cause, or give the node more memory. The other nodes keep its missed writes.")
            .since(events[0].time)
    })
}

fn unstable(case: &Case, id: &NodeId, times: usize) -> Finding {
    let address = case.address_of(id);
    let mut suspicions = case.events(EventCode::MemberSuspected);
    let suspicion = suspicions.find(|e| e.subject.as_ref() == Some(id));
    let error = case.cluster.error_of(id);
    // always the same for one node: the selection finds it by its title
    let title = format!("{id} is unstable: it comes and goes");
    let finding = Finding::warning(Code::NodeUnstable, title)
        .evidence([format!("suspected {times} times in the last minute")])
        .evidence(suspicion.map(|e| format!("{}: {}", e.reporter, e.message)))
        .evidence(error.map(|e| format!("this console: {address}: {}", e.message)));
    match out_of_reach(case, id) {
        Some(observed) => finding
            .explain(format!(
                "No other node reaches {address}. {observed} Probably a firewall blocks its port, \
                 or it advertises an address that works only on its own machine."
            ))
            .advise(format!(
                "Open {address} for UDP and TCP, or correct --advertise. On another node:"
            ))
            .step(case.curl_status(address)),
        None => finding
            .explain(
                "It answers, then falls silent, and answers again. Probably it is paused now and \
                 then: a starved CPU, a machine that is migrated, or a network that loses packets.",
            )
            .step(case.on_machine(id, ":"))
            .shell("top -b -n 1 | head -20")
            .steps(drain_advice(case, id)),
    }
}

/// Lets the other nodes answer its clients, unless there are none, or they do so already.
fn drain_advice(case: &Case, id: &NodeId) -> Vec<Fix> {
    let own = case.answer_of(id);
    let is_serving = own.is_none_or(|own| own.node.lifecycle == Lifecycle::Serving);
    let serving = case.cluster.serving_with(id, case.now_ms);
    if !is_serving || !can_spare(serving, slice::from_ref(id)) {
        return Vec::new();
    }
    vec![
        Fix::advice("Until it recovers, let the other nodes answer its clients:"),
        case.run(Operation::Drain(id.clone())),
    ]
}

/// Set if the other nodes suspect `id` because nothing that they send reaches it.
pub(super) fn out_of_reach(case: &Case, id: &NodeId) -> Option<&'static str> {
    if !case.is_unstable(id) {
        return None;
    }
    match case.cluster.nodes.get(id)?.answers() {
        Answers::InTime => {
            Some("It answers this console in time, and its own messages reach them.")
        }
        Answers::Never => {
            Some("Its own messages reach them, but this console does not reach it, either.")
        }
        Answers::Sometimes => None,
    }
}

fn slow(case: &Case, id: &NodeId, what: Latency, (ms, others_ms): (u64, u64)) -> Finding {
    let others = match others_ms {
        0 => "less than 1 ms".to_owned(),
        ms => format!("{ms} ms"),
    };
    let last = case.cluster.last_status(id);
    let evidence = match what {
        Latency::Requests => format!(
            "99 of 100 client requests through {id} take up to {ms} ms, through the others {others}"
        ),
        Latency::Peers => {
            format!("{id} answers the other nodes after {ms} ms, the others after {others}")
        }
        Latency::Pauses => {
            let pauses = last.and_then(|status| status.node.pauses);
            let times = pauses.map_or(0, |pauses| pauses.count);
            format!(
                "the process of {id} was paused {times} times in the last 10 s, for {ms} ms or more each"
            )
        }
        Latency::Console => {
            format!("{id} answers this console after {ms} ms, the others after {others}")
        }
    };
    let pid = last.map(|status| status.node.pid);
    let top = pid.map(|pid| Fix::Shell(format!("top -b -n 1 -p {pid}")));
    let title = format!("{id} is much slower than the other nodes");
    Finding::warning(Code::NodeSlow, title)
        .explain(
            "It is alive and answers, but late. Clients that use it wait, and so do requests that \
             need its replica.",
        )
        .evidence([evidence])
        .evidence(culprits::of_slow_requests(case, &[id]))
        .step(case.on_machine(id, ", look at CPU, memory and disk:"))
        .steps(case.container_command(id, Task::ShowLoad).or(top))
        .shell("iostat -x 1 3")
        .advise("List the slow requests with their clients and keys:")
        .step(case.run(Operation::ShowLoad))
        .steps(drain_advice(case, id))
}
