//! Records the orders of operators as events, with the name of the token that gave them.

use ringd_base::events::Cause;
use ringd_node::Node;
use ringmaster_shared::event::{AdminCommand, EventCode, ReceivedOrder};

use crate::api::middleware::login;

/// Longest reason kept, characters.
const REASON_MAX: usize = 200;

pub fn reason(given: Option<&str>) -> String {
    given
        .unwrap_or("no reason given")
        .chars()
        .filter(|c| !c.is_control())
        .take(REASON_MAX)
        .collect()
}

pub fn log_request(node: &Node, command: AdminCommand, summary: &str) {
    let cause = node.events.cause_of(EventCode::OrderReceived);
    log_request_of(node, command, summary, cause.procedure, None);
}

/// For an order that begins or ends this procedure. `user` is the one that its console names.
pub fn log_request_of(
    node: &Node,
    command: AdminCommand,
    summary: &str,
    procedure: Option<String>,
    user: Option<String>,
) {
    let client = login::client().unwrap_or_else(|| "an operator".to_owned());
    let message = format!("requested by {client}: {summary}");
    let token = login::token_name();
    let order = ReceivedOrder {
        command,
        summary: summary.to_owned(),
        operator: token.clone().or(user),
    };
    let cause = Cause { procedure, token };
    node.events.order(order, message, cause);
}
