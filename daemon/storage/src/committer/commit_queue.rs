//! The queue of the committer, in which small writes overtake large ones.
//!
//! A batch takes about [`LARGE_PER_SYNC_BYTES_MAX`] of large merges, and the others wait. So a small
//! write waits for a sync or two of bounded size, however many large ones are queued. Only merges
//! overtake merges, whose order does not matter; all other requests keep their place.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread,
    time::{Duration, Instant},
};

use ringd_base::{failpoints::broken, large::LARGE_BYTES};
use tokio::sync::mpsc;

use super::request::{Request, Ticket};

/// Approximate maximum size of the large merges in a batch, bytes; one always fits.
const LARGE_PER_SYNC_BYTES_MAX: usize = 1024 * 1024;

impl Ticket {
    fn is_merge(&self) -> bool {
        matches!(self.request, Request::Merge { .. })
    }

    fn is_large_merge(&self) -> bool {
        self.is_merge() && self.bytes > LARGE_BYTES
    }

    /// Its size if it is a large merge, else 0.
    pub fn large_bytes(&self) -> usize {
        if self.is_large_merge() { self.bytes } else { 0 }
    }
}

/// All handles of the store were dropped.
pub(crate) struct Abandoned;

pub(crate) struct CommitQueue {
    queue: mpsc::Receiver<Ticket>,
    /// Overtaken large merges, in order, and perhaps one request of another kind behind them, which
    /// nothing overtakes. They keep their share of the queue's bytes, which bounds them.
    overtaken: VecDeque<Ticket>,
    /// `overtaking` in `RINGD_BREAK` (debug builds): strict order of arrival.
    in_order: bool,
    /// Of the committer's thread, from its first wait on.
    waker: Option<Waker>,
}

impl CommitQueue {
    pub fn new(queue: mpsc::Receiver<Ticket>) -> Self {
        Self {
            queue,
            overtaken: VecDeque::new(),
            in_order: broken("overtaking"),
            waker: None,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.overtaken.is_empty()
    }

    /// Number of requests that arrived since the last batch was taken.
    pub fn newcomers(&self) -> usize {
        self.queue.len()
    }

    /// The first request of a batch; waits for one `until` then.
    pub fn first(&mut self, until: Instant) -> Result<Option<Ticket>, Abandoned> {
        match self.overtaken.pop_front() {
            Some(ticket) => Ok(Some(ticket)),
            None => self.receive(until),
        }
    }

    /// The next request for a batch that has `large` bytes of large merges.
    pub fn next(&mut self, large: usize) -> Option<Ticket> {
        if self.in_order {
            return self.queue.try_recv().ok();
        }
        if self.overtaken.front().is_some_and(|t| fits(t, large)) {
            return self.overtaken.pop_front();
        }
        while self.overtaken.back().is_none_or(Ticket::is_merge) {
            let ticket = self.queue.try_recv().ok()?;
            if let Some(ticket) = self.admit(ticket, large) {
                return Some(ticket);
            }
        }
        None
    }

    /// [`Self::next`] that waits up to `time`, but not while overtaken requests are queued.
    pub fn next_within(&mut self, large: usize, time: Duration) -> Option<Ticket> {
        if !self.overtaken.is_empty() {
            return None;
        }
        let ticket = self.receive(Instant::now() + time).ok()??;
        self.admit(ticket, large)
    }

    fn receive(&mut self, until: Instant) -> Result<Option<Ticket>, Abandoned> {
        let new = || Waker::from(Arc::new(Unpark(thread::current())));
        let mut context = Context::from_waker(self.waker.get_or_insert_with(new));
        loop {
            if let Poll::Ready(ticket) = self.queue.poll_recv(&mut context) {
                return ticket.map(Some).ok_or(Abandoned);
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(None);
            }
            thread::park_timeout(left);
        }
    }

    /// Adds a new request to the batch, or queues it behind the overtaken ones.
    fn admit(&mut self, ticket: Ticket, large: usize) -> Option<Ticket> {
        let small_merge = ticket.is_merge() && !ticket.is_large_merge();
        let overtakes = self.in_order || self.overtaken.is_empty() || small_merge;
        if overtakes && (self.in_order || fits(&ticket, large)) {
            return Some(ticket);
        }
        self.overtaken.push_back(ticket);
        None
    }

    /// Closes the queue and returns the waiting requests.
    pub fn close(&mut self) -> Vec<Ticket> {
        self.queue.close();
        let mut rest: Vec<Ticket> = self.overtaken.drain(..).collect();
        while let Ok(ticket) = self.queue.try_recv() {
            rest.push(ticket);
        }
        rest
    }
}

fn fits(ticket: &Ticket, large: usize) -> bool {
    !ticket.is_large_merge() || large < LARGE_PER_SYNC_BYTES_MAX
}

/// Wakes the committer when something is queued.
struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
