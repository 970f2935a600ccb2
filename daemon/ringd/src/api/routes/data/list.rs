//! `GET /api/v1/data`: one page of keys and folders.

use axum::{Extension, Json, extract::State, http::Uri};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ringd_node::{SharedNode, access::tokens::Need};
use ringd_replication::coordinator::{ListRequest, end_of_folder};
use ringmaster_shared::{api::data::ListResponse, folder::DELIMITERS_MAX};
use serde::Deserialize;

use super::{lifetime::TimeLeft, service::DataService};
use crate::api::{
    error::{ApiError, ApiResult},
    middleware::{
        login::{self, Permit},
        recording::Listed,
    },
    query::{page_size, with_repeated},
};

/// Ends a cursor that stands behind a folder. No UTF-8 contains it, so a node without folders refuses such a cursor.
const BEHIND_FOLDER: u8 = 0xFF;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Page {
    prefix: String,
    limit: Option<usize>,
    cursor: Option<String>,
    counts: bool,
    sizes: bool,
    partial: bool,
    stale: bool,
}

/// Keys and folders in byte order.
#[utoipa::path(get, path = "/api/v1/data", tag = "data", security(("token" = ["read"])),
    params(("prefix" = Option<String>, Query, description = "Only keys with this prefix"),
           ("delimiter" = Option<Vec<String>>, Query, description = "Group the keys that contain this text after the prefix into folders; up to 8 times"),
           ("counts" = Option<bool>, Query, description = "Count the keys of each folder, up to 10,000"),
           ("sizes" = Option<bool>, Query, description = "Report the size of each key's value"),
           ("partial" = Option<bool>, Query, description = "Skip the partitions without a quorum, instead of returning 503"),
        ("stale" = Option<bool>, Query, description = "Like `partial`, but list those partitions from the replicas that remain"),
           ("limit" = Option<usize>, Query, description = "Keys and folders together: 1 to 1000, 100 by default"),
           ("cursor" = Option<String>, Query, description = "From the previous page")),
    responses((status = 200, body = ListResponse)))]
pub async fn list(
    State(node): State<SharedNode>,
    permit: Option<Extension<Permit>>,
    uri: Uri,
) -> ApiResult<(Extension<Listed>, Json<ListResponse>)> {
    let (page, mut delimiters) = with_repeated::<Page>(&uri, "delimiter")?;
    login::check(permit.as_deref(), Need::List(&page.prefix))?;
    delimiters.retain(|delimiter| !delimiter.is_empty());
    if delimiters.len() > DELIMITERS_MAX {
        return Err(ApiError::bad_request(format!(
            "query string: delimiter may be given at most {DELIMITERS_MAX} times"
        )));
    }
    let request = ListRequest {
        limit: page_size(page.limit)?,
        after: page.cursor.as_deref().map(position).transpose()?,
        prefix: page.prefix,
        delimiters,
        counts: page.counts,
        sizes: page.sizes,
        allows_partial: page.partial,
        allows_stale: page.stale,
        ..ListRequest::default()
    };
    let service = DataService::open(&node)?;
    let found = service.list(&request).await?;
    let counted: u64 = found.folders.iter().map(|f| f.count.unwrap_or(1)).sum();
    let listed = Listed(found.keys.len() as u64 + counted);
    let page = ListResponse {
        keys: found.keys.iter().map(ToString::to_string).collect(),
        sizes: found.sizes,
        partial: found.is_partial,
        folders: found.folders,
        cursor: found.after.as_deref().map(cursor),
        ttls: found
            .deadlines
            .into_iter()
            .map(|at| Some(TimeLeft::until(service.coordinator(), at?).ttl))
            .collect(),
    };
    Ok((Extension(listed), Json(page)))
}

fn cursor(position: &str) -> String {
    match position.strip_suffix(&end_of_folder("")) {
        Some(folder) => URL_SAFE_NO_PAD.encode([folder.as_bytes(), &[BEHIND_FOLDER]].concat()),
        None => URL_SAFE_NO_PAD.encode(position),
    }
}

fn position(cursor: &str) -> ApiResult<String> {
    let bytes = URL_SAFE_NO_PAD.decode(cursor).ok();
    let position = bytes.and_then(|bytes| match bytes.split_last() {
        Some((&BEHIND_FOLDER, folder)) => str::from_utf8(folder).ok().map(end_of_folder),
        _ => String::from_utf8(bytes).ok(),
    });
    position
        .ok_or_else(|| ApiError::bad_request("query string: cursor is not from an earlier page"))
}
