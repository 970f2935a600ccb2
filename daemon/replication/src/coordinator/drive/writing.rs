//! Runs a write until the client has its answer. Then, for at most `TAIL`, it waits for the
//! remaining replicas and stores hints for those that do not confirm the record.
//!
//! The key's lock is held from the first request until the write is acknowledged or has failed.

use std::{sync::Arc, time::Duration};

use rand::Rng;
use ringd_base::{backoff::Backoff, identity::IdentityError};
use ringmaster_shared::{
    clock::Hlc,
    key::Key,
    proposal::WriteBallot,
    version::{Dot, Record},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout_at},
};

use super::{ClientOperation, Input, TAIL};
use crate::{
    coordinator::{
        Ended, Inner, ReplicationError, WriteOutcome, WriteRequest,
        operation::{Replicas, Requests, Step, WriteOperation},
        round::{FailureKind, ReplicaFailure},
        unresolved::ActorChangeError,
        write::{WriteMachine, Written},
    },
    rounds,
};

/// The longest pause after a ballot was outbid.
const BACKOFF: Backoff = Backoff::from_millis(8, 250);

/// The caller of a write, and the callback that runs even if the caller is gone.
pub struct Reply {
    pub ended: Ended,
    pub to: oneshot::Sender<Result<WriteOutcome, ReplicationError>>,
}

impl Reply {
    fn send(self, outcome: Result<WriteOutcome, ReplicationError>) {
        (self.ended)(&outcome);
        let _ = self.to.send(outcome);
    }
}

/// Runs one write, answers through `reply`, then serves the remaining replicas.
pub async fn write(inner: Arc<Inner>, request: WriteRequest, reply: Reply) {
    let began = Instant::now();
    let deadline = began + request.timeout;
    let locking = inner.ctx.replica.own_writes.lock(&request.key);
    // waiting for the key until the deadline counts as too busy, like too many waiters
    let Ok(Ok(lock)) = timeout_at(deadline, locking).await else {
        return reply.send(Err(ReplicationError::TooBusy));
    };
    let waited = began.elapsed();
    let left = request.timeout.saturating_sub(waited);
    let mut drive = match ClientOperation::new(inner, request.key.clone(), left) {
        Ok(drive) => drive,
        Err(error) => return reply.send(Err(error)),
    };
    if request.condition.excludes_others() {
        drive.end_before_tombstone_gc();
    }
    let context = request.context.clone();
    let me = drive.inner.ctx.me().clone();
    let replicas = drive.replicas_for_write(request.value.is_none());
    let mut operation = WriteOperation::new(request, replicas, me);
    let result = drive.run_write(&mut operation).await;
    drive.note_outcome(&operation);
    // acknowledged or failed: the next write of the key may issue its dot
    drop(lock);
    let written = result.and_then(|written| written.ok_or(ReplicationError::TooBusy));
    reply.send(written.map(|written| WriteOutcome {
        partition: drive.view.partition,
        replicas: drive.replicas(),
        successful: written.successful,
        failed: written.failed,
        quorum_achieved: written.quorum_achieved,
        record: Record {
            clock: written.record.context_for_writer(context.as_ref()),
            siblings: written.record.siblings.clone(),
        },
        waited,
    }));
    drive.write_tail(operation).await;
}

/// Finishes the open proposal of a key, and repairs this node's copy.
pub async fn finish_proposal(
    inner: Arc<Inner>,
    key: Key,
    timeout: Duration,
) -> Result<(), ReplicationError> {
    let locking = inner.ctx.replica.own_writes.lock(&key);
    let Ok(Ok(_lock)) = tokio::time::timeout(timeout, locking).await else {
        return Err(ReplicationError::TooBusy);
    };
    let me = inner.ctx.me().clone();
    let mut drive = ClientOperation::new(inner, key.clone(), timeout)?;
    let mut operation = WriteOperation::finishing(key, drive.replicas_for_write(true), me);
    drive.run_write(&mut operation).await.map(drop)
}

impl ClientOperation {
    fn replicas_for_write(&mut self, is_delete: bool) -> Replicas {
        self.avoid_read_only(is_delete);
        Replicas {
            needs: self.view.needs(),
            reach: self.view.reach.clone(),
            hold_elections: self.view.topology.holds_elections(),
        }
    }

    /// Tombstone GC waits for the writes of members only. A conditional write through another node must end
    /// before a tombstone that covers it can be removed, which takes a whole grace period.
    fn end_before_tombstone_gc(&mut self) {
        if !self.view.topology.contains(self.inner.ctx.me()) {
            let longest = Duration::from_millis(self.inner.ctx.replica.grace_ms / 2);
            self.deadline = self.deadline.min(Instant::now() + longest);
        }
    }

