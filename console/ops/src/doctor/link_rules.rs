//! The console's own connection: problem 4 of the operations guide.

use std::time::Duration;

use jiff::Timestamp;
use ringmaster_shared::{api::health::StatusResponse, id::NodeId, member::Lifecycle};

use super::{
    access_rules::ADD_THE_TOKEN,
    case::{Case, waiting_line},
    code::Code,
    containers::Task,
    finding::Finding,
    fix::{ANY_ENDPOINT, Fix, Operation},
};
use crate::{
    cluster::{
        FailureCause, LinkState,
        link::{EndpointView, WS_TRY_TIMEOUT_MS, Way},
    },
    format,
};

pub(super) fn check(case: &Case) -> Vec<Finding> {
    let mut found = Vec::new();
    match case.link.state {
        LinkState::Connected => {}
        // the feed of a node that stops moves to another one
        LinkState::Fallback if case.now_ms < case.link.since_ms + WS_TRY_TIMEOUT_MS => {}
        LinkState::Fallback => found.push(fallback(case)),
        LinkState::Disconnected if case.link.is_connecting() => {}
        LinkState::Disconnected => return vec![disconnected(case)],
    }
    found.extend(case.isolated_viewer().map(|viewer| sees_one(case, viewer)));
    found.extend(tunnelled(case));
    found
}

fn tunnelled(case: &Case) -> Option<Finding> {
    let beyond = case.cluster.beyond_tunnel();
    let first = beyond.first()?;
    let title = format!(
        "This console uses a forwarded port, and does not reach {}",
        format::names(&beyond)
    );
    let pod = case
        .answering()
        .find_map(|(id, _)| case.container_command(id, Task::OpenConsole));
    let advice = match pod {
        Some(_) => "Run the console in a container of the cluster:",
        None => {
            "Forward a port of each node and name all as endpoints, or run the console on a node's machine."
        }
    };
    let finding = Finding::info(Code::ConsoleTunnelled, title)
        .explain(
            "The members consider them alive, but their addresses work only inside the cluster's network. Their own \
             reports, such as those of disks and load, are missing here, and this console cannot restart them.",
        )
        .evidence(case.cluster.error_of(first).map(|error| format!("{}: {}", case.address_of(first), error.message)));
    Some(finding.advise(advice).steps(pod))
}

/// The only endpoint with a live feed is a node that does not know the state of the others.
fn sees_one(case: &Case, viewer: &StatusResponse) -> Finding {
    let id = &viewer.node.id;
    let doing = match viewer.node.lifecycle {
        Lifecycle::Standby => "in standby",
        Lifecycle::Joining => "still starting",
        _ => "stopping",
    };
    let others = || case.ring_members().filter(|other| *other != id);
    let heard = |other: &NodeId| match (case.answer_of(other), case.cluster.error_of(other)) {
        (Some(own), _) => format!("{other} is {}", own.node.lifecycle.as_str()),
        (None, Some(error)) => format!("{other} does not answer this console: {}", error.message),
        (None, None) => format!("{other} has not answered this console"),
    };
    let addresses = others().map(|other| case.address_of(other).to_owned());
    let title = format!("This console is connected to {id}, which is {doing}");
    Finding::warning(Code::ConsoleSeesOne, title)
        .explain(
            "Such a node knows the ring, but not the state of its other members, so this console \
             cannot tell whether they run and whether quorum holds. It switches once another \
             endpoint delivers the live feed.",
        )
        .evidence(viewer.node.waiting_for.iter().map(|w| waiting_line(id, w)))
        .evidence(others().map(heard))
        .caused_by(
            others()
                .filter(|id| case.answer_of(id).is_none())
                .chain([id]),
        )
        .advise("Connect to the other nodes, and start those that are down:")
        .step(case.run(Operation::OpenDashboard(addresses.collect())))
}

/// When the connection entered its state.
fn state_since(case: &Case) -> Option<Timestamp> {
    let ago = case.now_ms.saturating_sub(case.link.since_ms);
    case.utc.checked_sub(Duration::from_millis(ago)).ok()
}

