//! `ringmaster logs`: the latest log lines of some or all nodes, sorted by time.

use std::time::Duration;

use ringmaster_client::Client;
use ringmaster_ops::{
    collect::logs::{self, NodeLine, Source},
    format,
};

use crate::{
    cli::{
        args::LogsArgs,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::{Output, is_closed, print_lines, report},
};

/// Pause between two requests while following.
const PAUSE: Duration = Duration::from_secs(1);

pub async fn run(client: &Client, args: &LogsArgs) -> Result<Exit> {
    let found = Source::find(client, &args.nodes).await;
    let mut sources =
        found.map_err(|e| e.downcast().map_or_else(CliError::Other, CliError::Read))?;
    let output = args.output.output;
    let mut limit = args.limit;
    loop {
        let (mut lines, errors) = logs::read(client, &mut sources).await;
        lines.drain(..lines.len().saturating_sub(limit));
        limit = usize::MAX;
        if output == Output::Json && args.follow {
            for line in &lines {
                print_lines([serde_json::to_string(line).map_err(CliError::failed)?]);
            }
        } else {
            output.print(&serde_json::json!({"lines": lines}), lines.iter().map(text))?;
        }
        for (node, error) in &errors {
            report!("cannot read the log of {node}: {error}");
        }
        if !args.follow || is_closed() {
            return Ok(exit::ok_if(errors.is_empty()));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn text(NodeLine { node_id, line }: &NodeLine) -> String {
    let level = format::word(&line.level).to_uppercase();
    format!("{:.3} {level:>5} {node_id}: {}", line.timestamp, line.text)
}
