//! Runs writes until their clients have the answers. Then, for at most `TAIL`, it waits for the
//! remaining replicas and stores hints for those that do not confirm a record.
//!
//! A key's lock is held from the first request until its write is acknowledged or has failed.
//! No key waits for another: one that has to pause, or that a replica skips, continues in a driver of its own.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use rand::Rng;
use ringd_base::backoff::Backoff;
use ringmaster_shared::{
    clock::Hlc,
    key::Key,
    proposal::WriteBallot,
    version::{Dot, Record, VersionVector},
};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{
    Driver, TAIL,
    cluster_time::for_deadlines,
    multiplexer::{Input, Source},
};
use crate::{
    coordinator::{
        Inner, ReplicationError, WriteOutcome, WriteResult,
        authors::Authorship,
        protocol::{
            in_place::InPlace,
            operation::{Replicas, Step, WriteOperation},
            request::{Abandonment, WriteRequest},
            write::Written,
        },
    },
    key_locks::KeyGuard,
    rounds,
};

/// The longest pause after a ballot was outbid.
const BACKOFF: Backoff = Backoff::from_millis(8, 250);

#[derive(Clone, Copy)]
pub enum Purpose {
    /// It takes one dot for itself, and one for each earlier write that was coalesced with it.
    Write { dots: u64 },
    /// The request has only a condition.
    Change(InPlace),
    /// Finishes the open proposal. The request has only a key.
    Finish,
}

/// A write that has the lock of its key.
pub struct Locked {
    pub request: WriteRequest,
    pub purpose: Purpose,
    pub lock: KeyGuard,
}

impl Locked {
    /// Whether a full disk takes it, as it takes a delete.
    pub fn is_delete(&self) -> bool {
        let is_renewal = matches!(self.purpose, Purpose::Change(InPlace::Renewal { .. }));
        !self.request.needs_space() && !is_renewal
    }

    /// Whether it makes a new record that depends on the key's value.
    pub fn depends_on_value(&self) -> bool {
        matches!(self.purpose, Purpose::Write { .. }) && self.request.depends_on_value()
    }
}

impl Inner {
    /// Waiting for the key until the deadline counts as too busy, like too many waiters.
    pub async fn lock_key(
        &self,
        key: &Key,
        deadline: Instant,
    ) -> Result<KeyGuard, ReplicationError> {
        let locked = timeout_at(deadline, self.ctx.replica.own_writes.lock(key)).await;
        let lock = locked.ok().and_then(Result::ok);
        lock.ok_or(ReplicationError::TooBusy)
    }

    /// As [`Self::lock_key`], for a write that waits alone.
    pub async fn lock(
        &self,
        request: WriteRequest,
        purpose: Purpose,
        deadline: Instant,
    ) -> Result<Locked, ReplicationError> {
        Ok(Locked {
            lock: self.lock_key(&request.key, deadline).await?,
            request,
            purpose,
        })
    }
}

/// How a driver is done with a key.
pub enum Ending {
    Ended(WriteResult),
    /// Of [`Purpose::Finish`].
    Finished,
    /// The write continues when this driver runs. Only one of several keys ends so.
    Alone(Box<Writes>),
}

/// The write of one key.
struct Write {
    operation: WriteOperation,
    context: Option<VersionVector>,
    dots: u64,
    authorship: Option<Box<Authorship>>,
    abandonment: Abandonment,
    /// `None` once it has ended, or continues alone.
    lock: Option<KeyGuard>,
}

/// The writes of one driver. Several are either all deletes or all values.
pub struct Writes {
    driver: Driver,
    keys: Vec<Write>,
    /// Those that were not reported yet.
    endings: Vec<(usize, Ending)>,
    running: usize,
    /// The first step of a write that continues alone.
    resumes_with: Option<Step>,
    has_asked_time: bool,
    /// The moment from which the TTLs count.
    ttl_start: Option<u64>,
    backoffs: u32,
    began: Instant,
    attempt_began: Instant,
}

