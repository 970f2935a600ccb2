//! Nodes that take part but are slow or unstable, or whose process crashes repeatedly.

use std::collections::BTreeMap;

use ringmaster_shared::{
    api::health::StatusResponse,
    event::{Event, EventCode, Severity},
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{Case, Finding, code::Code};
use crate::{
    cluster::{Answers, Latency, Trouble},
    format,
};

/// So many crashes within this time are reported.
const CRASHES_MIN: usize = 3;
const CRASHES_WITHIN_MS: u64 = 10 * 60 * 1_000;

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    found.extend(crashes(case));
    let has_slow_disk = |id: &NodeId| {
        let mut slow = found.iter().filter(|f| f.code == Code::DiskSlow);
        slow.any(|f| f.title.starts_with(&format!("The disk of {id} ")))
    };
    let mut troubles = Vec::from_iter(&case.cluster.troubles);
    troubles.retain(|(id, trouble)| trouble.word() != "slow" || !has_slow_disk(id));
    for (id, trouble) in troubles {
        found.push(match *trouble {
            Trouble::Unstable { times } => unstable(case, id, times),
            Trouble::Slow {
                what,
                ms,
                others_ms,
            } => slow(case, id, what, (ms, others_ms)),
        });
    }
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
    most.retain(|_, events| events.len() >= CRASHES_MIN);
    most.into_iter().map(|(id, events)| Finding {
        code: Code::NodeCrashes,
        severity: Severity::Warning,
        title: format!("{id} crashes repeatedly"),
        explanation: "Its process ends without being stopped, and is started again. The last lines of its log \
                      give the reason. If they do not, the process was killed, probably because the \
                      machine had no memory left."
            .to_owned(),
        evidence: vec![format!(
            "{} new processes in the last 10 minutes, according to {}",
            events.len(),
            events[0].reporter
        )],
        fix: vec![
            format!("{}:", case.on_machine(id)),
            match case.process_of(id).and_then(|process| process.unit) {
                Some(unit) => format!("$ journalctl -u {} -n 100", format::shell_word(&unit)),
                None => "Read the end of its log.".to_owned(),
            },
            "$ dmesg | grep -i 'killed process'".to_owned(),
        ],
        since: Some(events[0].time),
    })
}

fn unstable(case: &Case, id: &NodeId, times: usize) -> Finding {
    let address = case.address_of(id);
    let about = case.cluster.events.iter().rev();
    let mut about = about.filter(|e| e.subject.as_ref() == Some(id));
    let suspicion = about.find(|e| e.code == EventCode::MemberSuspected);
    let node = case.cluster.nodes.get(id);
    let error = node.and_then(|node| node.error.as_ref());
    let mut evidence = vec![format!("suspected {times} times in the last minute")];
    evidence.extend(suspicion.map(|e| format!("{}: {}", e.reporter, e.message)));
    evidence.extend(error.map(|e| format!("this console: {address}: {}", e.message)));
    let (explanation, fix) = if let Some(by) = out_of_reach(case, id) {
        (
            format!(
                "No other node reaches {address}. {by} Probably a firewall blocks its port, or it \
                 advertises an address that works only on its own machine."
            ),
            vec![
                format!("Open {address} for UDP and TCP, or correct --advertise. On another node:"),
                format!("$ curl http://{address}/api/v1/status"),
            ],
        )
    } else {
        (
            "It answers, then falls silent, and answers again. Probably it is paused now and then: a \
             starved CPU, a machine that is migrated, or a network that loses packets."
                .to_owned(),
            [
                format!("{}:", case.on_machine(id)),
                "$ top -b -n 1 | head -20".to_owned(),
            ]
            .into_iter()
            .chain(relieve(case, id))
            .collect(),
        )
    };
    Finding {
        code: Code::NodeUnstable,
        severity: Severity::Warning,
        // always the same for one node: the selection finds it by its title
        title: format!("{id} is unstable: it comes and goes"),
        explanation,
        evidence,
        fix,
        since: None,
    }
}

/// Lets the other nodes answer its clients, unless there are none, or they do so already.
fn relieve(case: &Case, id: &NodeId) -> Vec<String> {
    let is_serving = |own: &StatusResponse| own.node.lifecycle == Lifecycle::Serving;
    let alone = std::slice::from_ref(id);
    let can_spare = crate::snapshot::can_spare(case.cluster.serving_with(id, case.now_ms), alone);
    if !case.answer_of(id).is_none_or(is_serving) || !can_spare {
        return Vec::new();
    }
    vec![
        "Until it is well, let the other nodes answer its clients:".to_owned(),
        format!("$ ringmaster drain {id}"),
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
    let evidence = match what {
        Latency::Requests => format!(
            "99 of 100 client requests through {id} take up to {ms} ms, through the others {others}"
        ),
        Latency::Peers => {
            format!("{id} answers the other nodes after {ms} ms, the others after {others}")
        }
        Latency::Console => {
            format!("{id} answers this console after {ms} ms, the others after {others}")
        }
    };
    let pid = case.cluster.nodes.get(id).and_then(|n| n.status.as_ref());
    let process = pid.map(|s| format!("$ top -b -n 1 -p {}", s.value.node.pid));
    let mut fix = vec![format!(
        "{}, look at CPU, memory and disk:",
        case.on_machine(id)
    )];
    fix.extend(process);
    fix.push("$ iostat -x 1 3".to_owned());
    fix.extend(relieve(case, id));
    Finding {
        code: Code::NodeSlow,
        severity: Severity::Warning,
        title: format!("{id} is much slower than the other nodes"),
        explanation:
            "It is alive and answers, but late. Clients that use it wait, and so do requests \
                      that need its replica."
                .to_owned(),
        evidence: vec![evidence],
        fix,
        since: None,
    }
}
