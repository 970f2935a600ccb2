//! The state machine of a read: ask as many replicas as needed, merge their records, and answer
//! once a *write* quorum holds the merged record. Pure; the driver sends requests and keeps the
//! time.
//!
//! Replicas with the fastest expected response are asked first. When one fails or is late, others
//! are asked as well (hedging).
//!
//! **Guarantee.** Once a quorum read has returned a record, every later quorum read sees at least
//! that record (the write-back of Attiya, Bar-Noy and Dolev). The write-back is skipped only when
//! the replicas that returned exactly the merged record are a write quorum already. During a ring
//! change that takes more than a read quorum.
//!
//! **Hedging does not weaken it.** The argument counts only replicas that *answered*. Any set that
//! meets the read requirement intersects any set that met the write requirement, so the merge
//! contains every write acknowledged before the read began. Each member of the final write quorum
//! confirmed the merged record itself: it returned that very record (records on a replica only
//! grow), or it acknowledged the write-back. A response after the decision can only trigger a
//! repair of its replica.
//!
//! **Full disks.** Replicas that refuse the write-back may be a read quorum themselves. Then the read begins again with
//! only their records, as if the others had been slow.
//!
//! Every replica sends its whole record, never just a fingerprint: usually one of them is the local
//! store, and a mismatch needs no second round trip.

use std::{collections::BTreeSet, sync::Arc};

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    api::data::Consistency, id::NodeId, quorum::QuorumRequirement, version::Record,
};

use super::{
    messages::{FailureKind, ReplicaFailure, ReplicaRequest, ReplicaResponse},
    quorum::{Nodes, QuorumTracker, Reach},
    request::Needs,
    step::{MachineStep, OperationFailure},
};

#[derive(Debug, Clone, PartialEq)]
pub struct ReadDone {
    pub record: Arc<Record>,
    /// Replicas that answered before the decision.
    pub responded: Vec<NodeId>,
    /// Replicas that were behind and have been repaired.
    pub repaired: Vec<NodeId>,
    pub quorum_achieved: bool,
}

#[derive(Debug, Clone)]
enum ReadPhase {
    Query,
    /// Waits until a write quorum holds `merged`.
    WriteBack,
    /// The client has its answer; late replicas may still be repaired.
    Settled,
}

#[derive(Debug, Clone)]
pub struct ReadMachine {
    consistency: Consistency,
    /// The requirement of a quorum read, whatever consistency the client asked for.
    quorum: QuorumRequirement,
    phase: ReadPhase,
    query: QuorumTracker,
    /// Replicas that hold `merged`, once that is final.
    holding: QuorumTracker,
    /// All responses to the query, merged.
    merged: Arc<Record>,
    /// Replicas that returned exactly `merged`.
    agree: Nodes,
    /// Replicas that returned less, or that refuse reads but take writes.
    behind: Vec<NodeId>,
    /// Replicas that were sent `merged`.
    sent: BTreeSet<NodeId>,
    repaired: Vec<NodeId>,
    /// Replicas that refused the write-back because their disks are nearly full.
    read_only: BTreeSet<NodeId>,
    is_second_attempt: bool,
}

impl ReadMachine {
    pub fn start(
        consistency: Consistency,
        needs: Needs,
        reach: &Reach,
    ) -> (Self, MachineStep<ReadDone>) {
        let quorum = needs.read.clone();
        let (read, write) = match consistency {
            Consistency::One => (needs.read.one(), needs.write),
            Consistency::Quorum => (needs.read, needs.write),
            Consistency::All => (needs.read.all(), needs.write.all()),
        };
        let same = read == write;
        let mut query = QuorumTracker::choose(read, reach);
        let mut asked = Nodes::from(query.waiting());
        let holding = if same {
            query.clone()
        } else {
            let mut holding = QuorumTracker::reserved(write, reach);
            for id in query.waiting() {
                holding.asked(id);
            }
            // also ask the replicas that a write-back would need: during a ring change they are
            // more
            // than the read requirement
            if consistency != Consistency::One {
                for id in holding.ask_for_failed() {
                    query.asked(&id);
                    asked.push(id);
                }
            }
            holding
        };
        let step = if query.can_be_met() {
            records(&asked)
        } else {
            MachineStep::Failed(query.quorum_unmet())
        };
        (Self::new(consistency, quorum, query, holding), step)
    }

