//! `ringmaster logs`: the latest log lines of some or all nodes, sorted by time.

use std::time::Duration;

use ringmaster_client::Client;
use ringmaster_data::bulk::cluster_time;
use ringmaster_ops::{
    collect::logs::{self, NodeLine, Source},
    format,
};
use ringmaster_shared::time::TimeFormat;

use crate::{
    cli::{
        args::LogsArgs,
        error::{CliError, Result},
        moment,
        verbs::history::of_reading,
    },
    exit::{self, Exit},
    output::{Output, is_closed, print_lines, report},
};

/// Lines shown without --limit and --since.
const LIMIT: usize = 100;
/// Pause between two requests while following.
const PAUSE: Duration = Duration::from_secs(1);

pub async fn run(client: &Client, args: &LogsArgs) -> Result<Exit> {
    let since = match &args.since {
        Some(since) => {
            let now = cluster_time(client).await.map_err(of_reading)?;
            Some(moment::read(since, now)?.time)
        }
        None => None,
    };
    let found = Source::find(client, &args.nodes, since).await;
    let mut sources = found.map_err(of_reading)?;
    let output = args.output.output;
    let times = output.times();
    let mut limit = args.limit.or(since.is_none().then_some(LIMIT));
    loop {
        let (mut lines, errors) = logs::read(client, &mut sources).await;
        lines.drain(
            ..lines
                .len()
                .saturating_sub(limit.take().unwrap_or(usize::MAX)),
        );
        if output == Output::Json && args.follow {
            for line in &lines {
                print_lines([serde_json::to_string(line).map_err(CliError::failed)?]);
            }
        } else {
            let texts = lines.iter().map(|line| text(line, &times));
            output.print(&serde_json::json!({"lines": lines}), texts)?;
        }
        for (node, begin) in sources.iter_mut().filter_map(Source::take_late_begin) {
            let begin = times.full(begin, 0);
            report!(
                "warning: {node} keeps its log only from {begin}; earlier lines are in its journal or output"
            );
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
