//! `/api/v1/limits`, and the refusal of what exceeds a limit.

use axum::{Extension, Json, extract::State};
use ringd_node::{
    SharedNode,
    access::tokens::Need,
    queries,
    usage::{Client, Recorder, Scope, limits::Kind},
};
use ringmaster_shared::{
    api::limits::{LimitOrder, LimitsResponse, SECONDS_MAX, Selector, agent_name},
    error::ErrorCode,
    event::AdminCommand,
    key::KEY_MAX_BYTES,
};

use super::{admin_body::AdminBody, audit::log_request};
use crate::api::{
    error::{ApiError, ApiResult, running},
    middleware::login::{self, Permit},
    query::{NoParameters, Query},
};

/// Counts a request against the limits. None applies to an operator's token.
///
/// A key that the token may not access neither uses nor reveals the limit of its prefix.
pub fn admit<'k>(
    recorder: &Recorder,
    permit: Option<&Permit>,
    client: Client<'_>,
    (is_write, keys): (bool, impl Iterator<Item = &'k str>),
    kind: Kind,
) -> ApiResult<()> {
    if !recorder.limits.has_any()
        || permit
            .and_then(Permit::token)
            .is_some_and(|token| token.rights.operate)
    {
        return Ok(());
    }
    let need = if is_write { Need::Write } else { Need::Read };
    let keys: Vec<&str> = keys
        .filter(|key| permit.is_none_or(|permit| permit.allows(need(key))))
        .collect();
    let admitted = recorder
        .limits
        .admit(client, &keys, kind, recorder.limits.now());
    admitted.map_err(|limit| {
        let (what, rate) = (limit.selector.describe(true), limit.rate_in_words());
        let why = format!(
            "an operator has limited {what} to {rate}, until {:.0}",
            limit.until
        );
        let error = ApiError::new(ErrorCode::TooBusy, why).retry_after(1);
        error.details(serde_json::json!({"limit": limit})).limited()
    })
}

/// The limits in force.
#[utoipa::path(get, path = "/api/v1/limits", tag = "usage", security(("token" = ["observe"])),
    responses((status = 200, body = LimitsResponse)))]
pub async fn list_limits(
    State(node): State<SharedNode>,
    permit: Option<Extension<Permit>>,
    _: Query<NoParameters>,
) -> ApiResult<Json<LimitsResponse>> {
    exchanged(&node, permit.as_deref()).await
}

/// Sets, replaces or removes a limit in the whole cluster.
#[utoipa::path(post, path = "/api/v1/limits", tag = "usage", security(("token" = ["operate"])), request_body = LimitOrder,
    responses((status = 200, body = LimitsResponse), (status = 409, description = "No such limit, or too many")))]
pub async fn change_limit(
    State(node): State<SharedNode>,
    AdminBody(order): AdminBody<LimitOrder>,
) -> ApiResult<Json<LimitsResponse>> {
    check(&order)?;
    // this node may not know the limit yet
    queries::limits::once(&node, &*running(&node)?).await;
    let warnings = surprises(&node, &order);
    apply(&node, order)?;
    let Json(response) = exchanged(&node, None).await?;
    Ok(Json(LimitsResponse {
        warnings,
        ..response
    }))
}

fn check(order: &LimitOrder) -> ApiResult<()> {
    let selector = &order.selector;
    let names = [&selector.token, &selector.agent, &selector.prefix];
    let mut names = names.into_iter().flatten();
    let why = if order.selector == Selector::default() {
        "selector: name a token, an address, an agent or a prefix".to_owned()
    } else if names.any(|name| name.len() > KEY_MAX_BYTES) {
        format!("selector: a name may have {KEY_MAX_BYTES} bytes")
    } else if order.seconds > SECONDS_MAX {
        "seconds: a limit lasts at most a day".to_owned()
    } else {
        return Ok(());
    };
    Err(ApiError::bad_request(why))
}

/// Why a new limit may stop more or less than the operator means.
fn surprises(node: &SharedNode, order: &LimitOrder) -> Vec<String> {
    let Selector {
        token,
        agent,
        prefix,
        ..
    } = &order.selector;
    let of_token = token
        .as_ref()
        .and_then(|name| match node.access.token_named(name) {
            None if name.is_empty() => {
                Some("an empty name matches every client without a token".to_owned())
            }
            None => Some(format!("no token has the name {name:?}")),
            Some(token) => token
                .rights
                .operate
                .then(|| format!("{name:?} may operate, so no limit applies to it")),
        });
    let of_agent = agent.as_ref().and_then(|name| {
        let short = agent_name(name.as_bytes());
        (short != name).then(|| {
            format!("nodes see only the start of an agent, so this matches every {short:?}")
        })
    });
    let of_prefix = match prefix.as_deref() {
        Some("") => Some("an empty prefix matches every key".to_owned()),
        Some(prefix) if prefix.contains('*') => {
            Some("a prefix is no pattern: its * matches only a *".to_owned())
        }
        _ => None,
    };
    [of_token, of_agent, of_prefix]
        .into_iter()
        .flatten()
        .filter(|_| order.seconds > 0)
        .collect()
}

fn apply(node: &SharedNode, order: LimitOrder) -> ApiResult<()> {
    let is_removal = order.seconds == 0;
    let limits = &node.recorder.limits;
    let limit = limits.change(order, login::token_name(), limits.now());
    let limit = limit.map_err(ApiError::conflict)?;
    let what = limit.selector.describe(false);
    let summary = if is_removal {
        format!("remove the limit of {what}")
    } else {
        format!(
            "limit {what} to {}, until {:.0}",
            limit.rate_in_words(),
            limit.until
        )
    };
    log_request(node, AdminCommand::ChangeLimit, &summary);
    Ok(())
}

async fn exchanged(node: &SharedNode, permit: Option<&Permit>) -> ApiResult<Json<LimitsResponse>> {
    let missing = queries::limits::once(node, &*running(node)?).await;
    let scope = Scope {
        readable: permit.and_then(Permit::readable_prefixes),
        ..Scope::default()
    };
    let limits = scope.limits(&node.recorder);
    Ok(Json(LimitsResponse {
        limits,
        missing,
        warnings: Vec::new(),
    }))
}
