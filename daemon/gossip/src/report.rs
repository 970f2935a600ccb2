//! Reports gossip events to operators, with a rate limit.

mod limiter;

use ringd_base::{
    events::{Events, code_name},
    list,
};
use ringmaster_shared::{
    event::{EventCode, Severity},
    id::{ClusterId, NodeId},
    member::MemberStatus,
};
use serde_json::{Value, json};

use super::{HealthReason, HealthSign, HealthView, stats::HealthNews};
use crate::swim::MembershipEvent;
use limiter::Limiter;

/// In a flood, reports the first events one by one and the number of the others.
pub struct Reporter {
    events: Events,
    cluster: ClusterId,
    limiter: Limiter,
}

impl Reporter {
    pub fn new(events: Events, cluster: ClusterId) -> Self {
        Self {
            events,
            cluster,
            limiter: Limiter::default(),
        }
    }

    pub fn report(&mut self, now_ms: u64, event: &MembershipEvent) {
        let line = describe(event, &self.cluster);
        self.emit(now_ms, line);
    }

    /// Reports a change of this node's own health.
    pub fn health(&mut self, now_ms: u64, news: HealthNews, view: &HealthView) {
        self.emit(now_ms, describe_health(news, view));
    }

    /// Reports how many events were suppressed; to be called regularly.
    pub fn report_suppressed(&mut self, now_ms: u64) {
        for suppressed in self.limiter.take_due(now_ms) {
            let (code, severity, count) = (suppressed.code, suppressed.severity, suppressed.count);
            let message = format!(
                "{count} more {} events within a minute were suppressed; see the member list for \
                 the current state",
                code_name(code)
            );
            let details = json!({"not_told": count});
            self.events.emit(code, severity, None, message, details);
        }
    }

    fn emit(&mut self, now_ms: u64, line: Line) {
        if self.limiter.admits(line.code, line.severity, now_ms) {
            self.events.emit(
                line.code,
                line.severity,
                line.subject.as_ref(),
                line.message,
                line.details,
            );
        }
    }
}

struct Line {
    code: EventCode,
    severity: Severity,
    subject: Option<NodeId>,
    message: String,
    details: Value,
}

