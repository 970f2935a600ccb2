//! Commands of the operator. The life cycle of the node decides what they lead to.

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use ringd_base::{list, plural::plural, time};
use ringd_node::{
    Node, SharedNode,
    config::seeds,
    control::{
        admin::{self, LossRefusal, MergeRefusal},
        driver,
    },
    lifecycle::{
        accepted_loss::AcceptedLoss,
        state::{Command, Effect},
        ticket::StandbyTicket,
    },
    membership::{
        formation,
        merge::{self, Declined},
    },
};
use ringmaster_shared::{
    api::admin::{
        ADOPT_PEERS_MAX, AdoptOrder, ClearGossipResponse, DrainOrder, OrderResponse, RefillOrder,
        RestartOrder, STANDBY_SECONDS_MAX, StandbyOrder, StartOrder,
    },
    error::ErrorCode,
    event::AdminCommand,
};

use super::{
    admin_body::{AdminBody, OptionalBody},
    audit::{log_request, reason},
    procedure,
};
use crate::api::{
    error::{ApiError, ApiResult, running},
    query::NoQuery,
    state::{Api, SharedApi},
};

type Accepted = ApiResult<(StatusCode, Json<OrderResponse>)>;

/// Seeds that one merge request may name.
const ADOPT_SEEDS_MAX: usize = 16;

/// Forwards client requests to other nodes; replicas are still served.
#[utoipa::path(post, path = "/api/v1/admin/drain", tag = "operating", security(("token" = ["operate"])), request_body = Option<DrainOrder>,
    responses((status = 200, body = OrderResponse), (status = 409, description = "Not in this state")))]
pub async fn drain(
    State(node): State<SharedNode>,
    OptionalBody(order): OptionalBody<DrainOrder>,
) -> Accepted {
    let reason = reason(order.reason.as_deref());
    running_only(&node, "drained")?;
    log_request(&node, AdminCommand::Drain, &format!("drain ({reason})"));
    let why = format!("drained by an operator ({reason}) until resumed");
    node.control.update(|facts| facts.drained = Some(why));
    let message = "forwards client requests to other nodes until it is resumed or restarts; it still serves as a replica";
    Ok(done(&node, StatusCode::OK, message))
}

/// Accepts client requests again.
#[utoipa::path(post, path = "/api/v1/admin/resume", tag = "operating", security(("token" = ["operate"])), request_body = Option<DrainOrder>,
    responses((status = 200, body = OrderResponse), (status = 409, description = "Not in this state")))]
pub async fn resume(
    State(node): State<SharedNode>,
    OptionalBody(order): OptionalBody<DrainOrder>,
) -> Accepted {
    running_only(&node, "resumed")?;
    let facts = node.control.facts();
    if let Some(why) = facts.broken.or(facts.second_cluster) {
        return Err(conflict(&node, format!("cannot be resumed: {why}")));
    }
    log_request(
        &node,
        AdminCommand::Resume,
        &format!("resume ({})", reason(order.reason.as_deref())),
    );
    node.control.update(|facts| facts.drained = None);
    Ok(done(&node, StatusCode::OK, "accepts client requests again"))
}

/// Drains, flushes, and restarts the process with the binary on disk.
#[utoipa::path(post, path = "/api/v1/admin/restart", tag = "operating", security(("token" = ["operate"])), request_body = Option<RestartOrder>,
    params(("X-Procedure-Id" = Option<String>, Header, description = "The restart procedure that sends the request")),
    responses((status = 200, body = OrderResponse, description = "Only tested"), (status = 202, body = OrderResponse),
        (status = 409, description = "Not in this state, could not start again, or a restart procedure holds the node")))]
pub async fn restart(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    headers: HeaderMap,
    OptionalBody(order): OptionalBody<RestartOrder>,
) -> Accepted {
    let is_of_procedure = procedure::admit(&node, &headers)?;
    if order.check_only {
        let tested = admin::test_restart(&node, &api.program, is_of_procedure).await;
        let moves_to = tested.map_err(|refusal| conflict(&node, refusal))?;
        let (status, Json(mut response)) = done(&node, StatusCode::OK, "could restart");
        response.moves_to = moves_to;
        return Ok((status, Json(response)));
    }
    let why = reason(order.reason.as_deref());
    let event = (AdminCommand::Restart, format!("restart ({why})"));
    let (command, effect) = (Command::Restart { why }, "restarts with the binary on disk");
    give(&node, &api, command, is_of_procedure, event, effect).await
}

