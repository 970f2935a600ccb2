//! The state of the cluster as one node sees it (status, members), and as all do (check).

use ringmaster_client::Client;
use ringmaster_ops::{
    doctor::verdict::Verdict, format::printable, procedure::survey::first_answer,
};
use ringmaster_shared::event::Severity;

use super::answer::Outcome;
use crate::{
    cli::verbs::{
        Output, check,
        diagnosis::Diagnosis,
        print_json, print_lines,
        table::{Align, Table},
    },
    exit,
};

pub(super) async fn status(client: &Client, endpoints: &[String], output: Output) -> Outcome {
    let found = Diagnosis::take(client, endpoints).await?;
    let s = &found.newest.status;
    if output == Output::Json {
        let mut document = serde_json::to_value(s).map_err(anyhow::Error::from)?;
        document["verdict"] = serde_json::json!(found.verdict);
        print_json(&document)?;
    } else {
        let p = s.replication.partitions;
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
            format!("health      {}", health(&found)),
            format!(
                "nodes       {} of {} alive",
                s.replication.alive_nodes, s.replication.total_nodes
            ),
            format!(
                "partitions  {}: {} with all replicas, {} at quorum, {} without quorum",
                p.total,
                p.all_replicas,
                p.quorum - p.all_replicas,
                p.unavailable
            ),
            format!("keys        {} on this node", s.storage.key_count),
        ];
        if let Some(waiting) = &s.node.waiting_for {
            lines.push(format!("waits for   {waiting}"));
        }
        if let Some(procedure) = &s.node.procedure {
            lines.push(format!("restart     {}", printable(&procedure.sentence())));
        }
        lines.extend(found.findings.iter().map(|finding| {
            let is_hint = finding.severity == Severity::Info;
            let label = if is_hint { "note" } else { "problem" };
            format!("{label:<11} {}: {}", finding.code, check::describe(finding))
        }));
        print_lines(lines);
    }
    let is_usable = s.replication.quorum_available && found.verdict != Some(Verdict::Unavailable);
    Ok(if is_usable { exit::OK } else { exit::FAILED })
}

pub(super) async fn members(client: &Client, endpoints: &[String], output: Output) -> Outcome {
    let view = first_answer(client, endpoints).await?;
    let m = &view.members;
    if output == Output::Json {
        print_json(m)?;
    } else {
        let mut table = Table::new(&[
            ("NODE", Align::Left),
            ("STATUS", Align::Left),
            ("LIFECYCLE", Align::Left),
            ("ADDRESS", Align::Left),
            ("ZONE", Align::Left),
            ("EPOCH", Align::Right),
            ("INCARNATION", Align::Right),
            ("KEYS", Align::Right),
            ("VERSION", Align::Left),
        ]);
        for info in m.cluster_members.values() {
            // of a member that is gone, gossip has the last report
            let now = |value: String| {
                if info.status.is_reachable() {
                    value
                } else {
                    "-".to_owned()
                }
            };
            table.row([
                info.node_id.to_string(),
                info.status.as_str().to_owned(),
                now(info.lifecycle.as_str().to_owned()),
                info.address.clone(),
                info.zone.clone(),
                info.ring_epoch.to_string(),
                info.incarnation.to_string(),
                now(info.load.keys.to_string()),
                info.version.clone(),
            ]);
        }
        let mut lines = table.lines();
        lines.push(format!(
            "{} of {} alive, seen by {}, digest {}",
            m.alive_members, m.total_members, m.current_node, m.membership_digest
        ));
        print_lines(lines);
    }
    Ok(if m.alive_members == m.total_members {
        exit::OK
    } else {
        exit::FAILED
    })
}

fn health(found: &Diagnosis) -> String {
    let verdict = found.verdict.map(|verdict| verdict.to_string());
    verdict.unwrap_or_else(|| found.unknown())
}

pub(super) async fn check(client: &Client, endpoints: &[String], output: Output) -> Outcome {
    let found = Diagnosis::take(client, endpoints).await?;
    let results = check::results(&found);
    let ok = results.iter().all(|r| r.ok);
    if output == Output::Json {
        let verdict = found.verdict;
        print_json(&serde_json::json!({"ok": ok, "verdict": verdict, "checks": results}))?;
    } else {
        let mark = |ok| if ok { "ok    " } else { "FAILED" };
        let lines = results.iter();
        let lines = lines.map(|r| format!("{}  {:<16} {}", mark(r.ok), r.check, r.message));
        let advice = (!ok).then(|| "`ringmaster doctor` says what to do.".to_owned());
        print_lines(lines.chain(advice));
    }
    Ok(if ok { exit::OK } else { exit::FAILED })
}
