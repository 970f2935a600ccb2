//! `/api/v1/change-sets`. A token lists the change sets whose prefix it may read. All else needs the permission to write
//! that prefix, because a plan has the values that were replaced.

use std::collections::HashSet;

use axum::{
    Extension, Json,
    body::Body,
    extract::{Path, State, rejection::PathRejection},
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use ringd_base::time::{timestamp_of_ms, unix_ms};
use ringd_node::{SharedNode, access::tokens::Need, queries::figures, usage::limits::Kind};
use ringd_replication::{
    change_sets::{Beginning, ChangeSetError, Line, Record, Write},
    coordinator::WriteRequest,
};
use ringmaster_shared::{
    api::{
        change_sets::{
            self, AbortRequest, BeginRequest, ChangeSet, ChangeSetState, ChangeSetsQuery,
            ChangeSetsResponse, CommitRequest, HiddenChangeSet, KEYS_MAX, PartResponse, PlanEntry,
            PlannedValue, PlannedWrite, UploadRequest, UploadResponse,
        },
        data::{BATCH_MAX, LIST_PAGE_MAX},
        versions::ROWS_DEFAULT,
    },
    error::ErrorCode,
    key::KEY_MAX_BYTES,
    version::Value,
};
use serde_json::value::RawValue;

use super::{batch, key, lifetime::Lifetime, service::DataService, value};
use crate::api::{
    body::{self, outline},
    error::{ApiError, ApiResult, unwritable},
    middleware::{
        login::{self, Permit},
        recording::{BatchKeys, client_in},
    },
    query::{NoParameters, Query, within},
    routes::limits,
    state::SharedApi,
};

impl From<ChangeSetError> for ApiError {
    fn from(error: ChangeSetError) -> Self {
        let code = match error {
            ChangeSetError::Replication(error) => return error.into(),
            ChangeSetError::Busy(why) => {
                return Self::new(ErrorCode::NotServing, why)
                    .because("it waited for a change set")
                    .retry_after(1);
            }
            ChangeSetError::Unknown => ErrorCode::KeyNotFound,
            ChangeSetError::Refused(_) => ErrorCode::Conflict,
            ChangeSetError::TooLarge(_) => ErrorCode::TooLarge,
            ChangeSetError::Damaged(_) => ErrorCode::Internal,
        };
        Self::new(code, error.to_string())
    }
}

fn in_path<T>(path: Result<Path<T>, PathRejection>) -> ApiResult<T> {
    let Path(found) = path.map_err(|why| ApiError::bad_request(why.body_text()))?;
    Ok(found)
}

fn may_read(permit: Option<&Permit>, prefix: &str) -> bool {
    permit.is_none_or(|permit| permit.allows(Need::List(prefix)))
}

/// The record of a change set whose prefix the client may write. A refusal names no prefix that it may not read.
async fn writable(
    service: &DataService<'_>,
    permit: Option<&Permit>,
    id: &str,
) -> ApiResult<Record> {
    let record = service.change_sets().ledger().record(id).await?;
    let record = record.filter(|record| may_read(permit, record.prefix()));
    let record = record.ok_or(ChangeSetError::Unknown)?;
    login::check(permit, Need::Write(record.prefix()))?;
    Ok(record)
}

/// As [`writable`], for the token that began it: history names that one as the author of all its writes.
async fn own(service: &DataService<'_>, permit: Option<&Permit>, id: &str) -> ApiResult<Record> {
    let record = writable(service, permit, id).await?;
    if permit.and_then(Permit::token_name).unwrap_or_default() != record.token() {
        let why = "another token has begun this change set";
        return Err(ApiError::new(ErrorCode::NotAllowed, why));
    }
    Ok(record)
}

/// The change sets that the cluster remembers, the latest first.
#[utoipa::path(get, path = "/api/v1/change-sets", operation_id = "list_change_sets", tag = "data", security(("token" = ["read"])),
    params(("prefix" = Option<String>, Query, description = "Only those that can change keys with this prefix"),
           ("name" = Option<String>, Query, description = "Only those with this name or ID"),
           ("after" = Option<String>, Query, description = "Only those that are in effect, and follow the one with this ID"),
           ("limit" = Option<usize>, Query, description = "1 to 10,000; 50 by default")),
    responses((status = 200, body = ChangeSetsResponse)))]