    /// After a failure: the read among the replicas that refused the write-back, if they are a quorum.
    /// The driver must drop the pending requests.
    pub fn among_read_only(
        &self,
        needs: Needs,
        reach: &Reach,
    ) -> Option<(Self, MachineStep<ReadDone>)> {
        let asked: Vec<NodeId> = self.read_only.iter().cloned().collect();
        let query = QuorumTracker::open(needs.read.clone(), &asked, reach);
        let may_repeat = self.consistency == Consistency::Quorum && !self.is_second_attempt;
        if !may_repeat || !query.can_be_met() || broken("read-only-quorum") {
            return None;
        }
        let mut holding = QuorumTracker::reserved(needs.write, reach);
        for id in query.waiting() {
            holding.asked(id);
        }
        let step = records(query.waiting());
        let machine = Self {
            is_second_attempt: true,
            ..Self::new(self.consistency, needs.read, query, holding)
        };
        Some((machine, step))
    }

    fn new(
        consistency: Consistency,
        quorum: QuorumRequirement,
        query: QuorumTracker,
        holding: QuorumTracker,
    ) -> Self {
        Self {
            consistency,
            quorum,
            phase: ReadPhase::Query,
            query,
            holding,
            merged: Arc::default(),
            agree: Nodes::new(),
            behind: Vec::new(),
            sent: BTreeSet::new(),
            repaired: Vec::new(),
            read_only: BTreeSet::new(),
            is_second_attempt: false,
        }
    }

    pub fn on_response(
        &mut self,
        replica: &NodeId,
        response: ReplicaResponse,
    ) -> MachineStep<ReadDone> {
        match (&self.phase, response.bare()) {
            (ReadPhase::Query, ReplicaResponse::Record(record)) => {
                self.merge_response(replica, record.unwrap_or_default());
                self.query.answered(replica);
                self.judge_query()
            }
            (ReadPhase::WriteBack | ReadPhase::Settled, ReplicaResponse::Record(record)) => {
                let record = record.unwrap_or_default();
                if holds(&record, &self.merged) {
                    self.holding.answered(replica);
                    return self.judge_holding();
                }
                self.repair(vec![replica.clone()])
            }
            (ReadPhase::WriteBack | ReadPhase::Settled, ReplicaResponse::Stored) => {
                self.holding.answered(replica);
                self.repaired.push(replica.clone());
                self.judge_holding()
            }
            _ => MachineStep::Wait,
        }
    }

    /// Updates `merged`, `agree` and `behind` with a response.
    fn merge_response(&mut self, replica: &NodeId, record: Record) {
        if self.query.responders().is_empty() {
            *Arc::make_mut(&mut self.merged) = record;
            self.agree.push(replica.clone());
        } else if record == *self.merged {
            self.agree.push(replica.clone());
        } else {
            let merged = self.merged.merge(&record);
            if merged != *self.merged {
                self.behind.extend(self.agree.drain(..));
            }
            if merged == record {
                self.agree.push(replica.clone());
            } else {
                self.behind.push(replica.clone());
            }
            self.merged = Arc::new(merged);
        }
    }

    pub fn on_failure(
        &mut self,
        replica: &NodeId,
        failure: ReplicaFailure,
    ) -> MachineStep<ReadDone> {
        let takes_writes = failure.kind == FailureKind::Recovering;
        if failure.kind == FailureKind::ReadOnly {
            self.read_only.insert(replica.clone());
        }
        match self.phase {
            ReadPhase::Query => {
                if takes_writes {
                    self.behind.push(replica.clone());
                } else {
                    self.holding.failed(replica, failure.why.clone());
                }
                self.query.failed(replica, failure.why);
                self.judge_query()
            }
            // only once: a replica that refuses the write-back as well cannot take it
            ReadPhase::WriteBack if takes_writes && !self.sent.contains(replica) => {
                self.repair(vec![replica.clone()])
            }
            ReadPhase::WriteBack | ReadPhase::Settled => {
                self.holding.failed(replica, failure.why);
                self.judge_holding()
            }
        }
    }

    /// Responses are late: asks further replicas, if any are left.
    pub fn on_late(&mut self) -> MachineStep<ReadDone> {
        match self.phase {
            ReadPhase::Query => {
                let more = self.query.ask_for_late();
                self.ask_also(&more)
            }
            ReadPhase::WriteBack => {
                let more = self.holding.ask_for_late();
                self.repair(more)
            }
            ReadPhase::Settled => MachineStep::Wait,
        }
    }

