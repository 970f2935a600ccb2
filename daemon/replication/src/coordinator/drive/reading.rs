//! Runs a read, including the read repair that its result needs. Then, for at most `TAIL`, it
//! repairs other replicas that turn out to be behind.
//!
//! A read stores nothing new, so it can restart at any time.

use std::{sync::Arc, time::Duration};

use ringmaster_shared::{api::data::Consistency, id::NodeId, key::Key};
use tokio::time::{Instant, timeout_at};

use super::{ClientOperation, Input, TAIL, View};
use crate::coordinator::{
    Inner, ReadOutcome, ReplicationError,
    read::{ReadDone, ReadMachine},
    round::{FailureKind, ReplicaRequest, RoundStep},
    write::AGAIN_MAX,
};

/// Runs one read in the caller's task; remaining read repair continues in the background.
pub async fn read(
    inner: Arc<Inner>,
    key: Key,
    consistency: Consistency,
    timeout: Duration,
) -> Result<ReadOutcome, ReplicationError> {
    let mut drive = ClientOperation::new(inner, key, timeout)?;
    let (mut machine, result) = drive.run_read(consistency).await;
    let done = result?;
    let outcome = ReadOutcome {
        partition: drive.view.partition,
        replicas: drive.replicas(),
        responded: done.responded,
        repaired: done.repaired,
        quorum_achieved: done.quorum_achieved,
        record: Arc::unwrap_or_clone(done.record),
    };
    let leftovers = machine.leftovers();
    if !drive.calls.is_empty() || !leftovers.is_empty() {
        tokio::spawn(drive.read_tail(machine, leftovers));
    }
    Ok(outcome)
}

impl ClientOperation {
    pub(super) async fn run_read(
        &mut self,
        consistency: Consistency,
    ) -> (ReadMachine, Result<ReadDone, ReplicationError>) {
        let start = |view: &View| ReadMachine::start(consistency, view.needs(), &view.reach);
        let (mut machine, mut step) = start(&self.view);
        let mut again_left = AGAIN_MAX;
        loop {
            match step {
                RoundStep::Wait | RoundStep::Stamp { .. } | RoundStep::Again => {
                    self.arm(machine.can_hedge(), false);
                }
                RoundStep::Ask(asks) => {
                    self.send(asks, self.deadline);
                    self.arm(machine.can_hedge(), true);
                }
                RoundStep::Done(done) => return (machine, Ok(done)),
                RoundStep::Failed(unmet) => {
                    let view = &self.view;
                    if let Some(second) = machine.among_read_only(view.needs(), &view.reach) {
                        self.begin_again();
                        (machine, step) = second;
                        continue;
                    }
                    let mut error = self.error(unmet);
                    if let ReplicationError::ReadOnly { is_read, .. } = &mut error {
                        *is_read = true;
                    }
                    return (machine, Err(error));
                }
            }
            step = match self.next_input().await {
                Ok(Input::Response(replica, response)) => machine.on_response(&replica, response),
                Ok(Input::Failed(_, failure))
                    if failure.kind == FailureKind::Stale && again_left > 0 =>
                {
                    // the record to write back may have been deleted since it was read
                    again_left -= 1;
                    self.begin_again();
                    let (fresh, first) = start(&self.view);
                    machine = fresh;
                    first
                }
                Ok(Input::Failed(replica, failure)) => machine.on_failure(&replica, failure),
                Ok(Input::TopologyChanged(_)) => {
                    // a read has no state to keep
                    let (fresh, first) = start(&self.view);
                    machine = fresh;
                    first
                }
                Ok(Input::Late) => machine.on_late(),
                Ok(Input::Deadline) => RoundStep::Failed(machine.on_deadline()),
                Err(error) => return (machine, Err(error)),
            };
        }
    }

    /// Repairs replicas that are behind, also those that answer late, for at most `TAIL`.
    async fn read_tail(
        mut self,
        mut machine: ReadMachine,
        leftovers: Vec<(NodeId, ReplicaRequest)>,
    ) {
        let Some(_room) = self.inner.tail_room(Some(machine.record())) else {
            return;
        };
        let until = Instant::now() + TAIL;
        self.send(leftovers, until);
        while let Ok(Some(answer)) = timeout_at(until, self.calls.next()).await {
            let (replica, outcome) = self.record_latency(answer);
            if let Ok(response) = outcome
                && let RoundStep::Ask(asks) = machine.on_response(&replica, response)
            {
                self.send(asks, until);
            }
        }
    }
}
