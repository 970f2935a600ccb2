//! Passes what the driver reports to the state machine that is running: responses, failures, timers and epochs.

use ringd_base::failpoints::broken;
use ringmaster_shared::{id::NodeId, version::RecordVersion};

use super::{Commits, Phase, Replicas, Start, Step, WriteOperation};
use crate::coordinator::protocol::{
    in_place::InPlace,
    messages::{FailureKind, READ_ONLY, ReplicaFailure, ReplicaResponse},
    quorum::{QuorumTracker, Reach},
    step::{CONTENDED, MachineStep, OperationFailure},
};

impl WriteOperation {
    /// Whether a replica that answers so would refuse the record which this write is about to make.
    fn foretells_refusal(&self, response: &ReplicaResponse) -> bool {
        let ReplicaResponse::ReadOnly { takes_deletes, .. } = response else {
            return false;
        };
        let precedes_record = match &self.phase {
            Phase::Write(machine) => machine.record().is_none(),
            Phase::Ballot(_) => true,
            _ => false,
        };
        precedes_record && !(*takes_deletes && self.is_delete()) && !broken("read-only-query")
    }

    /// Whether a full disk takes it, as it takes a delete.
    pub fn is_delete(&self) -> bool {
        let is_renewal = matches!(self.change_in_place(), Some(InPlace::Renewal { .. }));
        !self.request.needs_space() && !is_renewal
    }

    pub fn on_response(&mut self, replica: &NodeId, response: ReplicaResponse) -> Step {
        if let Some(step) = self.follow_commit(replica, Some(&response)) {
            return step;
        }
        if self.foretells_refusal(&response) {
            let (kind, why) = (FailureKind::ReadOnly, READ_ONLY.to_owned());
            let unreachable = &mut self.replicas.reach.unreachable;
            unreachable.insert(replica.clone(), why.clone());
            return self.on_failure(replica, ReplicaFailure { kind, why });
        }
        if let Phase::Write(machine) = &mut self.phase {
            let step = machine.on_response(replica, response);
            return self.after_write(step);
        }
        let response = response.bare();
        match (&mut self.phase, &mut self.election) {
            (Phase::Look(_), _) => match response {
                ReplicaResponse::Version(version) => {
                    let RecordVersion {
                        clock, presence, ..
                    } = version.unwrap_or_default();
                    let holds = self.request.condition.holds_for(&clock, presence);
                    self.after_look(clock, presence, holds)
                }
                ReplicaResponse::Record(record) => {
                    let record = record.unwrap_or_default();
                    let holds = match self.change_in_place() {
                        Some(expiry) => expiry.apply(&record).is_some(),
                        None => self.request.condition.holds(&record),
                    };
                    let presence = record.presence();
                    self.after_look(record.clock, presence, holds)
                }
                _ => Step::Wait,
            },
            (Phase::Ballot(ballot), Some(election)) => {
                match ballot.on_response(election, replica, response) {
                    MachineStep::Wait if *replica == self.me => self.commit_early(),
                    step => self.after_ballot(step),
                }
            }
            (Phase::Read(machine), _) => {
                let step = machine.on_response(replica, response);
                self.after_read(step)
            }
            (Phase::StoreOwn(machine) | Phase::StoreOther(machine), _) => {
                let step = machine.on_response(replica, response);
                self.after_write(step)
            }
            (Phase::Before(_) | Phase::Ballot(_) | Phase::Write(_), _) => Step::Wait,
        }
    }

    pub fn on_failure(&mut self, replica: &NodeId, failure: ReplicaFailure) -> Step {
        if let Some(step) = self.follow_commit(replica, None) {
            return step;
        }
        match (&mut self.phase, &mut self.election) {
            (Phase::Look(responses), _) => {
                responses.failed(replica, failure.why);
                let more = responses.ask_for_failed();
                self.look_at(more)
            }
            (Phase::Ballot(ballot), Some(election)) => {
                let step = ballot.on_failure(election, replica, failure);
                self.after_ballot(step)
            }
            // the record to write back may have been deleted since it was read
            (Phase::Read(_), _) if failure.kind == FailureKind::Stale && self.attempts_left > 0 => {
                self.attempts_left -= 1;
                self.next(Start::Read)
            }
            (Phase::Read(machine), _) => {
                let step = machine.on_failure(replica, failure);
                self.after_read(step)
            }
            (Phase::Write(machine) | Phase::StoreOwn(machine) | Phase::StoreOther(machine), _) => {
                let step = machine.on_failure(replica, failure);
                self.after_write(step)
            }
            (Phase::Before(_) | Phase::Ballot(_), _) => Step::Wait,
        }
    }

