//! Several keys in one request. No transactions: each key has the result of the equivalent single request.
//! The keys share their messages to the replicas, and their syncs.

use axum::{
    Extension, Json,
    body::Body,
    extract::State,
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use ringd_base::time::unix_ms;
use ringd_node::{Node, SharedNode, access::tokens::Need, usage::limits::Kind};
use ringd_replication::coordinator::{
    Condition, ReadOutcome, SINGLES_AT_ONCE, WriteOutcome, WriteRequest, batch_parts, value_of,
};
use ringmaster_shared::{
    api::{
        HEADER_REQUEST_ID,
        data::{
            BATCH_MAX, BatchDeleteRequest, BatchGetRequest, BatchPutRequest, BatchResponse,
            Consistency,
        },
        expiry::{BatchRenew, BatchRenewRequest},
        top::Operation,
    },
    error::ErrorCode,
    key::Key,
    time,
    version::{Value, ValueType},
};
use serde::{Deserialize, Serialize};
use serde_json::{
    json,
    value::{RawValue, to_raw_value},
};
use tokio::time::Instant;

use super::{
    Level, absent, conditions, key,
    lifetime::{self, Lifetime, TimeLeft, deadline_of, parse_ttl},
    put_body_max,
    renew::renewed,
    service::DataService,
    value,
};
use crate::api::{
    body::{self, outline},
    error::{ApiError, ApiResult, unwritable},
    middleware::{
        login::{self, Permit},
        recording::{BatchKeys, client_in},
    },
    query::{NoParameters, Query},
    routes::limits,
    state::SharedApi,
};

/// Only reads, although it is a POST.
pub const GET_PATH: &str = "/api/v1/batch/get";
/// Bytes of a batch's body, unless a single value may be larger, and of its answer.
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// `BatchResult`, with values as text.
#[derive(Debug, Serialize)]
struct KeyResult {
    key: String,
    status: u16,
    answer: Box<RawValue>,
    #[serde(skip)]
    error: Option<ErrorCode>,
}

/// `BatchResponse`, with values as text.
#[derive(Serialize)]
struct BatchAnswer {
    results: Vec<KeyResult>,
    succeeded: usize,
    failed: usize,
}

/// `BatchPutRequest`, with values as text.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutBody<'a> {
    #[serde(borrow)]
    entries: Vec<Entry<'a>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry<'a> {
    key: String,
    #[serde(borrow)]
    value: &'a RawValue,
    raw: Option<ValueType>,
    context: Option<String>,
    #[serde(default, deserialize_with = "time::optional_seconds_field")]
    ttl: Option<f64>,
    #[serde(default, deserialize_with = "time::optional_timestamp_field")]
    expires_at: Option<Timestamp>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PutParameters {
    consistency: Consistency,
    if_absent: bool,
}

impl PutParameters {
    fn condition(&self) -> ApiResult<Condition> {
        match (self.if_absent, self.consistency) {
            (false, _) => Ok(Condition::Always),
            (true, Consistency::One) => Err(ApiError::bad_request(
                "if_absent needs consistency=quorum or all: one replica cannot tell whether a key is absent",
            )),
            (true, _) => Ok(Condition::Absent),
        }
    }
}

/// The body of the response about one key.
type Answer = ApiResult<Box<RawValue>>;
/// A key, and its outcome if it was read with the others.
type Read = (Key, Option<ReadOutcome>);

/// A write or a delete.
struct Change<'a> {
    key: String,
    value: Option<&'a RawValue>,
    value_type: ValueType,
    context: Option<String>,
    lifetime: ApiResult<Option<Lifetime>>,
}

/// One batch in progress.
struct Batch<'a> {
    service: DataService<'a>,
    level: Consistency,
    headers: &'a HeaderMap,
    permit: Option<&'a Permit>,
}

/// Reads several keys independently.
#[utoipa::path(post, path = "/api/v1/batch/get", tag = "data", security(("token" = ["read"])), request_body = BatchGetRequest,
    params(("consistency" = Option<Consistency>, Query, description = "quorum by default")),
    responses((status = 200, body = BatchResponse)))]
