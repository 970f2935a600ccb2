//! Partitions with and without a quorum, missing replicas, and the effect of one more stopped node.

use std::collections::BTreeMap;

use ringmaster_client::Client;
use ringmaster_ops::{cluster::Cluster, diagnosis::Diagnosis, format};
use ringmaster_shared::{
    id::NodeId,
    quorum::{PartitionCounts, PartitionHealth, partition_counts, partition_health},
};
use serde::Serialize;

use crate::{
    cli::{
        args::OutputArgs,
        error::{CliError, Result},
        table::{Align, Table},
    },
    exit::{self, Exit},
};

/// What `quorum --output json` prints.
#[derive(Serialize)]
struct QuorumReport {
    epoch: u64,
    partitions: PartitionCounts,
    /// Partitions with a quorum of which too many replicas take no writes.
    read_only: u16,
    /// Partitions with missing replicas.
    short: Vec<ShortPartition>,
    /// By node: partitions that could no longer be read or written if it stopped now.
    would_lose: Vec<WouldLose>,
    /// The same by zone, for all of its nodes together; empty with a single zone.
    zones_would_lose: Vec<ZoneWouldLose>,
}

#[derive(Serialize)]
struct ShortPartition {
    partition: u16,
    health: PartitionHealth,
    missing: Vec<NodeId>,
}

#[derive(Serialize)]
struct WouldLose {
    node_id: NodeId,
    partitions: u16,
}

#[derive(Serialize)]
struct ZoneWouldLose {
    zone: String,
    node_ids: Vec<NodeId>,
    partitions: u16,
}

fn quorum_report(cluster: &Cluster) -> Option<QuorumReport> {
    let topology = cluster.topology.as_ref()?;
    let up = cluster.available();
    let partitions = partition_counts(topology, &up);
    let short = (0..topology.partition_count())
        .filter_map(|p| {
            let health = partition_health(topology, p, &up);
            let missing = || {
                topology
                    .all_replicas(p)
                    .into_iter()
                    .filter(|id| !up.contains(id))
                    .collect()
            };
            (health != PartitionHealth::AllReplicas).then(|| ShortPartition {
                partition: p,
                health,
                missing: missing(),
            })
        })
        .collect();
    let serving = cluster.serving();
    let would_lose = up.iter().map(|id| WouldLose {
        node_id: id.clone(),
        partitions: serving
            .lost_without(topology, std::slice::from_ref(id))
            .partitions(),
    });
    let mut zones: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for member in topology.settled_members() {
        zones
            .entry(&member.zone)
            .or_default()
            .push(member.id.clone());
    }
    if zones.len() == 1 {
        zones.clear();
    }
    let zones_would_lose = zones.into_iter().map(|(zone, node_ids)| ZoneWouldLose {
        zone: zone.to_owned(),
        partitions: serving.lost_without(topology, &node_ids).partitions(),
        node_ids,
    });
    Some(QuorumReport {
        epoch: topology.epoch,
        partitions,
        read_only: serving.read_only_partitions(topology),
        short,
        would_lose: would_lose.collect(),
        zones_would_lose: zones_would_lose.collect(),
    })
}

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let found = Diagnosis::take(client).await?;
    let node = &found.newest.status.node.id;
    let no_ring = || CliError::failed(format!("{node} has no ring yet"));
    let report = quorum_report(&found.cluster).ok_or_else(no_ring)?;
    args.output.print(&report, lines(&report))?;
    let p = report.partitions;
    Ok(exit::ok_if(
        p.total > 0 && p.unavailable == 0 && report.read_only == 0,
    ))
}

fn lines(report: &QuorumReport) -> Vec<String> {
    let p = report.partitions;
    let mut lines = vec![format!(
        "{} partitions: {} with all replicas, {} at quorum, {} without quorum",
        p.total,
        p.all_replicas,
        p.quorum - p.all_replicas,
        p.unavailable
    )];
    if report.read_only > 0 {
        lines.push(format!("  {} partitions take no writes", report.read_only));
    }
    let mut missing: BTreeMap<String, usize> = BTreeMap::new();
    for s in &report.short {
        let names: Vec<&str> = s.missing.iter().map(NodeId::as_str).collect();
        *missing.entry(names.join(", ")).or_default() += 1;
    }
    lines.extend(
        missing
            .iter()
            .map(|(who, n)| format!("  {n} partitions miss {who}")),
    );
    let mut table = Table::new(&[
        ("IF THIS STOPS", Align::Left),
        ("PARTITIONS LOST", Align::Right),
    ]);
    for w in &report.would_lose {
        table.row([w.node_id.to_string(), w.partitions.to_string()]);
    }
    for w in &report.zones_would_lose {
        let nodes: Vec<&NodeId> = w.node_ids.iter().collect();
        let name = format!("zone {} ({})", w.zone, format::names(&nodes));
        table.row([name, w.partitions.to_string()]);
    }
    lines.extend(table.lines());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmaster_ops::fixture::{self, id};

    #[test]
    fn the_report_counts_partitions_that_one_more_stop_would_affect() {
        let healthy = quorum_report(&fixture::healthy().cluster).expect("a report");
        assert!(healthy.short.is_empty());
        assert!(healthy.would_lose.iter().all(|w| w.partitions == 0));

        let report = quorum_report(&fixture::one_dead().cluster).expect("a report");
        let zones = report
            .zones_would_lose
            .iter()
            .map(|w| (w.zone.as_str(), w.partitions));
        assert_eq!(
            zones.collect::<Vec<_>>(),
            [("a", 256), ("b", 256), ("c", 0)]
        );
        assert_eq!(report.partitions.all_replicas, 0);
        assert_eq!(report.short[0].missing, [id("node-3")]);
        assert!(report.would_lose.iter().all(|w| w.partitions == 256));
    }

    /// A read-only replica answers reads only.
    #[test]
    fn the_report_counts_partitions_that_take_no_writes() {
        let mut cluster = fixture::healthy().cluster;
        let node = cluster.nodes.get_mut(&id("node-2")).expect("a node");
        let status = &mut node.status.as_mut().expect("answered").value;
        status.storage.read_only = true;
        let report = quorum_report(&cluster).expect("a report");
        let lost = report.would_lose.iter().map(|w| w.partitions);
        assert_eq!(lost.collect::<Vec<_>>(), [256, 0, 256]);
        assert_eq!(report.read_only, 0);
        let report = quorum_report(&fixture::changes::read_only_node().cluster);
        assert_eq!(report.expect("a report").read_only, 256);
    }
}
