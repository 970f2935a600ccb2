//! A replica of one key, in memory. It decides by the rules of the real one, and has a record and a proposal
//! in place of a store. `conformance` shows that both give the same answers.

use ringd_base::failpoints::broken;
use ringd_storage::read_only::{self, Origin};
use ringmaster_shared::{
    clock::Hlc,
    id::NodeId,
    proposal::{Proposal, WriteBallot},
    quorum::{QuorumRequirement, ReplicaGroup},
    version::Record,
};

use crate::{
    coordinator::protocol::{
        messages::{FailureKind, Promise, ReplicaFailure, ReplicaRequest, ReplicaResponse},
        request::Needs,
    },
    promises::{PromiseTable, Vote},
    replica::rules::{self, KeyFacts},
    testing::{fails, id},
};

pub const REPLICAS: usize = 3;
/// Hash of the only key.
const KEY: u64 = 1;

/// The first [`REPLICAS`] nodes hold the key.
pub fn node_id(node: usize) -> NodeId {
    id(&format!("n{node}"))
}

pub fn index_of(node: &NodeId) -> usize {
    node.as_str()[1..].parse().expect("made by `node_id`")
}

pub fn needs() -> Needs {
    let replicas = (0..REPLICAS).map(node_id).collect();
    let need = QuorumRequirement::from_iter([ReplicaGroup::majority_of(replicas)]);
    Needs {
        read: need.clone(),
        write: need,
    }
}

/// While replica 0 gains the other two. These are filled at epoch 1.
pub fn needs_while_growing(epoch: u64) -> Needs {
    let (old, new) = (ReplicaGroup::majority_of(vec![node_id(0)]), needs());
    let joint = new
        .write
        .groups
        .iter()
        .cloned()
        .chain([old.clone()])
        .collect();
    let old = QuorumRequirement::from_iter([old]);
    match epoch {
        0 => Needs {
            read: old.clone(),
            write: old,
        },
        1 => Needs {
            read: old,
            write: joint,
        },
        _ => new,
    }
}

/// While the other two leave replica 0 alone with the key. It scans one of them at epoch 1.
pub fn needs_while_shrinking(epoch: u64) -> Needs {
    match epoch {
        0 => needs(),
        1 => Needs {
            read: needs().read,
            write: needs_while_growing(1).write,
        },
        _ => needs_while_growing(0),
    }
}

/// The watermark that refuses what was issued up to this millisecond; none for 0.
pub fn end_of(ms: u64) -> Hlc {
    Hlc::from_parts(ms, if ms == 0 { 0 } else { u16::MAX })
}

/// Why a replica did not do what it was asked.
#[derive(Debug, Clone, PartialEq)]
pub enum Refusal {
    Failed(ReplicaFailure),
    /// It is at this later epoch.
    Newer(u64),
}

pub type Answer = Result<ReplicaResponse, Refusal>;

/// What a state machine gets when the connection of this request breaks.
pub fn broken_connection(request: &ReplicaRequest) -> Answer {
    match request {
        ReplicaRequest::Commit { .. } => Ok(ReplicaResponse::NotCommitted),
        _ => Err(Refusal::Failed(fails(FailureKind::Unknown))),
    }
}

#[derive(Debug, Clone, Default)]
pub struct Replica {
    pub stored: Record,
    pub proposal: Option<Proposal>,
    promises: PromiseTable,
    pub epoch: u64,
    /// The tombstone GC watermark; 0 without one.
    pub watermark: u64,
    /// Replicas that it has to copy the key from before it answers reads.
    pub recovers_from: Vec<usize>,
    /// Its disk is nearly full: it takes no new values.
    pub is_read_only: bool,
}

impl Replica {
    pub fn holding(stored: Record) -> Self {
        Self {
            stored,
            ..Self::default()
        }
    }

    pub fn answer(&mut self, request: ReplicaRequest, issued: u64, epoch: u64) -> Answer {
        if let ReplicaRequest::Commit { ballot } = request {
            return self.commit(ballot, issued, epoch);
        }
        if epoch < self.epoch {
            return Err(Refusal::Newer(self.epoch));
        }
        self.epoch = epoch;
        if self.is_recovering() && !matches!(request, ReplicaRequest::Store(_)) {
            return Err(Refusal::Failed(fails(FailureKind::Recovering)));
        }
        let is_stale = self.watermark > 0 && issued <= self.watermark && !broken("gc-watermark");
        let stale = Err(Refusal::Failed(fails(FailureKind::Stale)));
        let record = (!self.stored.clock.is_empty()).then(|| self.stored.clone());
        let version = record.as_ref().map(Record::version);
        let read_only = Err(Refusal::Failed(fails(FailureKind::ReadOnly)));
        let answer = match request {
            ReplicaRequest::Version => self.with_round(ReplicaResponse::Version(version)),
            ReplicaRequest::Record => self.with_round(ReplicaResponse::Record(record)),
            ReplicaRequest::Store(record) => {
                let merged = self.stored.merge(&record);
                if is_stale && merged != self.stored {
                    return stale;
                }
                if merged != self.stored && self.has_no_space_for(&merged) {
                    return read_only;
                }
                let is_judged = merged != self.stored || !broken("overtaken-if-stored");
                self.merge(&record);
                let (written, promised) = (record.max_hlc(), self.promises.round_of(KEY));
                if is_judged && rules::is_overtaken(written, promised, self.is_recovering()) {
                    return Ok(ReplicaResponse::Overtaken);
                }
                ReplicaResponse::Stored
            }
            ReplicaRequest::Commit { .. } => unreachable!("answered above"),
            ReplicaRequest::Prepare { ballot } => {
                match self.promises.promise(KEY, ballot, Vote::Promise) {
                    Err(promised) => ReplicaResponse::Outbid(promised),
                    Ok(()) => ReplicaResponse::Promised(Promise {
                        gc_watermark: record.as_ref().map_or(end_of(self.watermark), |_| Hlc(0)),
                        record,
                        proposal: self.proposal.clone(),
                    }),
                }
            }
            ReplicaRequest::Propose { ballot, record } => {
                let record = (*record).clone();
                let proposal = Proposal { ballot, record };
                let is_new = self.promises.is_new(KEY, ballot);
                if self.is_read_only && rules::needs_space(&proposal, is_new) {
                    return read_only;
                }
                let promised = self.promises.promise(KEY, ballot, Vote::Accept);
                match promised.and(rules::check_undecided(&proposal, &self.stored.clock)) {
                    Err(promised) => ReplicaResponse::Outbid(promised),
                    Ok(()) if is_stale => return stale,
                    Ok(()) => {
                        self.proposal = Some(proposal);
                        ReplicaResponse::Stored
                    }
                }
            }
        };
        let is_query = !matches!(answer, ReplicaResponse::Stored | ReplicaResponse::Outbid(_));
        Ok(if self.is_read_only && is_query {
            ReplicaResponse::ReadOnly {
                takes_deletes: true,
                answer: Box::new(answer),
            }
        } else {
            answer
        })
    }