    /// After the end: notes whether one of the remaining replicas has the record. It may return [`Step::Ask`].
    pub fn on_answer_after_end(
        &mut self,
        replica: &NodeId,
        answer: Result<ReplicaResponse, String>,
    ) -> Step {
        if let Some(step) = self.follow_commit(replica, answer.as_ref().ok()) {
            return step;
        }
        if let Some(machine) = self.storing() {
            let kind = FailureKind::Unknown;
            match answer {
                Ok(response) => machine.on_response(replica, response),
                Err(why) => machine.on_failure(replica, ReplicaFailure { kind, why }),
            };
        }
        Step::Wait
    }

    /// A replica does not answer a read or ballot in a message of several keys. After [`Step::Attempt`], the write continues alone.
    pub fn on_skipped(&mut self) -> Step {
        match &self.phase {
            Phase::Write(_) => Step::Attempt,
            Phase::Look(_) => self.next(Start::Beginning),
            Phase::Ballot(_) => self.next(Start::Ballot),
            Phase::Read(_) => self.next(Start::Read),
            Phase::Before(_) | Phase::StoreOwn(_) | Phase::StoreOther(_) => Step::Wait,
        }
    }

    /// The hedge delay has passed.
    pub fn on_late(&mut self) -> Step {
        match &mut self.phase {
            Phase::Look(responses) => {
                let more = responses.ask_for_late();
                self.look_at(more)
            }
            Phase::Ballot(ballot) => {
                let step = ballot.on_late();
                self.after_ballot(step)
            }
            Phase::Read(machine) => {
                let step = machine.on_late();
                self.after_read(step)
            }
            Phase::Write(machine) => {
                let step = machine.on_late();
                self.after_write(step)
            }
            _ => Step::Wait,
        }
    }

    /// Whether it is a plain write that has no record yet.
    pub fn is_querying(&self) -> bool {
        matches!(&self.phase, Phase::Write(machine) if machine.record().is_none())
    }

    /// Whether [`Self::on_late`] would do anything.
    pub fn can_hedge(&self) -> bool {
        match &self.phase {
            Phase::Look(responses) => responses.has_reserve(),
            Phase::Ballot(ballot) => ballot.can_hedge(),
            Phase::Read(machine) => machine.can_hedge(),
            Phase::Write(machine) => machine.can_hedge(),
            _ => false,
        }
    }

    /// Continues under a changed topology. `refuser` reported it and did nothing. The driver must drop
    /// the pending requests.
    pub fn on_topology_change(&mut self, refuser: Option<&NodeId>, replicas: Replicas) -> Step {
        self.replicas = replicas;
        self.commits = Commits::default();
        let Replicas { needs, reach, .. } = &self.replicas;
        match &mut self.phase {
            Phase::Write(machine) | Phase::StoreOwn(machine) | Phase::StoreOther(machine) => {
                let step = machine.on_topology_change(refuser, needs.clone(), reach);
                self.after_write(step)
            }
            Phase::Read(_) => self.next(Start::Read),
            Phase::Before(_) | Phase::Look(_) | Phase::Ballot(_) => self.next(Start::Beginning),
        }
    }

    /// Takes note of replicas that cannot be asked, for the next attempt.
    pub fn avoid(&mut self, reach: &Reach) {
        self.replicas
            .reach
            .unreachable
            .clone_from(&reach.unreachable);
    }

    pub fn on_deadline(&self) -> OperationFailure {
        let failure = match &self.phase {
            Phase::Look(responses) => responses.unanswered(false),
            Phase::Ballot(ballot) => ballot.on_deadline(),
            Phase::Read(machine) => machine.on_deadline(),
            Phase::Write(machine) | Phase::StoreOwn(machine) | Phase::StoreOther(machine) => {
                machine.on_deadline()
            }
            Phase::Before(_) => {
                let need = &self.replicas.needs.write;
                let busy = |id| (id, CONTENDED.to_owned());
                let reach = need.replicas().into_iter().map(busy).collect();
                QuorumTracker::choose(need.clone(), &reach).unanswered(false)
            }
        };
        self.for_client(failure)
    }
}
