//! One round of hedged requests to the endpoints: the next one is tried when the one before failed or
//! has been silent for [`HEDGE_MS`]. Each has its own deadline, and the first good answer wins. An
//! endpoint with a poor answer is tried again at the end of the round, if no other has a better one.
//!
//! Pure: the console's link uses it for feeds and polls, `failover.rs` for single requests.

use std::collections::VecDeque;

/// How long an endpoint may be silent before the next one is tried as well.
pub const HEDGE_MS: u64 = 300;

/// Identifies one attempt to open the feed, or one poll.
pub type TryId = u64;

#[derive(Debug, Clone)]
pub struct Race<A = String> {
    waiting: VecDeque<A>,
    running: Vec<Try<A>>,
    last_start_ms: u64,
    timeout_ms: u64,
    hedge_ms: u64,
    put_off: Option<A>,
    last_resort: bool,
}

#[derive(Debug, Clone)]
struct Try<A> {
    id: TryId,
    address: A,
    started_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaceStep<A = String> {
    Start {
        id: TryId,
        address: A,
    },
    TimedOut {
        id: TryId,
        address: A,
    },
    /// No endpoint is left.
    Exhausted,
}

impl<A: AsRef<str> + Clone> Race<A> {
    pub fn new(order: Vec<A>, now_ms: u64, timeout_ms: u64) -> Self {
        Self {
            waiting: order.into(),
            running: Vec::new(),
            last_start_ms: now_ms,
            timeout_ms,
            hedge_ms: HEDGE_MS,
            put_off: None,
            last_resort: false,
        }
    }

    #[must_use]
    pub fn hedging_after(self, hedge_ms: u64) -> Self {
        Self { hedge_ms, ..self }
    }

    /// Times out silent endpoints, and starts the next one if it is due.
    pub fn advance(&mut self, now_ms: u64, next_id: &mut TryId) -> Vec<RaceStep<A>> {
        let is_late = |t: &mut Try<A>| now_ms >= t.started_ms.saturating_add(self.timeout_ms);
        let late = self.running.extract_if(.., is_late);
        let mut steps: Vec<RaceStep<A>> = late
            .map(|Try { id, address, .. }| RaceStep::TimedOut { id, address })
            .collect();
        if self.running.is_empty()
            && self.waiting.is_empty()
            && let Some(address) = self.put_off.take()
        {
            self.waiting.push_back(address);
            self.last_resort = true;
        }
        if (self.running.is_empty() || now_ms >= self.last_start_ms.saturating_add(self.hedge_ms))
            && let Some(address) = self.waiting.pop_front()
        {
            let id = *next_id;
            *next_id += 1;
            self.last_start_ms = now_ms;
            self.running.push(Try {
                id,
                address: address.clone(),
                started_ms: now_ms,
            });
            steps.push(RaceStep::Start { id, address });
        }
        if self.running.is_empty() {
            steps.push(RaceStep::Exhausted);
        }
        steps
    }

    /// Removes a failed attempt; returns its address if it was running.
    pub fn lost(&mut self, id: TryId) -> Option<A> {
        let at = self.running.iter().position(|t| t.id == id)?;
        Some(self.running.swap_remove(at).address)
    }

    /// Tries `address` again at the end of the round, because its answer is useful only if there is no
    /// better one. Only the first such endpoint is kept.
    pub fn put_off(&mut self, address: A) {
        self.put_off.get_or_insert(address);
    }

    /// Whether the endpoint that was put off is being tried, after all others.
    pub fn is_last_resort(&self) -> bool {
        self.last_resort
    }

    /// Ends the round; returns the attempts in progress.
    pub fn stop(&mut self) -> Vec<TryId> {
        self.waiting.clear();
        self.running.drain(..).map(|t| t.id).collect()
    }

    pub fn is_running(&self, id: TryId) -> bool {
        self.running.iter().any(|t| t.id == id)
    }

    pub fn running(&self) -> Vec<&str> {
        self.running.iter().map(|t| t.address.as_ref()).collect()
    }

    pub fn deadline_ms(&self) -> u64 {
        let timeouts = self
            .running
            .iter()
            .map(|t| t.started_ms.saturating_add(self.timeout_ms));
        let hedge =
            (!self.waiting.is_empty()).then_some(self.last_start_ms.saturating_add(self.hedge_ms));
        timeouts.chain(hedge).min().unwrap_or(0)
    }
}
