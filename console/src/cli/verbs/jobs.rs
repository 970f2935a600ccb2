//! `ringmaster jobs`: the background jobs that run on each member, and their share of the time.

use ringmaster_client::Client;
use ringmaster_ops::operations::jobs::{self, NodeJobs};
use ringmaster_shared::api::background::JobState;

use crate::{
    cli::{
        args::JobsArgs,
        error::Result,
        table::{Align, Table},
    },
    exit::{self, Exit},
};

pub async fn run(client: &Client, args: &JobsArgs) -> Result<Exit> {
    let nodes = jobs::of_members(client, args.share).await?;
    let ok = nodes.iter().all(|node| node.error.is_none());
    let mut table = Table::new(&[
        ("NODE", Align::Left),
        ("SHARE", Align::Right),
        ("JOB", Align::Left),
        ("STATE", Align::Left),
        ("PROGRESS", Align::Left),
    ]);
    for row in nodes.iter().flat_map(rows) {
        table.row(row);
    }
    let document = serde_json::json!({"ok": ok, "nodes": nodes});
    args.output.output.print(&document, table.lines())?;
    Ok(exit::of_members(
        ok,
        nodes.iter().any(|node| node.is_foreign),
    ))
}

/// One for each job that has work or an error, or else one for the node.
fn rows(node: &NodeJobs) -> Vec<[String; 5]> {
    let share = node
        .background
        .as_ref()
        .map(|all| format!("{} %", all.share));
    let row = |job: &str, state: &str, detail: Option<String>| {
        let (id, share) = (node.node_id.to_string(), share.clone().unwrap_or_default());
        [
            id,
            share,
            job.to_owned(),
            state.to_owned(),
            detail.unwrap_or_default(),
        ]
    };
    let Some(background) = &node.background else {
        return vec![row("-", "unknown", node.error.clone())];
    };
    let mut rows = Vec::new();
    for (name, job) in &background.jobs {
        let error = job.error.as_ref().map(|why| match job.state {
            JobState::Failed => why.clone(),
            _ => format!("last run incomplete: {why}"),
        });
        if job.state != JobState::Idle || error.is_some() {
            let progress = job.progress.as_ref().map(jobs::describe);
            rows.push(row(name, job.state.as_str(), progress.or(error)));
        }
    }
    if rows.is_empty() {
        rows.push(row("-", JobState::Idle.as_str(), None));
    }
    rows
}
