//! `GET /api/v1/observations`: asks the members how they see each other.
//!
//! However many clients ask, the members are queried at most once in half a second (see `survey_cache.rs`), and
//! within the limits of [`survey::in_time`]. A member that does not answer is
//! listed with the reason. `assemble.rs` (pure) builds the response.

pub mod assemble;

use axum::{
    Json,
    extract::State,
    response::{IntoResponse, Response},
};
use jiff::Timestamp;
use ringd_base::plural::plural;
use ringd_gossip::{
    MemberView,
    view_diff::{self, PeerView},
};
use ringd_node::{Node, SharedNode, survey};
use ringd_rpc::{
    frames::{Request as PeerRequest, Response as PeerResponse, ViewDigest},
    peers::Class,
};
use ringmaster_shared::{api::membership::ObservationsResponse, id::NodeId};
use serde::Deserialize;

use crate::api::{query::Query, state::SharedApi};
use assemble::{ObserverAnswer, Shown, Survey, choose};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wanted {
    only: Option<Shown>,
}

/// How the members see each other. Also asks those that are marked dead.
#[utoipa::path(get, path = "/api/v1/observations", tag = "membership", security(("token" = ["observe"])),
    params(("only" = Option<String>, Query,
        description = "`trouble` leaves out the members that all consider alive")),
    responses((status = 200, body = ObservationsResponse)))]
pub async fn observations(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    Query(wanted): Query<Wanted>,
) -> Response {
    let survey = api.observations.recent(ask_all(&node)).await;
    Json(survey.response(wanted.only.unwrap_or(Shown::All))).into_response()
}

async fn ask_all(node: &Node) -> Survey {
    let views = node.snapshot().members(&node.facts, node.ring_stamp());
    let marks = view_diff::digest_of(&views);
    let chosen = choose(&views, &node.facts.id, survey::MEMBERS_MAX);
    let answers = survey::in_time(chosen.asked.clone(), |id| ask(node, id, &views, &marks)).await;
    Survey::new(
        node.facts.id.clone(),
        views.clone(),
        chosen,
        answers,
        Timestamp::now(),
    )
}

async fn ask(node: &Node, id: NodeId, views: &[MemberView], marks: &ViewDigest) -> ObserverAnswer {
    let told = match node.running() {
        Some(running) => {
            let marks_sent = marks.clone();
            let request = PeerRequest::Observe { marks: marks_sent };
            let answer = running
                .peers
                .call(&id, Class::Control, 0, request, survey::ANSWER_TIME)
                .await;
            answer
                .map_err(|error| error.to_string())
                .and_then(|response| understood(views, marks, response))
        }
        None => Err("this node has not joined a cluster yet".to_owned()),
    };
    ObserverAnswer {
        node_id: id,
        at: Timestamp::now(),
        view: told,
    }
}

fn understood(
    views: &[MemberView],
    marks: &ViewDigest,
    response: PeerResponse,
) -> Result<PeerView, String> {
    match response {
        PeerResponse::Observed { sighting } => {
            view_diff::read(views, marks, sighting).map_err(|left_out| {
                format!("its view differs too much to be shown here ({} did not fit); query that node directly", plural(left_out, "member"))
            })
        }
        PeerResponse::Refused { reason, .. } | PeerResponse::NotReady { reason } => Err(reason),
        _ => Err("unexpected answer".to_owned()),
    }
}
