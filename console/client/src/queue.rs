//! Limits how many calls of one kind run at once. The others wait in the order of their arrival.
//!
//! A place is a lease, which a running call keeps extending. With a semaphore, futures that are not polled, as those in
//! `StreamExt::buffered`, would keep their places for ever, while their consumer waits for a call of its own.

use std::{
    collections::{BTreeMap, HashMap},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, timeout, timeout_at},
};

use crate::Error;

const CALLS_AT_ONCE: usize = 32;
const LEASE: Duration = Duration::from_secs(1);
const ENDLESS_LEASE: Duration = Duration::from_secs(u32::MAX as u64);

#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Read,
    /// A page with values may wait for a deploy, and must not keep other reads waiting.
    Items,
    Write,
    Watch,
    Heartbeat,
    Release,
}

/// Those of a client and its clones.
#[derive(Debug)]
pub struct Queues {
    kinds: [Arc<Queue>; 6],
    keys: Turns,
    locks: Turns,
}

/// A queue of one place for each key that is in use.
#[derive(Debug, Default)]
struct Turns(Mutex<HashMap<String, Weak<Queue>>>);

impl Default for Queues {
    fn default() -> Self {
        Self {
            kinds: std::array::from_fn(|_| Queue::new(CALLS_AT_ONCE)),
            keys: Turns::default(),
            locks: Turns::default(),
        }
    }
}

impl Queues {
    pub fn of_kind(&self, kind: Kind) -> &Arc<Queue> {
        &self.kinds[kind as usize]
    }

    /// In which the updates of this key take turns.
    pub fn of_key(&self, key: &str) -> Arc<Queue> {
        self.keys.of(key)
    }

    /// In which the callers of this lock take turns.
    pub fn of_lock(&self, key: &str) -> Arc<Queue> {
        self.locks.of(key)
    }
}

impl Turns {
    fn of(&self, key: &str) -> Arc<Queue> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(key).and_then(Weak::upgrade).unwrap_or_else(|| {
            if all.len() == all.capacity() {
                all.retain(|_, queue| queue.strong_count() > 0);
            }
            let queue = Queue::new(1);
            all.insert(key.to_owned(), Arc::downgrade(&queue));
            queue
        })
    }
}

#[derive(Debug)]
pub struct Queue(Mutex<State>);

#[derive(Debug)]
struct State {
    width: usize,
    next_id: u64,
    /// With the end of each lease.
    running: BTreeMap<u64, Instant>,
    waiting: BTreeMap<u64, Arc<Notify>>,
    /// When a call last found the queue empty, or the last [`Ticket::restart_run`].
    busy_since: Instant,
    served: Instant,
    failure: Option<(Instant, Error)>,
}

impl State {
    fn admit(&mut self) {
        let now = Instant::now();
        self.running.retain(|_, end| *end > now);
        while self.running.len() < self.width
            && let Some((id, admitted)) = self.waiting.pop_first()
        {
            self.running.insert(id, now + LEASE);
            admitted.notify_one();
        }
    }
}

impl Queue {
    fn new(width: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            width,
            next_id: 0,
            running: BTreeMap::new(),
            waiting: BTreeMap::new(),
            busy_since: Instant::now(),
            served: Instant::now(),
            failure: None,
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a place.
    pub async fn join(self: &Arc<Self>) -> Ticket {
        let admitted = Arc::new(Notify::new());
        let ticket = self.enqueue(admitted.clone());
        while let Some(end) = ticket.next_end_of_lease() {
            // the next lease may end earlier
            let _ = timeout_at(end.min(Instant::now() + LEASE), admitted.notified()).await;
        }
        ticket
    }

    /// A place, if one is free.
    pub fn try_join(self: &Arc<Self>) -> Option<Ticket> {
        let ticket = self.enqueue(Arc::default());
        ticket.next_end_of_lease().is_none().then_some(ticket)
    }

    fn enqueue(self: &Arc<Self>, admitted: Arc<Notify>) -> Ticket {
        let mut state = self.state();
        if state.running.is_empty() && state.waiting.is_empty() {
            state.busy_since = Instant::now();
        }
        state.next_id += 1;
        let (queue, id) = (self.clone(), state.next_id);
        state.waiting.insert(id, admitted);
        Ticket { queue, id }
    }

    /// When a node last gave one of its calls a result.
    pub fn served(&self) -> Instant {
        self.state().served
    }

    /// Notes the end of a round, with its error if no node has served it.
    pub fn record(&self, failure: Option<&Error>) {
        let mut state = self.state();
        match failure {
            Some(error) => state.failure = Some((Instant::now(), error.clone())),
            None => state.served = Instant::now(),
        }
    }

    /// The last error, if the calls after `since` have only failed for so long.
    pub fn stall(&self, since: Instant, time: Duration) -> Option<Error> {
        let state = self.state();
        let (failed, error) = state.failure.as_ref()?;
        let stalled = failed.checked_duration_since(since.max(state.served))?;
        (stalled >= time).then(|| error.clone())
    }
}

/// A place in a queue, until it is dropped or its lease ends.
#[derive(Debug)]
pub struct Ticket {
    queue: Arc<Queue>,
    id: u64,
}

impl Ticket {
    /// `None` once it has its place.
    fn next_end_of_lease(&self) -> Option<Instant> {
        let mut state = self.queue.state();
        state.admit();
        let end = state.running.values().min().copied();
        end.filter(|_| state.waiting.contains_key(&self.id))
    }

    /// Keeps the place while `work` is polled.
    pub async fn keep_during<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            if let Some(end) = self.queue.state().running.get_mut(&self.id) {
                *end = Instant::now() + LEASE;
            }
            if let Ok(done) = timeout(LEASE / 4, &mut work).await {
                return done;
            }
        }
    }

    /// Keeps the place until [`Self::leave`], whether or not anything is polled.
    pub fn keep(&self) {
        if let Some(end) = self.queue.state().running.get_mut(&self.id) {
            *end = Instant::now() + ENDLESS_LEASE;
        }
    }

    /// For how long the place has passed from call to call without a break.
    pub fn run_time(&self) -> Duration {
        self.queue.state().busy_since.elapsed()
    }

    pub fn restart_run(&self) {
        self.queue.state().busy_since = Instant::now();
    }

    pub fn leave(&self) {
        let mut state = self.queue.state();
        state.running.remove(&self.id);
        state.waiting.remove(&self.id);
        state.admit();
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_place_is_kept_only_while_its_call_is_polled() {
        let (queue, began) = (Queue::new(1), Instant::now());
        let first = queue.join().await;
        tokio::select! {
            () = first.keep_during(sleep(10 * LEASE)) => {}
            _ = queue.join() => panic!("the place is taken"),
        }
        let _second = queue.join().await;
        assert!(began.elapsed() <= 11 * LEASE + LEASE / 4);
    }
}