impl Writes {
    pub fn new(
        inner: Arc<Inner>,
        locked: Vec<Locked>,
        source: Source,
        deadline: Instant,
    ) -> Result<Self, ReplicationError> {
        let keys = locked.iter().map(|write| write.request.key.clone());
        let mut driver = Driver::new(inner, keys, source, deadline)?;
        if locked.iter().any(Locked::depends_on_value) {
            driver.end_before_tombstone_gc();
        }
        if locked.iter().any(|w| w.request.needs_space()) {
            driver.avoid_read_only();
        }
        let write = |(at, locked): (usize, Locked)| {
            let (mut request, replicas) = (locked.request, driver.replicas(at));
            let authorship = Authorship::take_from(&mut request);
            let abandonment = request.abandonment.clone();
            let (context, me) = (request.context.clone(), driver.inner.ctx.me().clone());
            let (operation, dots) = match locked.purpose {
                Purpose::Write { dots } => (WriteOperation::new(request, replicas, me), dots),
                Purpose::Change(change) => {
                    (WriteOperation::in_place(request, change, replicas, me), 0)
                }
                Purpose::Finish => (WriteOperation::finishing(request.key, replicas, me), 0),
            };
            Write {
                operation,
                context,
                dots,
                authorship,
                abandonment,
                lock: Some(locked.lock),
            }
        };
        let writes = locked.into_iter().enumerate().map(write).collect();
        Ok(Self::of(driver, writes))
    }

    fn of(driver: Driver, writes: Vec<Write>) -> Self {
        let began = Instant::now();
        Self {
            driver,
            endings: Vec::with_capacity(writes.len()),
            running: writes.len(),
            keys: writes,
            resumes_with: None,
            has_asked_time: false,
            ttl_start: None,
            backoffs: 0,
            began,
            attempt_began: began,
        }
    }

    /// Runs until it is done with all keys, and reports each one by its index as soon as it is.
    pub async fn run(&mut self, mut report: impl FnMut(usize, Ending)) {
        let inner = &self.driver.inner;
        // a resumed write has passed this, and may have sent a record
        if self.resumes_with.is_none()
            && inner.ctx.replica.clock.is_in_doubt()
            && let Err(error) = Box::pin(inner.resolve_clock_doubt(self.driver.deadline)).await
        {
            for at in 0..self.keys.len() {
                self.keys[at].lock = None;
                report(at, Ending::Ended(Err(error.clone())));
            }
            return;
        }
        let least = self.driver.least_ballot();
        for at in 0..self.keys.len() {
            let resumed = self.resumes_with.take();
            let step = resumed.unwrap_or_else(|| self.keys[at].operation.attempt(least));
            self.advance(at, step).await;
        }
        let mut holds_records = self.driver.source == Source::Batch;
        loop {
            for (at, ending) in self.endings.drain(..) {
                report(at, ending);
            }
            if self.running == 0 {
                return;
            }
            let awaits_time = |write: &Write| write.lock.is_some() && write.operation.awaits_time();
            if !self.has_asked_time && self.keys.iter().any(awaits_time) {
                // boxed: its state would enlarge the future of every write
                Box::pin(self.ask_time()).await;
                continue;
            }
            let can_hedge = |write: &Write| write.lock.is_some() && write.operation.can_hedge();
            let can_hedge = self.keys.iter().any(can_hedge);
            // Keys with different replicas end their queries on different responses. The hedge timer limits the wait.
            let is_querying = |write: &Write| write.lock.is_some() && write.operation.is_querying();
            holds_records = holds_records
                && self.driver.may_wait_for_hedge()
                && self.keys.iter().any(is_querying);
            self.driver.multiplexer.holds_records = holds_records;
            self.driver.exchange(can_hedge || holds_records).await;
            while let Some((at, input)) = self.driver.multiplexer.next_input() {
                let is_skipped = matches!(input, Input::Skipped);
                match self.take(at, input) {
                    Step::Wait => {}
                    step if is_skipped => self.continue_alone(at, step),
                    step => self.advance(at, step).await,
                }
            }
        }
    }

    /// Gives all keys the time. Those that need it have stored nothing yet, and fail without it.
    async fn ask_time(&mut self) {
        self.has_asked_time = true;
        let time = self.driver.ask_time().await.and_then(for_deadlines);
        self.ttl_start = time.as_ref().ok().map(|time| time.later);
        for at in 0..self.keys.len() {
            let write = &mut self.keys[at];
            match &time {
                _ if write.lock.is_none() => {}
                Ok(time) => write.operation.set_time(*time),
                Err(error) if write.operation.needs_time() => {
                    self.end(at, Ending::Ended(Err(error.clone())));
                }
                Err(_) => {}
            }
        }
    }

