//! A client may send its request to any node. A node that does not serve forwards it to one that does,
//! or holds it until there is one.
//!
//! - **Decided once.** A request that arrives while the node serves is finished there, even if a drain begins.
//! - **One hop.** A forwarded request is marked, and is refused if it cannot be served at once.
//! - **Nothing is done twice.** Another node is tried only when the first one certainly did nothing, or
//!   when the request only reads.
//! - **Bounded.** Waiting requests use the admission slots and the memory that all data requests share,
//!   and end with `limits.request_timeout`, or when this node stops.
//!
//! A joining node could coordinate as soon as it has a ring. It forwards nevertheless: one rule for
//! every state, and no coordinator whose hints and dots a ring change has to account for.

mod hop;

use std::{collections::BTreeSet, time::Duration};

use axum::{
    body::{Body, HttpBody},
    extract::Request,
    http::request::Parts,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use rand::seq::SliceRandom;
use ringd_base::{backoff::Backoff, identity::RememberedMember};
use ringd_gossip::MemberView;
use ringd_node::Node;
use ringd_rpc::{frames::MemberState, peers::handshake::Hello};
use ringmaster_shared::{
    api::{HEADER_FORWARDED_BY, procedure::ProcedureKind},
    member::{Lifecycle, MemberStatus},
};
use tokio::time::{Instant, sleep, timeout_at};
use utoipa::openapi::OpenApi;

use self::hop::{Hop, Target};
use super::recording::Waited;
use crate::api::{
    body::answer_write,
    error::{ApiResult, not_serving},
    routes::data::{
        batch,
        service::{refuse_if_abandoned, serves},
        wait,
    },
    server::client_connection::arrival,
    state::ApiState,
};

/// Between two searches for a node that serves.
const BACKOFF: Backoff = Backoff::from_millis(25, 400);
/// A blocking read waits this long, and is then forwarded as a plain one. Without a pause its client would spin.
const WAIT_INSTEAD: Duration = Duration::from_secs(1);
/// After so long without a node that takes a write, its client may have left and written the key again.
const SLOW_CONNECT: Duration = Duration::from_millis(200);
/// Nodes that are tried between two pauses.
const TARGETS_MAX: usize = 3;

/// Where a data request is carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Course {
    /// This node coordinates it.
    Here,
    Forward,
    Wait,
    Refuse,
}

/// What the decision depends on.
#[derive(Debug, Clone, Copy)]
struct Situation {
    /// This node accepts client requests.
    serves: bool,
    /// It is starting, and will serve by itself.
    starts: bool,
    /// Another node forwarded the request.
    forwarded: bool,
    others_serve: bool,
}

fn decide(situation: Situation) -> Course {
    match situation {
        Situation { serves: true, .. } => Course::Here,
        Situation {
            forwarded: true, ..
        } => Course::Refuse,
        Situation {
            others_serve: true, ..
        } => Course::Forward,
        Situation { starts: true, .. } => Course::Wait,
        _ => Course::Refuse,
    }
}

/// Forwards requests for keys while this node does not serve.
pub struct Forwarder {
    state: ApiState,
    /// The routes whose requests it forwards.
    routes: BTreeSet<String>,
}

impl Forwarder {
    /// For all paths of `routes`.
    pub fn new(state: ApiState, routes: &OpenApi) -> Self {
        Self {
            state,
            routes: routes.paths.paths.keys().cloned().collect(),
        }
    }

    pub fn is_needed(&self, route: &str) -> bool {
        !serves(&self.state.node) && self.is_for_keys(route)
    }

    pub fn is_for_keys(&self, route: &str) -> bool {
        self.routes.contains(route)
    }

