//! Why a call failed, and what a failed change has done.

use ringmaster_shared::error::{ErrorBody, ErrorCode};
use thiserror::Error;

/// Named by the error for an empty list of endpoints.
const NO_ENDPOINT: &str = "(none)";

#[derive(Debug, Clone, Error)]
pub enum ClientError {
    #[error("{endpoint} does not answer: {why}")]
    Unreachable {
        endpoint: String,
        why: String,
        /// The request certainly did not reach the node.
        not_sent: bool,
    },
    #[error("{endpoint}: {}", .body.error)]
    Refused {
        endpoint: String,
        status: u16,
        body: Box<ErrorBody>,
    },
    #[error("{endpoint} answers, but not as a ringd node: {why}")]
    Protocol {
        endpoint: String,
        status: u16,
        why: String,
    },
    /// The node refused the request because its release lacks a feature; see [`super::Client::using`].
    #[error("{endpoint}: {why}")]
    Unsupported { endpoint: String, why: String },
}

/// The effect of a failed change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SideEffect {
    Nothing,
    /// It took effect, but not as requested.
    Stored,
    /// It may have taken effect, or still may.
    Unknown,
}

impl ClientError {
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
    }

    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::Unsupported { .. })
    }

    /// The request certainly had no effect: the node was never reached.
    pub fn is_refused_connection(&self) -> bool {
        matches!(self, Self::Unreachable { not_sent: true, .. })
    }

    /// The daemon refused it with this code.
    pub fn is(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Refused { body, .. } if body.code == code)
    }

    /// The request had no effect, and another node may answer it: this one was not reached, does not serve, or
    /// does not reach a quorum. Even a write can safely be sent again.
    pub fn had_no_effect(&self) -> bool {
        let is_cut_off =
            self.is(ErrorCode::QuorumNotMet) && self.side_effect() == SideEffect::Nothing;
        self.is_refused_connection() || self.is(ErrorCode::NotServing) || is_cut_off
    }

    /// Keeps the newer failure, except that a refusal is more informative than a closed port. Of several
    /// endpoints that do not answer, all are named.
    pub fn keep_more_informative(&mut self, mut newer: Self) {
        if let (Self::Unreachable { endpoint: old, .. }, Self::Unreachable { endpoint, .. }) =
            (&*self, &mut newer)
            && old != NO_ENDPOINT
            && old != endpoint
        {
            *endpoint = format!("{old}, {endpoint}");
        }
        if self.is_unreachable() || !newer.is_unreachable() {
            *self = newer;
        }
    }

    /// The effect of a change that failed with this error.
    pub fn side_effect(&self) -> SideEffect {
        match self {
            Self::Unreachable { not_sent, .. } if *not_sent => SideEffect::Nothing,
            // a proxy refused it; other statuses may come from a node behind the proxy
            Self::Protocol {
                status: 400..=499, ..
            }
            | Self::Unsupported { .. } => SideEffect::Nothing,
            Self::Unreachable { .. } | Self::Protocol { .. } => SideEffect::Unknown,
            Self::Refused { body, .. } => match body.details["outcome"].as_str() {
                Some("stored") => SideEffect::Stored,
                Some("unknown") => SideEffect::Unknown,
                None if body.code == ErrorCode::Internal => SideEffect::Unknown,
                _ => SideEffect::Nothing,
            },
        }
    }

    /// The reason without the endpoint, for lists that show it separately.
    pub fn why(&self) -> &str {
        match self {
            Self::Unreachable { why, .. }
            | Self::Protocol { why, .. }
            | Self::Unsupported { why, .. } => why,
            Self::Refused { body, .. } => &body.error,
        }
    }

    pub fn no_endpoint() -> Self {
        Self::Unreachable {
            endpoint: NO_ENDPOINT.to_owned(),
            why: "no endpoint was given".to_owned(),
            not_sent: true,
        }
    }
}
