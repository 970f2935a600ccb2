//! `ringmaster jobs`: the background jobs that run on each member, and their share of the time.

use ringmaster_client::Client;
use ringmaster_ops::operations::jobs::{self, NodeJobs};
use ringmaster_shared::api::background::JobState;

use crate::{
    cli::{args::JobsArgs, error::Result, table::Table},
    exit::{self, Exit},
};

pub async fn run(client: &Client, args: &JobsArgs) -> Result<Exit> {
    let nodes = jobs::of_members(client, args.share).await?;
    let ok = nodes.iter().all(|node| node.error.is_none());
    let rows: Vec<_> = nodes.iter().flat_map(rows).collect();
    let share = |node: &NodeJobs| Some(format!("{} %", node.background.as_ref()?.share));
    let table = Table::of(&rows)
        .left("NODE", |(node, ..)| &node.node_id)
        .right("SHARE", |(node, ..)| share(node).unwrap_or_default())
        .left("JOB", |(_, job, ..)| job)
        .left("STATE", |(_, _, state, _)| state)
        .left("PROGRESS", |(.., detail)| detail.as_deref().unwrap_or(""));
    let document = serde_json::json!({"ok": ok, "nodes": nodes});
    args.output.output.print(&document, table.lines())?;
    Ok(exit::ok_if(ok))
}

/// One for each job that has work or an error, or else one for the node.
fn rows(node: &NodeJobs) -> Vec<(&NodeJobs, &str, &str, Option<String>)> {
    let Some(background) = &node.background else {
        return vec![(node, "-", "unknown", node.error.clone())];
    };
    let mut rows = Vec::new();
    for (name, job) in &background.jobs {
        let error = job.error.as_ref().map(|why| match job.state {
            JobState::Failed => why.clone(),
            _ => format!("last run incomplete: {why}"),
        });
        if job.state != JobState::Idle || error.is_some() {
            let progress = job.progress.as_ref().map(jobs::describe);
            rows.push((node, name.as_str(), job.state.as_str(), progress.or(error)));
        }
    }
    if rows.is_empty() {
        rows.push((node, "-", JobState::Idle.as_str(), None));
    }
    rows
}
