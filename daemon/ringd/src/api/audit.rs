//! Records the orders of operators as events, with the name of the token that gave them.

use ringd_base::events::Cause;
use ringd_node::Node;
use ringmaster_shared::event::EventCode;

use super::login;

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

pub fn log_request(node: &Node, what: &str) {
    let cause = node.events.cause_of(EventCode::OrderReceived);
    log_request_of(node, what, cause.procedure);
}

/// For an order that begins or ends this procedure.
pub fn log_request_of(node: &Node, what: &str, procedure: Option<String>) {
    let operator = login::client().unwrap_or_else(|| "an operator".to_owned());
    let message = format!("requested by {operator}: {what}");
    let token = login::token_name();
    node.events.order(message, Cause { procedure, token });
}