pub async fn list(
    State(node): State<SharedNode>,
    permit: Option<Extension<Permit>>,
    Query(query): Query<ChangeSetsQuery>,
) -> ApiResult<Json<ChangeSetsResponse>> {
    let limit = within(query.limit.unwrap_or(ROWS_DEFAULT), LIST_PAGE_MAX)?;
    let service = DataService::open(&node)?;
    let _slot = service.admission_slot()?;
    let mut change_sets = service.change_sets().list(&query).await?;
    let permit = permit.as_deref();
    if let Some(id) = &query.after {
        change_sets = change_sets::later(change_sets, id);
    }
    // a token learns only of change sets that can change its own keys
    let may_learn = may_read(permit, &query.prefix);
    let is_hidden = |set: &&ChangeSet| {
        may_learn && set.state != ChangeSetState::Uncommitted && !may_read(permit, &set.prefix)
    };
    let now = timestamp_of_ms(unix_ms());
    let hidden = change_sets.iter().filter(is_hidden);
    let hidden_until = hidden.map(|set| set.ended_at.unwrap_or(now)).max();
    let (mut shown, mut hidden) = (Vec::new(), Vec::new());
    for set in change_sets {
        if may_read(permit, &set.prefix) {
            shown.push(set);
        } else if is_hidden(&&set) && shown.len() <= limit && (set.keys > 0 || set.is_revert) {
            let (later, change_set) = (shown.len(), set.hidden());
            hidden.push(HiddenChangeSet { later, change_set });
        }
    }
    let more = shown.len() > limit;
    shown.truncate(limit);
    Ok(Json(ChangeSetsResponse {
        change_sets: shown,
        more,
        hidden_until,
        hidden,
    }))
}

/// Begins a change set, once no other one is being applied to its prefix. Compare the keys only after this.
#[utoipa::path(post, path = "/api/v1/change-sets", operation_id = "begin_change_set", tag = "data", security(("token" = ["write"])), request_body = BeginRequest,
    responses((status = 200, body = ChangeSet),
              (status = 409, description = "A member's release has no change sets, or the change set to undo cannot be reverted")))]
pub async fn begin(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    _: Query<NoParameters>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Json<ChangeSet>> {
    let (request, permit): (BeginRequest, _) =
        (api.bodies.json(&headers, body).await?, permit.as_deref());
    if request.prefix.len() > KEY_MAX_BYTES {
        return Err(body::invalid(&format!(
            "prefix may have {KEY_MAX_BYTES} bytes, like a key"
        )));
    }
    let name = request.name.as_deref().map(change_sets::name).transpose();
    name.map_err(|why| body::invalid(&why))?;
    if request.reverts.is_some() && request.returns_to.is_some() {
        return Err(body::invalid("give either reverts or returns_to"));
    }
    login::check(permit, Need::Write(&request.prefix))?;
    let rights = permit.and_then(Permit::token).map(|token| &token.rights);
    let granted = rights.into_iter().flat_map(|rights| &rights.write);
    let scopes = granted.filter(|granted| request.prefix.starts_with(*granted));
    let beginning = Beginning {
        scope: scopes.map(String::len).min().unwrap_or(0),
        client: client_in(&headers, permit).id(),
        request,
    };
    let service = DataService::open_to_write(&node)?;
    let _slot = service.admission_slot()?;
    Ok(Json(service.change_sets().begin(beginning).await?))
}

/// Stores a part of the plan. It changes no key, and can be repeated.
#[utoipa::path(post, path = "/api/v1/change-sets/{id}/parts/{part}", operation_id = "upload_change_set_part", tag = "data", security(("token" = ["write"])), request_body = UploadRequest,
    params(("id" = String, Path), ("part" = u32, Path, description = "From 0")),
    responses((status = 200, body = UploadResponse),
              (status = 404, description = "No such change set"),
              (status = 409, description = "The change set has ended, or the part has other keys")))]
pub async fn upload(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    path: Result<Path<(String, u32)>, PathRejection>,
    _: Query<NoParameters>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Response> {
    let held = api
        .bodies
        .read(&headers, body, batch::body_max(&node))
        .await?;
    let ((id, part), permit) = (in_path(path)?, permit.as_deref());
    let UploadRequest { entries } = body::parse(&headers, &held.bytes)?;
    if entries.len() > BATCH_MAX {
        return Err(outline::too_many_keys());
    }
    let keys: HashSet<&str> = entries.iter().map(|entry| entry.key.as_str()).collect();
    if entries.is_empty() || keys.len() < entries.len() || u64::from(part) >= KEYS_MAX {
        return Err(body::invalid(&format!(
            "a part has a number below {KEYS_MAX}, at least one entry, and each key only once"
        )));
    }
    let service = DataService::open_to_write(&node)?;
    let record = own(&service, permit, &id).await?;
    let writes = entries
        .iter()
        .map(|entry| planned(&service, &record, entry));
    let writes = writes.collect::<ApiResult<_>>()?;
    let kind = Kind {
        may_keep_lock: false,
        only_prefixes: true,
    };
    let client = client_in(&headers, permit);
    limits::admit(
        &node.recorder,
        permit,
        client,
        (true, keys.into_iter()),
        kind,
    )?;
    let _slot = node
        .admission
        .enter_batch(entries.len(), held.bytes.len())?;
    let taken = service.change_sets().upload(&record, part, writes).await?;
    let keys = entries
        .into_iter()
        .take(taken)
        .map(|entry| (entry.key, None));
    let response = (
        Extension(BatchKeys(keys.collect())),
        Json(UploadResponse { taken }),
    );
    Ok(response.into_response())
}

fn planned(service: &DataService, record: &Record, entry: &PlannedWrite) -> ApiResult<Write> {
    let key = key::parse(&entry.key)?;
    if !entry.key.starts_with(record.prefix()) {
        return Err(body::invalid(&format!(
            "the key {:?} does not begin with the prefix of the change set",
            entry.key
        )));
    }
    let mut write = WriteRequest::plain(key, None, service.timeout());
    if let Some(new) = &entry.new {
        let text: &RawValue =
            serde_json::from_str(new.value.as_str()).map_err(|why| body::bad_json(&why))?;
        write.value = Some(value::kept(
            text,
            new.raw,
            service.node().config.limits.value_bytes,
        )?);
        if let Some(lifetime) = Lifetime::parse(None, new.expires_at)? {
            lifetime.apply(service.coordinator(), &mut write)?;
        }
    }
    Ok(Write {
        context: service.seen(&write.key, &entry.context)?,
        key: write.key,
        new: write.value,
    })
}

/// A part of the plan, with the old and the new value of each key.
#[utoipa::path(get, path = "/api/v1/change-sets/{id}/parts/{part}", operation_id = "read_change_set_part", tag = "data", security(("token" = ["write"])),
    params(("id" = String, Path), ("part" = u32, Path, description = "From 0")),
    responses((status = 200, body = PartResponse),
              (status = 404, description = "No such change set, or its plan was deleted")))]
