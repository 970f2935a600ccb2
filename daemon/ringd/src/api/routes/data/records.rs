//! `/api/v1/records`: the keys and values of one partition, for backups.

use axum::{
    Extension, Json,
    extract::State,
    response::{IntoResponse, Response},
};
use jiff::Timestamp;
use ringd_base::{jobs::Job, time::timestamp_of_ms};
use ringd_node::{SharedNode, access::tokens::Need};
use ringd_replication::{coordinator::value_of, replica::paced_scans::exempt_if_trivial};
use ringmaster_shared::{
    api::data::RecordsResponse,
    id::PartitionId,
    key::Key,
    version::{Record, Value, ValueType},
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{service::DataService, value::shown};
use crate::api::{
    error::{ApiError, ApiResult},
    middleware::{
        login::{self, Permit},
        recording::Listed,
    },
    query::Query,
    state::SharedApi,
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Page {
    partition: PartitionId,
    after: Option<Key>,
    #[serde(default)]
    expiring: bool,
}

/// `RecordsResponse`, with values as text.
#[derive(Serialize)]
struct RecordsAnswer {
    records: Vec<RecordAnswer>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hidden: Vec<Key>,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<Key>,
}

#[derive(Serialize)]
struct RecordAnswer {
    key: Key,
    values: Vec<ValueAnswer>,
}

#[derive(Serialize)]
struct ValueAnswer {
    value: Box<RawValue>,
    #[serde(skip_serializing_if = "ValueType::is_json")]
    raw: ValueType,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<Timestamp>,
}

/// Keys with their values, one partition after the other: the fastest way to read everything.
#[utoipa::path(get, path = "/api/v1/records", tag = "data", security(("token" = ["read"])),
    params(("partition" = PartitionId, Query, description = "0 to the number of partitions, less one"),
           ("after" = Option<String>, Query, description = "From the previous page"),
           ("expiring" = Option<bool>, Query, description = "Include the values that expire, due or not")),
    responses((status = 200, body = RecordsResponse)))]
pub async fn records(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    Query(page): Query<Page>,
) -> ApiResult<Response> {
    login::check(permit.as_deref(), Need::List(""))?;
    let service = DataService::open(&node)?;
    let count = node.topology.current();
    let count = count.map_or(0, |topology| topology.partition_count());
    if page.partition >= count {
        return Err(ApiError::bad_request(format!(
            "query string: partition must be less than {count}"
        )));
    }
    // a client that does not know deadlines would make such values permanent
    let expiring = page.expiring;
    let is_wanted = |value: &Value| expiring || value.deadline().is_none();
    let turn = api.backup_turns.acquire().await;
    let step = node.jobs.step(Job::Backup).await;
    let slot = service.admission_slot()?;
    let (max_bytes, timeout) = (node.jobs.step_bytes(), service.timeout());
    let reading = service
        .coordinator()
        .records(page.partition, page.after, max_bytes, timeout);
    let found = reading.await?;
    drop(slot);
    let hidden = found
        .records
        .iter()
        .filter(|(_, record)| value_of(record).is_none());
    let hidden = hidden.map(|(key, _)| key.clone()).collect();
    let records = found
        .records
        .into_iter()
        .filter(|(_, record)| value_of(record).is_some_and(is_wanted));
    let answer = RecordsAnswer {
        records: records
            .map(|(key, record)| answer(key, &record, is_wanted))
            .collect::<ApiResult<_>>()?,
        hidden,
        after: found.after,
    };
    let listed = Extension(Listed(answer.records.len() as u64));
    let response = (listed, Json(&answer)).into_response();
    exempt_if_trivial(step, answer.records.len(), answer.after.as_ref());
    drop(turn);
    api.answers.answer(response).await
}

fn answer(
    key: Key,
    record: &Record,
    is_wanted: impl Fn(&Value) -> bool,
) -> ApiResult<RecordAnswer> {
    let values = record.by_rank().into_iter();
    let values = values.filter_map(|sibling| sibling.value.as_ref());
    let values = values.filter(|value| is_wanted(value)).map(|value| {
        Ok(ValueAnswer {
            value: shown(value)?.into_owned(),
            raw: value.value_type(),
            expires_at: value.deadline().map(timestamp_of_ms),
        })
    });
    Ok(RecordAnswer {
        key,
        values: values.collect::<ApiResult<_>>()?,
    })
}
