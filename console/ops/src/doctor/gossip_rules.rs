//! Gossip: blocked UDP, nodes that respond late, unreachable seeds.

use jiff::Timestamp;
use ringmaster_shared::{
    api::health::GossipHealth,
    event::{EventCode, Severity},
    id::NodeId,
};

use super::{Case, Finding, code::Code, node_rules::recent, port_of, trouble_rules::out_of_reach};
use crate::{cluster::CutPath, format};

/// Health score that is worth a finding; one missed answer is not.
const SCORE_BAD: u32 = 3;
/// Lines of evidence in one finding.
const NAMED_MAX: usize = 6;

pub(super) fn check(case: &Case, found: &mut Vec<Finding>) {
    own_udp_blocked(case, found);
    udp_blocked(case, found);
    local_health(case, found);
    seeds(case, found);
}

/// The gossip health that the answering nodes report.
fn gossip_health<'a>(case: &Case<'a>) -> Vec<(&'a NodeId, &'a GossipHealth)> {
    case.answering()
        .filter_map(|(id, node)| Some((id, node.status.as_ref()?.value.gossip.as_ref()?)))
        .collect()
}

/// Nodes that report that no other node answers them over UDP.
fn without_udp<'a>(case: &Case<'a>) -> Vec<(&'a NodeId, Timestamp)> {
    gossip_health(case)
        .into_iter()
        .filter_map(|(id, gossip)| Some((id, gossip.own_udp_blocked_since?)))
        .collect()
}

fn own_udp_blocked(case: &Case, found: &mut Vec<Finding>) {
    for (id, since) in without_udp(case) {
        // that finding says to open the port
        if out_of_reach(case, id).is_some() {
            continue;
        }
        let address = case.address_of(id);
        let port = port_of(address);
        found.push(Finding {
            code: Code::OwnUdpBlocked,
            severity: Severity::Warning,
            title: format!("UDP of {id} is blocked: no node answers it over UDP"),
            explanation: "TCP works, so it stays a member, keeps its data and receives gossip once a \
                          second. But it detects failures late, and others detect its own late. The \
                          cause is near this node: no other node answers its UDP packets."
                .to_owned(),
            evidence: vec![format!(
                "{id} gets answers over TCP, but none over UDP"
            )],
            fix: vec![
                format!("On the machine of {id}, check that ringd listens, and what filters UDP:"),
                format!("$ ss -lun 'sport = :{port}'"),
                "$ sudo nft list ruleset || sudo iptables -nvL".to_owned(),
                format!(
                    "Allow UDP from and to port {port}, there and in the firewalls between the nodes."
                ),
            ],
            since: Some(since),
        });
    }
}

/// Pairs of nodes, without those that [`own_udp_blocked`] covers.
fn udp_blocked(case: &Case, found: &mut Vec<Finding>) {
    let mut pairs: Vec<(NodeId, NodeId)> = Vec::new();
    for (id, gossip) in gossip_health(case) {
        pairs.extend(gossip.udp_blocked.iter().map(|to| (id.clone(), to.clone())));
    }
    let observations = case.cluster.observations.as_ref();
    for observer in observations.iter().flat_map(|o| &o.value.observers) {
        let blocked = observer.views.iter().filter(|(_, v)| v.udp_blocked);
        pairs.extend(blocked.map(|(to, _)| (observer.node_id.clone(), to.clone())));
    }
    let covered: Vec<&NodeId> = without_udp(case).into_iter().map(|(id, _)| id).collect();
    pairs.retain(|(by, to)| {
        let is_cut = |cut: &CutPath| cut.from == *by && cut.to == *to;
        !covered.contains(&by) && !covered.contains(&to) && !case.cuts.iter().any(is_cut)
    });
    pairs.sort();
    pairs.dedup();
    let Some((_, to)) = pairs.first() else {
        return;
    };
    let address = case.address_of(to);
    let port = port_of(address);
    let events = recent(case, EventCode::UdpBlocked);
    let more = pairs.len().saturating_sub(NAMED_MAX);
    let mut evidence: Vec<String> = pairs
        .iter()
        .take(NAMED_MAX)
        .map(|(by, to)| format!("{by} reaches {to} over TCP, not over UDP"))
        .collect();
    if more > 0 {
        evidence.push(format!("and {} more", format::plural(more, "pair")));
    }
    found.push(Finding {
        code: Code::UdpBlocked,
        severity: Severity::Warning,
        title: match pairs.as_slice() {
            [(by, to)] => format!("UDP does not pass between {by} and {to}"),
            _ => "UDP does not pass between some nodes".to_owned(),
        },
        explanation: "TCP does, so they still know each other, but failures are detected late, and \
                      false ones more often. Each node needs UDP and TCP on its port, in both \
                      directions. Members (2), w shows the affected pairs."
            .to_owned(),
        evidence,
        fix: vec![
            format!("$ ss -lun 'sport = :{port}'"),
            format!("Run this on {to}: ringd must listen. Then allow UDP port {port} in the firewalls between the two."),
        ],
        since: events.iter().map(|e| e.time).min(),
    });
}

