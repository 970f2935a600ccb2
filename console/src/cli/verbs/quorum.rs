//! `ringmaster quorum`: which partitions have a quorum, and what one more stopped node would cost.

use std::collections::BTreeMap;

use ringmaster_client::Client;
use ringmaster_ops::{cluster::quorum, collect::diagnosis::Diagnosis, doctor::code::Code, format};
use ringmaster_shared::{id::NodeId, quorum::PartitionCounts};

use crate::{
    cli::{
        args::OutputArgs,
        error::{CliError, Result},
        table::Table,
    },
    exit::{self, Exit},
};

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let found = Diagnosis::take(client).await?;
    let node = &found.newest.status.node.id;
    let no_ring = || CliError::failed(format!("{node} has no ring yet"));
    let report = quorum::report(&found.cluster).ok_or_else(no_ring)?;
    args.output.print(&report, lines(&report))?;
    let p = report.partitions;
    Ok(exit::ok_if(
        p.total > 0 && p.unavailable == 0 && report.read_only == 0 && !is_split(&found),
    ))
}

/// Whether the endpoints belong to several clusters, which may have different values of a key.
pub(super) fn is_split(found: &Diagnosis) -> bool {
    let mut codes = found.findings.iter().map(|finding| finding.code);
    codes.any(|code| matches!(code, Code::SplitBrain | Code::OtherCluster))
}

pub(super) fn availability(counts: PartitionCounts) -> String {
    let (all, without) = (counts.all_replicas, counts.unavailable);
    let at_quorum = counts.quorum - all;
    format!("{all} with all replicas, {at_quorum} at quorum, {without} without quorum")
}

fn lines(report: &quorum::Report) -> Vec<String> {
    let p = report.partitions;
    let mut lines = vec![format!("{} partitions: {}", p.total, availability(p))];
    if report.read_only > 0 {
        lines.push(format!(
            "  {} no writes",
            format::plural_of(
                report.read_only.into(),
                "partition takes",
                "partitions take"
            )
        ));
    }
    let mut missing: BTreeMap<String, usize> = BTreeMap::new();
    for s in &report.short {
        let mut names: Vec<&str> = s.missing.iter().map(NodeId::as_str).collect();
        names.sort_unstable();
        *missing.entry(names.join(", ")).or_default() += 1;
    }
    lines.extend(missing.iter().map(|(who, n)| {
        let miss = format::plural_of(*n, "partition misses", "partitions miss");
        format!("  {miss} {who}")
    }));
    lines.extend(report.cut_off.iter().map(|(id, n)| {
        let partitions = format::plural(usize::from(*n), "partition");
        format!("  {id} reaches no quorum for {partitions}; other nodes serve them")
    }));
    let last = report.would_lose.iter().filter(|w| w.last_copies > 0);
    lines.extend(last.map(|w| {
        let partitions = format::plural(w.last_copies.into(), "partition");
        format!("  {} has the last live copy of {partitions}", w.node_id)
    }));
    let mut rows = Vec::new();
    for w in &report.would_lose {
        rows.push((w.node_id.to_string(), w.partitions));
    }
    for w in &report.zones_would_lose {
        let nodes: Vec<&NodeId> = w.node_ids.iter().collect();
        let name = format!("zone {} ({})", w.zone, format::names(&nodes));
        rows.push((name, w.partitions));
    }
    let table = Table::of(&rows)
        .left("IF THIS STOPS", |(name, _)| name)
        .right("PARTITIONS LOST", |(_, lost)| lost);
    lines.extend(table.lines());
    lines
}
