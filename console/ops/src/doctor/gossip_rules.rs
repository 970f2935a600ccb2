//! Gossip: blocked UDP, nodes that respond late, unreachable seeds.

use std::collections::BTreeSet;

use jiff::Timestamp;
use ringmaster_shared::{
    api::health::GossipHealth,
    event::{EventCode, Severity},
    id::NodeId,
    settings::SEEDS,
};

use super::{
    case::{Case, names_of},
    code::Code,
    commands::port_of,
    finding::Finding,
    trouble_rules::out_of_reach,
};
use crate::{
    cluster::{CutPath, same_address},
    format,
};

/// Health score that is worth a finding; one missed answer is not.
const SCORE_BAD: u32 = 3;
/// Lines of evidence in one finding.
const NAMED_MAX: usize = 6;

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    // the finding about a node that is out of reach asks to open its port already
    let blocked = without_udp(case).filter(|(id, _)| out_of_reach(case, id).is_none());
    found.extend(blocked.map(|(id, since)| own_udp_blocked(case, id).since(since)));
    found.extend(udp_blocked(case));
    found.extend(local_health(case));
    found.extend(seeds(case));
    found
}

/// The gossip health that the answering nodes report.
fn gossip_health<'a>(case: &Case<'a>) -> impl Iterator<Item = (&'a NodeId, &'a GossipHealth)> {
    let nodes = case.answering();
    nodes.filter_map(|(id, status)| Some((id, status.gossip.as_ref()?)))
}

/// Nodes that report that no other node answers them over UDP.
fn without_udp<'a>(case: &Case<'a>) -> impl Iterator<Item = (&'a NodeId, Timestamp)> {
    gossip_health(case).filter_map(|(id, gossip)| Some((id, gossip.own_udp_blocked_since?)))
}

fn own_udp_blocked(case: &Case, id: &NodeId) -> Finding {
    let port = port_of(case.address_of(id));
    let title = format!("UDP of {id} is blocked: no node answers it over UDP");
    Finding::warning(Code::OwnUdpBlocked, title)
        .explain(
            "TCP works, so it stays a member, keeps its data and receives gossip once a second. \
             But it detects failures late, and others detect its own late. The cause is near this \
             node: no other node answers its UDP packets.",
        )
        .evidence([format!("{id} gets answers over TCP, but none over UDP")])
        .step(case.on_machine(id, ", check that ringd listens, and what filters UDP:"))
        .shell(format!("ss -lun 'sport = :{port}'"))
        .shell("sudo nft list ruleset || sudo iptables -nvL")
        .advise(format!(
            "Allow UDP from and to port {port}, there and in the firewalls between the nodes."
        ))
}

/// Pairs of nodes, without those that [`own_udp_blocked`] covers.
fn udp_blocked(case: &Case) -> Option<Finding> {
    let mut pairs: BTreeSet<(&NodeId, &NodeId)> = BTreeSet::new();
    for (id, gossip) in gossip_health(case) {
        pairs.extend(gossip.udp_blocked.iter().map(|to| (id, to)));
    }
    let observations = case.cluster.observations.iter();
    for observer in observations.flat_map(|o| &o.value.observers) {
        let blocked = observer.views.iter().filter(|(_, v)| v.udp_blocked);
        pairs.extend(blocked.map(|(to, _)| (&observer.node_id, to)));
    }
    let covered: Vec<&NodeId> = without_udp(case).map(|(id, _)| id).collect();
    pairs.retain(|&(by, to)| {
        let is_cut = |cut: &CutPath| cut.from == *by && cut.to == *to;
        !covered.contains(&by) && !covered.contains(&to) && !case.cuts.iter().any(is_cut)
    });
    let (by, to) = pairs.first()?;
    let title = match pairs.len() {
        1 => format!("UDP does not pass between {by} and {to}"),
        _ => "UDP does not pass between some nodes".to_owned(),
    };
    let port = port_of(case.address_of(to));
    let events = case.recent_events(EventCode::UdpBlocked);
    let named = pairs.iter().take(NAMED_MAX);
    let more = pairs.len().saturating_sub(NAMED_MAX);
    let finding = Finding::warning(Code::UdpBlocked, title)
        .explain(
            "TCP does, so they still know each other, but failures are detected late, and false \
             ones more often. Each node needs UDP and TCP on its port, in both directions. Members \
             (2), w shows the affected pairs.",
        )
        .evidence(named.map(|(by, to)| format!("{by} reaches {to} over TCP, not over UDP")))
        .evidence((more > 0).then(|| format!("and {} more", format::plural(more, "pair"))))
        .shell(format!("ss -lun 'sport = :{port}'"))
        .advise(format!(
            "Run this on {to}: ringd must listen. Then allow UDP port {port} in the firewalls \
             between the two."
        ));
    Some(finding.since(events.iter().map(|e| e.time).min()))
}

