//! `ringmaster events`: the event logs of all nodes as one, sorted by time.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use jiff::Timestamp;
use ringmaster_client::{Client, Error as ClientError, admin::EventMark};
use ringmaster_ops::{
    format,
    procedure::survey::{members_of, newest_answer},
    reports::{Merged, first_of, merged},
};
use ringmaster_shared::{event::Event, id::NodeId};

use crate::{
    cli::{
        args::EventsArgs,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::{Output, is_closed, print_lines, report},
};

/// Events shown without --limit and --since.
const LIMIT: usize = 100;
/// Pause between two requests while following.
const PAUSE: Duration = Duration::from_secs(1);

pub async fn run(client: &Client, args: &EventsArgs) -> Result<Exit> {
    let mut marks = BTreeMap::new();
    let output = args.output.output;
    let mut events = new_events(client, &mut marks).await?;
    if let Some(since) = args.since {
        let from = Timestamp::now()
            .saturating_sub(since)
            .map_err(CliError::failed)?;
        events.retain(|event| event.time >= from);
    }
    let limit = args.limit.or(args.since.is_none().then_some(LIMIT));
    let old = events.len().saturating_sub(limit.unwrap_or(usize::MAX));
    events.drain(..old);
    if !args.follow && output == Output::Json {
        output.json(&serde_json::json!({"events": events}))?;
        return Ok(exit::OK);
    }
    let mut silent = false;
    loop {
        if output == Output::Json {
            for event in &events {
                print_lines([serde_json::to_string(event).map_err(CliError::failed)?]);
            }
        } else {
            print_lines(merged(events.iter()).iter().map(line));
        }
        if !args.follow || is_closed() {
            return Ok(exit::OK);
        }
        tokio::time::sleep(PAUSE).await;
        events = match new_events(client, &mut marks).await {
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

/// The events of all members since the last call, by time. Members that do not answer are skipped, and
/// caught up with later.
async fn new_events(
    client: &Client,
    marks: &mut BTreeMap<NodeId, EventMark>,
) -> Result<Vec<Event>, ClientError> {
    let view = newest_answer(client, client.endpoints()).await?;
    let asked = members_of(&view).into_iter().map(|member| {
        let mark = marks.get(&member.id).copied().unwrap_or_default();
        async move {
            let new = client.node(&member.address).new_events(mark).await;
            (member.id, new)
        }
    });
    let mut all = Vec::new();
    for (id, new) in join_all(asked.collect::<Vec<_>>()).await {
        if let Ok((events, mark)) = new {
            marks.insert(id, mark);
            all.extend(events);
        }
    }
    all.sort_by_key(|event| event.time);
    Ok(all)
}

fn line(merged: &Merged) -> String {
    let event = merged.event;
    format!(
        "{}  {:<7}  {:<10}  {:<20}  {}",
        event.time.strftime("%Y-%m-%d %H:%M:%S"),
        format::word(&event.severity),
        first_of(&merged.reporters),
        format::word(&event.code),
        event.message
    )
}