/// Holds new requests for keys until a clean restart has ended; responds when those in flight have ended.
#[utoipa::path(post, path = "/api/v1/admin/quiesce", tag = "operating", security(("token" = ["operate"])),
    params(("X-Procedure-Id" = Option<String>, Header, description = "The restart procedure that holds the lease")),
    responses((status = 200, body = OrderResponse), (status = 409, description = "Without the lease, or could not start again")))]
pub async fn quiesce(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    _: NoQuery,
    headers: HeaderMap,
) -> Accepted {
    let is_of_procedure = procedure::admit(&node, &headers)?;
    let log = || log_request(&node, AdminCommand::Quiesce, "hold new requests");
    let effect =
        driver::command(&node, &api.program, Command::Quiesce, is_of_procedure, &log).await;
    if effect.map_err(|refusal| conflict(&node, refusal))? != Effect::HoldRequests {
        return Ok(done(&node, StatusCode::OK, "is in standby already"));
    }
    let message = match node.hold.finish_running().await {
        0 => "holds new requests".to_owned(),
        n => format!(
            "holds new requests; {} did not end in time, and may fail",
            plural(n, "request")
        ),
    };
    Ok(done(&node, StatusCode::OK, &message))
}

/// Restarts into standby; for a node in standby, sets a new hold time.
#[utoipa::path(post, path = "/api/v1/admin/standby", tag = "operating", security(("token" = ["operate"])), request_body = Option<StandbyOrder>,
    params(("X-Procedure-Id" = Option<String>, Header, description = "The restart procedure that sends the request")),
    responses((status = 202, body = OrderResponse), (status = 409, description = "Not in this state, or a restart procedure holds the node")))]
pub async fn standby(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    headers: HeaderMap,
    OptionalBody(order): OptionalBody<StandbyOrder>,
) -> Accepted {
    if order.hold_seconds.is_some_and(|s| s > STANDBY_SECONDS_MAX) {
        return Err(ApiError::bad_request(format!(
            "hold_seconds: at most {STANDBY_SECONDS_MAX}, because a node in standby does not serve"
        )));
    }
    let is_of_procedure = procedure::admit(&node, &headers)?;
    let why = reason(order.reason.as_deref());
    let now = time::unix_ms();
    let ticket = StandbyTicket {
        lease: node.leases.carry(now).filter(|_| is_of_procedure),
        ..StandbyTicket::new(now, order.hold_seconds, Some(&why))
    };
    let seconds = ticket.remaining_ms(time::unix_ms()).div_ceil(1000);
    let event = (
        AdminCommand::Standby,
        format!("standby for {seconds} s ({why})"),
    );
    let message = if is_of_procedure {
        "holds until it is told to start, or until the lease of the procedure expires".to_owned()
    } else {
        format!("holds for {seconds} s, or until it is told to start")
    };
    give(
        &node,
        &api,
        Command::Standby(ticket),
        is_of_procedure,
        event,
        &message,
    )
    .await
}

/// Ends standby, or gives further seeds to a new node that waits for one.
#[utoipa::path(post, path = "/api/v1/admin/start", tag = "operating", security(("token" = ["operate"])), request_body = Option<StartOrder>,
    params(("X-Procedure-Id" = Option<String>, Header, description = "The restart procedure that sends the request")),
    responses((status = 200, body = OrderResponse, description = "Only tested"), (status = 202, body = OrderResponse),
        (status = 409, description = "Not in this state, could not start, or a restart procedure holds the node")))]
pub async fn start(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    headers: HeaderMap,
    OptionalBody(order): OptionalBody<StartOrder>,
) -> Accepted {
    check_addresses("seeds", order.seeds.as_deref().unwrap_or_default())?;
    let is_of_procedure = procedure::admit(&node, &headers)?;
    if order.check_only {
        let command = Command::Start { seeds: order.seeds };
        let tested = driver::test(&node, &api.program, command, is_of_procedure).await;
        tested.map_err(|refusal| conflict(&node, refusal))?;
        return Ok(done(&node, StatusCode::OK, "could start"));
    }
    let further = order
        .seeds
        .clone()
        .filter(|seeds| !seeds.is_empty() && formation::takes_seeds(&node));
    let how = match &order.seeds {
        Some(seeds) if seeds.is_empty() => "without seeds".to_owned(),
        Some(seeds) => format!("through {}", seeds.join(", ")),
        None => "through its own seeds".to_owned(),
    };
    let (summary, effect) = (format!("start {how}"), format!("starts {how}"));
    let Some(further) = further else {
        let (command, event) = (
            Command::Start { seeds: order.seeds },
            (AdminCommand::Start, summary),
        );
        return give(&node, &api, command, is_of_procedure, event, &effect).await;
    };
    log_request(&node, AdminCommand::Start, &summary);
    formation::add_seeds(&node, further);
    Ok(done(&node, StatusCode::ACCEPTED, &effect))
}