fn local_health(case: &Case, found: &mut Vec<Finding>) {
    let mut bad: Vec<(&NodeId, &GossipHealth)> = gossip_health(case)
        .into_iter()
        .filter(|(id, g)| g.health_score >= SCORE_BAD && !case.cluster.troubles.contains_key(*id))
        .collect();
    bad.sort_by_key(|(_, g)| std::cmp::Reverse(g.health_score));
    let Some((worst, _)) = bad.first() else {
        return;
    };
    let ids: Vec<&NodeId> = bad.iter().map(|(id, _)| *id).collect();
    let evidence = bad.iter().map(|(id, g)| {
        let why = g.health_reasons.first().map_or("", String::as_str);
        format!("{id}: health score {}: {why}", g.health_score)
    });
    let events = recent(case, EventCode::LocalHealth);
    let newest = events.iter().find(|e| e.severity == Severity::Warning);
    let address = case.address_of(worst);
    found.push(Finding {
        code: Code::LocalHealth,
        severity: Severity::Warning,
        title: if let [one] = ids.as_slice() {
            format!("{one} answers late or loses packets")
        } else {
            format!("{} answer late or lose packets", format::names(&ids))
        },
        explanation:
            "The cause is probably local: a starved CPU, a paused machine, a slow disk, or a \
                      network card that drops packets. The node knows this and waits longer before \
                      it suspects others. Its clients wait longer, too."
                .to_owned(),
        evidence: evidence.take(NAMED_MAX).collect(),
        fix: vec![
            format!("On the machine of {worst}:"),
            "$ top -b -n 1 | head -20".to_owned(),
            "$ nstat -az UdpRcvbufErrors UdpInErrors".to_owned(),
            format!("$ curl -s http://{address}/gossip/status | jq .gossip_status"),
        ],
        since: newest.map(|e| e.time),
    });
}

/// Unreachable seeds. A seed that is a member has findings of its own, or has returned a moment ago.
fn seeds(case: &Case, found: &mut Vec<Finding>) {
    let members = case.cluster.members.as_ref();
    let members = || {
        members
            .iter()
            .flat_map(|m| m.value.cluster_members.values())
    };
    let is_member = |address: &str| members().any(|m| m.address == address);
    let mut lost: Vec<(&str, Vec<&NodeId>)> = Vec::new();
    for (id, gossip) in gossip_health(case) {
        for seed in gossip.seeds_unreachable.iter().filter(|s| !is_member(s)) {
            match lost.iter_mut().find(|(address, _)| address == seed) {
                Some((_, by)) => by.push(id),
                None => lost.push((seed, vec![id])),
            }
        }
    }
    let Some((address, by)) = lost.first() else {
        return;
    };
    let events = recent(case, EventCode::SeedUnreachable);
    let evidence = lost
        .iter()
        .take(NAMED_MAX)
        .map(|(address, by)| format!("{address}: no answer to {}", format::names(by)));
    found.push(Finding {
        code: Code::SeedUnreachable,
        severity: Severity::Info,
        title: match lost.len() {
            1 => format!("The seed {address} does not answer"),
            n => format!("{n} seeds do not answer"),
        },
        explanation: "The cluster runs without it. But a node that starts with an empty data directory \
                      and has only this seed waits for it. Start a node there, or give the nodes other \
                      seeds."
            .to_owned(),
        evidence: evidence.collect(),
        fix: vec![
            format!("$ curl http://{address}/api/v1/status"),
            format!(
                "Or restart {} with --seed-node={}.",
                format::names(by),
                by.first().map_or(String::new(), |id| case.seed_for(id))
            ),
        ],
        since: events.first().map(|e| e.time),
    });
}
