//! Why a request failed, and whether anything may be stored.

use std::{fmt, time::Duration};

use ringmaster_shared::error::{ErrorBody, ErrorCode};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

/// Why a node that did not refuse the connection is unreachable.
pub const NO_ANSWER: &str = "no answer in time";
/// Named by the error for an empty list of endpoints.
const NO_ENDPOINT: &str = "(none)";

/// The result of a request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed request. After a write, look at its [`outcome`](Self::outcome).
#[derive(Clone, PartialEq)]
pub struct Error(Box<Inner>);

#[derive(Clone, PartialEq)]
struct Inner {
    kind: ErrorKind,
    outcome: Outcome,
    endpoint: String,
    why: String,
    status: Option<u16>,
    body: Option<ErrorBody>,
    /// The body as it came, in which values keep all their digits.
    text: Box<str>,
    retry_after: Option<Duration>,
    is_timeout: bool,
    is_bad_certificate: bool,
    is_wrong_node: bool,
    is_foreign: bool,
}

/// Where a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A setting or an argument cannot be used. Nothing was sent.
    InvalidInput,
    /// No node responded.
    Unreachable,
    /// A node responded with an error; see [`Error::code`].
    Refused,
    /// The response is not that of a node, for example the error page of a proxy.
    InvalidResponse,
    /// The node's version lacks what the request needs.
    Unsupported,
    /// The stored value does not have the requested type.
    WrongType,
    /// The key of a batch was not sent, because an earlier request of that batch failed.
    NotSent,
}

/// What a failed request has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Nothing is stored, and nothing will be. The request can be sent again.
    NotStored,
    /// The write is stored, but as a sibling of a concurrent write. Read the key.
    Stored,
    /// The write may be stored, or may still be stored later. Read the key before you write it again.
    Unknown,
}

impl Error {
    /// Where the request failed.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Whether anything may be stored.
    pub fn outcome(&self) -> Outcome {
        self.0.outcome
    }

    /// The node's error code, if a node refused the request.
    pub fn code(&self) -> Option<ErrorCode> {
        self.body().map(|body| body.code)
    }

    /// Whether a node refused the request with this code.
    pub fn is(&self, code: ErrorCode) -> bool {
        self.code() == Some(code)
    }

    /// The HTTP status, if there was a response.
    pub fn status(&self) -> Option<u16> {
        self.0.status
    }

    /// The `details` of the node's error, as the API reference lists them; otherwise `null`.
    pub fn details(&self) -> &Value {
        self.body().map_or(&Value::Null, |body| &body.details)
    }

    /// Whether no response came in time. A node's own timeout is [`ErrorCode::DeadlineExceeded`] instead.
    pub fn is_timeout(&self) -> bool {
        self.0.is_timeout
    }

    /// Whether the cause may pass: a node is down or busy, or too few replicas are reachable.
    ///
    /// That does not make it safe to repeat a write; [`Self::outcome`] decides that.
    pub fn is_temporary(&self) -> bool {
        match (self.kind(), self.status()) {
            (ErrorKind::Unreachable | ErrorKind::NotSent, _)
            | (ErrorKind::InvalidResponse, Some(500..)) => true,
            (ErrorKind::Refused, Some(408 | 429 | 500..)) => !self.is(ErrorCode::ReadOnly),
            _ => false,
        }
    }