fn describe(event: &MembershipEvent, cluster: &ClusterId) -> Line {
    use Severity::{Error, Info, Warning};
    let line = |code, severity, subject: Option<&NodeId>, message: String, details| Line {
        code,
        severity,
        subject: subject.cloned(),
        message,
        details,
    };
    match event {
        MembershipEvent::Joined { id, address } => line(
            EventCode::MemberJoined,
            Info,
            Some(id),
            format!("{id} at {address} joined"),
            json!({"address": address}),
        ),
        MembershipEvent::Suspected {
            id,
            by,
            wait_ms,
            least_ms,
        } => line(
            EventCode::MemberSuspected,
            Warning,
            Some(id),
            suspected_text(id, by, *wait_ms, *least_ms),
            json!({"by": by, "wait_ms": wait_ms, "least_ms": least_ms}),
        ),
        MembershipEvent::Dead {
            id,
            accusers,
            silent_ms,
        } => line(
            EventCode::MemberDead,
            Error,
            Some(id),
            format!("{id}: {}", no_answer(accusers, *silent_ms)),
            json!({"no_answer_to": accusers, "silent_ms": silent_ms}),
        ),
        MembershipEvent::Returned { id, was, after_ms } => line(
            EventCode::MemberReturned,
            Info,
            Some(id),
            format!(
                "{id} is back, {} after it was {}",
                seconds(*after_ms),
                past(*was)
            ),
            json!({"was": was, "after_ms": after_ms}),
        ),
        MembershipEvent::Restarted { id, was } => line(
            EventCode::MemberRestarted,
            Info,
            Some(id),
            match was {
                MemberStatus::Alive => {
                    format!("{id} restarted before its absence was detected")
                }
                _ => format!("{id} restarted"),
            },
            json!({"was": was}),
        ),
        MembershipEvent::Stopped { id } => line(
            EventCode::MemberStopped,
            Info,
            Some(id),
            format!("{id} announced its shutdown"),
            Value::Null,
        ),
        MembershipEvent::Left { id } => line(
            EventCode::MemberLeft,
            Info,
            Some(id),
            format!("{id} left the cluster"),
            Value::Null,
        ),
        MembershipEvent::AddressChanged { id, from, to } => line(
            EventCode::MemberAddressChanged,
            Info,
            Some(id),
            format!("{id} moved from {from} to {to}"),
            json!({"from": from, "to": to}),
        ),
        MembershipEvent::SelfRefuted {
            by,
            claimed,
            incarnation,
        } => line(
            EventCode::SelfRefuted,
            Warning,
            None,
            format!(
                "{by} reported this node as {}; refuted. If this repeats, this node is overloaded or \
                 its network loses packets",
                past(*claimed)
            ),
            json!({"by": by, "claimed": claimed, "incarnation": incarnation}),
        ),
        MembershipEvent::UdpBlocked { id, address } => line(
            EventCode::UdpBlocked,
            Warning,
            Some(id),
            format!(
                "{id} answers over TCP but not over UDP; allow UDP to {address} in both directions. \
                 If UDP is allowed, {id} may refuse this node's gossip: look for KEY_MISMATCH and \
                 PROTOCOL_MISMATCH there. Until this is fixed, {id} stays a member, but failures \
                 are detected late, and it gets updates over TCP at best"
            ),
            json!({"address": address}),
        ),
        MembershipEvent::SeedUnreachable {
            address,
            silent_ms,
            error,
        } => line(
            EventCode::SeedUnreachable,
            Warning,
            None,
            seed_text(address, *silent_ms, error.as_deref()),
            json!({"address": address, "silent_ms": silent_ms, "error": error}),
        ),
        MembershipEvent::SeedAnswers { address, after_ms } => line(
            EventCode::SeedAnswers,
            Info,
            None,
            format!(
                "the seed {address} answers again, after {}",
                seconds(*after_ms)
            ),
            json!({"address": address, "after_ms": after_ms}),
        ),
        MembershipEvent::OwnUdpBlocked { address, over_tcp } => line(
            EventCode::UdpBlocked,
            Warning,
            None,
            format!(
                "this node's own UDP is blocked: no member answers over UDP, {over_tcp} in a row \
                 answered only over TCP; allow UDP from and to {address}. If UDP is allowed, \
                 the members may refuse this node's gossip: look for KEY_MISMATCH and \
                 PROTOCOL_MISMATCH there. Until this is fixed, failures are detected late, and \
                 this node gets updates over TCP at best"
            ),
            json!({"address": address, "over_tcp": over_tcp}),
        ),
        MembershipEvent::UdpOpen { id, after_ms } => line(
            EventCode::UdpOpen,
            Info,
            id.as_ref(),
            match id {
                Some(id) => format!("{id} answers over UDP again, after {}", seconds(*after_ms)),
                None => format!("this node's UDP works again, after {}", seconds(*after_ms)),
            },
            json!({"after_ms": after_ms}),
        ),
        MembershipEvent::Foreign { source, theirs } => line(
            EventCode::ForeignMessages,
            Warning,
            None,
            format!(
                "{source} belongs to cluster {theirs}, this node to {cluster}; its messages are \
                 refused. Correct the seeds or addresses, or merge the clusters with `ringmaster adopt`"
            ),
            json!({"source": source.to_string(), "sender": source, "theirs": theirs, "ours": cluster}),
        ),
        MembershipEvent::Superseded {
            address,
            generation,
        } => line(
            EventCode::DuplicateNodeId,
            Error,
            None,
            format!(
                "a later process at {address} uses this node's ID; one of the two stops. Give each \
                 node its own --node-id and --data-dir"
            ),
            json!({"address": address, "generation": generation}),
        ),
    }
}

fn seed_text(address: &str, silent_ms: u64, error: Option<&str>) -> String {
    let why = error.map_or_else(String::new, |e| format!(" ({e})"));
    format!(
        "the seed {address} has not answered for {}{why}; retrying. With this seed alone, this node \
         could not find the cluster after a restart. Start that node, or configure other seeds",
        seconds(silent_ms)
    )
}

fn describe_health(news: HealthNews, view: &HealthView) -> Line {
    let reasons = health_reasons(view);
    match news {
        HealthNews::Bad { score } => Line {
            code: EventCode::LocalHealth,
            severity: Severity::Warning,
            subject: None,
            message: format!(
                "this node answers late or loses packets (health score {score}, 0 is healthy): {}. \
                 It waits longer before it suspects others. Look for a starved CPU, a paused \
                 machine, or a network that drops UDP",
                reasons.first().map_or("unknown reason", String::as_str)
            ),
            details: json!({"score": score, "score_max": view.score_max, "reasons": reasons}),
        },
        HealthNews::Good { after_ms } => Line {
            code: EventCode::LocalHealth,
            severity: Severity::Info,
            subject: None,
            message: format!("this node is healthy again, after {}", seconds(after_ms)),
            details: json!({"score": 0, "after_ms": after_ms}),
        },
    }
}

