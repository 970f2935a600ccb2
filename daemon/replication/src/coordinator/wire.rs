//! Translates between the messages of the state machines and those between nodes.

use std::sync::Arc;

use ringd_rpc::frames::{Held, Request, Response};
use ringmaster_shared::{clock::Hlc, key::Key, proposal::Proposal, version::Record};

use super::round::{Promise, ReplicaRequest, ReplicaResponse};

/// One request for all of these, which are of one kind. Only reads and records travel in batches.
pub(super) fn batch_request(requests: Vec<(Key, ReplicaRequest)>, issued: Hlc) -> Request {
    let whole = match requests.first() {
        Some((_, ReplicaRequest::Version)) => false,
        Some((_, ReplicaRequest::Record)) => true,
        _ => {
            let entry = |(key, request)| match request {
                ReplicaRequest::Store(record) => (key, record),
                _ => unreachable!("a batch holds no elections"),
            };
            let entries = requests.into_iter().map(entry).collect();
            return Request::WriteBatch { entries, issued };
        }
    };
    let keys = requests.into_iter().map(|(key, _)| key).collect();
    Request::ReadBatch { keys, whole }
}

impl ReplicaRequest {
    pub(super) fn into_wire(self, key: Key, issued: Hlc) -> Request {
        match self {
            Self::Version => Request::ReadVersion { key },
            Self::Record => Request::ReadRecord { key },
            Self::Store(record) => Request::Write {
                key,
                issued,
                record: Arc::unwrap_or_clone(record),
            },
            Self::Prepare { ballot } => Request::Prepare {
                key,
                ballot,
                whole: true,
            },
            Self::Propose { ballot, record } => Request::Propose {
                key,
                issued,
                proposal: Proposal {
                    ballot,
                    record: Arc::unwrap_or_clone(record),
                },
            },
        }
    }
}

impl ReplicaResponse {
    /// `None` if no [`ReplicaRequest`] is answered in this way.
    pub(super) fn from_wire(response: Response) -> Option<Self> {
        Some(match response {
            Response::Version { version } => Self::Version(version),
            Response::Record { record } => Self::Record(record),
            Response::Done => Self::Stored,
            Response::Outbid { promised } => Self::Outbid(promised),
            Response::Promised { held, proposal } => {
                let (record, gc_watermark) = match held {
                    Held::Record(record) => (record, Hlc::default()),
                    Held::Nothing { gc_watermark } => (None, gc_watermark),
                    Held::Version(_) => return None,
                };
                Self::Promised(Promise {
                    record,
                    proposal,
                    gc_watermark,
                })
            }
            Response::ReadOnly {
                takes_deletes,
                answer,
            } => Self::ReadOnly {
                takes_deletes,
                answer: Box::new(Self::from_wire((*answer).into())?),
            },
            _ => return None,
        })
    }

    /// The latest timestamp of what the replica has stored.
    pub(super) fn hlc(&self) -> Option<Hlc> {
        match self {
            Self::Version(version) => version.as_ref().map(|version| version.hlc),
            Self::Record(record) | Self::Promised(Promise { record, .. }) => {
                record.as_ref().map(Record::max_hlc)
            }
            Self::ReadOnly { answer, .. } => answer.hlc(),
            Self::Stored | Self::Outbid(_) => None,
        }
    }
}