    /// Of a request that had no effect.
    pub(crate) fn new(kind: ErrorKind, endpoint: &str, why: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            kind,
            outcome: Outcome::NotStored,
            endpoint: endpoint.to_owned(),
            why: why.into(),
            status: None,
            body: None,
            text: Box::default(),
            retry_after: None,
            is_timeout: false,
            is_bad_certificate: false,
            is_wrong_node: false,
            is_foreign: false,
        }))
    }

    pub(crate) fn invalid(why: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidInput, "", why)
    }

    pub(crate) fn timeout(endpoint: &str, outcome: Outcome) -> Self {
        let mut error =
            Self::new(ErrorKind::Unreachable, endpoint, NO_ANSWER).with_outcome(outcome);
        error.0.is_timeout = true;
        error
    }

    pub(crate) fn tls(endpoint: &str, why: String, is_bad_certificate: bool) -> Self {
        let mut error = Self::new(ErrorKind::Unreachable, endpoint, why);
        error.0.is_bad_certificate = is_bad_certificate;
        error
    }

    /// The expected node is unreachable, because another one has its address.
    pub(crate) fn wrong_node(endpoint: &str, why: String, is_foreign: bool) -> Self {
        let mut error = Self::new(ErrorKind::Unreachable, endpoint, why);
        (error.0.is_wrong_node, error.0.is_foreign) = (true, is_foreign);
        error
    }

    pub(crate) fn invalid_response(endpoint: &str, status: u16, why: impl Into<String>) -> Self {
        // a proxy refused it; other statuses may come from a node behind the proxy
        let outcome = match status {
            400..=499 => Outcome::NotStored,
            _ => Outcome::Unknown,
        };
        let mut error = Self::new(ErrorKind::InvalidResponse, endpoint, why).with_outcome(outcome);
        error.0.status = Some(status);
        error
    }

    /// A response whose status is no success.
    pub(crate) fn of_response(endpoint: &str, status: u16, body: &[u8]) -> Self {
        let mut error = Self::invalid_response(endpoint, status, format!("answered HTTP {status}"));
        if let Ok(body) = serde_json::from_slice::<ErrorBody>(body) {
            error = Self::new(ErrorKind::Refused, endpoint, &body.error);
            if body.code == ErrorCode::Internal {
                error.0.outcome = Outcome::Unknown;
            }
            (error.0.status, error.0.body) = (Some(status), Some(body));
        }
        error.0.text = String::from_utf8_lossy(body).into();
        // also beside a code that only a later release knows
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        error.0.outcome = match body["details"]["outcome"].as_str() {
            None => error.0.outcome,
            Some("none") => Outcome::NotStored,
            Some("stored") => Outcome::Stored,
            Some(_) => Outcome::Unknown,
        };
        error
    }

    pub(crate) fn exact_details<T: DeserializeOwned>(&self) -> Result<T> {
        #[derive(Deserialize)]
        struct Body<T> {
            details: T,
        }
        let body: Body<T> = serde_json::from_str(&self.0.text).map_err(|why| {
            Self::invalid_response(self.endpoint(), 200, format!("unexpected answer: {why}"))
        })?;
        Ok(body.details)
    }

    /// For how long the node has asked not to get the request again.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        self.0.retry_after
    }

    pub(crate) fn with_retry_after(mut self, time: Option<Duration>) -> Self {
        self.0.retry_after = time;
        self
    }

    /// For a call that has only waited, while those before it failed with this error.
    pub(crate) fn of_later_calls(mut self) -> Self {
        self.0.why = format!("{} (in the calls before this one)", self.0.why);
        self.without_effect()
    }

    /// Adds advice that only the client can give.
    pub(crate) fn with_advice(mut self, advice: &str) -> Self {
        self.0.why = format!("{}; {advice}", self.0.why);
        if let Some(body) = &mut self.0.body {
            body.error.clone_from(&self.0.why);
        }
        self
    }

    /// No response came from a node, but at most the error of a proxy before it.
    pub(crate) fn reached_no_node(&self) -> bool {
        self.is_temporary() && self.code().is_none()
    }

    /// 401 or 403. The request had no effect, and each node has its own tokens and host names.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self.status(), Some(401 | 403)) && self.outcome() == Outcome::NotStored
    }

    /// For the keys of a batch that come after a request that failed with this error.
    pub(crate) fn of_later_keys(&self) -> Self {
        let why = format!("not sent, because an earlier request failed: {self}");
        Self::new(ErrorKind::NotSent, "", why)
    }

    /// The last error of a request that is repeated whatever its outcome: an earlier attempt may have had an effect.
    pub(crate) fn after_repetitions(mut self) -> Self {
        if self.is_temporary() && self.kind() != ErrorKind::NotSent {
            self.0.outcome = Outcome::Unknown;
        }
        self
    }

    /// The same error, where it failed a read or came before the write was sent.
    pub(crate) fn without_effect(self) -> Self {
        self.with_outcome(Outcome::NotStored)
    }

    pub(crate) fn with_outcome(mut self, outcome: Outcome) -> Self {
        self.0.outcome = outcome;
        self
    }
}

