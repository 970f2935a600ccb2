//! `ringmaster events`: the event logs of all nodes as one, sorted by time.

use std::time::Duration;

use ringmaster_client::Client;
use ringmaster_data::bulk::cluster_time;
use ringmaster_ops::{
    collect::events::EventReader,
    doctor::reports::{Merged, first_of, merged},
    format,
};
use ringmaster_shared::time::TimeFormat;

use crate::{
    cli::{
        args::EventsArgs,
        error::{CliError, Result},
        moment,
    },
    exit::{self, Exit},
    output::{Output, is_closed, print_lines, report},
};

/// Lines shown without --limit and --since.
const LIMIT: usize = 100;
/// Pause between two requests while following.
const PAUSE: Duration = Duration::from_secs(1);

pub async fn run(client: &Client, args: &EventsArgs) -> Result<Exit> {
    let mut reader = EventReader::default();
    let output = args.output.output;
    let mut events = reader.read(client).await?;
    for (id, error) in &reader.missing {
        report!("the events of {id} are left out: {error}");
    }
    if let Some(since) = &args.since {
        let from = moment::read(since, cluster_time(client).await?)?.time;
        events.retain(|event| event.time >= from);
    }
    let mut limit = args.limit.or(args.since.is_none().then_some(LIMIT));
    if !args.follow && output == Output::Json {
        output.json(&serde_json::json!({"events": latest(&events, limit)}))?;
        return Ok(exit::OK);
    }
    let (mut silent, times) = (false, output.times());
    loop {
        let limit = limit.take();
        if output == Output::Json {
            for event in latest(&events, limit) {
                print_lines([serde_json::to_string(event).map_err(CliError::failed)?]);
            }
        } else {
            let all = merged(events.iter());
            print_lines(latest(&all, limit).iter().map(|event| line(event, &times)));
        }
        if !args.follow || is_closed() {
            return Ok(exit::OK);
        }
        tokio::time::sleep(PAUSE).await;
        events = match reader.read(client).await {
            Ok(events) => {
                silent = false;
                events
            }
            Err(error) => {
                // said once, then it goes on trying
                if !std::mem::replace(&mut silent, true) {
                    report!("{error}; retrying");
                }
                Vec::new()
            }
        };
    }
}

fn latest<T>(all: &[T], limit: Option<usize>) -> &[T] {
    &all[all.len().saturating_sub(limit.unwrap_or(usize::MAX))..]
}

fn line(merged: &Merged, times: &TimeFormat) -> String {
    let event = merged.event;
    let time = match times {
        TimeFormat::Script => event.time.strftime("%Y-%m-%d %H:%M:%SZ").to_string(),
        TimeFormat::Local(_) => times.full(event.time, 0),
    };
    format!(
        "{time}  {:<7}  {:<10}  {:<20}  {}",
        format::word(&event.severity),
        first_of(&merged.reporters),
        format::word(&event.code),
        event.message
    )
}
