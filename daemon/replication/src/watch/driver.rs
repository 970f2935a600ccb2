//! Runs the machine of the watches: one task sends all its requests, and wakes the watchers.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use ringd_rpc::{
    expect_response,
    frames::{Request, Response},
    peers::Class,
};
use ringd_storage::Changes;
use ringmaster_shared::{
    id::{Epoch, NodeId},
    key::Key,
    topology::Topology,
    version::Record,
};
use tokio::{
    sync::{Notify, Semaphore},
    task::{spawn_blocking, yield_now},
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    Content, Digest, Event, Form, Subject, WatchLimits, WatchRefusal, WatchStats, WatcherId,
    contents::Found,
    machine::{Action, Machine, Next, ReadTicket, RegisterTicket, Sizes},
    position::Position,
};
use crate::{
    change_sets::Ledger,
    coordinator::{ReadResult, ReplicationError, SINGLES_AT_ONCE, interrupted},
    reach,
    replica_client::AskError,
};

/// Beyond the hold.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
const SCAN_TIMEOUT: Duration = Duration::from_secs(10);
/// After waking so many watchers, the driver lets other tasks run. Otherwise requests would queue behind all of them.
const WAKES_AT_ONCE: usize = 16;

/// Makes the event of a stream from a key and its record, with or without the values.
pub type Encode = Box<dyn Fn(&Key, &Record, bool) -> Bytes + Send + Sync>;

/// The watches of one node. Cheap to clone.
#[derive(Clone)]
pub struct Watches(Arc<Shared>);

struct Shared {
    ledger: Ledger,
    encode: Encode,
    /// Identifies this process in its polls.
    caller: u64,
    /// Time zero of the machine.
    began: Instant,
    state: Mutex<State>,
    has_input: Notify,
    /// For keys that a batch could not read, mostly because they are large.
    singles: Semaphore,
}

struct State {
    machine: Machine,
    watchers: HashMap<WatcherId, Arc<Notify>>,
}

/// One stream or blocking read. It leaves when it is dropped.
pub struct Watcher {
    shared: Arc<Shared>,
    position: Position,
    woken: Arc<Notify>,
}

impl Watches {
    /// They run until the coordinator stops. `topology` is the current one.
    pub fn start(
        ledger: Ledger,
        topology: Arc<Topology>,
        limits: WatchLimits,
        encode: Encode,
    ) -> Self {
        let shared = Arc::new(Shared {
            ledger,
            encode,
            caller: rand::random(),
            began: Instant::now(),
            state: Mutex::new(State {
                machine: Machine::new(topology, limits, Sizes::within(limits)),
                watchers: HashMap::new(),
            }),
            has_input: Notify::new(),
            singles: Semaphore::new(SINGLES_AT_ONCE),
        });
        let running = shared.clone();
        let context = shared.ledger.coordinator.context();
        context.spawn_worker("watches", async move { running.run().await });
        Self(shared)
    }

    /// `known` is the digest of the last [`Event::Synced`] that the client has got, on any node.
    pub fn watch(&self, subject: Subject, known: Option<Digest>) -> Result<Watcher, WatchRefusal> {
        let woken = Arc::new(Notify::new());
        let position = self.0.input(|state| {
            let position = state.machine.join(subject, known)?;
            state.watchers.insert(position.watcher, woken.clone());
            Ok(position)
        })?;
        Ok(Watcher {
            shared: self.0.clone(),
            position,
            woken,
        })
    }

    pub fn stats(&self) -> WatchStats {
        self.0.lock().machine.stats()
    }
}

impl Watcher {
    /// Cancel-safe.
    pub async fn next(&mut self) -> Event {
        loop {
            let next = self.shared.lock().machine.next(&mut self.position);
            match next {
                Next::Event(event) => return event,
                Next::Wait(until) => {
                    let _ = timeout_at(self.shared.began + until, self.woken.notified()).await;
                }
            }
        }
    }

    /// Begins again like a new watcher, and keeps its place within the limits.
    pub fn rejoin(&mut self) {
        let position = &mut self.position;
        self.shared.input(|state| state.machine.rejoin(position));
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.shared.input(|state| {
            state.watchers.remove(&self.position.watcher);
            state.machine.leave(&self.position);
        });
    }
}

impl State {
    /// Returns whether more may be left.
    fn wake_some(&mut self) -> bool {
        (0..WAKES_AT_ONCE).all(|_| {
            let watcher = self.machine.next_woken();
            if let Some(woken) = watcher.and_then(|watcher| self.watchers.get(&watcher)) {
                woken.notify_one();
            }
            watcher.is_some()
        })
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.machine.set_time(self.began.elapsed());
        state
    }

