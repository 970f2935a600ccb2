//! Several keys in one call: `get` and `del` with several keys or `--batch`, and `put --batch`.
//!
//! Each key succeeds or fails by itself; the exit code is 0 only if all succeeded. More keys than fit
//! into one request are sent in several, one after the other. If one fails, the results of those before
//! it are still shown.

use std::pin::pin;

use futures_util::{StreamExt, stream};
use reqwest::Method;
use ringmaster_shared::{
    api::data::{
        BATCH_MAX, BatchGetRequest, BatchPut, BatchPutRequest, BatchResponse, BatchResult,
        Consistency, DeleteRequest, ReadResponse,
    },
    json_text::JsonText,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    INPUT_BYTES_MAX, Output, explain, print_json, print_lines, source,
    table::{Align, Table},
    verbs::data::query,
};
use crate::{
    client::{Client, ClientError, PATIENT_TIMEOUT, SideEffect, data_path},
    exit::{self, Exit},
    output::report,
};

/// The status of a key for which there is no HTTP status, because no node answered.
const NO_ANSWER: u16 = 0;
/// Deletes in flight; there is no request for several.
const DELETES: usize = 16;

/// How the requests of a batch are sent.
struct Batch<'a> {
    path: String,
    /// A read may be repeated at any endpoint.
    is_read: bool,
    client: Client,
    endpoints: &'a [String],
}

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
pub async fn get(
    client: &Client,
    endpoints: &[String],
    keys: Vec<String>,
    consistency: Consistency,
    output: Output,
) -> anyhow::Result<Exit> {
    let batch = Batch {
        path: format!("/api/v1/batch/get{}", query(consistency)),
        is_read: true,
        client: client.within(PATIENT_TIMEOUT),
        endpoints,
    };
    let body = |keys: &[String]| BatchGetRequest {
        keys: keys.to_vec(),
    };
    match batch.send(&keys, Clone::clone, body).await {
        Ok(gathered) => show(&gathered, output, |result| {
            let answer: Option<Found> = serde_json::from_str(result.answer.as_str()).ok();
            answer.map(|a| a.value.plain()).unwrap_or_default()
        }),
        Err(error) => Ok(explain(&error)),
    }
}

/// The reads of those keys that have a value.
pub async fn reads(
    client: &Client,
    endpoints: &[String],
    keys: &[String],
) -> Result<Vec<ReadResponse>, ClientError> {
    let batch = Batch {
        path: "/api/v1/batch/get".to_owned(),
        is_read: true,
        client: client.within(PATIENT_TIMEOUT),
        endpoints,
    };
    let body = |keys: &[String]| BatchGetRequest {
        keys: keys.to_vec(),
    };
    let gathered = batch.send(keys, Clone::clone, body).await?;
    if let Some(error) = gathered.cut {
        return Err(error);
    }
    let read = |result: BatchResult| serde_json::from_str(result.answer.as_str()).ok();
    Ok(gathered
        .answer
        .results
        .into_iter()
        .filter_map(read)
        .collect())
}

/// Writes all entries; shows the replicas or the error of each, in order.
pub async fn put(
    client: &Client,
    endpoints: &[String],
    entries: Vec<BatchPut>,
    consistency: Consistency,
    output: Output,
) -> anyhow::Result<Exit> {
    let batch = Batch {
        path: format!("/api/v1/batch/put{}", query(consistency)),
        is_read: false,
        client: client.within(PATIENT_TIMEOUT),
        endpoints,
    };
    let key = |entry: &BatchPut| entry.key.clone();
    let body = |entries: &[BatchPut]| BatchPutRequest {
        entries: entries.to_vec(),
    };
    match batch.send(&entries, key, body).await {
        Ok(gathered) => show(&gathered, output, synced),
        Err(error) => Ok(explain(&error)),
    }
}

/// Deletes all keys, each with a request of its own; shows the replicas or the error of each, in order.
pub async fn delete(
    client: &Client,
    endpoints: &[String],
    keys: Vec<String>,
    consistency: Consistency,
    output: Output,
) -> anyhow::Result<Exit> {
    let client = client.within(PATIENT_TIMEOUT);
    let delete = async |key: &String| {
        let path = data_path(key) + query(consistency);
        let body = DeleteRequest::default();
        let send = async |endpoint: &str| {
            client
                .call::<_, JsonText>(Method::DELETE, endpoint, &path, &body)
                .await
        };
        client.once(endpoints, send).await
    };
    let mut gathered = Gathered::default();
    let mut deleted = pin!(stream::iter(&keys).map(delete).buffered(DELETES));
    while let Some(outcome) = deleted.next().await {
        let (status, answer) = match outcome {
            Ok((answer, _)) => (200, answer),
            Err(ClientError::Refused { status, body, .. }) => (status, json!(body).into()),
            Err(error) => {
                let nothing = error.side_effect() == SideEffect::Nothing;
                if gathered.answer.results.is_empty() && nothing {
                    return Ok(explain(&error));
                }
                gathered.cut_off(keys.iter().cloned(), DELETES, nothing, error);
                break;
            }
        };
        let key = keys[gathered.answer.results.len()].clone();
        gathered.add(BatchResult {
            key,
            status,
            answer,
        });
    }
    show(&gathered, output, synced)
}

fn synced(result: &BatchResult) -> String {
    let answer = result.answer.to_value();
    let synced = answer["replication_result"]["successful_nodes"].as_array();
    let names = synced.into_iter().flatten().filter_map(Value::as_str);
    format!("synced on {}", names.collect::<Vec<_>>().join(", "))
}

impl Gathered {
    fn add(&mut self, result: BatchResult) {
        if (200..300).contains(&result.status) {
            self.answer.succeeded += 1;
        } else {
            self.answer.failed += 1;
        }
        self.answer.results.push(result);
    }