pub async fn part(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    path: Result<Path<(String, u32)>, PathRejection>,
    _: Query<NoParameters>,
) -> ApiResult<Response> {
    let ((id, part), service) = (in_path(path)?, DataService::open(&node)?);
    let slot = service.admission_slot()?;
    writable(&service, permit.as_deref(), &id).await?;
    let lines = service.change_sets().ledger().part(&id, part).await?;
    drop(slot);
    let why = format!("the cluster does not have part {part} of the plan of change set {id}");
    let lines = lines.ok_or_else(|| ApiError::new(ErrorCode::KeyNotFound, why))?;
    let entry = |Line { write, old }| {
        Ok(PlanEntry {
            key: write.key.into(),
            old: old.as_ref().map(shown).transpose()?,
            new: write.new.as_ref().map(shown).transpose()?,
        })
    };
    let entries = lines.into_iter().map(entry).collect::<ApiResult<_>>()?;
    api.answers
        .answer(Json(PartResponse { entries }).into_response())
        .await
}

fn shown(stored: &Value) -> ApiResult<PlannedValue> {
    Ok(PlannedValue {
        value: serde_json::from_str(value::shown(stored)?.get()).map_err(unwritable)?,
        raw: stored.value_type(),
        expires_at: stored.deadline().map(timestamp_of_ms),
    })
}

/// Commits the plan, which the nodes then apply. It waits up to 2 s for the end; repeat it while the state is `applying`.
#[utoipa::path(post, path = "/api/v1/change-sets/{id}/commit", operation_id = "commit_change_set", tag = "data", security(("token" = ["write"])), request_body = CommitRequest,
    params(("id" = String, Path)),
    responses((status = 200, body = ChangeSet),
              (status = 404, description = "No such change set"),
              (status = 409, description = "It can never commit, usually because an overlapping one came first; no key was changed")))]
pub async fn commit(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    path: Result<Path<String>, PathRejection>,
    _: Query<NoParameters>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Json<ChangeSet>> {
    let CommitRequest { parts } = api.bodies.json(&headers, body).await?;
    let service = DataService::open_to_write(&node)?;
    let _slot = service.admission_slot()?;
    let record = own(&service, permit.as_deref(), &in_path(path)?).await?;
    let asked = node.clone();
    let room = Box::pin(async move { figures::room_for_values(&asked).await });
    Ok(Json(
        service.change_sets().commit(record, parts, room).await?,
    ))
}

/// Makes sure that an uncommitted change set never commits. The response has its state afterwards.
#[utoipa::path(post, path = "/api/v1/change-sets/{id}/abort", operation_id = "abort_change_set", tag = "data", security(("token" = ["write"])), request_body = AbortRequest,
    params(("id" = String, Path)),
    responses((status = 200, body = ChangeSet), (status = 404, description = "No such change set")))]
pub async fn abort(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    permit: Option<Extension<Permit>>,
    path: Result<Path<String>, PathRejection>,
    _: Query<NoParameters>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Json<ChangeSet>> {
    let AbortRequest { force } = api.bodies.optional_json(&headers, body).await?;
    let service = DataService::open_to_write(&node)?;
    let _slot = service.admission_slot()?;
    let record = writable(&service, permit.as_deref(), &in_path(path)?).await?;
    Ok(Json(service.change_sets().abort(&record, force).await?))
}
