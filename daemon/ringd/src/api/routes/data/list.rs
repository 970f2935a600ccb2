//! `GET /api/v1/data`: one page of keys and folders, on request with the values.

use axum::{
    Extension,
    extract::State,
    http::Uri,
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ringd_node::{SharedNode, access::tokens::Need};
use ringd_replication::coordinator::{ListRequest, Listing, end_of_folder, value_of};
use ringmaster_shared::{
    api::data::{Folder, LIST_PAGE_MAX, ListResponse},
    folder::DELIMITERS_MAX,
    key::Key,
};
use serde::{Deserialize, Serialize};

use super::{
    lifetime::TimeLeft,
    service::DataService,
    value::{KeyAnswer, json_of_size, key_answer},
};
use crate::api::{
    error::{ApiError, ApiResult},
    middleware::{
        login::{self, Permit},
        recording::Listed,
    },
    query::{LIMIT_DEFAULT, with_repeated, within},
    state::SharedApi,
};

/// Ends a cursor that stands behind a folder. No UTF-8 contains it, so a node without folders refuses such a cursor.
const BEHIND_FOLDER: u8 = 0xFF;
/// The names and the punctuation of a usual `ListedValue`.
const NAMES_BYTES: usize = 36;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Page {
    prefix: String,
    limit: Option<usize>,
    cursor: Option<String>,
    counts: bool,
    sizes: bool,
    values: bool,
    whole: Option<bool>,
    partial: bool,
    stale: bool,
}

/// `ListResponse`, with the values as text.
#[derive(Serialize)]
struct ListAnswer<'a> {
    keys: &'a [Key],
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<Vec<KeyAnswer<'a>>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    sizes: &'a [Option<u64>],
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ttls: Vec<Option<f64>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    folders: &'a [Folder],
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    partial: bool,
}

/// Keys and folders in byte order.
#[utoipa::path(get, path = "/api/v1/data", tag = "data", security(("token" = ["read"])),
    params(("prefix" = Option<String>, Query, description = "Only keys with this prefix"),
           ("delimiter" = Option<Vec<String>>, Query, description = "Group the keys that contain this text after the prefix into folders; up to 8 times"),
           ("counts" = Option<bool>, Query, description = "Count the keys of each folder, up to 10,000"),
           ("sizes" = Option<bool>, Query, description = "Report the size of each key's value"),
           ("values" = Option<bool>, Query, description = "Return the value and the context of each key, as a quorum read does"),
           ("whole" = Option<bool>, Query, description = "With values; false: do not wait for a change set, so that the keys may show a part of it"),
           ("partial" = Option<bool>, Query, description = "Skip the partitions without a quorum, instead of returning 503"),
        ("stale" = Option<bool>, Query, description = "Like `partial`, but list those partitions from the replicas that remain"),
           ("limit" = Option<usize>, Query, description = "Keys and folders together: 1 to 10,000; by default 100, or 10,000 with values"),
           ("cursor" = Option<String>, Query, description = "From the previous page")),
    responses((status = 200, body = ListResponse),
              (status = 409, description = "With values: a change set has changed the keys since the first page")))]
pub async fn list(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    uri: Uri,
) -> ApiResult<Response> {
    let (page, mut delimiters) = with_repeated::<Page>(&uri, "delimiter")?;
    login::check(permit.as_deref(), Need::List(&page.prefix))?;
    delimiters.retain(|delimiter| !delimiter.is_empty());
    if delimiters.len() > DELIMITERS_MAX {
        return Err(ApiError::bad_request(format!(
            "query string: delimiter may be given at most {DELIMITERS_MAX} times"
        )));
    }
    if page.values && page.stale {
        return Err(ApiError::bad_request(
            "query string: values need a quorum, so they cannot be combined with stale; use partial",
        ));
    }
    let usual_limit = if page.values {
        LIST_PAGE_MAX
    } else {
        LIMIT_DEFAULT
    };
    let (after, since) = page
        .cursor
        .as_deref()
        .map(parse_cursor)
        .transpose()?
        .unzip();
    let is_whole = page.values && !page.partial && page.whole != Some(false);
    let request = ListRequest {
        limit: within(page.limit.unwrap_or(usual_limit), LIST_PAGE_MAX)?,
        values: page.values,
        after,
        prefix: page.prefix,
        delimiters,
        counts: page.counts,
        sizes: page.sizes,
        allows_partial: page.partial,
        allows_stale: page.stale,
        ..ListRequest::default()
    };
    let service = DataService::open(&node)?;
    let (found, number) = if is_whole {
        let (sets, list) = (service.change_sets(), || service.list(&request));
        let (found, number) = sets
            .read_between(&request.prefix, since.flatten(), list)
            .await?;
        let number = found.after.is_some().then_some(number);
        (found, number)
    } else {
        (service.list(&request).await?, None)
    };
    let counted: u64 = found.folders.iter().map(|f| f.count.unwrap_or(1)).sum();
    let listed = Listed(found.keys.len() as u64 + counted);
    let response = answer(&service, &found, request.values, number)?;
    api.answers
        .answer((Extension(listed), response).into_response())
        .await
}

fn answer(
    service: &DataService,
    found: &Listing,
    has_values: bool,
    number: Option<u64>,
) -> ApiResult<Response> {
    let mut bytes: usize = found.keys.iter().map(|key| key.as_str().len() + 3).sum();
    let mut values = Vec::with_capacity(found.records.len());
    for (key, record) in found.keys.iter().zip(&found.records) {
        let value =
            value_of(record).ok_or_else(|| ApiError::internal("a listed key has no value"))?;
        let context = service.token(key, &record.clock);
        bytes += key.as_str().len() + value.len() + context.len() + NAMES_BYTES;
        values.push(key_answer(key, context, record, value, |value| {
            service.time_left(value)
        })?);
    }
    let left = |at: &Option<u64>| Some(TimeLeft::until(service.coordinator(), (*at)?).ttl);
    let answer = ListAnswer {
        keys: &found.keys,
        values: has_values.then_some(values),
        sizes: &found.sizes,
        ttls: found.deadlines.iter().map(left).collect(),
        folders: &found.folders,
        cursor: found.after.as_deref().map(|after| cursor(after, number)),
        partial: found.is_partial,
    };
    json_of_size(&answer, bytes)
}

/// `number` stands for the change sets that the pages so far have shown.
fn cursor(position: &str, number: Option<u64>) -> String {
    let encoded = match position.strip_suffix(&end_of_folder("")) {
        Some(folder) => URL_SAFE_NO_PAD.encode([folder.as_bytes(), &[BEHIND_FOLDER]].concat()),
        None => URL_SAFE_NO_PAD.encode(position),
    };
    encoded
        + &number
            .map(|number| format!(".{number}"))
            .unwrap_or_default()
}

fn parse_cursor(cursor: &str) -> ApiResult<(String, Option<u64>)> {
    let (encoded, number) = match cursor.split_once('.') {
        Some((encoded, number)) => (encoded, number.parse().ok().map(Some)),
        None => (cursor, Some(None)),
    };
    let bytes = URL_SAFE_NO_PAD.decode(encoded).ok();
    let position = bytes.and_then(|bytes| match bytes.split_last() {
        Some((&BEHIND_FOLDER, folder)) => str::from_utf8(folder).ok().map(end_of_folder),
        _ => String::from_utf8(bytes).ok(),
    });
    position
        .zip(number)
        .ok_or_else(|| ApiError::bad_request("query string: cursor is not from an earlier page"))
}