    /// For a single key. `None` for a finished proposal.
    pub async fn run_to_result(&mut self) -> Option<WriteResult> {
        let mut last = None;
        let report = |_, ending| {
            if let Ending::Ended(result) = ending {
                last = Some(result);
            }
        };
        self.run(report).await;
        last
    }

    /// Whether no replica can have a record of these writes, so that they may be dropped and repeated.
    pub fn can_be_repeated(&self) -> bool {
        self.keys
            .iter()
            .all(|write| write.operation.dot_state().is_none())
    }

    /// Releases the lock of a single key until `turn` is ready. Only for an expiry, which has no dot.
    pub async fn wait_unlocked<T>(
        &mut self,
        turn: impl Future<Output = T>,
    ) -> Result<T, ReplicationError> {
        self.keys[0].lock = None;
        let turn = turn.await;
        let driver = &self.driver;
        let locking = driver
            .inner
            .lock_key(driver.multiplexer.key(0), driver.deadline);
        self.keys[0].lock = Some(locking.await?);
        Ok(turn)
    }

    /// `step` must need no answer to an earlier request.
    fn continue_alone(&mut self, at: usize, step: Step) {
        self.driver.multiplexer.drop_pending(at);
        let write = &mut self.keys[at];
        let write = Write {
            operation: write.operation.clone(),
            context: write.context.take(),
            dots: write.dots,
            authorship: write.authorship.take(),
            abandonment: write.abandonment.clone(),
            lock: write.lock.take(),
        };
        let alone = Self {
            resumes_with: Some(step),
            began: self.began,
            has_asked_time: self.has_asked_time,
            ttl_start: self.ttl_start,
            ..Self::of(self.driver.split_off(at), vec![write])
        };
        self.endings.push((at, Ending::Alone(Box::new(alone))));
        self.running -= 1;
    }

    fn take(&mut self, at: usize, input: Input) -> Step {
        let write = &mut self.keys[at];
        if write.lock.is_none() {
            self.take_after_end(at, input);
            return Step::Wait;
        }
        if let (Some(authorship), Input::Response(_, response)) = (&mut write.authorship, &input) {
            authorship.observe(response);
        }
        let operation = &mut write.operation;
        match input {
            Input::Response(replica, response) => operation.on_response(&replica, response),
            Input::Failed(replica, failure) => operation.on_failure(&replica, failure),
            Input::Skipped => operation.on_skipped(),
            Input::TopologyChanged(refuser) => {
                if !operation.is_delete() {
                    self.driver.avoid_read_only();
                }
                operation.on_topology_change(refuser.as_ref(), self.driver.replicas(at))
            }
            Input::Late => operation.on_late(),
            Input::Deadline => Step::Failed(operation.on_deadline()),
        }
    }

    fn take_after_end(&mut self, at: usize, input: Input) {
        let (replica, answer) = match input {
            Input::Response(replica, response) => (replica, Ok(response)),
            Input::Failed(replica, failure) => (replica, Err(failure.why)),
            _ => return,
        };
        if let Step::Ask(requests) = self.keys[at]
            .operation
            .on_answer_after_end(&replica, answer)
        {
            self.driver.multiplexer.ask(at, requests);
        }
    }

