//! Stable error codes, and the body of all error responses.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// Stable code of an error, for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[non_exhaustive]
pub enum ErrorCode {
    /// 400: the request is invalid.
    BadRequest,
    /// 400: the key is empty, too long or not UTF-8.
    BadKey,
    /// 400: the body is invalid for this path.
    BadBody,
    /// 400: the context does not come from a read of this key.
    BadContext,
    /// 401: the request has no valid token.
    NotAuthenticated,
    /// 403: the request comes from a web page of another origin, names another host, does not use TLS, or its
    /// token lacks a right.
    NotAllowed,
    /// 404: no such path.
    NotFound,
    /// 404: no such key.
    KeyNotFound,
    /// 405
    MethodNotAllowed,
    /// 409: the state changed while the request ran.
    Conflict,
    /// 412: `If-None-Match: *` and the key exists, or `If-Match` and the key has changed.
    PreconditionFailed,
    /// 413
    TooLarge,
    /// 415
    UnsupportedMediaType,
    /// 421: the request was meant for another cluster or node.
    WrongCluster,
    /// 426: this path requires WebSocket.
    UpgradeRequired,
    /// 429: too many concurrent requests. With status 503: too many connections.
    TooBusy,
    /// 500: a bug or a disk failure; see the message.
    Internal,
    /// 503: too few replicas are reachable; nothing was written.
    QuorumNotMet,
    /// 503: neither this node nor another one can serve the request; nothing was written.
    NotServing,
    /// 503: the storage engine failed.
    StorageUnavailable,
    /// 503: the disk is nearly full. Reads still work.
    ReadOnly,
    /// 504: the request timed out. `details.outcome` is `unknown`: a write may have succeeded.
    DeadlineExceeded,
    /// 408: the request did not arrive in time.
    RequestTimeout,
    /// 414
    UriTooLong,
    /// 431: the headers are too many or too long.
    HeadTooLarge,
}

impl ErrorCode {
    pub fn http_status(self) -> u16 {
        match self {
            Self::BadRequest | Self::BadKey | Self::BadBody | Self::BadContext => 400,
            Self::NotAuthenticated => 401,
            Self::NotAllowed => 403,
            Self::NotFound | Self::KeyNotFound => 404,
            Self::MethodNotAllowed => 405,
            Self::RequestTimeout => 408,
            Self::Conflict => 409,
            Self::PreconditionFailed => 412,
            Self::TooLarge => 413,
            Self::UriTooLong => 414,
            Self::UnsupportedMediaType => 415,
            Self::HeadTooLarge => 431,
            Self::WrongCluster => 421,
            Self::UpgradeRequired => 426,
            Self::TooBusy => 429,
            Self::Internal => 500,
            Self::QuorumNotMet | Self::NotServing | Self::StorageUnavailable | Self::ReadOnly => {
                503
            }
            Self::DeadlineExceeded => 504,
        }
    }
}

/// Body of all error responses.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ErrorBody {
    /// What happened and what to do.
    pub error: String,
    pub code: ErrorCode,
    /// Object with details for programs.
    #[serde(default)]
    pub details: Value,
    /// The same as the `X-Request-Id` header.
    #[serde(default)]
    pub request_id: String,
}