    fn input<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.has_input.notify_one();
        result
    }

    async fn run(&self) {
        let mut topologies = self.ledger.coordinator.context().replica.topology.watch();
        let mut running = FuturesUnordered::new();
        loop {
            let topology = topologies.borrow_and_update().clone();
            let (actions, due, has_woken) = {
                let mut state = self.lock();
                if let Some(topology) = topology {
                    state.machine.set_topology(topology);
                }
                let actions = state.machine.actions();
                (actions, state.machine.due(), state.wake_some())
            };
            running.extend(actions.into_iter().map(|action| self.carry_out(action)));
            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                () = yield_now(), if has_woken => {}
                () = self.has_input.notified(), if !has_woken => {}
                _ = topologies.changed() => {}
                () = sleep_until(self.began + due.unwrap_or_default()), if due.is_some() => {}
            }
        }
    }

    async fn carry_out(&self, action: Action) {
        match action {
            Action::Poll { ticket, filter } => {
                let request = Request::Changes {
                    caller: self.caller,
                    cursor: ticket.poll.cursor,
                    filter,
                    hold_ms: u32::try_from(ticket.poll.hold.as_millis()).unwrap_or(u32::MAX),
                };
                let timeout = ticket.poll.hold + POLL_TIMEOUT;
                let asking = self.ask(
                    &ticket.replica,
                    Class::Watch,
                    ticket.epoch,
                    request,
                    timeout,
                );
                let result = expect_response!(
                    asking.await,
                    Response::Changes { cursor, changed } => Changes { cursor, changed }
                );
                self.input(|state| state.machine.poll_ended(&ticket, result));
            }
            Action::Scan {
                ticket,
                partitions,
                prefix,
                after,
                limit,
            } => {
                let request = Request::ScanVersions {
                    partitions,
                    prefix,
                    after,
                    limit: u32::try_from(limit).unwrap_or(u32::MAX),
                };
                let asking = self.ask(
                    &ticket.replica,
                    Class::Bulk,
                    ticket.epoch,
                    request,
                    SCAN_TIMEOUT,
                );
                let result =
                    expect_response!(asking.await, Response::Versions { versions } => versions);
                self.input(|state| state.machine.scan_ended(&ticket, result));
            }
            // boxed: its state would enlarge the future of every poll
            Action::Read(tickets) => Box::pin(self.read(&tickets)).await,
            Action::ReadRegister(ticket) => Box::pin(self.read_register(&ticket)).await,
            Action::Free(caches) => drop(spawn_blocking(move || drop(caches))),
        }
    }

    /// Adopts a later topology of the replica; the machine learns of it like of any other.
    async fn ask(
        &self,
        replica: &NodeId,
        class: Class,
        epoch: Epoch,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, String> {
        let context = self.ledger.coordinator.context();
        let me = (context.me(), context.replica.lifecycle.get());
        let (client, asked) = (&context.client, std::slice::from_ref(replica));
        let members = client.network.members();
        if let Some(why) = reach::unreachable(&members, me, asked, Timestamp::now()).remove(replica)
        {
            return Err(why);
        }
        let deadline = Instant::now() + timeout;
        let asking = timeout_at(
            deadline,
            client.ask_without_timer(replica, class, epoch, request, deadline),
        );
        let answer = asking.await.map_err(|_| "no answer in time".to_owned())?;
        if let Err(AskError::Newer { topology, .. }) = &answer {
            client.adopt((**topology).clone(), deadline).await?;
        }
        Ok(answer?)
    }

    async fn read_register(&self, ticket: &RegisterTicket) {
        let result = self.ledger.register_with_plans(&ticket.prefixes).await;
        let result = result.map_err(|error| error.to_string());
        self.input(|state| state.machine.reading_ended(ticket, &result));
    }

    async fn read(&self, tickets: &[ReadTicket]) {
        let results = self.read_together(tickets).await;
        let each = tickets.iter().zip(results).map(async |(ticket, result)| {
            let result = match result {
                Some(result) => result,
                None => self.read_alone(ticket).await,
            };
            self.deliver(ticket, result);
        });
        join_all(each).await;
    }

    /// `None` for a key that has to be read alone.
    async fn read_together(&self, tickets: &[ReadTicket]) -> Vec<Option<ReadResult>> {
        let Some(first) = tickets.first() else {
            return Vec::new();
        };
        let keys: Vec<_> = tickets.iter().map(|ticket| ticket.key().clone()).collect();
        let reading =
            self.ledger
                .coordinator
                .read_including(first.replica.clone(), &keys, first.timeout);
        let all_failed = |error| vec![Some(Err(error)); tickets.len()];
        let mut results = reading.await.unwrap_or_else(all_failed);
        self.read_unexpired(tickets, &mut results).await;
        results
    }

    /// Reads the keys again whose expiry full disks may have refused, so that they hold up no stream. A stream shows
    /// a due value until its tombstone is stored: after an earlier `delete`, an open renewal could bring it back.
    /// A blocking read fails as a plain read does.
    async fn read_unexpired(&self, tickets: &[ReadTicket], results: &mut [Option<ReadResult>]) {
        let refused = tickets.iter().zip(results).filter(|(ticket, result)| {
            ticket.form != Form::Read
                && matches!(result, Some(Err(ReplicationError::ReadOnly { .. })))
        });
        let (tickets, results): (Vec<_>, Vec<_>) = refused.unzip();
        let Some(first) = tickets.first() else {
            return;
        };
        let keys: Vec<_> = tickets.iter().map(|ticket| ticket.key().clone()).collect();
        let reading = self.ledger.coordinator.read_without_expiry(
            first.replica.clone(),
            &keys,
            first.timeout,
        );
        for (result, again) in results.into_iter().zip(reading.await.unwrap_or_default()) {
            *result = again;
        }
    }

    async fn read_alone(&self, ticket: &ReadTicket) -> ReadResult {
        let _turn = self.singles.acquire().await;
        let result = self.read_together(std::slice::from_ref(ticket)).await.pop();
        result.flatten().unwrap_or_else(|| Err(interrupted()))
    }

    fn deliver(&self, ticket: &ReadTicket, result: ReadResult) {
        let result = result.map_err(|error| error.to_string()).map(|outcome| {
            let (record, responded) = (outcome.record.clone(), outcome.responded.clone());
            let content = match ticket.form {
                Form::Event { has_values } => {
                    Content::Encoded((self.encode)(ticket.key(), &record, has_values))
                }
                Form::Read => Content::Read(outcome),
            };
            (Found::new(&record, content), responded)
        });
        self.input(|state| state.machine.read_ended(ticket, result));
    }
}