    /// Marks all keys without a result. The first `asked` of them were in the request that failed; `nothing`:
    /// it did nothing.
    fn cut_off(
        &mut self,
        keys: impl Iterator<Item = String>,
        asked: usize,
        nothing: bool,
        error: ClientError,
    ) {
        let rest = keys.skip(self.answer.results.len());
        for (n, key) in rest.enumerate() {
            let fate = match (n < asked, nothing) {
                (true, false) => Fate::Unknown,
                (true, true) => Fate::Failed,
                (false, _) => Fate::NotSent,
            };
            self.add(mark(key, fate, &error));
        }
        self.cut = Some(error);
    }
}

impl Batch<'_> {
    /// Sends the requests one after the other. If one fails, earlier results are kept, and the other
    /// keys are marked as failed, unknown or not sent. Returns an error only if nothing was done.
    async fn send<T, B: Serialize>(
        &self,
        all: &[T],
        key: impl Fn(&T) -> String,
        body: impl Fn(&[T]) -> B,
    ) -> Result<Gathered, ClientError> {
        let mut gathered = Gathered::default();
        let mut endpoints = self.endpoints.to_vec();
        for chunk in all.chunks(BATCH_MAX) {
            match self.send_one(&body(chunk), &mut endpoints).await {
                Ok(got) => got
                    .results
                    .into_iter()
                    .for_each(|result| gathered.add(result)),
                Err(error) => {
                    let nothing = self.is_read || error.side_effect() == SideEffect::Nothing;
                    if gathered.answer.results.is_empty() && nothing {
                        return Err(error);
                    }
                    gathered.cut_off(all.iter().map(&key), chunk.len(), nothing, error);
                    break;
                }
            }
        }
        Ok(gathered)
    }

    /// The endpoint that accepted the last write is asked first. A read may be repeated elsewhere; a
    /// write only if the node certainly did nothing.
    async fn send_one<B: Serialize>(
        &self,
        body: &B,
        endpoints: &mut [String],
    ) -> Result<BatchResponse, ClientError> {
        let (client, path) = (&self.client, &self.path);
        if self.is_read {
            return client.first_post(endpoints, path, body).await;
        }
        let send = async |endpoint: &str| client.post(endpoint, path, body).await;
        let (answer, by) = client.once(endpoints, send).await?;
        let at = endpoints.iter().position(|e| *e == by).unwrap_or(0);
        endpoints.rotate_left(at);
        Ok(answer)
    }
}

/// The outcome of a key without a result.
#[derive(Debug, Clone, Copy)]
enum Fate {
    /// A write that may have been stored.
    Unknown,
    Failed,
    NotSent,
}

fn mark(key: String, fate: Fate, error: &ClientError) -> BatchResult {
    let why = error.why();
    let (text, outcome) = match fate {
        Fate::Unknown => (format!("unknown whether it was stored: {why}"), "unknown"),
        Fate::Failed => (format!("not done: {why}"), "none"),
        Fate::NotSent => (
            "not sent, because an earlier request failed".to_owned(),
            "none",
        ),
    };
    BatchResult {
        key,
        status: NO_ANSWER,
        answer: json!({"error": text, "details": {"outcome": outcome}}).into(),
    }
}

fn show(
    gathered: &Gathered,
    output: Output,
    good: impl Fn(&BatchResult) -> String,
) -> anyhow::Result<Exit> {
    let answer = &gathered.answer;
    match output {
        Output::Json => print_json(answer)?,
        Output::Table => {
            let mut table = Table::new(&[
                ("KEY", Align::Left),
                ("STATUS", Align::Right),
                ("", Align::Left),
            ]);
            for result in &answer.results {
                let text = match result.status {
                    200..=299 => good(result),
                    _ => match &result.answer.to_value()["error"] {
                        Value::String(error) => error.clone(),
                        _ => "no reason given".to_owned(),
                    },
                };
                let status = match result.status {
                    NO_ANSWER => "-".to_owned(),
                    status => status.to_string(),
                };
                table.row([result.key.clone(), status, text]);
            }
            print_lines(table.lines());
        }
    }
    if let Some(error) = &gathered.cut {
        report!("{error}");
    }
    if answer.failed > 0 {
        let all = answer.succeeded + answer.failed;
        report!("{} of {all} keys failed", answer.failed);
        return Ok(exit::FAILED);
    }
    Ok(exit::OK)
}

/// Keys from a file, one a line; `-` is standard input.
pub fn keys_from(file: &str) -> anyhow::Result<Vec<String>> {
    let text = source::text(file, INPUT_BYTES_MAX)?;
    let lines = text.lines().map(str::trim_end).filter(|l| !l.is_empty());
    Ok(lines.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::server::{FakeNode, Reply, nobody};

    fn entries_of(count: usize) -> Vec<BatchPut> {
        let entry = |n| BatchPut {
            key: format!("k{n}"),
            value: json!(n).into(),
            context: None,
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
        let batch = Batch {
            path: "/api/v1/batch/put".to_owned(),
            is_read: false,
            client: Client::new().expect("client"),
            endpoints,
        };
        let body = |entries: &[BatchPut]| BatchPutRequest {
            entries: entries.to_vec(),
        };
        let all = entries_of(count);
        batch.send(&all, |e: &BatchPut| e.key.clone(), body).await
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
        let client = Client::new().expect("client");
        let put_two = async |endpoint: String| {
            let (all, entries) = ([endpoint], entries_of(2));
            let exit = put(&client, &all, entries, Consistency::Quorum, Output::Table).await;
            exit.expect("explained")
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
        assert!(error.expect_err("refused").had_no_effect());
    }
}
