//! `ringmaster watch`: prints the changes of a key or prefix, or runs a command after them.

mod command;

use futures_util::{Stream, StreamExt, TryStreamExt};
use ringmaster_client::{Client, Error as ClientError, admin::ListQuery};
use ringmaster_data::watch::news;
use ringmaster_ops::format::{self, printable, shell_word};
use ringmaster_shared::api::watch::WatchEvent;
use tokio::task::spawn_blocking;

use crate::{
    cli::{
        args::WatchArgs,
        error::{CliError, Result},
        supervisor::relay::Relay,
    },
    exit::{self, Exit},
    output::{self, Output, report},
};

/// Events that are printed together, if they have arrived.
const CHUNK: usize = 64;

trait Events: Stream<Item = Result<WatchEvent, ClientError>> + Unpin {}

impl<S: Stream<Item = Result<WatchEvent, ClientError>> + Unpin> Events for S {}

pub async fn run(client: &Client, args: &WatchArgs) -> Result<Exit> {
    let mut relay = Relay::new()?;
    let request = match &args.key {
        Some(key) => client.watch_key(key),
        None => client.watch_prefix(args.prefix.as_deref().unwrap_or_default()),
    };
    let watch = tokio::select! {
        watch = request.values(!args.keys_only) => watch?,
        number = relay.signal() => return Ok(Exit::of_signal(number)),
    };
    let mut key = args.key.clone();
    let check_first = |event: &WatchEvent| {
        if let (Some(key), WatchEvent::Synced { .. }) = (key.take(), event) {
            tokio::spawn(suggest_prefix(client.clone(), key));
        }
    };
    let events = news(watch)
        .inspect_ok(report_outages())
        .try_filter(|event| std::future::ready(*event != WatchEvent::Waiting))
        .inspect_ok(check_first);
    if !args.command.is_empty() {
        return command::run(events, &args.command, &mut relay).await;
    }
    tokio::select! {
        number = relay.signal() => Ok(Exit::of_signal(number)),
        printed = print(events, args.output.output) => printed,
        _ = spawn_blocking(output::wait_until_closed) => Ok(exit::OK),
    }
}

/// For a key without a value, such as `config/` or `config`, if there are keys below it.
async fn suggest_prefix(client: Client, key: String) {
    let prefix = if key.ends_with(char::is_alphanumeric) {
        format!("{key}/")
    } else {
        key.clone()
    };
    let query = ListQuery {
        prefix: &prefix,
        limit: 1,
        ..ListQuery::default()
    };
    let page = client.read(|node| node.list(query)).await;
    if page.is_ok_and(|page| page.keys.iter().any(|found| *found != key)) {
        let (key, prefix) = (shell_word(&key), shell_word(&prefix));
        report!("{key} has no value; to watch the keys below it, use --prefix {prefix}");
    }
}

fn report_outages() -> impl FnMut(&WatchEvent) {
    let mut is_stale = false;
    move |event| match event {
        WatchEvent::Stale { error } => {
            is_stale = true;
            report!("the watch is stale ({error}); retrying");
        }
        WatchEvent::Waiting if !std::mem::replace(&mut is_stale, true) => {
            report!("waiting for the end of a change set");
        }
        WatchEvent::Synced { .. } if std::mem::take(&mut is_stale) => {
            report!("the watch is current");
        }
        _ => {}
    }
}

async fn print(events: impl Events, output: Output) -> Result<Exit> {
    let mut chunks = events.try_ready_chunks(CHUNK);
    while !output::is_closed() && output::cut_off().is_none() {
        let (events, error) = match chunks.next().await {
            Some(Ok(events)) => (events, None),
            Some(Err(cut)) => (cut.0, Some(cut.1)),
            None => break,
        };
        let mut text = String::new();
        for event in &events {
            match output {
                Output::Json => text += &json_line(event)?,
                Output::Table => text.extend(table_line(event)),
            }
        }
        // a reader that takes nothing must not keep signals from ending this process
        let printed = spawn_blocking(move || output::print_text(&text));
        printed.await.map_err(CliError::failed)?;
        if let Some(error) = error {
            return Err(error.into());
        }
    }
    Ok(exit::OK)
}

fn json_line(event: &WatchEvent) -> Result<String> {
    Ok(serde_json::to_string(event).map_err(CliError::failed)? + "\n")
}

fn table_line(event: &WatchEvent) -> Option<String> {
    let (verb, key, value) = match event {
        WatchEvent::Put { key, value, .. } => ("put", key, value.as_ref()),
        WatchEvent::Delete { key } => ("delete", key, None),
        _ => return None,
    };
    let value = value.map(|value| format!("\t{}", printable(value.as_str())));
    let (key, value) = (format::key_line(key), value.unwrap_or_default());
    Some(format!("{verb}\t{key}{value}\n"))
}
