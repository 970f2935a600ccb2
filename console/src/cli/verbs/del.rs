//! `ringmaster del`: deletes one key, several, or all with a prefix.

use std::collections::BTreeMap;

use ringmaster_client::{
    Client,
    admin::{Condition, KeyAnswer, Mutation},
    history::Keys,
};
use ringmaster_data::{
    delete::{self, Prefix, Tally},
    history,
    key_lines::KeyLines,
    lock::describe,
};
use ringmaster_ops::format::{self, key_line};
use ringmaster_shared::{api::data::WriteResponse, error::ErrorCode};
use serde_json::json;

use super::{history::revert_command, list::lock_json, put::write};
use crate::{
    cli::{
        args::DelArgs,
        error::{CliError, Result},
        long_work::OBSERVER,
        many,
    },
    exit::{self, Exit},
    output::{Output, report},
    source::{self, INPUT_BYTES_MAX},
};

pub async fn run(client: &Client, args: &DelArgs) -> Result<Exit> {
    let (client, output) = (args.consistency.client(client), args.output.output);
    if let Some(prefix) = &args.prefix {
        let prefix = Prefix::new(prefix).map_err(CliError::usage)?;
        return by_prefix(&client, &prefix, args.yes, output).await;
    }
    if let [key] = args.keys.as_slice() {
        let delete = Mutation::delete()
            .with_context(args.context.clone())
            .with_condition(args.if_match.clone().map(Condition::Match));
        let absent = absent(&client, &args.keys, output).await;
        if absent.is_empty() {
            return write(&client, key, &delete, output).await;
        }
        let deleted = client.write(|node| node.write(key, &delete)).await;
        let _: WriteResponse = deleted.map_err(CliError::Write)?;
        output.lines([format!("{key}: {}", many::ABSENT)]);
        return Ok(exit::OK);
    }
    if args.context.is_some() || args.if_match.is_some() {
        return Err(CliError::usage(
            "a context belongs to one key: delete several keys without one",
        ));
    }
    let Some(file) = &args.batch else {
        let absent = absent(&client, &args.keys, output).await;
        return many::delete(&client, &args.keys, &absent, output).await;
    };
    let text = source::text(file, INPUT_BYTES_MAX)?;
    let lines = KeyLines::parse(&text);
    let mut keys = many::keys_of(&client, &lines, file).await?;
    if let Some(longer) = lines.open_end(&client).await? {
        return Err(CliError::refused(format!(
            "the last line has no newline, so it may be the cut-off beginning of {longer:?}; if the input is complete, \
             end it with a newline"
        )));
    }
    let held: BTreeMap<_, _> = delete::held_locks(&client, &keys)
        .await?
        .into_iter()
        .collect();
    keys.retain(|key| !held.contains_key(key));
    let exit = many::delete(&client, &keys, &[], output).await?;
    for (key, lock) in &held {
        let (holder, word) = (describe(lock), format::shell_word(key));
        report!(
            "kept the lock {}, held by {holder}; `del {word}` releases it",
            key_line(key)
        );
    }
    Ok(if held.is_empty() { exit } else { exit::FAILED })
}

/// The typed keys that have no value, which the response to a delete does not show. They are deleted anyway, because a
/// write with an unknown outcome could still appear.
async fn absent<'a>(client: &Client, keys: &'a [String], output: Output) -> Vec<&'a String> {
    if output == Output::Json {
        return Vec::new();
    }
    let is_absent = |answer: &KeyAnswer| matches!(answer, KeyAnswer::Answered(Err(error)) if error.is(ErrorCode::KeyNotFound));
    let answers = keys.iter().zip(client.read_batch(keys).await);
    answers
        .filter_map(|(key, answer)| is_absent(&answer).then_some(key))
        .collect()
}

async fn by_prefix(client: &Client, prefix: &Prefix, yes: bool, output: Output) -> Result<Exit> {
    let (mut tally, mut began) = (Tally::default(), None);
    if yes {
        began = history::time_to_revert_to(client, prefix.as_str()).await;
    }
    let ended = delete::by_prefix(client, prefix, yes, OBSERVER, &mut tally).await;
    let keys = format::plural(tally.keys as usize, "key");
    if let Err(error) = &ended
        && tally.has_begun
    {
        return Err(CliError::failed(format!(
            "{error:#}; deleted at least {keys}, run the command again for the rest"
        )));
    }
    ended?;
    let mut lines = Vec::new();
    if yes {
        lines.push(format!("deleted {keys}"));
    } else {
        lines.push(format!("would delete {keys}"));
        lines.extend(
            tally
                .examples
                .iter()
                .map(|key| format!("  {}", key_line(key))),
        );
        lines.extend(rest(tally.keys, tally.examples.len()));
    }
    if tally.locked > 0 {
        let locks = format::plural(tally.locked as usize, "lock");
        let verb = if yes { "kept" } else { "would keep" };
        lines.push(format!("{verb} {locks} in use"));
        let held = tally.locks.iter();
        lines.extend(
            held.map(|(key, lock)| format!("  {}, held by {}", key_line(key), describe(lock))),
        );
        lines.extend(rest(tally.locked, tally.locks.len()));
    }
    let locks: Vec<_> = tally.locks.iter().map(lock_json).collect();
    let document = json!({
        "applied": yes, "count": tally.keys, "examples": tally.examples,
        "locked": tally.locked, "locks": locks,
    });
    output.print(&document, lines)?;
    if let Some(began) = began.filter(|_| tally.keys > 0) {
        let (keys, time) = (
            Keys::Prefix(prefix.as_str().to_owned()),
            output.times().full(began, 9),
        );
        let arguments = history::revert_arguments(&keys, &[("--before", &time)]);
        report!(
            "to see the plan that undoes this: {}",
            revert_command(client, arguments, None)
        );
    }
    if !yes && tally.keys > 0 {
        if let Some(outlook) = history::outlook(client, prefix.as_str(), tally.keys).await {
            report!("{outlook}");
        }
        report!("this is only the plan, nothing was changed; --yes applies it");
    }
    Ok(exit::OK)
}

fn rest(all: u64, named: usize) -> Option<String> {
    let more = all - named as u64;
    (more > 0).then(|| format!("  and {} more", format::count(more)))
}
