//! Several keys in one call: `get` and `del` with several keys or `--batch`, `renew` with several, and `put --batch`.
//!
//! Each key succeeds or fails by itself; the exit code is 0 only if all succeeded. If a request fails, the results
//! of those before it are still shown.

use std::time::Duration;

use anyhow::Context;
use ringmaster_client::{
    Client, Error as ClientError, Outcome,
    admin::{KeyAnswer, time_left},
};
use ringmaster_data::key_lines::KeyLines;
use ringmaster_ops::format;
use ringmaster_shared::{
    api::{
        data::{BatchDelete, BatchPut, BatchResponse, BatchResult},
        expiry::BatchRenew,
    },
    json_text::JsonText,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    cli::{error::Result, table::Table},
    exit::{self, Exit},
    output::{Output, report},
    source,
};

/// The status of a key for which there is no HTTP status, because no node answered.
const NO_ANSWER: u16 = 0;
/// Shown for a deleted key that had no value.
pub const ABSENT: &str = "did not exist";

/// A result for every key, and the error that ended the requests early.
#[derive(Debug, Default)]
struct Gathered {
    answer: BatchResponse,
    cut: Option<ClientError>,
}

/// The part of a read's answer that is shown.
#[derive(Deserialize)]
struct Found {
    value: JsonText,
}

/// Reads all keys; shows each value or error, in order.
pub async fn get(client: &Client, keys: &[String], output: Output) -> Result<Exit> {
    let answers = keys.iter().zip(client.read_batch(keys).await);
    let gathered = Gathered::of(answers, |_| false)?;
    let exit = show(&gathered, output, |result| {
        let answer: Option<Found> = serde_json::from_str(result.answer.as_str()).ok();
        answer.map(|a| a.value.plain()).unwrap_or_default()
    })?;
    // exit code 1 means that the other keys are absent
    let statuses = gathered.answer.results.iter().map(|result| result.status);
    Ok(
        match statuses
            .filter(|status| !matches!(status, 200 | 404))
            .max_by_key(|status| (*status == NO_ANSWER, *status))
        {
            None => exit,
            Some(NO_ANSWER | 500..) => exit::UNREACHABLE,
            Some(400 | 413) => exit::USAGE,
            Some(_) => exit::REFUSED,
        },
    )
}

/// Writes all entries; shows the replicas or the error of each, in order.
pub async fn put(client: &Client, entries: &[BatchPut], output: Output) -> Result<Exit> {
    let keys = entries.iter().map(|entry| &entry.key);
    let answers = client.write_batch(entries).await;
    for (entry, answer) in entries.iter().zip(&answers) {
        if let (Some(_), KeyAnswer::Answered(Ok(answer))) = (entry.expires_at, answer) {
            report_if_expired(&entry.key, answer.to_value()["ttl"].as_f64());
        }
    }
    show(
        &Gathered::of(keys.zip(answers), may_be_stored)?,
        output,
        synced,
    )
}

/// `ttl` is that of the response to a write.
pub fn report_if_expired(key: &str, ttl: Option<f64>) {
    if ttl.is_some_and(|seconds| seconds <= 0.0) {
        report!("the deadline of {key:?} has passed, so the key has no value");
    }
}

/// Deletes all keys; shows the replicas or the error of each, in order.
pub async fn delete(
    client: &Client,
    keys: &[String],
    absent: &[&String],
    output: Output,
) -> Result<Exit> {
    let entry = |key: &String| BatchDelete {
        key: key.clone(),
        context: None,
    };
    let entries: Vec<BatchDelete> = keys.iter().map(entry).collect();
    let answers = keys.iter().zip(client.delete_batch(&entries).await);
    show(&Gathered::of(answers, may_be_stored)?, output, |result| {
        if absent.contains(&&result.key) {
            ABSENT.to_owned()
        } else {
            synced(result)
        }
    })
}

/// Renews all keys; shows the time left or the error of each, in order.
pub async fn renew(
    client: &Client,
    keys: &[String],
    ttl: Duration,
    output: Output,
) -> Result<Exit> {
    let entry = |key: &String| BatchRenew {
        key: key.clone(),
        ttl: ttl.as_secs_f64(),
    };
    let entries: Vec<BatchRenew> = keys.iter().map(entry).collect();
    let answers = keys.iter().zip(client.renew_batch(&entries).await);
    show(&Gathered::of(answers, may_be_stored)?, output, |result| {
        expires_in(result.answer.to_value()["ttl"].as_f64().unwrap_or_default())
    })
}