/// Merges this node into the cluster of the seeds: copies all its data there, then joins.
#[utoipa::path(post, path = "/api/v1/admin/adopt", tag = "operating", security(("token" = ["operate"])), request_body = AdoptOrder,
    params(("X-Procedure-Id" = Option<String>, Header, description = "The restart procedure that sends the request")),
    responses((status = 202, body = OrderResponse), (status = 409, description = "Not in this state, or a restart procedure holds the node")))]
pub async fn adopt(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    headers: HeaderMap,
    AdminBody(order): AdminBody<AdoptOrder>,
) -> Accepted {
    check_addresses("seeds", &order.seeds)?;
    let config = &node.config;
    let others = seeds::without_self(&order.seeds, &config.advertise, config.bind, config.port);
    if others.is_empty() || others.len() > ADOPT_SEEDS_MAX {
        return Err(ApiError::bad_request(format!(
            "seeds: name 1 to {ADOPT_SEEDS_MAX} nodes of the cluster to join, and not this one"
        )));
    }
    if order.peers.len() > ADOPT_PEERS_MAX {
        return Err(ApiError::bad_request(format!(
            "peers: name at most {ADOPT_PEERS_MAX} nodes"
        )));
    }
    check_addresses("peers", &order.peers)?;
    let peers = seeds::without_self(&order.peers, &config.advertise, config.bind, config.port);
    if order.check_only {
        merge::check_paths(&node, &others, &peers, tokio::time::Instant::now())
            .await
            .map_err(declined_merge)?;
        return Ok(done(
            &node,
            StatusCode::OK,
            "has the paths that a merge needs",
        ));
    }
    let is_of_procedure = procedure::admit(&node, &headers)?;
    let why = format!(
        "to merge into the cluster of {} ({})",
        others.join(", "),
        reason(order.reason.as_deref())
    );
    let message = format!("restarts {why}; it does not serve until it is a member there");
    let event = (AdminCommand::Merge, why.clone());
    let command = admin::merge_command(&node, others, &peers, why).await;
    let command = command.map_err(|refusal| match refusal {
        MergeRefusal::State(refusal) => conflict(&node, refusal),
        MergeRefusal::Declined(declined) => declined_merge(declined),
    })?;
    give(&node, &api, command, is_of_procedure, event, &message).await
}

fn declined_merge(declined: Declined) -> ApiError {
    match declined {
        Declined::No(why) => ApiError::conflict(why),
        Declined::NotNow(why) => {
            let sentence = format!("no seed said which cluster it belongs to: {why}");
            ApiError::conflict(sentence).retry_after(5)
        }
    }
}

fn check_addresses(field: &str, addresses: &[String]) -> ApiResult<()> {
    for address in addresses {
        ringd_base::address::check_address(address)
            .map_err(|why| ApiError::bad_request(format!("{field}: {address:?}: {why}")))?;
    }
    Ok(())
}

/// Deletes the remembered members and nothing else.
#[utoipa::path(post, path = "/api/v1/admin/clear-gossip", tag = "operating", security(("token" = ["operate"])),
    params(("X-Procedure-Id" = Option<String>, Header, description = "The restart procedure that sends the request")),
    responses((status = 200, body = ClearGossipResponse), (status = 409, description = "Not in this state, or a restart procedure holds the node")))]
