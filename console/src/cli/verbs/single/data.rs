//! Reads and writes of one key: get, put, del. `batch/many.rs` has those of several keys.
//!
//! A write that may have been stored is not retried at another node.

use ringmaster_client::{
    Client,
    admin::{Mutation, PATIENT_TIMEOUT},
};
use ringmaster_shared::{
    api::data::{Consistency, ReadResponse, WriteResponse},
    error::ErrorCode,
    id::NodeId,
};

use super::answer::Outcome;
use crate::{
    cli::verbs::{Output, explain_write, print_json, print_lines},
    exit,
    output::{print_bytes, print_text, report},
};

pub(in crate::cli::verbs) fn for_keys(client: &Client, consistency: Consistency) -> Client {
    client
        .with_timeout(PATIENT_TIMEOUT)
        .with_consistency(consistency)
}

pub(super) async fn get(client: &Client, key: &str, output: Output) -> Outcome {
    let answer = client.read(|node| node.get::<ReadResponse>(key)).await;
    if let Some(body) = answer
        .as_ref()
        .err()
        .and_then(ringmaster_client::Error::body)
        && body.code == ErrorCode::KeyNotFound
        && output == Output::Json
    {
        // scripts tell it from a failure by its code
        print_json(body)?;
    }
    let answer = answer?;
    if output == Output::Json {
        print_json(&answer)?;
        return Ok(exit::OK);
    }
    print_text(&(answer.value.plain() + "\n"));
    report_siblings(answer.siblings.map_or(1, |siblings| siblings.len()));
    Ok(exit::OK)
}

fn report_siblings(count: usize) {
    if count > 1 {
        report!("this is the newest of {count} concurrent versions; see --output json");
    }
}

/// Prints only the stored bytes.
pub(super) async fn get_raw(client: &Client, key: &str) -> Outcome {
    let (content, siblings) = client.read(|node| node.content(key)).await?;
    print_bytes(&content.into_bytes());
    report_siblings(siblings);
    Ok(exit::OK)
}

pub(super) async fn write(
    client: &Client,
    key: &str,
    mutation: &Mutation,
    output: Output,
) -> Outcome {
    let answer: WriteResponse = match client.write(|node| node.write(key, mutation)).await {
        Ok(answer) => answer,
        Err(error) => return Ok(explain_write(&error)),
    };
    if output == Output::Json {
        print_json(&answer)?;
        return Ok(exit::OK);
    }
    let synced = answer.replication_result.successful_nodes.iter();
    let names: Vec<&str> = synced.map(NodeId::as_str).collect();
    print_lines([format!("{}: synced on {}", answer.key, names.join(", "))]);
    Ok(exit::OK)
}
