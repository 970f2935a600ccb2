//! `/api/v1/ring`: the partition table, and changing it by plan and apply.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, extract::State, http::StatusCode};
use ringd_base::events::Cause;
use ringd_node::{SharedNode, queries::figures, status::view};
use ringd_rpc::frames::MemberState;
use ringd_topology::{
    RingChangeError,
    plan::{self, Plan, PlanError, PlanInput},
};
use ringmaster_shared::{
    api::ring::{
        ApplyRequest, ApplyResponse, LocateResponse, PlanRequest, PlanResponse, RingResponse,
    },
    error::ErrorCode,
    event::{AdminCommand, EventCode},
    id::{Epoch, NodeId},
    member::RingStamp,
    topology::Topology,
};
use serde::Deserialize;
use serde_json::json;

use super::{admin_body::AdminBody, audit::log_request_of, data::key};
use crate::api::{
    error::{ApiError, ApiResult, not_serving},
    query::{NoParameters, Query},
};

/// The partition table; empty, with epoch 0, before this node has one.
#[utoipa::path(get, path = "/api/v1/ring", tag = "ring", security(("token" = ["observe"])),
    responses((status = 200, body = RingResponse)))]
pub async fn ring(State(node): State<SharedNode>, _: Query<NoParameters>) -> Json<RingResponse> {
    Json((*node.views().ring).clone())
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Which {
    key: String,
}

/// The replicas of one key, in order, and whether they answer.
#[utoipa::path(get, path = "/api/v1/ring/locate", tag = "ring", security(("token" = ["observe"])),
    params(("key" = String, Query, description = "1 to 1024 bytes")),
    responses((status = 200, body = LocateResponse), (status = 503, description = "The node knows no ring")))]
pub async fn locate(
    State(node): State<SharedNode>,
    Query(which): Query<Which>,
) -> ApiResult<Json<LocateResponse>> {
    let key = key::parse(&which.key)?;
    let look = node.snapshot();
    let topology = look.topology.clone().ok_or_else(|| not_serving(&node))?;
    let members = look.members(&node.facts, RingStamp::default());
    Ok(Json(view::locate(&look, &topology, &members, &key)))
}

/// A snapshot of what a plan depends on.
struct RingSnapshot {
    topology: Arc<Topology>,
    members: Vec<MemberState>,
    room: BTreeMap<NodeId, u64>,
    read_only: Vec<NodeId>,
}

impl RingSnapshot {
    async fn of(node: &SharedNode) -> ApiResult<Self> {
        let mut reported = figures::of_cluster(node).await.members;
        reported.retain(|_, own| own.answered);
        let room = reported
            .iter()
            .filter_map(|(id, own)| Some((id.clone(), own.transfer_room_bytes?)));
        let read_only = reported
            .iter()
            .filter(|(_, own)| own.read_only == Some(true));
        let look = node.snapshot();
        let topology = look.topology.clone().ok_or_else(|| not_serving(node))?;
        let members = look.members(&node.facts, RingStamp::default());
        Ok(Self {
            topology,
            members: members.iter().map(|m| (*m.state).clone()).collect(),
            room: room.collect(),
            read_only: read_only.map(|(id, _)| id.clone()).collect(),
        })
    }

    fn plan_input(&self) -> PlanInput<'_> {
        PlanInput {
            topology: &self.topology,
            members: &self.members,
            room: &self.room,
            read_only: &self.read_only,
        }
    }
}

/// Shows what a change of the ring would do, without doing it.
#[utoipa::path(post, path = "/api/v1/ring/plan", tag = "ring", security(("token" = ["operate"])), request_body = PlanRequest,
    responses((status = 200, body = PlanResponse), (status = 503, description = "The node knows no ring")))]
pub async fn plan(
    State(node): State<SharedNode>,
    AdminBody(order): AdminBody<PlanRequest>,
) -> ApiResult<Json<PlanResponse>> {
    let snapshot = RingSnapshot::of(&node).await?;
    Ok(Json(
        plan::plan(&snapshot.plan_input(), &order.change).response,
    ))
}

/// Starts the change of a plan; responds when its first epoch is committed.
#[utoipa::path(post, path = "/api/v1/ring/apply", tag = "ring", security(("token" = ["operate"])), request_body = ApplyRequest,
    responses((status = 202, body = ApplyResponse), (status = 409, description = "The ring changed, or there is an obstacle: plan again"),
              (status = 421, description = "The plan is for another cluster"),
              (status = 503, description = "Too few voters answer, or the node is not in the ring")))]
