//! `ringmaster put`: writes one key, or many from a file. A write that may have been stored is not sent to another node.

mod entries;

use std::{path::Path, time::SystemTime};

use ringmaster_client::{
    Client, Expiry,
    admin::{Condition, Content, Mutation},
};
use ringmaster_data::value::value_of;
use ringmaster_ops::format::shell_word;
use ringmaster_shared::{api::data::WriteResponse, id::NodeId};

use crate::{
    cli::{
        args::PutArgs,
        error::{CliError, Result},
        many,
    },
    exit::{self, Exit},
    output::{Output, report},
    source::{self, INPUT_BYTES_MAX},
};

pub async fn run(client: &Client, args: &PutArgs) -> Result<Exit> {
    let (client, output) = (args.consistency.client(client), args.output.output);
    if let Some(file) = &args.batch {
        let mut entries = entries::from_file(file)?;
        for entry in entries.iter_mut().filter(|e| e.expires_at.is_none()) {
            entry.ttl = entry.ttl.or(args.ttl.map(|ttl| ttl.as_secs_f64()));
        }
        return many::put(&client, &entries, output).await;
    }
    let deadline = args.expires_at.map(SystemTime::from);
    let condition = args.if_match.clone().map(Condition::Match);
    let mut put = Mutation::put(content(
        args.value.as_deref().unwrap_or_default(),
        args.raw,
    )?)
    .with_expiry(args.ttl.map_or(deadline.into(), Expiry::After))
    .with_context(args.context.clone())
    .with_condition(condition.or(args.if_absent.then_some(Condition::Absent)));
    if args.keep_ttl {
        put = put.keeping_ttl();
    }
    write(
        &client,
        args.key.as_deref().unwrap_or_default(),
        &put,
        output,
    )
    .await
}

pub(super) async fn write(
    client: &Client,
    key: &str,
    mutation: &Mutation,
    output: Output,
) -> Result<Exit> {
    let written = client.write(|node| node.write(key, mutation)).await;
    let answer: WriteResponse = written.map_err(CliError::Write)?;
    let synced = answer.replication_result.successful_nodes.iter();
    let names: Vec<&str> = synced.map(NodeId::as_str).collect();
    let line = format!("{}: synced on {}", answer.key, names.join(", "));
    output.print(&answer, [line])?;
    many::report_if_expired(key, answer.ttl);
    Ok(exit::OK)
}

/// `-` reads standard input. JSON when it is JSON, else text; or the bytes as they are.
fn content(value: &str, raw: bool) -> anyhow::Result<Content> {
    // curl and Consul would read that file
    let file = value.strip_prefix('@');
    if let Some(file) = file.filter(|file| Path::new(file).is_file()) {
        let flag = if raw { " --raw" } else { "" };
        report!(
            "the value is the text {value:?}; to store the file, use: ringmaster put{flag} KEY - < {}",
            shell_word(file)
        );
    }
    let json = |text: &str| {
        if let Some(why) = object_fault(text) {
            report!("the value is not valid JSON ({why}), so it is stored as a string");
        }
        value_of(text).map_err(anyhow::Error::msg)
    };
    Ok(match (value, raw) {
        ("-", true) => Content::Raw(source::bytes("-", INPUT_BYTES_MAX)?),
        (value, true) => Content::Raw(value.into()),
        ("-", false) => Content::Json(json(&source::text("-", INPUT_BYTES_MAX)?)?),
        (value, false) => Content::Json(json(value)?),
    })
}

/// Why a text in braces is no JSON object, for example because a shell has removed its quotes.
fn object_fault(text: &str) -> Option<serde_json::Error> {
    text.trim().strip_prefix('{')?.strip_suffix('}')?;
    serde_json::from_str::<serde::de::IgnoredAny>(text).err()
}

#[cfg(test)]
mod tests {
    use super::object_fault;

    #[test]
    fn only_a_broken_object_gets_a_warning() {
        for text in [r#"{"pool": 2,}"#, "{pool: 2}\n"] {
            assert!(object_fault(text).is_some(), "{text}");
        }
        for text in [r#"{"pool": 2}"#, "hello", "[section]", "{name} has joined"] {
            assert!(object_fault(text).is_none(), "{text}");
        }
    }
}
