//! Logs which client failed in which operation, and why.
//!
//! Every token may read the log, so a line has no key, no value, and no message of an error, which may quote them.

mod throttle;

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use parking_lot::Mutex;
use ringd_node::usage::Client;
use ringmaster_shared::{error::ErrorCode, id::NodeId};
use tracing::field;

use self::throttle::{Line, Throttle};

/// The precision of the ten minutes after which repeated failures are logged.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Static, because there is one log.
static THROTTLE: LazyLock<Mutex<Throttle>> = LazyLock::new(Mutex::default);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cause {
    pub code: ErrorCode,
    pub status: u16,
    pub reason: &'static str,
}

/// One request that the node has refused, or could not complete.
#[derive(Debug, Clone, Copy)]
pub struct FailedRequest<'a> {
    pub cause: Cause,
    pub client: Client<'a>,
    /// From a fixed set, such as `put` or the pattern of a route.
    pub operation: &'a str,
    /// Empty on the Redis port.
    pub request_id: &'a str,
    /// The replicas that its quorum lacked.
    pub missing: &'a [NodeId],
}

impl From<ErrorCode> for Cause {
    /// With the usual reason of the code.
    fn from(code: ErrorCode) -> Self {
        let reason = match code {
            ErrorCode::NotAuthenticated => "no token",
            ErrorCode::NotAllowed => "the token lacks the permission",
            ErrorCode::TooLarge | ErrorCode::UriTooLong => "the request is too large",
            ErrorCode::WrongCluster => "the request is for another cluster or node",
            ErrorCode::RequestTimeout => "the client was too slow",
            ErrorCode::TooBusy => "the node is overloaded",
            ErrorCode::QuorumNotMet => "too few replicas are reachable",
            ErrorCode::NotServing => "the node is not serving",
            ErrorCode::ReadOnly => "a disk is nearly full",
            ErrorCode::DeadlineExceeded => "timed out",
            ErrorCode::StorageUnavailable => "the store has failed",
            ErrorCode::Internal => "internal error",
            ErrorCode::NotFound => "no such path",
            ErrorCode::MethodNotAllowed => "wrong method",
            _ => "invalid request",
        };
        Self {
            code,
            status: code.http_status(),
            reason,
        }
    }
}

pub fn log(request: &FailedRequest) {
    let line = THROTTLE
        .lock()
        .add(request, Instant::now(), Timestamp::now());
    line.iter().for_each(write);
}

/// Logs the counts of repeated failures when they are due.
pub async fn keep_logging_counts() {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let lines = THROTTLE.lock().take_due(Instant::now());
        lines.iter().for_each(write);
    }
}

/// Logs all counts, for a node that stops.
pub fn log_counts() {
    let lines = THROTTLE.lock().take_all(Instant::now());
    lines.iter().for_each(write);
}

fn write(line: &Line) {
    let Line {
        cause,
        client,
        failures,
        is_first,
    } = line;
    let code = serde_json::to_value(cause.code).unwrap_or_default();
    tracing::warn!(
        status = cause.status,
        error = %code.as_str().unwrap_or_default(),
        operation = %failures.operations,
        client,
        address = %failures.addresses,
        missing = (!failures.missing.is_empty()).then(|| field::display(&failures.missing)),
        request_id = (!failures.request_id.is_empty()).then(|| field::display(&failures.request_id)),
        count = failures.count,
        first = (!is_first).then(|| field::display(format!("{:.0}", failures.first))),
        last = (!is_first).then(|| field::display(format!("{:.0}", failures.last))),
        "request failed: {}",
        cause.reason
    );
}
