//! The one error format. A handler returns an [`ApiError`]; `framing` renders it, because only
//! there the request's id is known.

use std::{fmt::Display, sync::Arc};

use axum::{
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use ringd_base::lifecycle::LifecycleState;
use ringd_node::{Node, stage::Running};
use ringd_replication::coordinator::{ReplicationError, SIBLING_BYTES_MAX, SIBLINGS_MAX};
use ringmaster_shared::api::expiry::REASON_NO_DEADLINE;
use ringmaster_shared::error::ErrorCode;
use ringmaster_shared::id::NodeId;
use serde::Serialize;
use serde_json::{
    Value, json,
    value::{RawValue, to_raw_value},
};

use crate::logging::failures::Cause;

/// What handlers return.
pub type ApiResult<T> = Result<T, ApiError>;

/// Boxed, so that results stay small.
#[derive(Debug, Clone)]
pub struct ApiError(Box<Inner>);

#[derive(Debug, Clone)]
struct Inner {
    cause: Cause,
    message: String,
    details: Value,
    /// In place of `details`: a [`Value`] would round the numbers of users.
    details_text: Option<Box<RawValue>>,
    retry_after_s: Option<u32>,
    headers: Vec<(HeaderName, HeaderValue)>,
    /// The request's body was not read to its end, so the connection cannot be used again.
    close: bool,
    /// Admission control refused the request.
    overloaded: bool,
    /// An operator's limit refused it, which is no failure of the node.
    limited: bool,
    for_forwarder: bool,
}

impl ApiError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            cause: code.into(),
            message: message.into(),
            details: Value::Object(serde_json::Map::new()),
            details_text: None,
            retry_after_s: None,
            headers: Vec::new(),
            close: false,
            overloaded: false,
            limited: false,
            for_forwarder: false,
        }))
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::BadRequest, message)
    }

    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Conflict, message)
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Internal, message)
    }

    #[must_use]
    pub fn details(mut self, details: Value) -> Self {
        self.0.details = details;
        self
    }

    /// In place of the usual status of its code.
    #[must_use]
    pub fn with_status(mut self, status: StatusCode) -> Self {
        self.0.cause.status = status.as_u16();
        self
    }

    /// The reason in the log, where the usual one of its code would mislead.
    #[must_use]
    pub fn because(mut self, reason: &'static str) -> Self {
        self.0.cause.reason = reason;
        self
    }

    #[must_use]
    pub fn retry_after(mut self, seconds: u32) -> Self {
        self.0.retry_after_s = Some(seconds);
        self
    }

    /// What a client should do instead, for programs.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: &'static str) -> Self {
        let value = HeaderValue::from_static(value);
        self.0.headers.push((name, value));
        self
    }

    #[must_use]
    pub fn close(mut self) -> Self {
        self.0.close = true;
        self
    }

    /// Admission control refused the request, so the response is delayed.
    #[must_use]
    pub fn overloaded(mut self) -> Self {
        self.0.overloaded = true;
        self
    }

    /// Its response is delayed like that of an overload.
    #[must_use]
    pub fn limited(mut self) -> Self {
        self.0.limited = true;
        self.overloaded()
            .because("an operator has limited the rate")
    }

    pub fn is_limited(&self) -> bool {
        self.0.limited
    }

    pub fn is_overloaded(&self) -> bool {
        self.0.overloaded
    }

    /// The node that forwarded the request gets this error, and tries another node.
    #[must_use]
    pub fn for_forwarder(mut self) -> Self {
        self.0.for_forwarder = true;
        self
    }

    pub fn reaches_client(&self) -> bool {
        !self.0.for_forwarder
    }

    /// Adds to the details.
    #[must_use]
    pub fn detail(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.details[name] = value.into();
        self
    }

    /// Sets all details, for those that may contain values of users.
    #[must_use]
    pub fn exact_details(mut self, details: &impl Serialize) -> Self {
        self.0.details_text = to_raw_value(details).ok();
        self
    }

    pub fn code(&self) -> ErrorCode {
        self.0.cause.code
    }

    pub fn cause(&self) -> Cause {
        self.0.cause
    }

    pub fn may_have_written(&self) -> bool {
        self.0.details["outcome"] == "unknown"
    }

    #[must_use]
    pub fn with_unknown_outcome_if(self, may_have_written: bool) -> Self {
        if may_have_written {
            self.detail("outcome", "unknown")
        } else {
            self
        }
    }

    /// The replicas that a quorum lacked.
    pub fn missing_replicas(&self) -> Vec<NodeId> {
        let missing = self.0.details["missing"].as_object().into_iter().flatten();
        missing.filter_map(|(id, _)| NodeId::new(id).ok()).collect()
    }

    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// An `ErrorBody`.
    pub fn text(&self, request_id: &str) -> Box<RawValue> {
        #[derive(Serialize)]
        struct Text<'a> {
            error: &'a str,
            code: ErrorCode,
            details: Details<'a>,
            request_id: &'a str,
        }
        #[derive(Serialize)]
        #[serde(untagged)]
        enum Details<'a> {
            Tree(&'a Value),
            Text(&'a RawValue),
        }
        let exact = self.0.details_text.as_deref();
        let details = exact.map_or(Details::Tree(&self.0.details), Details::Text);
        let text = Text {
            error: &self.0.message,
            code: self.0.cause.code,
            details,
            request_id,
        };
        to_raw_value(&text).unwrap_or_else(|_| RawValue::NULL.to_owned())
    }

    #[cfg(test)]
    pub fn body(&self, request_id: &str) -> ringmaster_shared::error::ErrorBody {
        serde_json::from_str(self.text(request_id).get()).expect("the one format")
    }

    fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.0.cause.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    pub fn render(self, request_id: &str) -> Response {
        let body = self.text(request_id);
        let mut response = (self.status(), axum::Json(body)).into_response();
        let inner = *self.0;
        let headers = response.headers_mut();
        if let Some(seconds) = inner.retry_after_s {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        headers.extend(inner.headers);
        if inner.close {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// The start and the end of a parser's message, which may repeat long input.
pub fn abridged(message: &str) -> String {
    const KEPT_CHARS: usize = 200;
    let starts = || message.char_indices().map(|(at, _)| at);
    match (starts().nth(KEPT_CHARS), starts().nth_back(KEPT_CHARS)) {
        (Some(from), Some(to)) if from < to => format!("{}…{}", &message[..from], &message[to..]),
        _ => message.to_owned(),
    }
}

pub fn unwritable(error: impl Display) -> ApiError {
    ApiError::internal(format!("the answer cannot be written: {error}"))
}

/// The parts of the node, or the error of one that does not run yet.
pub fn running(node: &Node) -> ApiResult<Arc<Running>> {
    node.running().ok_or_else(|| not_serving(node))
}

/// The error of a node that does not serve.
pub fn not_serving(node: &Node) -> ApiError {
    not_in(node, &node.lifecycle.state())
}

pub fn not_in(node: &Node, state: &LifecycleState) -> ApiError {
    let sentence = state.sentence(&node.facts.id);
    let details = json!({
        "node_id": node.facts.id, "lifecycle": state.lifecycle,
    });
    ApiError::new(
        ErrorCode::NotServing,
        format!("{sentence}; ask another node or try again"),
    )
    .details(details)
    .retry_after(1)
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status(), axum::Extension(self)).into_response()
    }
}

impl From<ReplicationError> for ApiError {
    fn from(error: ReplicationError) -> Self {
        let (code, retry_after_s) = meaning(&error);
        let mut answer = Self::new(code, error.to_string()).details(details(error));
        answer.0.retry_after_s = retry_after_s;
        answer
    }
}

/// The error code, and after how many seconds to retry.
fn meaning(error: &ReplicationError) -> (ErrorCode, Option<u32>) {
    match error {
        ReplicationError::QuorumNotMet { .. } | ReplicationError::NoTime(_) => {
            (ErrorCode::QuorumNotMet, Some(1))
        }
        ReplicationError::ReadOnly { .. } => (ErrorCode::ReadOnly, Some(30)),
        ReplicationError::Deadline { .. } => (ErrorCode::DeadlineExceeded, None),
        ReplicationError::Precondition { .. } => (ErrorCode::PreconditionFailed, None),
        ReplicationError::Siblings { .. } | ReplicationError::NoDeadline => {
            (ErrorCode::Conflict, None)
        }
        ReplicationError::NotServing(_) => (ErrorCode::NotServing, Some(1)),
        ReplicationError::TooBusy | ReplicationError::MayBeDue { .. } => {
            (ErrorCode::TooBusy, Some(1))
        }
        ReplicationError::TooManyUnknownOutcomes => (ErrorCode::TooBusy, Some(120)),
        ReplicationError::Storage(_) => (ErrorCode::StorageUnavailable, Some(5)),
    }
}

fn details(error: ReplicationError) -> Value {
    match error {
        ReplicationError::QuorumNotMet {
            partition,
            needed,
            available,
            missing,
        }
        | ReplicationError::ReadOnly {
            partition,
            needed,
            available,
            missing,
            ..
        } => json!({
            "partition": partition, "needed": needed, "available": available, "missing": missing,
        }),
        ReplicationError::Deadline {
            needed,
            answered,
            missing,
            may_have_written,
        } => json!({
            "outcome": if may_have_written { "unknown" } else { "none" },
            "needed": needed, "answered": answered, "missing": missing,
        }),
        ReplicationError::Precondition { present, .. } => {
            json!({"exists": present, "outcome": "none"})
        }
        ReplicationError::Siblings { count, .. } => {
            json!({"outcome": "none", "siblings": count, "limit": SIBLINGS_MAX, "limit_bytes": SIBLING_BYTES_MAX})
        }
        ReplicationError::NoDeadline => json!({"outcome": "none", "reason": REASON_NO_DEADLINE}),
        ReplicationError::NotServing(_)
        | ReplicationError::NoTime(_)
        | ReplicationError::MayBeDue { .. }
        | ReplicationError::TooBusy
        | ReplicationError::TooManyUnknownOutcomes
        | ReplicationError::Storage(_) => json!({}),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ringmaster_shared::version::VersionVector;
    use test_base::ids::id;

    use super::*;

    #[test]
    fn replication_errors_keep_their_meaning() {
        let missing = BTreeMap::from([(id("node-3"), "dead".to_owned())]);
        let deadline = |may_have_written| ReplicationError::Deadline {
            needed: 2,
            answered: 1,
            missing: missing.clone(),
            may_have_written,
        };
        let cases = [
            (
                ReplicationError::QuorumNotMet {
                    partition: 4,
                    needed: 2,
                    available: 1,
                    missing: missing.clone(),
                },
                503,
                json!({"partition": 4, "needed": 2, "available": 1, "missing": {"node-3": "dead"}}),
            ),
            (
                ReplicationError::ReadOnly {
                    partition: 4,
                    needed: 2,
                    available: 1,
                    missing: missing.clone(),
                    is_read: false,
                },
                503,
                json!({"partition": 4, "needed": 2, "available": 1, "missing": {"node-3": "dead"}}),
            ),
            (
                deadline(true),
                504,
                json!({"outcome": "unknown", "needed": 2, "answered": 1, "missing": {"node-3": "dead"}}),
            ),
            (
                deadline(false),
                504,
                json!({"outcome": "none", "needed": 2, "answered": 1, "missing": {"node-3": "dead"}}),
            ),
            (
                ReplicationError::Precondition {
                    clock: VersionVector::default(),
                    present: true,
                },
                412,
                json!({"exists": true, "outcome": "none"}),
            ),
            (
                ReplicationError::Siblings {
                    clock: VersionVector::default(),
                    count: 120,
                },
                409,
                json!({"outcome": "none", "siblings": 120, "limit": SIBLINGS_MAX, "limit_bytes": SIBLING_BYTES_MAX}),
            ),
            (ReplicationError::NotServing("x".into()), 503, json!({})),
            (ReplicationError::TooBusy, 429, json!({})),
            (ReplicationError::TooManyUnknownOutcomes, 429, json!({})),
            (ReplicationError::Storage("x".into()), 503, json!({})),
        ];
        for (error, status, details) in cases {
            let answer = ApiError::from(error.clone());
            assert_eq!(answer.code().http_status(), status, "{error:?}");
            assert_eq!(answer.0.details, details, "{error:?}");
            let retry = answer.0.retry_after_s.is_some();
            assert_eq!(retry, matches!(status, 429 | 503), "{error:?}");
        }
    }
}