fn endpoint_line(e: &EndpointView) -> String {
    let way = |w: Way| match w {
        Way::Untried => "not tried",
        Way::Trying => "trying",
        Way::Up => "answers",
        Way::Down => "fails",
    };
    let why = e.last_error.as_ref().map(|w| format!(" ({w})"));
    let ways = format!("{}  /ws {}, REST {}", e.address, way(e.ws), way(e.rest));
    ways + &why.unwrap_or_default()
}

fn fallback(case: &Case) -> Finding {
    let link = case.link;
    let answers = link.endpoints.iter().find(|e| e.rest == Way::Up);
    let at = link.endpoint.as_ref().or(answers.map(|e| &e.address));
    let at = at.map_or("localhost:8081", String::as_str);
    let finding = Finding::warning(Code::ConsoleFallback, "No live feed: polling over REST")
        .evidence(link.endpoints.iter().map(endpoint_line))
        .caused_by(
            case.cluster
                .status
                .iter()
                .map(|viewer| &viewer.value.node.id),
        )
        .since(state_since(case));
    if link.has_met_feed_limit {
        return finding
            .explain(
                "A node refuses the feed (429), because it serves as many as limits.feeds allows. The \
                 data shown is correct, but a little older than usual. The console keeps retrying.",
            )
            .advise("Close other dashboards, or raise limits.feeds.");
    }
    finding
        .explain(
            "REST answers, but no endpoint accepts the WebSocket at /ws. The data shown is \
             correct, but a little older than usual. The console keeps retrying the feed. The \
             usual cause is a proxy that does not forward upgrades.",
        )
        .step(case.curl(&["-i"], &format!("{at}/ws")))
        .advise(
            "The expected answer is 426 UPGRADE_REQUIRED; anything else comes from a proxy in \
             between. Let it forward WebSocket upgrades, or connect to a node directly.",
        )
}

fn disconnected(case: &Case) -> Finding {
    let endpoints = &case.link.endpoints;
    let first = endpoints.first().map_or("localhost:8081", |e| &e.address);
    let mut fix = vec![case.curl_status(first)];
    let (title, known) = if let Some((title, advice)) = case.link.access_problem() {
        fix = vec![Fix::advice(advice)];
        if endpoints
            .iter()
            .any(|e| e.failure == Some(FailureCause::Token))
        {
            fix.push(Fix::advice(ADD_THE_TOKEN));
        }
        (
            title,
            "A node that refuses this console runs: do not start it again.",
        )
    } else if !case.link.cluster_ids.others.is_empty() {
        fix.push(Fix::advice("Start the nodes of this cluster:"));
        fix.extend(case.members().map(|m| case.start_command(&m.node_id)));
        let known = "Nodes of another cluster answer, and r offers to switch to it.";
        ("No node of this cluster answers", known)
    } else if case.link.last_data_ms.is_none() {
        fix.push(Fix::advice(
            "Check the address, or connect to another node:",
        ));
        fix.push(case.run(Operation::OpenDashboard(vec![ANY_ENDPOINT.to_owned()])));
        // named endpoints belong to a cluster that exists
        if case.link.has_default_endpoints() {
            let start = "ringd --node-id=node-1 --port=8081 --data-dir=./data/node-1";
            fix.extend([Fix::advice("Or start a first node:"), Fix::shell(start)]);
        }
        let known = "Nothing is known about the cluster yet.";
        ("No node answers yet", known)
    } else {
        let advice = "Check the logs of the nodes, and start those that are down:";
        fix.push(Fix::advice(advice));
        fix.extend(case.members().map(|m| case.start_command(&m.node_id)));
        let known = "The screens keep the last known state, marked stale. The nodes are down, \
                     or this console cannot reach them.";
        ("The console lost the connection to all nodes", known)
    };
    let down = endpoints.iter().filter(|e| e.rest == Way::Down).count();
    let all = format::plural(endpoints.len(), "endpoint");
    Finding::error(Code::ConsoleDisconnected, title)
        .explain(format!(
            "{down} of {all} cannot be reached. The console keeps trying; press r to retry now. \
             {known}"
        ))
        .evidence(endpoints.iter().map(endpoint_line))
        .steps(fix)
        .caused_by(case.ring_members())
        .since(state_since(case))
}
