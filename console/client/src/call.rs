//! One call: its rounds over the nodes, and its place in a queue during each of them.
//!
//! A call queues before it chooses a node, and gives up its place while it pauses. Queueing counts against the time for
//! retries only since a call of the same kind was last served.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use crate::{
    Client, Error, Result,
    queue::{Kind, Queue, Ticket},
    retry::{Backoff, Effect},
};

pub struct Call<'a> {
    client: &'a Client,
    queue: Option<&'a Arc<Queue>>,
    state: Mutex<State<'a>>,
}

#[derive(Default)]
struct State<'a> {
    ticket: Option<Arc<Ticket>>,
    /// From `Retry-After`.
    not_before: Vec<(&'a str, Instant)>,
}

impl<'a> Call<'a> {
    /// For a request that a node may hold for a long time. It does not queue.
    pub fn new(client: &'a Client) -> Self {
        Self {
            client,
            queue: None,
            state: Mutex::default(),
        }
    }

    pub fn queued(client: &'a Client, kind: Kind) -> Self {
        let kind = client.background.unwrap_or(kind);
        Self {
            queue: client.queues.as_ref().map(|queues| queues.of_kind(kind)),
            ..Self::new(client)
        }
    }

    fn state(&self) -> MutexGuard<'_, State<'a>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The endpoints of the next round.
    pub fn order(&self) -> Vec<&'a str> {
        let (mut state, mut order) = (self.state(), self.client.endpoints.in_order());
        state.not_before.retain(|(_, time)| *time > Instant::now());
        order.retain(|address| state.not_before.iter().all(|(busy, _)| busy != address));
        order
    }

    /// Remembers where the next call begins, and which node this one has to leave alone.
    pub fn note<T>(&self, address: &'a str, response: Result<T>) -> Result<T> {
        match &response {
            Err(error) if error.is_temporary() => {
                self.client.endpoints.failed(address);
                if !error.is_timeout() {
                    self.client.endpoints.heard(address);
                }
                if let Some(time) = error.retry_after().filter(|_| self.is_queued()) {
                    let until = Instant::now() + time;
                    self.state().not_before.push((address, until));
                }
            }
            _ => self.client.endpoints.responded(address),
        }
        response
    }

    pub fn is_queued(&self) -> bool {
        self.queue.is_some()
    }

    /// The round continues without its place.
    pub fn leave_queue(&self) {
        if let Some(ticket) = self.state().ticket.take() {
            ticket.leave();
        }
    }

    /// Repeats `round` until it has a result, a retry would be unsafe, or the time for retries is over.
    pub async fn run<T, F>(&self, effect: Effect, round: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let (began, mut backoff) = (Instant::now(), self.client.retry.begin());
        let mut refusal: Option<Error> = None;
        loop {
            let result = match self.join(began, &mut backoff).await? {
                Some(ticket) => ticket.keep_during(Box::pin(round())).await,
                None => round().await,
            };
            // a node's reason says more than a closed port
            let result = result.map_err(|error| {
                let is_vague = error.is_unreachable() && effect.may_repeat_after(&error);
                refusal.take().filter(|_| is_vague).unwrap_or(error)
            });
            if let Some(queue) = self.queue {
                queue.record(result.as_ref().err().filter(|error| error.is_temporary()));
            }
            self.leave_queue();
            let error = match result {
                Err(error) if effect.may_repeat_after(&error) && !backoff.is_exhausted() => error,
                last => return last,
            };
            backoff.pause_after(&error.to_string()).await;
            refusal = Some(error).filter(|error| !error.is_unreachable());
        }
    }

    async fn join(&self, began: Instant, backoff: &mut Backoff) -> Result<Option<Arc<Ticket>>> {
        let Some(queue) = self.queue else {
            return Ok(None);
        };
        let joined = Instant::now();
        let ticket = Arc::new(queue.join().await);
        backoff.exclude(queue.served().saturating_duration_since(joined));
        self.client.check_stall(queue, began)?;
        self.state().ticket = Some(ticket.clone());
        Ok(Some(ticket))
    }
}

impl Client {
    /// Waits until the earlier updates of this key have ended, or have had their second.
    pub(crate) async fn turn(&self, key: &str) -> Result<Option<Ticket>> {
        let Some(queues) = &self.queues else {
            return Ok(None);
        };
        let began = Instant::now();
        let turn = queues.of_key(key).join().await;
        self.check_stall(queues.of_kind(Kind::Read), began)?;
        Ok(Some(turn))
    }

    /// The queue in which the callers of this lock take turns.
    pub(crate) fn callers_of(&self, lock: &str) -> Option<Arc<Queue>> {
        self.queues.as_ref().map(|queues| queues.of_lock(lock))
    }

    /// Otherwise, in an outage, each call of a long queue would wait for the timeouts of all before it.
    fn check_stall(&self, queue: &Queue, began: Instant) -> Result<()> {
        let failure = queue.stall(began, self.timeout.max(self.retry.patience()));
        failure.map_or(Ok(()), |error| Err(error.of_later_calls()))
    }
}