/// The reasons for this node's health score, as sentences, the most important first.
pub fn health_reasons(view: &HealthView) -> Vec<String> {
    let reason = |r: &HealthReason| {
        let times = match r.times {
            1 => "once".to_owned(),
            n => format!("{n} times"),
        };
        let what = match r.sign {
            HealthSign::MissedAcks => "its probes got no response, not even from helpers",
            HealthSign::RefutedSuspicion => "others suspected it or marked it dead by mistake",
            HealthSign::Stalled => "it was paused: its timers fired late",
        };
        format!("{what} ({times})")
    };
    view.reasons.iter().map(reason).collect()
}

fn suspected_text(id: &NodeId, by: &NodeId, wait_ms: u64, least_ms: u64) -> String {
    let mut wait = format!("at most {}", seconds(wait_ms));
    if least_ms < wait_ms {
        let least = seconds(least_ms);
        wait = format!("{wait} ({least} if others confirm it, or too few are left to do so)");
    }
    if id == by {
        // from a seed's member list, which does not name the accuser
        format!("{id} is suspected and will be marked dead in {wait} unless it responds")
    } else {
        format!(
            "{id} is suspected: no answer to {by}; it will be marked dead in {wait} unless it responds"
        )
    }
}

/// Why a member is suspected or marked dead; `None` for other statuses.
pub fn reason(status: MemberStatus, accusers: &[NodeId], silent_ms: u64) -> Option<String> {
    matches!(status, MemberStatus::Suspected | MemberStatus::Dead)
        .then(|| no_answer(accusers, silent_ms))
}

fn no_answer(accusers: &[NodeId], silent_ms: u64) -> String {
    let whom = list::with_and(accusers, "any node");
    if silent_ms == 0 {
        format!("no answer to {whom}")
    } else {
        format!("no answer to {whom} for {}", seconds(silent_ms))
    }
}

fn past(status: MemberStatus) -> &'static str {
    match status {
        MemberStatus::Left => "gone",
        other => other.as_str(),
    }
}

fn seconds(ms: u64) -> String {
    format!("{}.{} s", ms / 1000, ms % 1000 / 100)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{cluster, id};
    use super::*;

    #[test]
    fn messages_name_nodes_and_durations() {
        let text = |h| describe(&h, &cluster()).message;
        let dead = |accusers: &[&str], silent_ms| MembershipEvent::Dead {
            id: id("node-3"),
            accusers: accusers.iter().map(|a| id(a)).collect(),
            silent_ms,
        };
        assert_eq!(
            text(dead(&["node-1", "node-2"], 5_123)),
            "node-3: no answer to node-1 and node-2 for 5.1 s"
        );
        assert_eq!(
            text(dead(&["a", "b", "c"], 900)),
            "node-3: no answer to a, b and c for 0.9 s"
        );
        assert_eq!(text(dead(&["node-1"], 0)), "node-3: no answer to node-1");
        for (wait_ms, wait) in [
            (4_000, "at most 4.0 s"),
            (
                24_000,
                "at most 24.0 s (4.0 s if others confirm it, or too few are left to do so)",
            ),
        ] {
            let event = |by| MembershipEvent::Suspected {
                id: id("node-3"),
                by: id(by),
                wait_ms,
                least_ms: 4_000,
            };
            assert_eq!(
                text(event("node-1")),
                format!(
                    "node-3 is suspected: no answer to node-1; it will be marked dead in {wait} unless it responds"
                )
            );
            assert_eq!(
                text(event("node-3")),
                format!("node-3 is suspected and will be marked dead in {wait} unless it responds")
            );
        }
        let foreign = text(MembershipEvent::Foreign {
            source: ringmaster_shared::event::ForeignSender {
                node_id: None,
                address: Some("127.0.0.1:9".into()),
            },
            theirs: "other".into(),
        });
        assert!(foreign.contains("other") && foreign.contains(cluster().as_str()));
        let own = text(MembershipEvent::OwnUdpBlocked {
            address: "10.0.0.3:8081".into(),
            over_tcp: 4,
        });
        assert!(own.starts_with("this node's own UDP is blocked: no member answers over UDP, 4 "));
        let one = text(MembershipEvent::UdpBlocked {
            id: id("node-3"),
            address: "10.0.0.3:8081".into(),
        });
        // different keys look the same to this node as a firewall that drops packets
        for message in [own, one] {
            let both = message.contains("KEY_MISMATCH") && message.contains("PROTOCOL_MISMATCH");
            assert!(both && message.contains("allow UDP"), "{message}");
        }
        let open = |id| {
            text(MembershipEvent::UdpOpen {
                id,
                after_ms: 61_200,
            })
        };
        assert_eq!(
            open(Some(id("node-3"))),
            "node-3 answers over UDP again, after 61.2 s"
        );
        assert_eq!(open(None), "this node's UDP works again, after 61.2 s");
    }
}