    /// Does what the state machine of a key says, until it waits for replicas or ends.
    async fn advance(&mut self, at: usize, mut step: Step) {
        loop {
            let (driver, write) = (&mut self.driver, &mut self.keys[at]);
            step = match step {
                Step::Wait => return,
                Step::Ask(requests) => return driver.multiplexer.ask(at, requests),
                Step::Begin(requests) => {
                    driver.multiplexer.drop_pending(at);
                    Step::Ask(requests)
                }
                Step::Publish { round, requests } => {
                    if rounds::is_paced(round, driver.inner.ctx.replica.clock.now_ms()) {
                        if !driver.is_single() {
                            return self.continue_alone(at, Step::Publish { round, requests });
                        }
                        driver.pause(at, self.attempt_began + rounds::PACE).await;
                    }
                    Step::Begin(requests)
                }
                Step::Stamp { seen } => {
                    driver.multiplexer.drop_pending(at);
                    match driver.issue(at, write, seen).await {
                        Ok((dot, hlc)) => {
                            if let Some(authorship) = &mut write.authorship {
                                authorship.hlc = hlc;
                            }
                            write.operation.stamp(dot, hlc)
                        }
                        Err(error) => return self.end(at, Ending::Ended(Err(error))),
                    }
                }
                Step::BackOff if !driver.is_single() => return self.continue_alone(at, step),
                Step::BackOff => {
                    let pause = if write.operation.is_update() {
                        let election_ms = driver.inner.election_ms.load(Relaxed);
                        // it grows slowly, because a whole chain waits
                        rounds::update_backoff(election_ms).jittered(self.backoffs / 2)
                    } else {
                        rand::rng().random_range(rounds::PAUSE_MIN..BACKOFF.delay(self.backoffs))
                    };
                    self.backoffs += 1;
                    let until = (Instant::now() + pause).min(driver.deadline);
                    driver.pause(at, until).await;
                    Step::Attempt
                }
                Step::Attempt => {
                    driver.begin_again(at);
                    self.attempt_began = Instant::now();
                    if self.attempt_began >= driver.deadline {
                        Step::Failed(write.operation.on_deadline())
                    } else {
                        if !write.operation.is_delete() {
                            driver.avoid_read_only();
                        }
                        write.operation.avoid(&driver.reach);
                        write.operation.attempt(driver.least_ballot())
                    }
                }
                Step::Done(Some(written)) => {
                    let mut outcome = driver.outcome(at, write, written);
                    outcome.ttl_start = self.ttl_start;
                    if write.operation.is_update() || self.backoffs > 0 {
                        // the earlier attempts have lost against other writes of the key
                        outcome.waited = self.attempt_began - self.began;
                    }
                    if outcome.fence.is_some() {
                        let took_ms = self.attempt_began.elapsed().as_millis() as u64;
                        driver.inner.election_ms.store(took_ms + 1, Relaxed);
                    }
                    return self.end(at, Ending::Ended(Ok(outcome)));
                }
                Step::Done(None) => return self.end(at, Ending::Finished),
                Step::Failed(failure) => {
                    let error = driver.error(at, failure);
                    return self.end(at, Ending::Ended(Err(error)));
                }
            };
        }
    }

    fn end(&mut self, at: usize, ending: Ending) {
        let write = &mut self.keys[at];
        self.driver.note_outcome(at, &write.operation);
        if let Some(authorship) = write.authorship.take() {
            self.driver
                .note_authors(at, *authorship, &write.operation, &ending);
        }
        // acknowledged or failed: the next write of the key may issue its dot
        write.lock = None;
        if write.confirmed_record().is_none() {
            self.driver.multiplexer.drop_pending(at);
        }
        self.endings.push((at, ending));
        self.running -= 1;
    }

    /// Waits for the remaining replicas, then stores hints for those that did not confirm a record.
    pub async fn tail(mut self) {
        let records = self.keys.iter_mut().filter_map(Write::confirmed_record);
        let room = self.driver.inner.tail_room(records);
        let until = Instant::now() + TAIL;
        while room.is_some() && self.driver.exchange_in_tail(until).await {
            while let Some((at, input)) = self.driver.multiplexer.next_input() {
                self.take_after_end(at, input);
            }
        }
        // a pending request to the local replica holds its epoch
        self.driver.calls.clear();
        let (driver, hints) = (&self.driver, &self.driver.inner.hints);
        let mut storing = Vec::new();
        for (at, write) in self.keys.iter_mut().enumerate() {
            let machine = write.operation.storing();
            let Some((record, behind)) = machine.and_then(|m| m.replicas_without_record()) else {
                continue;
            };
            // late confirmations may have completed a quorum
            driver.note_outcome(at, &write.operation);
            let key = driver.multiplexer.key(at);
            for target in behind {
                if room.is_some() {
                    let record = Arc::clone(&record);
                    storing.push(async move { hints.store(&target, key, &record).await });
                } else {
                    // this does not wait for the store; anti-entropy repairs the replica
                    hints.mark_dirty(&target, driver.partition(at), key);
                }
            }
        }
        join_all(storing).await;
        // the records were in memory until here
        drop(room);
    }
}

impl Write {
    /// The record, if any replica has confirmed it. Otherwise the others miss nothing.
    fn confirmed_record(&mut self) -> Option<&Record> {
        let machine = self.operation.storing()?;
        machine.record().filter(|_| machine.is_confirmed())
    }
}

