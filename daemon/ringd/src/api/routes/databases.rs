//! `/api/v1/admin/redis-databases`: lets `SELECT` keep databases apart in a cluster that was founded without them.

use axum::{Json, extract::State};
use ringd_node::SharedNode;
use ringd_replication::coordinator::ListRequest;
use ringmaster_shared::{
    api::admin::DatabasesResponse, database::RESERVED_PREFIX, event::AdminCommand,
    topology::Topology,
};

use super::{audit::log_request_of, data::service::DataService, ring::not_committed};
use crate::api::{
    error::{ApiError, ApiResult, not_serving},
    query::{NoParameters, Query},
};

/// Moves the Redis clients that have selected a database out of database 0. Their keys stay there.
#[utoipa::path(post, path = "/api/v1/admin/redis-databases", tag = "admin", security(("token" = ["operate"])),
    responses((status = 200, body = DatabasesResponse),
              (status = 409, description = "A ring change is running, or keys have the prefix of the databases")))]
pub async fn enable(
    State(node): State<SharedNode>,
    _: Query<NoParameters>,
) -> ApiResult<Json<DatabasesResponse>> {
    let base = node.topology.current().ok_or_else(|| not_serving(&node))?;
    let changed = !base.has_redis_databases;
    let mut epoch = base.epoch;
    if changed {
        if let Some(why) = obstacle(&node, &base).await? {
            return Err(ApiError::conflict(why));
        }
        let next = Topology {
            epoch: epoch + 1,
            has_redis_databases: true,
            ..Topology::clone(&base)
        };
        log_request_of(
            &node,
            AdminCommand::ChangeRing,
            "keep Redis databases apart",
            None,
            None,
        );
        let committed = node.topology.change(&base, &next).await;
        epoch = committed.map_err(|error| not_committed(&error, epoch))?;
    }
    Ok(Json(DatabasesResponse { epoch, changed }))
}

async fn obstacle(node: &SharedNode, base: &Topology) -> ApiResult<Option<String>> {
    if base.transition.is_some() {
        return Ok(Some(
            "a ring change is running; try again when it has ended".into(),
        ));
    }
    let service = DataService::open(node)?;
    let mut request = ListRequest {
        prefix: RESERVED_PREFIX.into(),
        limit: 1,
        ..ListRequest::default()
    };
    loop {
        let page = service.list(&request).await?;
        request.after = page.after;
        if !page.keys.is_empty() || request.after.is_none() {
            return Ok(page.keys.first().map(|key| {
                let key = key.as_str();
                format!("keys such as {key:?} would move to another database; rename all that begin with {RESERVED_PREFIX}")
            }));
        }
    }
}