pub async fn apply(
    State(node): State<SharedNode>,
    AdminBody(order): AdminBody<ApplyRequest>,
) -> ApiResult<(StatusCode, Json<ApplyResponse>)> {
    let mut snapshot = RingSnapshot::of(&node).await?;
    if order.force {
        snapshot.room.clear();
        snapshot.read_only.clear();
    }
    let resumed = plan::resume(&snapshot.plan_input(), &order.plan_id);
    let (plan, next) = resumed.map_err(refusal)?;
    let epoch = begin(&node, &snapshot.topology, &plan, &next).await?;
    let response = ApplyResponse {
        epoch,
        message: format!("committed as epoch {epoch}: {}", plan.response.summary),
        change: plan.response.change,
    };
    Ok((StatusCode::ACCEPTED, Json(response)))
}

/// Hands over all data of this node, removes it from the ring for good, and stops it.
#[utoipa::path(post, path = "/gossip/leave", tag = "membership", security(("token" = ["operate"])),
    responses((status = 202, body = PlanResponse), (status = 409, description = "The plan has obstacles, or the ring changed"),
              (status = 503, description = "Too few voters answer, or the node is not in the ring")))]
pub async fn leave(
    State(node): State<SharedNode>,
    _: Query<NoParameters>,
) -> ApiResult<(StatusCode, Json<PlanResponse>)> {
    let snapshot = RingSnapshot::of(&node).await?;
    let change = ringmaster_shared::api::ring::Change::Leave {
        node: node.facts.id.clone(),
    };
    let plan = plan::plan(&snapshot.plan_input(), &change);
    let obstacles = plan.response.obstacles.clone();
    match &plan.next {
        Some(next) if obstacles.is_empty() => {
            begin(&node, &snapshot.topology, &plan, next).await?;
            Ok((StatusCode::ACCEPTED, Json(plan.response)))
        }
        _ => Err(refusal(PlanError::Obstacles(obstacles))),
    }
}

/// Commits the first epoch of the change, with this node as the proposer.
async fn begin(
    node: &SharedNode,
    base: &Topology,
    plan: &Plan,
    next: &Topology,
) -> ApiResult<Epoch> {
    if !base.settled_members().any(|m| m.id == node.facts.id) {
        let message = format!(
            "{} is not in the ring and cannot change it; apply the plan at a member",
            node.facts.id
        );
        return Err(ApiError::new(ErrorCode::NotServing, message));
    }
    let cause = match next.filling_epoch() {
        Some(first) if base.transition.is_none() => Cause::ring_change(first),
        _ => node.events.cause_of(EventCode::RingChanged),
    };
    let (command, summary) = (AdminCommand::ChangeRing, &plan.response.summary);
    log_request_of(node, command, summary, cause.procedure, None);
    let changed = node.topology.change(base, next).await;
    changed.map_err(|error| not_committed(&error, base.epoch))
}

pub(super) fn not_committed(error: &RingChangeError, base: Epoch) -> ApiError {
    let no_quorum = |outcome: &str| {
        ApiError::new(ErrorCode::QuorumNotMet, error.to_string())
            .details(json!({ "base_epoch": base, "outcome": outcome }))
            .retry_after(1)
    };
    match error {
        RingChangeError::Overtaken { now } => {
            ApiError::conflict(format!("{error}; look at the ring and plan again"))
                .details(json!({ "base_epoch": base, "current_epoch": now }))
        }
        RingChangeError::NotRunning => no_quorum("none"),
        RingChangeError::NoMajority(_) => no_quorum("unknown"),
    }
}

fn refusal(error: PlanError) -> ApiError {
    let message = error.to_string();
    match error {
        PlanError::Damaged => ApiError::bad_request(message),
        PlanError::OtherCluster { ours, theirs } => ApiError::new(ErrorCode::WrongCluster, message)
            .details(json!({ "cluster_id": ours, "plan_cluster_id": theirs })),
        PlanError::Outdated { planned, current } => ApiError::conflict(message)
            .details(json!({ "base_epoch": planned, "current_epoch": current })),
        PlanError::Different => ApiError::conflict(message),
        PlanError::Obstacles(obstacles) => {
            ApiError::conflict(message).details(json!({ "obstacles": obstacles }))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The operator has to check the ring before the next change, unless nothing was done.
    #[test]
    fn a_change_that_was_not_committed_says_whether_it_may_still_be() {
        let no_majority = RingChangeError::NoMajority("1 of its 2 voters answer".into());
        for (error, outcome) in [
            (RingChangeError::NotRunning, json!("none")),
            (no_majority, json!("unknown")),
            (RingChangeError::Overtaken { now: 8 }, json!(null)),
        ] {
            let body = not_committed(&error, 7).body("request");
            assert_eq!(body.details["base_epoch"], 7, "{error}");
            assert_eq!(body.details["outcome"], outcome, "{error}");
        }
    }
}
