//! `ringmaster logs`: the latest log lines of some or all nodes, sorted by time.

use std::time::Duration;

use ringmaster_client::Client;
use ringmaster_ops::{
    collect::logs::{self, NodeLine, Source},
    format,
};
use ringmaster_shared::time::TimeFormat;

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
    let (mut limit, times) = (args.limit, output.times());
    loop {
        let (mut lines, errors) = logs::read(client, &mut sources).await;
        lines.drain(..lines.len().saturating_sub(limit));
        limit = usize::MAX;
        if output == Output::Json && args.follow {
            for line in &lines {
                print_lines([serde_json::to_string(line).map_err(CliError::failed)?]);
            }
        } else {
            let texts = lines.iter().map(|line| text(line, &times));
            output.print(&serde_json::json!({"lines": lines}), texts)?;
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

fn text(NodeLine { node_id, line }: &NodeLine, times: &TimeFormat) -> String {
    let level = format::word(&line.level).to_uppercase();
    let time = times.full(line.timestamp, 3);
    format!("{time} {level:>5} {node_id}: {}", line.text)
}
