//! Requests about several keys in one message. Each key gets the answer of its single request.

use std::sync::Arc;

use ringmaster_shared::{
    clock::Hlc,
    proposal::{Proposal, WriteBallot},
};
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
    /// The replica has stored nothing about this key: the caller must ask by a single request.
    Skipped,
    Promised {
        held: Held,
        proposal: Option<Proposal>,
    },
    Outbid {
        promised: WriteBallot,
    },
    ReadWithRound {
        held: Held,
        promised: u64,
    },
    Overtaken,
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
            Response::Promised { held, proposal } => Self::Promised { held, proposal },
            Response::Outbid { promised } => Self::Outbid { promised },
            Response::ReadWithRound { held, promised } => Self::ReadWithRound { held, promised },
            Response::Overtaken => Self::Overtaken,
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
            Self::Promised { held, proposal } => Response::Promised { held, proposal },
            Self::Outbid { promised } => Response::Outbid { promised },
            Self::ReadWithRound { held, promised } => Response::ReadWithRound { held, promised },
            Self::Overtaken => Response::Overtaken,
            Self::Skipped => return None,
        })
    }
}

impl Request {
    /// The number of keys, if this is a batch or a group.
    pub fn batch_len(&self) -> Option<usize> {
        match self {
            Self::ReadBatch { keys, .. } => Some(keys.len()),
            Self::WriteBatch { entries, .. } | Self::WriteGroup { entries, .. } => {
                Some(entries.len())
            }
            Self::PrepareGroup { entries } | Self::Commit { entries, .. } => Some(entries.len()),
            Self::ProposeGroup { entries, .. } => Some(entries.len()),
            _ => None,
        }
    }

    /// The single requests that a batch of records or proposals stands for; `None` for other requests.
    pub fn into_single_writes(self) -> Option<Vec<Self>> {
        match self {
            Self::WriteBatch { entries, issued }
            | Self::WriteGroup {
                entries, issued, ..
            } => {
                let write = |(key, record)| Self::Write {
                    key,
                    record: Arc::unwrap_or_clone(record),
                    issued,
                };
                Some(entries.into_iter().map(write).collect())
            }
            Self::ProposeGroup { entries, issued } => {
                let propose = |(key, ballot, record)| Self::Propose {
                    key,
                    proposal: Proposal {
                        ballot,
                        record: Arc::unwrap_or_clone(record),
                    },
                    issued,
                };
                Some(entries.into_iter().map(propose).collect())
            }
            _ => None,
        }
    }
}
