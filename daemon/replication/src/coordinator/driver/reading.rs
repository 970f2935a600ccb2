//! Runs reads, including the read repair that their results need. Then, for at most `TAIL`, it
//! repairs other replicas that turn out to be behind.
//!
//! A read stores nothing new, so it can restart at any time.

use std::{sync::Arc, time::Duration};

use ringmaster_shared::{api::data::Consistency, id::NodeId, key::Key};
use tokio::time::Instant;

use super::{
    Driver, TAIL,
    multiplexer::{Input, Source},
};
use crate::coordinator::{
    Inner, ReadOutcome, ReadResult, ReadResults, ReplicationError,
    protocol::{
        messages::FailureKind,
        read::{ReadDone, ReadMachine},
        request::Needs,
        step::MachineStep,
        write::AGAIN_MAX,
    },
};

/// The read of one key.
struct Read {
    machine: ReadMachine,
    again_left: u32,
    has_ended: bool,
}

struct Reads {
    driver: Driver,
    consistency: Consistency,
    /// A replica that must be among those that answer.
    including: Option<NodeId>,
    keys: Vec<Read>,
    /// `None` while a key is running, and if it was skipped.
    results: Vec<Option<ReadResult>>,
    running: usize,
}

/// Reads the keys in the caller's task; remaining read repair continues in the background. The records keep their due
/// values.
pub async fn read(
    inner: &Arc<Inner>,
    keys: &[Key],
    consistency: Consistency,
    including: Option<NodeId>,
    deadline: Instant,
) -> ReadResults {
    let mut driver = Driver::new(
        Arc::clone(inner),
        keys.iter().cloned(),
        Source::Batch,
        deadline,
    )?;
    if let Some(replica) = &including {
        // so it is one of the quorum, and not asked besides
        driver.reach.order.insert(0, replica.clone());
    }
    let mut reads = Reads::start(driver, consistency, including);
    while reads.running > 0 {
        let can_hedge = |read: &Read| !read.has_ended && read.machine.can_hedge();
        let can_hedge = reads.keys.iter().any(can_hedge);
        reads.driver.exchange(can_hedge).await;
        reads.take_inputs();
    }
    let results = std::mem::take(&mut reads.results);
    reads.driver.cancel_dropped();
    if !reads.driver.calls.is_empty() || reads.driver.multiplexer.has_messages() {
        tokio::spawn(reads.tail());
    }
    Ok(results)
}

impl Reads {
    fn start(driver: Driver, consistency: Consistency, including: Option<NodeId>) -> Self {
        let count = driver.multiplexer.keys().len();
        let mut all = Self {
            driver,
            consistency,
            including,
            keys: Vec::with_capacity(count),
            results: vec![None; count],
            running: count,
        };
        for at in 0..count {
            let (machine, step) = all.machine(at);
            all.keys.push(Read {
                machine,
                again_left: AGAIN_MAX,
                has_ended: false,
            });
            all.step(at, step);
        }
        all
    }

    fn needs(&self, at: usize) -> Needs {
        let needs = self.driver.needs(at);
        self.including.iter().fold(needs, Needs::including)
    }

    fn machine(&self, at: usize) -> (ReadMachine, MachineStep<ReadDone>) {
        ReadMachine::start(self.consistency, self.needs(at), &self.driver.reach)
    }

    fn restart(&mut self, at: usize, (machine, step): (ReadMachine, MachineStep<ReadDone>)) {
        self.driver.begin_again(at);
        self.keys[at].machine = machine;
        self.step(at, step);
    }

    fn take_inputs(&mut self) {
        while let Some((at, input)) = self.driver.multiplexer.next_input() {
            let read = &mut self.keys[at];
            if read.has_ended {
                if let Input::Response(replica, response) = input
                    && let MachineStep::Ask(repairs) = read.machine.on_response(&replica, response)
                {
                    self.driver.multiplexer.ask(at, repairs);
                }
                continue;
            }
            let step = match input {
                Input::Response(replica, response) => read.machine.on_response(&replica, response),
                // the record to write back may have been deleted since it was read
                Input::Failed(_, failure)
                    if failure.kind == FailureKind::Stale && read.again_left > 0 =>
                {
                    read.again_left -= 1;
                    self.restart(at, self.machine(at));
                    continue;
                }
                Input::Failed(replica, failure) => read.machine.on_failure(&replica, failure),
                // a read has no state to keep
                Input::TopologyChanged(_) => {
                    self.restart(at, self.machine(at));
                    continue;
                }
                Input::Skipped => {
                    self.end(at, None);
                    continue;
                }
                Input::Late => read.machine.on_late(),
                Input::Deadline => MachineStep::Failed(read.machine.on_deadline()),
            };
            self.step(at, step);
        }
    }

    fn step(&mut self, at: usize, step: MachineStep<ReadDone>) {
        let (driver, machine) = (&mut self.driver, &mut self.keys[at].machine);
        match step {
            MachineStep::Wait | MachineStep::Stamp { .. } | MachineStep::Again => {}
            MachineStep::Ask(asks) => driver.multiplexer.ask(at, asks),
            MachineStep::Done(done) => {
                driver.multiplexer.ask(at, machine.leftovers());
                let partition = driver.partition(at);
                let outcome = ReadOutcome {
                    partition,
                    replicas: driver.quorums.topology.replicas(partition),
                    responded: done.responded,
                    repaired: done.repaired,
                    quorum_achieved: done.quorum_achieved,
                    record: done.record,
                    waited: Duration::ZERO,
                };
                self.end(at, Some(Ok(outcome)));
            }
            MachineStep::Failed(unmet) => {
                let (driver, machine) = (&self.driver, &self.keys[at].machine);
                if let Some(second) = machine.among_read_only(self.needs(at), &driver.reach) {
                    return self.restart(at, second);
                }
                let mut error = driver.error(at, unmet);
                if let ReplicationError::ReadOnly { is_read, .. } = &mut error {
                    *is_read = true;
                }
                self.end(at, Some(Err(error)));
            }
        }
    }

    fn end(&mut self, at: usize, result: Option<ReadResult>) {
        if !matches!(result, Some(Ok(_))) {
            self.driver.multiplexer.drop_pending(at);
        }
        self.keys[at].has_ended = true;
        self.results[at] = result;
        self.running -= 1;
    }

    /// Repairs replicas that are behind, also those that answer late, for at most `TAIL`.
    async fn tail(mut self) {
        let records = self.keys.iter().map(|read| read.machine.record());
        let Some(_room) = self.driver.inner.tail_room(records) else {
            return;
        };
        let until = Instant::now() + TAIL;
        while self.driver.exchange_in_tail(until).await {
            self.take_inputs();
        }
    }
}