/// See [`crate::admin`].
#[doc(hidden)]
impl Error {
    /// The reason without the endpoint, for lists that show it separately.
    pub fn why(&self) -> &str {
        &self.0.why
    }

    /// Of an error that names one node.
    pub fn endpoint(&self) -> &str {
        &self.0.endpoint
    }

    pub fn body(&self) -> Option<&ErrorBody> {
        self.0.body.as_ref()
    }

    pub fn is_unreachable(&self) -> bool {
        self.kind() == ErrorKind::Unreachable
    }

    /// The client refused the node's certificate.
    pub fn is_bad_certificate(&self) -> bool {
        self.0.is_bad_certificate
    }

    /// Another node than the [expected](crate::admin::Identity) one has responded.
    pub fn is_wrong_node(&self) -> bool {
        self.0.is_wrong_node
    }

    /// That node belongs to another cluster.
    pub fn is_foreign(&self) -> bool {
        self.0.is_foreign
    }

    pub fn is_unsupported(&self) -> bool {
        self.kind() == ErrorKind::Unsupported
    }

    /// The request certainly did not reach a node.
    pub fn was_not_sent(&self) -> bool {
        self.is_unreachable() && self.outcome() == Outcome::NotStored
    }

    /// The request had no effect, and another node may serve it: this one was not reached, does not serve, does
    /// not reach a quorum, or waits for its disk.
    pub fn may_try_next_node(&self) -> bool {
        let is_of_this_node = self.is_unreachable()
            || self.is(ErrorCode::NotServing)
            || self.is(ErrorCode::QuorumNotMet)
            || self.is(ErrorCode::DeadlineExceeded)
            || self.is(ErrorCode::StorageUnavailable);
        is_of_this_node && self.outcome() == Outcome::NotStored
    }

    /// Keeps the newer failure, unless the older one is more informative. Of several endpoints that do not
    /// answer, or deny access for the same reason, all are named, with each reason.
    pub fn keep_more_informative(&mut self, mut newer: Self) {
        let old = self.endpoint();
        let is_alike = (self.information() == 0 && newer.information() == 0)
            || (self.is_denied() && newer.is_denied() && self.why() == newer.why());
        if is_alike && old != NO_ENDPOINT && old != newer.endpoint() {
            newer.0.endpoint = format!("{old}, {}", newer.endpoint());
            newer.0.why = if self.why().contains(newer.why()) {
                self.why().to_owned()
            } else {
                format!("{}, or {}", self.why(), newer.why())
            };
        }
        if newer.information() >= self.information() {
            *self = newer;
        }
    }

    /// A node that accepts the token ranks first, as its error may pass and is then repeated.
    fn information(&self) -> u8 {
        match self.kind() {
            _ if self.is_wrong_node() => 1,
            ErrorKind::Unreachable => 0,
            _ if self.is_denied() => 2,
            ErrorKind::InvalidResponse => 1,
            _ => 3,
        }
    }

    pub fn no_endpoint() -> Self {
        Self::new(ErrorKind::Unreachable, NO_ENDPOINT, "no endpoint was given")
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (endpoint, why) = (self.endpoint(), self.why());
        match self.kind() {
            _ if self.is_wrong_node() => write!(f, "{endpoint}: {why}"),
            ErrorKind::Unreachable => write!(f, "{endpoint} does not answer: {why}"),
            ErrorKind::InvalidResponse => {
                write!(f, "{endpoint} answers, but not as a ringd node: {why}")
            }
            ErrorKind::Refused | ErrorKind::Unsupported => write!(f, "{endpoint}: {why}"),
            ErrorKind::InvalidInput | ErrorKind::WrongType | ErrorKind::NotSent => f.write_str(why),
        }
    }
}

/// One readable line, because `main` and `expect` print this form.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} ({:?}, {:?})", self.kind(), self.outcome())
    }
}

impl std::error::Error for Error {}