impl Driver {
    fn replicas(&self, at: usize) -> Replicas {
        Replicas {
            needs: self.needs(at),
            reach: self.reach.clone(),
            commits_early_up_to: match self.source {
                Source::SingleRequests => {
                    rounds::last_unpaced(self.inner.ctx.replica.clock.now_ms())
                }
                // replicas count a commit as the request of a client
                Source::Batch | Source::Background => 0,
            },
        }
    }

    /// Tombstone GC waits for the writes of members only. A conditional write through another node must end
    /// before a tombstone that covers it can be removed, which takes a whole grace period.
    fn end_before_tombstone_gc(&mut self) {
        if !self.quorums.topology.contains(self.inner.ctx.me()) {
            let longest = Duration::from_millis(self.inner.ctx.replica.grace_ms / 2);
            self.deadline = self.deadline.min(Instant::now() + longest);
        }
    }

    /// Drops the pending requests of an election, and waits.
    async fn pause(&mut self, at: usize, until: Instant) {
        self.multiplexer.drop_pending(at);
        self.cancel_dropped();
        self.issued = None;
        sleep_until(until).await;
    }

    fn may_wait_for_hedge(&self) -> bool {
        !self.has_hedged && Instant::now() + 2 * self.hedge_delay() < self.deadline
    }

    fn least_ballot(&self) -> WriteBallot {
        let now_ms = self.inner.ctx.replica.clock.now_ms();
        WriteBallot {
            round: rounds::least(now_ms, self.inner.ended_round()),
            tie: rand::rng().random_range(..u64::MAX),
        }
    }

    /// A dot and a timestamp above `seen`, for a new record. The dot covers no write that the operation has
    /// neither seen nor superseded.
    async fn issue(
        &mut self,
        at: usize,
        write: &Write,
        seen: Hlc,
    ) -> Result<(Dot, Hlc), ReplicationError> {
        if self.is_single() {
            self.cancel_dropped();
        }
        let (identity, operation) = (&self.inner.ctx.replica.identity, &write.operation);
        if operation.must_keep_unseen() {
            let is_needed = |actor: &_, earlier: &_| operation.needs_new_actor(actor, earlier);
            let protecting = self.inner.unresolved.change_actor_if(identity, is_needed);
            let Ok(protected) = timeout_at(self.deadline, self.calls.during(protecting)).await
            else {
                return Err(self.error(at, operation.on_deadline()));
            };
            protected?;
        }
        // the local promise for another key may be ahead in the queue for the identity file
        let version = self
            .calls
            .during(self.inner.ctx.new_version(write.dots, seen));
        let version = timeout_at(self.deadline, version).await;
        // last, so that no pause of the process gives an old request a timestamp above later writes
        let is_awaited = Instant::now() < self.deadline && !write.abandonment.has_happened();
        match version.ok().filter(|_| is_awaited) {
            Some(version) => version.map_err(|error| ReplicationError::Storage(error.to_string())),
            None => Err(self.error(at, operation.on_deadline())),
        }
    }

    /// See [`unresolved`](crate::coordinator::protocol::unresolved).
    fn note_outcome(&self, at: usize, operation: &WriteOperation) {
        if let Some(state) = operation.dot_state() {
            let key = self.multiplexer.key(at);
            self.inner.unresolved.dots().record(key, &state);
        }
    }

    fn note_authors(
        &self,
        at: usize,
        authorship: Authorship,
        operation: &WriteOperation,
        ending: &Ending,
    ) {
        let stored = match ending {
            Ending::Ended(Ok(outcome)) => Some(&*outcome.record),
            _ => None,
        };
        if let Some(authors) = authorship.finish(operation, stored) {
            let journals = self.inner.ctx.replica.store.journals();
            journals.note_authors(self.multiplexer.key(at), authors);
        }
    }

    fn outcome(&self, at: usize, write: &Write, written: Written) -> WriteOutcome {
        let partition = self.partition(at);
        WriteOutcome {
            partition,
            replicas: self.quorums.topology.replicas(partition),
            successful: written.successful,
            slowest: written.slowest,
            failed: written.failed,
            quorum_achieved: written.quorum_achieved,
            context: written.record.context_for_writer(write.context.as_ref()),
            record: written.record,
            waited: Duration::ZERO,
            ttl_start: None,
            fence: written.fence,
            found: written.found,
        }
    }
}