    async fn run_write(
        &mut self,
        operation: &mut WriteOperation,
    ) -> Result<Option<Written>, ReplicationError> {
        let mut retries = 0;
        let mut attempt_began = Instant::now();
        let mut step = operation.attempt(self.least_ballot());
        loop {
            match step {
                Step::Wait => self.arm(operation.can_hedge(), false),
                Step::Ask(requests) => self.ask(operation, requests),
                Step::Begin(requests) => {
                    self.calls.clear();
                    self.ask(operation, requests);
                }
                Step::Publish { round, requests } => {
                    self.calls.clear();
                    if rounds::is_paced(round, self.inner.ctx.replica.clock.wall_ms()) {
                        sleep_until(attempt_began + rounds::PACE).await;
                    }
                    self.ask(operation, requests);
                }
                Step::Stamp { seen } => {
                    self.calls.clear();
                    let (dot, hlc) = self.issue(operation, seen).await?;
                    step = operation.stamp(dot, hlc);
                    continue;
                }
                Step::BackOff => {
                    self.calls.clear();
                    let pause = rand::rng().random_range(rounds::PACE..BACKOFF.delay(retries));
                    retries += 1;
                    sleep_until((Instant::now() + pause).min(self.deadline)).await;
                    step = Step::Attempt;
                    continue;
                }
                Step::Attempt => {
                    self.begin_again();
                    attempt_began = Instant::now();
                    if attempt_began >= self.deadline {
                        return Err(self.error(operation.on_deadline()));
                    }
                    self.avoid_read_only(operation.is_delete());
                    operation.avoid(&self.view.reach);
                    step = operation.attempt(self.least_ballot());
                    continue;
                }
                Step::Done(written) => return Ok(written),
                Step::Failed(failure) => return Err(self.error(failure)),
            }
            step = match self.next_input().await? {
                Input::Response(replica, response) => operation.on_response(&replica, response),
                Input::Failed(replica, failure) => operation.on_failure(&replica, failure),
                Input::TopologyChanged(refuser) => {
                    let replicas = self.replicas_for_write(operation.is_delete());
                    operation.on_topology_change(refuser.as_ref(), replicas)
                }
                Input::Late => operation.on_late(),
                Input::Deadline => Step::Failed(operation.on_deadline()),
            };
        }
    }

    fn ask(&mut self, operation: &WriteOperation, requests: Requests) {
        self.send(requests, self.deadline);
        self.arm(operation.can_hedge(), true);
    }

    fn least_ballot(&self) -> WriteBallot {
        let now_ms = self.inner.ctx.replica.clock.wall_ms();
        WriteBallot {
            round: rounds::least(now_ms, self.inner.ended_round()),
            tie: rand::rng().random_range(..u64::MAX),
        }
    }

    /// A dot and a timestamp above `seen`, for a new record. The dot covers no write that the operation has
    /// neither seen nor superseded.
    async fn issue(
        &mut self,
        operation: &WriteOperation,
        seen: Hlc,
    ) -> Result<(Dot, Hlc), ReplicationError> {
        let identity = &self.inner.ctx.replica.identity;
        if operation.must_keep_unseen() {
            let unseen = |dot: &Dot| !operation.has_seen(dot);
            let unresolved = &self.inner.unresolved;
            let protecting = unresolved.protect_unseen(identity, &self.key, unseen);
            let Ok(protected) = timeout_at(self.deadline, protecting).await else {
                return Err(self.error(operation.on_deadline()));
            };
            protected.map_err(|why| match why {
                ActorChangeError::TooOften => ReplicationError::TooManyUnknownOutcomes,
                ActorChangeError::Storage(why) => ReplicationError::Storage(why),
            })?;
        }
        let failed = |error: IdentityError| ReplicationError::Storage(error.to_string());
        let dot = identity.next_dot().map_err(failed)?;
        let hlc = self.inner.ctx.stamp_version(seen).map_err(failed)?;
        Ok((dot, hlc))
    }

    /// See [`unresolved`](crate::coordinator::unresolved).
    fn note_outcome(&self, operation: &WriteOperation) {
        if let Some(state) = operation.dot_state() {
            self.inner.unresolved.dots().record(&self.key, &state);
        }
    }

    /// Waits for the remaining replicas, then stores hints for those that did not confirm the
    /// record.
    async fn write_tail(mut self, mut operation: WriteOperation) {
        let storing = operation.storing();
        let Some(machine) = storing.filter(|m| m.replicas_without_record().is_some()) else {
            return;
        };
        let Some(room) = self.inner.tail_room(machine.record()) else {
            return self.write_without_tail(machine);
        };
        let until = Instant::now() + TAIL;
        while let Ok(Some(answer)) = timeout_at(until, self.calls.next()).await {
            let (replica, outcome) = self.record_latency(answer);
            match outcome {
                Ok(response) => drop(machine.on_response(&replica, response)),
                Err(error) => {
                    let failure = ReplicaFailure {
                        kind: FailureKind::Unknown,
                        why: error.why(),
                    };
                    drop(machine.on_failure(&replica, failure));
                }
            }
        }
        // a pending request to the local replica holds its epoch
        self.calls.clear();
        let unconfirmed = machine.replicas_without_record();
        self.note_outcome(&operation);
        let Some((record, behind)) = unconfirmed else {
            return;
        };
        for target in behind {
            self.inner.hints.store(&target, &self.key, &record).await;
        }
        // the record was in memory until here
        drop(room);
    }

    /// Without memory for a tail: marks the partition for anti-entropy with each replica that did
    /// not confirm the record. Does not wait for the store.
    fn write_without_tail(self, machine: &WriteMachine) {
        for target in machine
            .replicas_without_record()
            .into_iter()
            .flat_map(|(_, behind)| behind)
        {
            let partition = self.view.partition;
            self.inner.hints.mark_dirty(&target, partition, &self.key);
        }
    }
}