pub async fn get(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    Query(level): Query<Level>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Response> {
    let held = api.bodies.read(&headers, body, body_max(&node)).await?;
    let service = DataService::open(&node)?;
    let batch = Batch::new(service, level.consistency, &headers, permit.as_deref());
    let wanted: BatchGetRequest = body::parse(&headers, &held.bytes)?;
    batch.admit(wanted.keys.iter(), Operation::BatchGet)?;
    let together = batch.read_together(&wanted.keys).await;
    let reads = wanted.keys.into_iter().zip(together);
    let reads = reads.map(|(text, read)| batch.finish_read(text, read));
    let mut reads = stream::iter(reads).buffered(SINGLES_AT_ONCE);
    let (mut results, mut bytes) = (Vec::new(), 0);
    while let Some(mut result) = reads.next().await {
        bytes += result.answer.get().len();
        if bytes > BATCH_BYTES_MAX {
            bytes -= result.answer.get().len();
            result = batch.result(result.key, Err(answer_full()));
        }
        results.push(result);
    }
    api.answers.answer(whole(results)).await
}

/// Writes several keys independently; entries of one key in their order.
#[utoipa::path(post, path = "/api/v1/batch/put", tag = "data", security(("token" = ["write"])), request_body = BatchPutRequest,
    params(("consistency" = Option<Consistency>, Query, description = "quorum by default"),
           ("if_absent" = Option<bool>, Query, description = "Write only the keys that have no value")),
    responses((status = 200, body = BatchResponse)))]
pub async fn put(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    Query(parameters): Query<PutParameters>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Response> {
    let held = api.bodies.read(&headers, body, body_max(&node)).await?;
    let service = DataService::open_to_write(&node)?;
    let mut batch = Batch::new(service, parameters.consistency, &headers, permit.as_deref());
    conditions::refuse_in_batch(&headers)?;
    lifetime::refuse_in_batch(&headers)?;
    let wanted: PutBody = body::parse(&headers, &held.bytes)?;
    let entries = wanted.entries.into_iter();
    let changes = entries.map(|e| Change {
        key: e.key,
        value: Some(e.value),
        value_type: e.raw.unwrap_or_default(),
        context: e.context,
        lifetime: Lifetime::parse(e.ttl, e.expires_at),
    });
    let answer = batch
        .change_all(changes.collect(), parameters.condition()?)
        .await?;
    held.answer(answer).await
}

/// Deletes several keys independently.
#[utoipa::path(post, path = "/api/v1/batch/delete", operation_id = "delete_batch", tag = "data", security(("token" = ["write"])), request_body = BatchDeleteRequest,
    params(("consistency" = Option<Consistency>, Query, description = "quorum by default")),
    responses((status = 200, body = BatchResponse)))]
pub async fn delete(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    Query(level): Query<Level>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Response> {
    let held = api.bodies.read(&headers, body, body_max(&node)).await?;
    let service = DataService::open_to_write(&node)?;
    let mut batch = Batch::new(service, level.consistency, &headers, permit.as_deref());
    conditions::refuse_in_batch(&headers)?;
    let wanted: BatchDeleteRequest = body::parse(&headers, &held.bytes)?;
    let changes = wanted.entries.into_iter().map(|e| Change {
        key: e.key,
        value: None,
        value_type: ValueType::Json,
        context: e.context,
        lifetime: Ok(None),
    });
    let answer = batch
        .change_all(changes.collect(), Condition::Always)
        .await?;
    held.answer(answer).await
}

/// Renews several values independently.
#[utoipa::path(post, path = "/api/v1/batch/renew", operation_id = "renew_batch", tag = "data", security(("token" = ["write"])), request_body = BatchRenewRequest,
    responses((status = 200, body = BatchResponse)))]