    /// Answers through another node, or returns the request once this node serves.
    pub async fn forward(&self, mut request: Request) -> Forwarded {
        let mut waited = Duration::ZERO;
        if let Some(plain) = wait::as_plain_read(&request) {
            let (node, began) = (&self.state.node, Instant::now());
            sleep(WAIT_INSTEAD).await;
            if serves(node) {
                return Forwarded::Here(request, Instant::now());
            }
            (*request.uri_mut(), waited) = (plain, began.elapsed());
        }
        let mut answer = match forward_or_wait(&self.state, request).await {
            Ok(Forwarded::Answered(answer)) => answer,
            Ok(here) => return here,
            Err(refusal) => refusal.into_response(),
        };
        answer.extensions_mut().insert(Waited(waited));
        Forwarded::Answered(answer)
    }
}

pub enum Forwarded {
    Answered(Response),
    /// This node serves by now. The request arrived at this time.
    Here(Request, Instant),
}

async fn forward_or_wait(state: &ApiState, request: Request) -> ApiResult<Forwarded> {
    let node = &state.node;
    let _elsewhere = node.metrics.elsewhere_guard();
    let forwarded = request.headers().contains_key(HEADER_FORWARDED_BY);
    let (parts, body) = request.into_parts();
    // read in any case, so that the connection can be reused
    let body = whole(state, &parts, body).await?;
    let arrived = arrival();

    let deadline = arrived + node.config.limits.request_timeout;
    let _slot = node.admission.enter(body.len())?;
    let mut states = node.lifecycle.watch();
    let mut attempt = 0;
    loop {
        if !only_reads(&parts) {
            refuse_if_abandoned(node, attempt > 0)?;
        }
        states.mark_unchanged();
        // gossip has ended, so no further node can turn out to serve
        let is_last_attempt = node.stop.is_cancelled();
        let targets = targets(node);
        let situation = Situation {
            serves: serves(node),
            starts: starts(node),
            forwarded,
            others_serve: !targets.is_empty(),
        };
        match decide(situation) {
            Course::Here => {
                let request = Request::from_parts(parts, Body::from(body));
                return Ok(Forwarded::Here(request, arrived));
            }
            Course::Refuse if forwarded => return Err(not_serving(node).for_forwarder()),
            Course::Refuse => return Err(not_serving(node)),
            Course::Forward => {
                if let Some(answer) = forward(state, &targets, &parts, &body).await? {
                    return Ok(Forwarded::Answered(answer));
                }
            }
            Course::Wait => {}
        }
        // this node is notified when it begins to serve; other nodes are checked after the pause
        let change = async {
            tokio::select! {
                _ = states.changed() => {}
                () = node.stop.cancelled() => {}
                () = sleep(BACKOFF.jittered(attempt)) => {}
            }
        };
        // after a pause of the process, both are ready
        if is_last_attempt
            || timeout_at(deadline, change).await.is_err()
            || Instant::now() >= deadline
        {
            return Err(not_serving(node));
        }
        attempt += 1;
    }
}

fn only_reads(parts: &Parts) -> bool {
    parts.method.is_safe() || parts.uri.path() == batch::GET_PATH
}

async fn whole(state: &ApiState, parts: &Parts, body: Body) -> ApiResult<Bytes> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let (node, bodies, headers) = (&state.node, &state.shared.bodies, &parts.headers);
    let body = bodies.if_room(&node.admission, headers, body).await?;
    let held = bodies.read(headers, body, batch::body_max(node));
    Ok(held.await?.into_bytes())
}

/// Whether this node will serve by itself. One that merges into another cluster has to copy all its data
/// first, which takes long.
fn starts(node: &Node) -> bool {
    node.lifecycle.get() == Lifecycle::Joining && node.identity.adopting().is_none()
}

/// The members that accept client requests, in random order. Those that gossip suspects come last: most
/// of them still answer.
fn targets(node: &Node) -> Vec<Target> {
    let mut targets = match node.running() {
        // two stopping nodes that forward to each other would each wait for the other's next process
        Some(_) if stops_with_all(node) => Vec::new(),
        Some(running) => serving(node, &running.gossip.members()),
        // gossip starts only after the store was opened, which takes long for a large one
        None if starts(node) => remembered(node),
        None => Vec::new(),
    };
    targets.shuffle(&mut rand::rng());
    targets.sort_by_key(|target| target.is_suspect);
    targets.truncate(TARGETS_MAX);
    targets
}