pub fn expires_in(seconds: f64) -> String {
    format!("expires in {}", format::age(time_left(seconds)))
}

fn may_be_stored(error: &ClientError) -> bool {
    error.outcome() != Outcome::NotStored
}

fn synced(result: &BatchResult) -> String {
    let answer = result.answer.to_value();
    let synced = answer["replication_result"]["successful_nodes"].as_array();
    let names = synced.into_iter().flatten().filter_map(Value::as_str);
    format!("synced on {}", names.collect::<Vec<_>>().join(", "))
}

impl Gathered {
    /// An error if all requests failed and did nothing.
    fn of<'a>(
        answers: impl Iterator<Item = (&'a String, KeyAnswer)>,
        may_have_effect: fn(&ClientError) -> bool,
    ) -> Result<Self, ClientError> {
        let mut gathered = Self::default();
        let mark = |text: &str, outcome| {
            (
                NO_ANSWER,
                json!({"error": text, "details": {"outcome": outcome}}).into(),
            )
        };
        let mut did_something = false;
        for (key, answer) in answers {
            did_something |= match &answer {
                KeyAnswer::Answered(_) => true,
                KeyAnswer::RequestFailed(error) => may_have_effect(error),
                KeyAnswer::NotSent(_) => false,
            };
            let (status, answer) = match answer {
                KeyAnswer::Answered(Ok(answer)) => (200, answer),
                KeyAnswer::Answered(Err(error)) => (
                    error.status().unwrap_or(NO_ANSWER),
                    json!(error.body()).into(),
                ),
                KeyAnswer::RequestFailed(error) if may_have_effect(&error) => {
                    let why = gathered.cut.insert(error).why();
                    mark(&format!("unknown whether it was stored: {why}"), "unknown")
                }
                KeyAnswer::RequestFailed(error) => mark(
                    &format!("not done: {}", gathered.cut.insert(error).why()),
                    "none",
                ),
                KeyAnswer::NotSent(_) => {
                    mark("not sent, because an earlier request failed", "none")
                }
            };
            gathered.answer.succeeded += usize::from(status == 200);
            gathered.answer.failed += usize::from(status != 200);
            gathered.answer.results.push(BatchResult {
                key: key.clone(),
                status,
                answer,
            });
        }
        gathered
            .cut
            .take_if(|_| !did_something)
            .map_or(Ok(gathered), Err)
    }
}

fn show(
    gathered: &Gathered,
    output: Output,
    good: impl Fn(&BatchResult) -> String,
) -> Result<Exit> {
    let answer = &gathered.answer;
    let table = Table::of(&answer.results)
        .left("KEY", |result| &result.key)
        .right("STATUS", |result| match result.status {
            NO_ANSWER => "-".to_owned(),
            status => status.to_string(),
        })
        .left("", |result| match result.status {
            200..=299 => good(result),
            _ => match &result.answer.to_value()["error"] {
                Value::String(error) => error.clone(),
                _ => "no reason given".to_owned(),
            },
        });
    output.print(answer, table.lines())?;
    if let Some(error) = &gathered.cut {
        report!("{error}");
    }
    if answer.failed > 0 {
        let all = format::plural(answer.succeeded + answer.failed, "key");
        report!("{} of {all} failed", answer.failed);
        return Ok(exit::FAILED);
    }
    Ok(exit::OK)
}

/// The keys of the lines of `file`.
pub async fn keys_of(client: &Client, lines: &KeyLines<'_>, file: &str) -> Result<Vec<String>> {
    let keys = lines.keys(client).await;
    Ok(keys.with_context(|| format!("cannot use the keys in {}", source::name(file)))?)
}

#[cfg(test)]
mod tests {
    use crate::ops_fixture::client;
    use fake_node::{FakeNode, Reply, nobody};
    use ringmaster_shared::{api::data::BATCH_MAX, version::ValueType};

    use super::*;

    fn entries_of(count: usize) -> Vec<BatchPut> {
        let entry = |n| BatchPut {
            key: format!("k{n}"),
            value: json!(n).into(),
            raw: ValueType::Json,
            context: None,
            ttl: None,
            expires_at: None,
        };
        (0..count).map(entry).collect()
    }

