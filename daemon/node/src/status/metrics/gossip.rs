//! Metrics of the gossip engine: traffic, refusals, suspicions, queues, probes, members, seeds.

use std::fmt;

use prometheus_client::{metrics::histogram::Histogram, registry::Unit};
use ringmaster_shared::api::membership::GossipStatus;

use super::rows::{
    Rows,
    Samples::{Counters, Gauges},
};

/// Metrics with labels are left out until gossip `runs`.
#[rustfmt::skip]
pub fn encode(rows: &mut Rows, status: &GossipStatus, runs: bool, round_trips: &Histogram) -> fmt::Result {
    let (traffic, counts, queues) = (&status.traffic, &status.counts, &status.queues);
    if runs {
        let way = |way, direction| [("way", way), ("direction", direction)];
        let help = "Gossip sent and received: datagrams, and messages of exchanges over TCP";
        rows.metric("gossip_traffic", help, Some(&Unit::Bytes), &Counters(vec![
            (way("udp", "sent"), traffic.udp_sent_bytes),
            (way("udp", "received"), traffic.udp_received_bytes),
            (way("exchange", "sent"), traffic.exchange_bytes_sent),
            (way("exchange", "received"), traffic.exchange_bytes_received),
        ]))?;
        rows.metric("gossip_packets", "Datagrams of gossip sent and received", None, &Counters(vec![
            (way("udp", "sent"), traffic.udp_sent_packets),
            (way("udp", "received"), traffic.udp_received_packets),
        ]))?;
        let rejected = status.rejected.iter().map(|(reason, n)| ([("reason", reason)], *n));
        rows.metric("gossip_rejected", "Gossip refused, by reason", None, &Counters(rejected.collect()))?;
        let help = "Push/pull exchanges started by this node, by whether both lists were equal";
        rows.metric("gossip_exchanges", help, None, &Counters(vec![
            ([("result", "equal")], traffic.exchanges_equal),
            ([("result", "differing")], traffic.exchanges_differing),
        ]))?;
    }
    rows.metric("gossip_probe_round_trip", "Time from a probe to its answer", Some(&Unit::Seconds), round_trips)?;
    rows.counters(&[
        ("gossip_suspicions_started", "Members that became suspected here", counts.suspicions_started),
        ("gossip_suspicions_refuted", "Suspected members that answered in time", counts.suspicions_refuted),
        ("gossip_suspicions_confirmed", "Times that another member confirmed a suspicion", counts.suspicions_confirmed),
        ("gossip_deaths", "Members marked dead here", counts.deaths),
        ("gossip_self_refuted", "Times that this node refuted a suspicion or death of itself", counts.self_refuted),
    ])?;
    if runs {
        let queue = |name, n: usize| ([("queue", name)], n as u64);
        rows.metric("gossip_queue_depth", "Pending work of the engine, by queue", None, &Gauges(vec![
            queue("rumors", queues.rumors),
            queue("waiting_for_names", queues.waiting_for_names),
            queue("exchanges", queues.exchanges),
            queue("jobs", queues.jobs),
            queue("commands", queues.commands),
            queue("probes", queues.probes),
            queue("relays", queues.relays),
        ]))?;
        let members = |status, n: usize| ([("status", status)], n as u64);
        rows.metric("gossip_members", "Members by status, as this node sees them", None, &Gauges(vec![
            members("alive", status.alive_nodes),
            members("suspected", status.suspected_nodes),
            members("dead", status.dead_nodes),
            members("stopped", status.stopped_nodes),
        ]))?;
    }
    let own_udp_blocked = status.own_udp_blocked_since.is_some().into();
    let reachable = status.seeds.iter().filter(|seed| seed.reachable).count() as u64;
    rows.gauges(&[
        ("gossip_suspicions", "Current suspicions", status.suspicions.len() as u64),
        ("gossip_udp_blocked_members", "Members that answer over TCP, but not over UDP", status.udp_blocked.len() as u64),
        ("gossip_own_udp_blocked", "1 while this node's own UDP is blocked: other nodes answer it over TCP, but not over UDP", own_udp_blocked),
        ("gossip_seeds", "Configured seeds", status.seeds.len() as u64),
        ("gossip_seeds_reachable", "Configured seeds behind which a reachable member is known", reachable),
    ])
}