pub async fn renew(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    _: Query<NoParameters>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Response> {
    let held = api.bodies.read(&headers, body, body_max(&node)).await?;
    let service = DataService::open_to_write(&node)?;
    let batch = Batch::new(service, Consistency::Quorum, &headers, permit.as_deref());
    conditions::refuse_in_batch(&headers)?;
    let wanted: BatchRenewRequest = body::parse(&headers, &held.bytes)?;
    let keys = wanted.entries.iter().map(|entry| &entry.key);
    batch.admit(keys, Operation::BatchRenew)?;
    let results = stream::iter(wanted.entries)
        .map(|entry| batch.renew(entry))
        .buffered(SINGLES_AT_ONCE)
        .collect()
        .await;
    held.answer(whole(results)).await
}

/// Largest body of any data request.
pub fn body_max(node: &Node) -> usize {
    BATCH_BYTES_MAX.max(put_body_max(node.config.limits.value_bytes))
}

fn bounded(keys: usize) -> ApiResult<()> {
    if keys <= BATCH_MAX {
        return Ok(());
    }
    Err(outline::too_many_keys())
}

fn answer_full() -> ApiError {
    let why = "the answer to the whole batch would be too large; read this key by itself or in a smaller batch";
    ApiError::new(ErrorCode::TooLarge, why).details(json!({"limit_bytes": BATCH_BYTES_MAX}))
}

fn whole(results: Vec<KeyResult>) -> Response {
    let succeeded = results.iter().filter(|r| r.status == 200).count();
    let failed = results.len() - succeeded;
    let answer = BatchAnswer {
        results,
        succeeded,
        failed,
    };
    let response = Json(&answer).into_response();
    let keys = answer.results.into_iter().map(|r| (r.key, r.error));
    (Extension(BatchKeys(keys.collect())), response).into_response()
}

impl<'a> Batch<'a> {
    fn new(
        service: DataService<'a>,
        level: Consistency,
        headers: &'a HeaderMap,
        permit: Option<&'a Permit>,
    ) -> Self {
        Self {
            service,
            level,
            headers,
            permit,
        }
    }

    /// Refuses too many keys, and counts the batch against the limits of their prefixes.
    fn admit<'k>(
        &self,
        keys: impl ExactSizeIterator<Item = &'k String>,
        operation: Operation,
    ) -> ApiResult<()> {
        bounded(keys.len())?;
        let client = client_in(self.headers, self.permit);
        let keys = (operation.is_write(), keys.map(String::as_str));
        let kind = Kind {
            may_keep_lock: operation == Operation::BatchRenew,
            only_prefixes: true,
        };
        let recorder = &self.service.node().recorder;
        limits::admit(recorder, self.permit, client, keys, kind)
    }

    /// For each text: its key and what was read, unless the key has to be read alone.
    async fn read_together(&self, texts: &[String]) -> Vec<ApiResult<Read>> {
        let allowed = |text: &String| self.allowed(text, Need::Read(text));
        let checked: Vec<ApiResult<Key>> = texts.iter().map(allowed).collect();
        let keys: Vec<Key> = checked.iter().flatten().cloned().collect();
        let outcomes = self.service.read_batch(&keys, self.level).await;
        let mut outcomes = outcomes.map(Vec::into_iter);
        let read = |key: ApiResult<Key>| {
            let key = key?;
            let outcomes = outcomes.as_mut().map_err(|error| error.clone())?;
            Ok((key, outcomes.next().flatten().transpose()?))
        };
        checked.into_iter().map(read).collect()
    }

    async fn finish_read(&self, text: String, read: ApiResult<Read>) -> KeyResult {
        let answer = async {
            let (key, outcome) = read?;
            let outcome = match outcome {
                Some(outcome) => outcome,
                // boxed, because its state would enlarge the futures of all keys
                None => Box::pin(self.service.read(&key, self.level)).await?,
            };
            let head = value_of(&outcome.record);
            let value = head.ok_or_else(|| absent(&self.service, &key, &outcome))?;
            let token = self.service.token(&key, &outcome.record.clock);
            let left = |value: &Value| self.service.time_left(value);
            shown(&value::read_answer(&key, token, &outcome, value, left)?)
        };
        let answer = answer.await;
        self.result(text, answer)
    }

    async fn change_all(
        &mut self,
        changes: Vec<Change<'_>>,
        condition: Condition,
    ) -> ApiResult<Response> {
        let keys = changes.iter().map(|change| &change.key);
        self.admit(keys, Operation::BatchPut)?;
        let request = |change| self.request(change, &condition);
        let requests = changes.iter().map(request).collect();
        let answers = self.write_all(requests).await;
        let results = changes.into_iter().zip(answers);
        let results = results.map(|(change, answer)| self.result(change.key, answer));
        Ok(whole(results.collect()))
    }

    fn allowed(&self, text: &str, need: Need<'_>) -> ApiResult<Key> {
        let key = key::parse(text)?;
        login::check(self.permit, need)?;
        Ok(key)
    }

    async fn renew(&self, entry: BatchRenew) -> KeyResult {
        let answer = async {
            let key = self.allowed(&entry.key, Need::Write(&entry.key))?;
            let ttl = parse_ttl(entry.ttl)?;
            // a late renewal undoes nothing, so each has its own timeout
            let service = DataService::open_since(self.service.node(), Instant::now())?;
            shown(&Box::pin(renewed(&service, key, Condition::Present, ttl)).await?)
        };
        let answer = answer.await;
        self.result(entry.key, answer)
    }

    fn request(&self, change: &Change<'_>, condition: &Condition) -> ApiResult<WriteRequest> {
        let key = self.allowed(&change.key, Need::Write(&change.key))?;
        let max_bytes = self.service.node().config.limits.value_bytes;
        let value = change
            .value
            .map(|value| value::kept(value, change.value_type, max_bytes))
            .transpose()?;
        let context = change
            .context
            .as_ref()
            .map(|token| self.service.seen(&key, token))
            .transpose()?;
        let mut request = WriteRequest {
            context,
            condition: condition.clone(),
            consistency: self.level,
            ..WriteRequest::plain(key, value, self.service.timeout())
        };
        if let Some(lifetime) = change.lifetime.clone()? {
            lifetime.apply(self.service.coordinator(), &mut request)?;
        }
        Ok(request)
    }

    /// The answers, in the order of the requests.
    async fn write_all(&mut self, requests: Vec<ApiResult<WriteRequest>>) -> Vec<Answer> {
        let mut answers = Vec::with_capacity(requests.len());
        let mut writes = Vec::with_capacity(requests.len());
        for (at, request) in requests.into_iter().enumerate() {
            match request {
                Ok(request) => {
                    let deadline = request.value.as_ref().and_then(Value::deadline);
                    writes.push(((at, request.key.clone(), deadline, request.ttl), request));
                }
                Err(error) => answers.push((at, Err(error))),
            }
        }
        for part in batch_parts(writes) {
            let (places, requests): (Vec<_>, Vec<_>) = part.into_iter().unzip();
            for ((at, key, deadline, ttl), outcome) in
                places.into_iter().zip(self.write(requests).await)
            {
                let answer = outcome.and_then(|outcome| {
                    let token = self.service.token(&key, &outcome.context);
                    let deadline = deadline.or(deadline_of(ttl, &outcome));
                    let left = deadline.map(|at| TimeLeft::until(self.service.coordinator(), at));
                    // without the value, because the client has it
                    shown(&value::write_answer(&key, token, &outcome, None, left)?)
                });
                answers.push((at, answer));
            }
            self.service.begin_next_part();
        }
        answers.sort_by_key(|(at, _)| *at);
        answers.into_iter().map(|(_, answer)| answer).collect()
    }

    async fn write(&self, mut part: Vec<WriteRequest>) -> Vec<ApiResult<WriteOutcome>> {
        let keys = part.len();
        if keys == 1 {
            return vec![self.service.write(part.remove(0)).await];
        }
        let outcomes = self.service.write_batch(part).await;
        outcomes.unwrap_or_else(|error| vec![Err(error); keys])
    }

    fn result(&self, key: String, answer: Answer) -> KeyResult {
        let error = answer.as_ref().err().map(ApiError::code);
        let answer = answer.unwrap_or_else(|error| {
            let rates = &self.service.node().metrics.rates;
            rates.record_error(unix_ms(), error.code());
            let request_id = self.headers.get(HEADER_REQUEST_ID);
            error.text(request_id.and_then(|v| v.to_str().ok()).unwrap_or_default())
        });
        KeyResult {
            key,
            status: error.map_or(200, ErrorCode::http_status),
            answer,
            error,
        }
    }
}

fn shown<T: Serialize>(answer: &T) -> Answer {
    to_raw_value(answer).map_err(unwritable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded() {
        assert!(bounded(BATCH_MAX).is_ok());
        let error = bounded(BATCH_MAX + 1).expect_err("too many");
        assert_eq!(error.code(), ErrorCode::TooLarge);
    }
}
