//! Requests about several keys in one message. Each key gets the answer of its single request.

use std::sync::Arc;

use ringmaster_shared::clock::Hlc;
use serde::{Deserialize, Serialize};

use super::{Held, KeyAnswer, RefusalCode, Request, Response};

/// The response about one key of a batch. Not a [`Response`], whose depth would have no limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BatchAnswer {
    Read(Held),
    ReadOnly {
        takes_deletes: bool,
        answer: Box<KeyAnswer>,
    },
    Done,
    Stale {
        gc_watermark: Hlc,
    },
    Refused {
        code: RefusalCode,
        reason: String,
    },
    /// The replica did nothing about this key: the caller must ask by a single request.
    Skipped,
}

impl From<Response> for BatchAnswer {
    fn from(response: Response) -> Self {
        match response {
            Response::Version { version } => Self::Read(Held::Version(version)),
            Response::Record { record } => Self::Read(Held::Record(record)),
            Response::ReadOnly {
                takes_deletes,
                answer,
            } => Self::ReadOnly {
                takes_deletes,
                answer,
            },
            Response::Done => Self::Done,
            Response::Stale { gc_watermark } => Self::Stale { gc_watermark },
            Response::Refused { code, reason } => Self::Refused { code, reason },
            _ => Self::Skipped,
        }
    }
}

impl BatchAnswer {
    /// The response to the single request; `None` if the key was skipped.
    pub fn into_response(self) -> Option<Response> {
        Some(match self {
            Self::Read(held) => KeyAnswer::Read(held).into(),
            Self::ReadOnly {
                takes_deletes,
                answer,
            } => Response::ReadOnly {
                takes_deletes,
                answer,
            },
            Self::Done => Response::Done,
            Self::Stale { gc_watermark } => Response::Stale { gc_watermark },
            Self::Refused { code, reason } => Response::Refused { code, reason },
            Self::Skipped => return None,
        })
    }
}

impl Request {
    /// The number of keys, if this is a batch.
    pub fn batch_len(&self) -> Option<usize> {
        match self {
            Self::ReadBatch { keys, .. } => Some(keys.len()),
            Self::WriteBatch { entries, .. } => Some(entries.len()),
            _ => None,
        }
    }

    /// The single requests that a `WriteBatch` stands for; `None` for other requests.
    pub fn into_single_writes(self) -> Option<impl Iterator<Item = Self>> {
        let Self::WriteBatch { entries, issued } = self else {
            return None;
        };
        Some(entries.into_iter().map(move |(key, record)| Self::Write {
            key,
            record: Arc::unwrap_or_clone(record),
            issued,
        }))
    }
}