fn local_health(case: &Case) -> Option<Finding> {
    let mut bad: Vec<(&NodeId, &GossipHealth)> = gossip_health(case)
        .filter(|(id, g)| g.health_score >= SCORE_BAD && !case.cluster.troubles.contains_key(*id))
        .collect();
    bad.sort_by_key(|(_, g)| std::cmp::Reverse(g.health_score));
    let (worst, _) = bad.first()?;
    let title = match bad.len() {
        1 => format!("{worst} answers late or loses packets"),
        _ => format!("{} answer late or lose packets", names_of(&bad)),
    };
    let events = case.recent_events(EventCode::LocalHealth);
    let newest = events.iter().find(|e| e.severity == Severity::Warning);
    let address = case.address_of(worst);
    let target = format!("{address}/gossip/status | jq .gossip_status");
    let finding = Finding::warning(Code::LocalHealth, title)
        .explain(
            "The cause is probably local: a starved CPU, a paused machine, a slow disk, or a \
             network card that drops packets. The node knows this and waits longer before it \
             suspects others. Its clients wait longer, too.",
        )
        .evidence(bad.iter().take(NAMED_MAX).map(|(id, g)| {
            let why = g.health_reasons.first().map_or("", String::as_str);
            format!("{id}: health score {}: {why}", g.health_score)
        }))
        .step(case.on_machine(worst, ":"))
        .shell("top -b -n 1 | head -20")
        .shell("nstat -az UdpRcvbufErrors UdpInErrors")
        .step(case.curl(&["-s"], &target))
        .advise("Take other load off that machine, or move the node to another one.")
        .about(bad.iter().map(|(id, _)| *id));
    Some(finding.since(newest.map(|e| e.time)))
}

/// Unreachable seeds. A seed that is a member has findings of its own, or has returned a moment ago.
fn seeds(case: &Case) -> Option<Finding> {
    let is_member = |address: &str| case.members().any(|m| same_address(&m.address, address));
    let mut lost: Vec<(&str, Vec<&NodeId>)> = Vec::new();
    // its next start uses other seeds
    let has_new_seeds = |id| {
        let file = case
            .answer_of(id)
            .and_then(|own| own.node.config_file.as_ref());
        file.is_some_and(|file| file.changed.iter().any(|key| SEEDS.contains(&key.as_str())))
    };
    for (id, gossip) in gossip_health(case).filter(|(id, _)| !has_new_seeds(id)) {
        for seed in gossip.seeds_unreachable.iter().filter(|s| !is_member(s)) {
            match lost.iter_mut().find(|(address, _)| address == seed) {
                Some((_, by)) => by.push(id),
                None => lost.push((seed, vec![id])),
            }
        }
    }
    let (address, by) = lost.first()?;
    let title = match lost.len() {
        1 => format!("The seed {address} does not answer"),
        n => format!("{n} seeds do not answer"),
    };
    let events = case.recent_events(EventCode::SeedUnreachable);
    let named = lost.iter().take(NAMED_MAX);
    let (nodes, seed) = (format::names(by), case.seed_for(by.first()?));
    let finding = Finding::info(Code::SeedUnreachable, title)
        .explain(
            "The cluster runs without it. But a node that starts with an empty data directory and \
             has only this seed waits for it. Start a node there, or give the nodes other seeds.",
        )
        .evidence(named.map(|(at, by)| format!("{at}: no answer to {}", format::names(by))))
        .step(case.curl_status(address))
        .advise(format!("Or restart {nodes} with --seed-node={seed}."));
    Some(finding.since(events.first().map(|e| e.time)))
}
