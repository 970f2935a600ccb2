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

use super::{Output, explain, print_json, print_lines};
use crate::{
    cli::args::EventsArgs,
    exit::{self, Exit},
    output::{is_closed, report},
};

/// Events shown without --limit and --since.
const LIMIT: usize = 100;
/// Pause between two requests while following.
const PAUSE: Duration = Duration::from_secs(1);

pub async fn run(
    client: &Client,
    endpoints: &[String],
    wanted: EventsArgs,
) -> anyhow::Result<Exit> {
    let mut marks = BTreeMap::new();
    let output = wanted.output.output;
    let mut events = match new_events(client, endpoints, &mut marks).await {
        Ok(events) => events,
        Err(error) => return Ok(explain(&error)),
    };
    if let Some(since) = wanted.since {
        let from = Timestamp::now().saturating_sub(since)?;
        events.retain(|event| event.time >= from);
    }
    let limit = wanted.limit.or(wanted.since.is_none().then_some(LIMIT));
    let old = events.len().saturating_sub(limit.unwrap_or(usize::MAX));
    events.drain(..old);
    if !wanted.follow && output == Output::Json {
        print_json(&serde_json::json!({"events": events}))?;
        return Ok(exit::OK);
    }
    let mut silent = false;
    loop {
        if output == Output::Json {
            for event in &events {
                print_lines([serde_json::to_string(event)?]);
            }
        } else {
            print_lines(merged(events.iter()).iter().map(line));
        }
        if !wanted.follow || is_closed() {
            return Ok(exit::OK);
        }
        tokio::time::sleep(PAUSE).await;
        events = match new_events(client, endpoints, &mut marks).await {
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
    endpoints: &[String],
    marks: &mut BTreeMap<NodeId, EventMark>,
) -> Result<Vec<Event>, ClientError> {
    let view = newest_answer(client, endpoints).await?;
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