fn stops_with_all(node: &Node) -> bool {
    let restart = node.leases.status().map(|lease| lease.procedure.kind);
    node.lifecycle.get() == Lifecycle::Draining && restart == Some(ProcedureKind::CleanRestart)
}

fn serving(node: &Node, members: &[MemberView]) -> Vec<Target> {
    let others = members.iter().map(|m| m.state.as_ref());
    let others = others.filter(|m| {
        m.id != node.facts.id
            && m.status.is_reachable()
            && matches!(m.lifecycle, Lifecycle::Serving | Lifecycle::Recovering)
    });
    let target = |m: &MemberState| Target {
        id: m.id.clone(),
        address: m.address.clone(),
        is_suspect: m.status != MemberStatus::Alive,
        proof: None,
        tls: node.access.tls.clone(),
    };
    others.map(target).collect()
}

/// The members of the last run. Whether they serve is found out by asking them.
fn remembered(node: &Node) -> Vec<Target> {
    let Some(cluster) = node.identity.cluster_id() else {
        return Vec::new();
    };
    let target = |m: RememberedMember| Target {
        proof: Some(Hello {
            local: node.local_peer(),
            cluster: Some(cluster.clone()),
            target: Some(m.id.clone()),
            written: None,
            forks: None,
        }),
        id: m.id,
        address: m.address,
        is_suspect: false,
        tls: node.access.tls.clone(),
    };
    node.identity.remembered().into_iter().map(target).collect()
}

/// The response of the first target that accepts the request; `None` when certainly none did anything.
async fn forward(
    state: &ApiState,
    targets: &[Target],
    parts: &Parts,
    body: &Bytes,
) -> ApiResult<Option<Response>> {
    let node = &state.node;
    let reads = only_reads(parts);
    // longer than the timeout of the target, so that its own response is returned
    let patience = node.config.limits.request_timeout + Duration::from_secs(1);
    let began = Instant::now();
    let check_client = || {
        if reads {
            Ok(())
        } else {
            refuse_if_abandoned(node, began.elapsed() >= SLOW_CONNECT)
        }
    };
    for target in targets {
        check_client()?;
        let request = hop::request(target, &node.facts.id, parts, body.clone());
        match hop::send(target, request, patience, || check_client().is_ok()).await {
            Hop::Answered(answer) if reads => {
                return state.shared.answers.answer(answer).await.map(Some);
            }
            Hop::Answered(answer) => return answer_write(answer, body.clone()).await.map(Some),
            Hop::DidNothing(why) => {
                tracing::debug!("{} did not take a forwarded request: {why}", target.id);
            }
            Hop::Unknown(why) if reads => {
                tracing::debug!("{} did not answer a forwarded read: {why}", target.id);
            }
            Hop::Unknown(why) => return Err(hop::unknown(target, &why)),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_served_here_forwarded_held_or_refused() {
        // serves, starts, forwarded, others serve
        let cases = [
            ([true, false, false, true], Course::Here),
            ([true, false, true, true], Course::Here),
            // joins, with and without a member that serves
            ([false, true, false, true], Course::Forward),
            ([false, true, false, false], Course::Wait),
            // drains, is a candidate
            ([false, false, false, true], Course::Forward),
            ([false, false, false, false], Course::Refuse),
            // a second hop could lead to a loop
            ([false, true, true, true], Course::Refuse),
            ([false, false, true, true], Course::Refuse),
        ];
        for ([serves, starts, forwarded, others_serve], want) in cases {
            let situation = Situation {
                serves,
                starts,
                forwarded,
                others_serve,
            };
            assert_eq!(decide(situation), want, "{situation:?}");
        }
    }
}