    fn commit(&mut self, ballot: WriteBallot, issued: u64, epoch: u64) -> Answer {
        if epoch < self.epoch && !broken("commit-epoch") {
            return Err(Refusal::Newer(self.epoch));
        }
        self.epoch = self.epoch.max(epoch);
        let open = self
            .proposal
            .clone()
            .filter(|open| rules::is_committed(open, ballot) && !self.is_recovering());
        let store = open.map(|open| ReplicaRequest::Store(open.record.into()));
        let is_stored = store.is_some_and(|store| self.answer(store, issued, self.epoch).is_ok());
        Ok(if is_stored {
            ReplicaResponse::Committed
        } else {
            ReplicaResponse::NotCommitted
        })
    }

    fn with_round(&self, answer: ReplicaResponse) -> ReplicaResponse {
        let promised = self.promises.round_of(KEY);
        if !rules::reports_round(promised, self.stored.max_hlc()) {
            return answer;
        }
        let answer = Box::new(answer);
        ReplicaResponse::WithRound { promised, answer }
    }

    fn has_no_space_for(&self, record: &Record) -> bool {
        let stored = || Some(self.stored.clone());
        self.is_read_only
            && !read_only::accepts(record, Origin::Coordinator, self.proposal.clone(), stored)
    }

    fn merge(&mut self, record: &Record) {
        let mut merged = self.stored.merge(record);
        for sibling in merged
            .siblings
            .iter_mut()
            .filter(|_| broken("in-place-merge"))
        {
            if let Some(own) = self
                .stored
                .siblings
                .iter()
                .find(|own| own.dot == sibling.dot)
            {
                sibling.clone_from(own);
            }
        }
        self.stored = merged;
        let clock = &self.stored.clock;
        self.proposal.take_if(|open| open.is_decided_in(clock));
    }

    pub fn is_recovering(&self) -> bool {
        !self.recovers_from.is_empty()
    }

    /// The next process knows only a bound of the promises; this is the lowest that it can have.
    pub fn restart(&mut self) {
        self.promises = PromiseTable::after_start(self.promises.latest());
    }

    pub fn facts(&self) -> KeyFacts {
        KeyFacts {
            is_replica: true,
            fingerprint: (!self.stored.clock.is_empty()).then(|| self.stored.fingerprint()),
            has_proposal: self.proposal.is_some(),
            ..KeyFacts::default()
        }
    }

    /// The fingerprint of its record, if that is a tombstone.
    pub fn tombstone(&self) -> Option<u64> {
        let fingerprint = self.facts().fingerprint;
        fingerprint.filter(|_| self.stored.is_deleted())
    }

    /// Removes a tombstone that is unchanged since all replicas held it.
    pub fn drop_tombstone(&mut self, fingerprint: u64, watermark: u64) {
        self.watermark = self.watermark.max(watermark);
        if rules::may_drop_tombstone(self.proposal.is_some())
            && self.tombstone() == Some(fingerprint)
        {
            self.stored = Record::default();
        }
    }

    /// Replica `me` after it has lost its data directory, at the epoch that was committed for that.
    pub fn wiped(me: usize, epoch: u64) -> Self {
        Self {
            epoch,
            recovers_from: (0..REPLICAS).filter(|n| *n != me).collect(),
            ..Self::default()
        }
    }

    /// Copies what replica `from` has promised, accepted and stored.
    pub fn copy_from(&mut self, from: usize, source: &mut Self) {
        source.epoch = source.epoch.max(self.epoch);
        self.recovers_from.retain(|n| *n != from);
        self.watermark = self.watermark.max(source.watermark);
        if !broken("copied-proposals") {
            self.promises.raise(source.promises.latest());
            let copied = source.proposal.as_ref();
            if copied.is_some_and(|copied| rules::replaces(copied, self.proposal.as_ref())) {
                self.proposal = copied.cloned();
            }
        }
        self.merge(&source.stored);
    }
}
