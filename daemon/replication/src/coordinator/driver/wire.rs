//! Translates between the messages of the state machines and those between nodes.

use std::sync::Arc;

use ringd_rpc::frames::{Held, KeyAnswer, Request, Response};
use ringmaster_shared::{clock::Hlc, key::Key, proposal::Proposal, version::Record};

use super::multiplexer::Source;
use crate::coordinator::protocol::messages::{Promise, ReplicaRequest, ReplicaResponse};

/// One request for all of these, which are of one kind.
pub fn batch_request(requests: Vec<(Key, ReplicaRequest)>, issued: Hlc, source: Source) -> Request {
    let (mut keys, mut whole) = (Vec::new(), false);
    let (mut records, mut ballots, mut proposals) = (Vec::new(), Vec::new(), Vec::new());
    let mut commits = Vec::new();
    for (key, request) in requests {
        whole = matches!(request, ReplicaRequest::Record);
        match request {
            ReplicaRequest::Version | ReplicaRequest::Record => keys.push(key),
            ReplicaRequest::Store(record) => records.push((key, record)),
            ReplicaRequest::Prepare { ballot } => ballots.push((key, ballot)),
            ReplicaRequest::Commit { ballot } => commits.push((key, ballot)),
            ReplicaRequest::Propose { ballot, record } => proposals.push((key, ballot, record)),
        }
    }
    if !keys.is_empty() {
        Request::ReadBatch { keys, whole }
    } else if !ballots.is_empty() {
        Request::PrepareGroup { entries: ballots }
    } else if !proposals.is_empty() {
        let entries = proposals;
        Request::ProposeGroup { entries, issued }
    } else if !commits.is_empty() {
        let entries = commits;
        Request::Commit { entries, issued }
    } else if source == Source::Batch {
        let entries = records;
        Request::WriteBatch { entries, issued }
    } else {
        Request::WriteGroup {
            entries: records,
            issued,
            is_background: source == Source::Background,
        }
    }
}

impl ReplicaRequest {
    pub fn into_wire(self, key: Key, issued: Hlc) -> Request {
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
            Self::Commit { ballot } => Request::Commit {
                entries: vec![(key, ballot)],
                issued,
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
    pub fn from_wire(response: Response) -> Option<Self> {
        Some(match response {
            Response::Version { version } => Self::Version(version),
            Response::Record { record } => Self::Record(record),
            Response::Done => Self::Stored,
            Response::Overtaken => Self::Overtaken,
            Response::ReadWithRound { held, promised } => Self::WithRound {
                promised,
                answer: Box::new(Self::from_wire(KeyAnswer::Read(held).into())?),
            },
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
    pub fn hlc(&self) -> Option<Hlc> {
        match self {
            Self::Version(version) => version.as_ref().map(|version| version.hlc),
            Self::Record(record) | Self::Promised(Promise { record, .. }) => {
                record.as_ref().map(Record::max_hlc)
            }
            Self::ReadOnly { answer, .. } | Self::WithRound { answer, .. } => answer.hlc(),
            Self::Stored
            | Self::Overtaken
            | Self::Outbid(_)
            | Self::Committed
            | Self::NotCommitted => None,
        }
    }
}