    /// The answer to a request whose writes all succeeded.
    fn written(count: usize) -> Reply {
        let result = |n| json!({"key": format!("k{n}"), "status": 200, "answer": {}});
        let results: Vec<Value> = (0..count).map(result).collect();
        let body = json!({"results": results, "succeeded": count, "failed": 0});
        Reply::text(200, &body.to_string())
    }

    fn not_serving() -> Reply {
        Reply::refusal(503, "NOT_SERVING", &json!({}))
    }

    async fn sent(endpoints: &[String], count: usize) -> Result<Gathered, ClientError> {
        let entries = entries_of(count);
        let answers = client(endpoints).write_batch(&entries).await;
        Gathered::of(
            entries.iter().map(|entry| &entry.key).zip(answers),
            may_be_stored,
        )
    }

    /// How many results have this status and this outcome.
    fn count(gathered: &Gathered, status: u16, outcome: Option<&str>) -> usize {
        let results = gathered.answer.results.iter();
        let is = |r: &&BatchResult| {
            let answer = r.answer.to_value();
            r.status == status && answer["details"]["outcome"].as_str() == outcome
        };
        results.filter(is).count()
    }

    #[tokio::test]
    async fn results_before_a_failed_request_are_kept_and_the_rest_is_marked() {
        let node = FakeNode::prepared(vec![written(BATCH_MAX), Reply::Dies]).await;
        let all = [node.address.clone()];
        let gathered = sent(&all, 2 * BATCH_MAX + 10).await.expect("a part");
        assert_eq!(count(&gathered, 200, None), BATCH_MAX);
        assert_eq!(count(&gathered, NO_ANSWER, Some("unknown")), BATCH_MAX);
        assert_eq!(count(&gathered, NO_ANSWER, Some("none")), 10);
        let answer = &gathered.answer;
        assert_eq!((answer.succeeded, answer.failed), (256, 266));
        let keys: Vec<&str> = answer.results.iter().map(|r| r.key.as_str()).collect();
        assert_eq!((keys[256], keys[512], keys.len()), ("k256", "k512", 522));
        assert!(gathered.cut.is_some());
        let exit = show(&gathered, Output::Table, |_| String::new());
        assert_eq!(exit.expect("printed"), exit::FAILED);
        node.asked().await;

        // refused later on: nothing of that request was stored
        let too_large = Reply::refusal(413, "TOO_LARGE", &json!({}));
        let node = FakeNode::prepared(vec![written(BATCH_MAX), too_large]).await;
        let gathered = sent(std::slice::from_ref(&node.address), BATCH_MAX + 5).await;
        let gathered = gathered.expect("a part");
        assert_eq!(count(&gathered, NO_ANSWER, Some("none")), 5);
    }

    #[tokio::test]
    async fn if_the_first_request_fails_its_error_sets_the_exit_code() {
        let put_two = async |endpoint: String| {
            let (all, entries) = ([endpoint], entries_of(2));
            let exit = put(&client(&all), &entries, Output::Table).await;
            crate::cli::error::exit_of(exit)
        };
        // the write may have been stored, so this is not "unreachable"
        let node = FakeNode::prepared(vec![Reply::Dies]).await;
        assert_eq!(put_two(node.address.clone()).await, exit::FAILED);
        // certainly not stored
        assert_eq!(put_two(nobody()).await, exit::UNREACHABLE);
    }

    #[tokio::test]
    async fn a_node_that_does_not_serve_is_skipped_and_tried_again_later() {
        let first = FakeNode::prepared(vec![not_serving(), written(10)]).await;
        let second = FakeNode::prepared(vec![written(BATCH_MAX), not_serving()]).await;
        let all = [first.address.clone(), second.address.clone()];
        let gathered = sent(&all, BATCH_MAX + 10).await.expect("all");
        assert_eq!(gathered.answer.failed, 0);
        assert_eq!(gathered.answer.succeeded, BATCH_MAX + 10);
        assert_eq!(first.asked().await.len() + second.asked().await.len(), 4);
        // no node serves: nothing was done
        let only = FakeNode::prepared(vec![not_serving()]).await;
        let error = sent(&[only.address.clone(), nobody()], 3).await;
        assert!(error.expect_err("refused").may_try_next_node());
    }
}
