//! `ringmaster status`: the health of the cluster, and the node that knows most about it.

use ringmaster_client::Client;
use ringmaster_ops::{
    collect::diagnosis::Diagnosis,
    doctor::{check, verdict::Verdict},
    format::printable,
};
use ringmaster_shared::{event::Severity, time::TimeFormat};

use super::quorum::{availability, is_split};
use crate::{
    cli::{args::OutputArgs, error::Result},
    exit::{self, Exit},
};

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let found = Diagnosis::take(client).await?;
    let s = &found.newest.status;
    let mut document = serde_json::to_value(s).map_err(anyhow::Error::from)?;
    document["verdict"] = serde_json::json!(found.verdict);
    args.output
        .print(&document, lines(&found, &args.output.times()))?;
    let is_unavailable = found.verdict == Some(Verdict::Unavailable);
    Ok(exit::ok_if(
        s.replication.quorum_available && !is_unavailable && !is_split(&found),
    ))
}

fn lines(found: &Diagnosis, times: &TimeFormat) -> Vec<String> {
    let s = &found.newest.status;
    let counts = found.cluster.partition_counts();
    let p = counts.unwrap_or(s.replication.partitions);
    let (alive, members) = found.cluster.alive_of_all();
    let mut lines = vec![
        format!(
            "node        {} at {}, {}",
            s.node.id,
            s.node.address,
            s.node.lifecycle.as_str()
        ),
        format!(
            "cluster     {}, epoch {}",
            s.cluster.cluster_id, s.cluster.ring_epoch
        ),
        format!("health      {}", health(found)),
        format!("nodes       {alive} of {members} alive"),
        format!("partitions  {}: {}", p.total, availability(p)),
        format!("keys        {} on this node", s.storage.key_count),
        format!("replication factor {}", s.replication.replication_factor),
    ];
    lines.extend(
        s.node
            .redis_port
            .map(|port| format!("redis       port {port} on this node")),
    );
    if let Some(waiting) = &s.node.waiting_for {
        lines.push(format!("waits for   {waiting}"));
    }
    if let Some(procedure) = &s.node.procedure {
        lines.push(format!(
            "restart     {}",
            printable(&procedure.sentence(times))
        ));
    }
    lines.extend(found.findings.iter().map(|finding| {
        let is_hint = finding.severity == Severity::Info;
        let label = if is_hint { "note" } else { "problem" };
        format!("{label:<11} {}: {}", finding.code, check::describe(finding))
    }));
    lines
}

fn health(found: &Diagnosis) -> String {
    let verdict = found.verdict.map(|verdict| verdict.to_string());
    verdict.unwrap_or_else(|| found.no_verdict_message())
}
