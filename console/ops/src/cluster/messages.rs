//! The only code that reads the text of messages, for the few facts that nodes and bundles have in no field.

#[cfg(test)]
mod tests;

use ringmaster_shared::member::STOPPING_REASON;

use crate::cluster::FailureCause;

/// Whether a node refuses to restart only because the others do not trust its new certificate.
pub fn refuses_for_new_ca(refusal: &str) -> bool {
    refusal.contains("tls.crt is from a new issuing CA")
}

/// The end of a node's refusal to move during a procedure or a merge.
pub const RESTART_ALONE: &str = ", with `ringmaster restart NODE`";

/// Fills in [`RESTART_ALONE`] in `ENDPOINT: NODE keeps running: …`. The node may be in another cluster than the console.
pub fn with_restart_command(error: String) -> String {
    let head = error.split_once(" keeps running");
    let Some((endpoint, node)) = head.and_then(|(head, _)| head.split_once(": ")) else {
        return error;
    };
    let command = format!(", with `ringmaster restart {node} --endpoint {endpoint}`");
    error.replace(RESTART_ALONE, &command)
}

/// `node-2 and node-3`, if a node's `waiting_for` says that it lacks them for a quorum.
pub fn awaited_for_quorum(waiting_for: &str) -> Option<&str> {
    Some(waiting_for.split_once("; no quorum for ")?.0)
}

/// `for a rolling restart`, if a node's `waiting_for` says that it is about to stop.
pub fn purpose_of_stop(waiting_for: &str) -> Option<&str> {
    Some(match waiting_for.strip_prefix(STOPPING_REASON)? {
        "" => "before it stops",
        ", to restart (rolling restart)" => "for a rolling restart",
        purpose => purpose.trim_start_matches([',', ' ']),
    })
}

/// For a failed request in a bundle that stores only its message.
pub fn failure_cause(message: &str) -> FailureCause {
    let starts = |starts: &[&str]| starts.iter().any(|start| message.starts_with(start));
    if message == "no answer in time" {
        FailureCause::Timeout
    } else if starts(&[
        "the token is unknown",
        "this node requires a valid token",
        "answered HTTP 401",
    ]) {
        FailureCause::Token
    } else if starts(&["its certificate", "no CA of this system"]) {
        FailureCause::Certificate
    } else if starts(&["TLS is required here"]) {
        FailureCause::NoTls
    } else {
        FailureCause::Other
    }
}

/// For display next to a node: its error without a leading `host:port`.
pub fn without_address(error: &str) -> &str {
    match error.split_once(": ") {
        Some((address, rest)) if address.contains(':') && !address.contains(' ') => rest,
        _ => error,
    }
}