    /// Whether [`Self::on_late`] has replicas left to ask.
    pub fn can_hedge(&self) -> bool {
        match self.phase {
            ReadPhase::Query => self.query.has_reserve(),
            ReadPhase::WriteBack => self.holding.has_reserve(),
            ReadPhase::Settled => false,
        }
    }

    fn ask_also(&mut self, more: &[NodeId]) -> MachineStep<ReadDone> {
        for id in more {
            self.holding.asked(id);
        }
        if more.is_empty() {
            MachineStep::Wait
        } else {
            records(more)
        }
    }

    fn judge_query(&mut self) -> MachineStep<ReadDone> {
        if !self.query.is_met() {
            if !self.query.can_be_met() {
                return MachineStep::Failed(self.query.quorum_unmet());
            }
            let more = self.query.ask_for_failed();
            return self.ask_also(&more);
        }
        for id in &self.agree {
            self.holding.answered(id);
        }
        // a key that was never written needs no write-back
        let nothing = self.merged.clock.is_empty();
        let skip = nothing || self.consistency == Consistency::One || broken("write-back");
        if skip || self.holding.is_met() {
            return self.settle();
        }
        self.phase = ReadPhase::WriteBack;
        if !self.holding.can_be_met() {
            return MachineStep::Failed(self.holding.quorum_unmet());
        }
        let mut behind = std::mem::take(&mut self.behind);
        behind.extend(self.holding.ask_for_failed());
        self.repair(behind)
    }

    fn repair(&mut self, behind: Vec<NodeId>) -> MachineStep<ReadDone> {
        let settled = matches!(self.phase, ReadPhase::Settled);
        if behind.is_empty() || (settled && !self.repairs_late()) {
            return MachineStep::Wait;
        }
        self.sent.extend(behind.iter().cloned());
        let stores = behind.into_iter();
        MachineStep::Ask(
            stores
                .map(|id| (id, ReplicaRequest::Store(self.merged.clone())))
                .collect(),
        )
    }

    /// Whether replicas that answer after the decision are repaired in the background.
    fn repairs_late(&self) -> bool {
        self.consistency != Consistency::One
            && !broken("write-back")
            && !self.merged.clock.is_empty()
    }

    fn judge_holding(&mut self) -> MachineStep<ReadDone> {
        match self.phase {
            ReadPhase::WriteBack if self.holding.is_met() => self.settle(),
            ReadPhase::WriteBack if !self.holding.can_be_met() => {
                MachineStep::Failed(self.holding.quorum_unmet())
            }
            ReadPhase::WriteBack => {
                let more = self.holding.ask_for_failed();
                self.repair(more)
            }
            _ => MachineStep::Wait,
        }
    }

    fn settle(&mut self) -> MachineStep<ReadDone> {
        self.phase = ReadPhase::Settled;
        MachineStep::Done(ReadDone {
            record: self.merged.clone(),
            responded: self.query.responders().to_vec(),
            repaired: self.repaired.clone(),
            quorum_achieved: self.quorum.is_met_by(self.query.responders()),
        })
    }

    pub fn record(&self) -> &Record {
        &self.merged
    }

    /// After the decision: the repairs that are known to be needed.
    pub fn leftovers(&mut self) -> Vec<(NodeId, ReplicaRequest)> {
        let behind = std::mem::take(&mut self.behind);
        match self.repair(behind) {
            MachineStep::Ask(asks) => asks,
            _ => Vec::new(),
        }
    }

    pub fn on_deadline(&self) -> OperationFailure {
        match self.phase {
            ReadPhase::Query => self.query.unanswered(false),
            _ => self.holding.unanswered(false),
        }
    }
}

fn records(from: &[NodeId]) -> MachineStep<ReadDone> {
    let ask = |id: &NodeId| (id.clone(), ReplicaRequest::Record);
    MachineStep::Ask(from.iter().map(ask).collect())
}

/// Whether merging `wanted` into `record` would change nothing.
fn holds(record: &Record, wanted: &Record) -> bool {
    record == wanted || record.merge(wanted) == *record
}

#[cfg(test)]
mod tests;