pub async fn clear_gossip(
    State(node): State<SharedNode>,
    _: NoQuery,
    h: HeaderMap,
) -> ApiResult<Json<ClearGossipResponse>> {
    procedure::admit(&node, &h)?;
    let allowed = node
        .state
        .get()
        .require_standby("made to forget its members");
    allowed.map_err(|refusal| conflict(&node, refusal))?;
    log_request(&node, AdminCommand::ClearGossip, "clear gossip");
    let identity = node.identity.clone();
    let (forgotten, left) = tokio::task::spawn_blocking(move || {
        let forgotten = identity.clear_remembered();
        (forgotten, identity.remembered().len())
    })
    .await
    .map_err(|e| ApiError::internal(e.to_string()))?;
    if left > 0 {
        let why =
            "the identity file cannot be written, so nothing was deleted; the log has the reason";
        return Err(ApiError::new(ErrorCode::StorageUnavailable, why));
    }
    Ok(Json(ClearGossipResponse {
        node_id: node.facts.id.clone(),
        forgotten,
    }))
}

/// Accepts the loss that blocks a node: two replicas lost their data and wait for each other, or so many
/// voters lost their data directories that the ring cannot be changed without their votes.
/// On a node that serves, it dismisses `storage.loss` of the status.
#[utoipa::path(post, path = "/api/v1/admin/refill", tag = "operating", security(("token" = ["operate"])), request_body = RefillOrder,
    responses((status = 202, body = OrderResponse), (status = 409, description = "Not in this state")))]
pub async fn refill(
    State(node): State<SharedNode>,
    AdminBody(order): AdminBody<RefillOrder>,
) -> Accepted {
    if !order.accept_loss {
        return Err(ApiError::bad_request(
            "accept_loss: must be true; this request does nothing else",
        ));
    }
    running_only(&node, "refilled")?;
    let coordinator = &running(&node)?.coordinator;
    let why = reason(order.reason.as_deref());
    let log = |loss: &AcceptedLoss| {
        let summary = match loss {
            AcceptedLoss::Partitions(_) => format!("refill, accepting loss ({why})"),
            AcceptedLoss::AcceptorState => {
                format!("use this ring and vote again, accepting the lost acceptor state ({why})")
            }
            AcceptedLoss::Reported(what) => format!("accept that {what} ({why})"),
        };
        log_request(&node, AdminCommand::Refill, &summary);
    };
    let accepted = admin::accept_loss(&node, coordinator, log).await;
    let accepted = accepted.map_err(|refusal| match refusal {
        LossRefusal::NoLoss(state) => conflict(&node, state),
        LossRefusal::Storage(why) => ApiError::new(ErrorCode::StorageUnavailable, why),
    })?;
    let what = match accepted {
        AcceptedLoss::Partitions(blocked) => format!(
            "recovers {} without the data of {}",
            plural(blocked.partitions, "partition"),
            list::with_commas(&blocked.with)
        ),
        AcceptedLoss::AcceptorState => {
            "uses the ring it knows and votes on changes of it again, without its lost acceptor state".to_owned()
        }
        AcceptedLoss::Reported(_) => "has stopped reporting its loss".to_owned(),
    };
    Ok(done(&node, StatusCode::ACCEPTED, &what))
}

/// Gives a command to the life cycle. If that accepts it, logs the `event`, and responds with the `effect`.
async fn give(
    node: &Node,
    api: &Api,
    command: Command,
    is_of_procedure: bool,
    event: (AdminCommand, String),
    effect: &str,
) -> Accepted {
    let (status, Json(mut response)) = done(node, StatusCode::ACCEPTED, effect);
    let log = || log_request(node, event.0.clone(), &event.1);
    let outcome = driver::command(node, &api.program, command, is_of_procedure, &log).await;
    if let Effect::ShutDown { moves_to } = outcome.map_err(|refusal| conflict(node, refusal))? {
        response.moves_to = moves_to;
    }
    Ok((status, Json(response)))
}

pub(super) fn running_only(node: &Node, verb: &'static str) -> ApiResult<()> {
    let allowed = node.state.get().require_running(verb);
    allowed.map_err(|refusal| conflict(node, refusal))
}

fn conflict(node: &Node, what: impl std::fmt::Display) -> ApiError {
    let lifecycle = node.lifecycle.get().as_str();
    ApiError::conflict(format!("{} {what}", node.facts.id))
        .details(serde_json::json!({"lifecycle": lifecycle}))
}

fn done(node: &Node, status: StatusCode, what: &str) -> (StatusCode, Json<OrderResponse>) {
    let body = OrderResponse {
        node_id: node.facts.id.clone(),
        accepted: true,
        lifecycle: node.lifecycle.get(),
        message: format!("{} {what}", node.facts.id),
        moves_to: None,
    };
    (status, Json(body))
}
