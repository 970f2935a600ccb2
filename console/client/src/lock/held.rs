//! A lock that is held: its renewals, and the moment at which it counts as lost.
//!
//! The cluster keeps the key for `ttl` after an acknowledged request was sent. All times count from that sending, on
//! this process's own clock. The holder computes them itself, so a starved renewal task cannot hide a loss.
//! A lock that was lost once stays lost.
//!
//! The ID in the key's claim identifies the holder. The context can change while the claim stays, for example when a
//! collected tombstone returns as its sibling. So a 412 is a loss only if a read then finds another value, or none.

use std::{
    fmt,
    sync::{Arc, LazyLock},
    time::Duration,
};

use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{Instant, sleep, timeout},
};

use crate::{
    Context, Error, Receipt, Result,
    heartbeat::{Heartbeat, is_gone},
    queue::Ticket,
};

/// The time since any fixed moment. It never goes back.
pub type Clock = fn() -> Duration;

pub(super) fn monotonic() -> Duration {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed()
}

/// A lock of this program; see [`Client::lock`](crate::Client::lock).
/// A background task renews it every sixth of its time to live.
///
/// Work under the lock must stop when it is [lost](Self::lost). A process that was paused may learn that too late, so
/// pass the [fencing token](Self::fence) to whatever the lock protects.
///
/// Dropping it releases the lock in the background.
#[derive(Debug)]
#[must_use = "the lock is released when it is dropped"]
pub struct Lock {
    heartbeat: Heartbeat,
    /// Of the claim when the lock was acquired; `None` after the release.
    context: Option<Context>,
    fence: u64,
    state: watch::Sender<State>,
    task: AbortHandle,
    /// Its place among the client's callers of this lock, and the task that ends it at a loss.
    turn: Option<(Arc<Ticket>, AbortHandle)>,
}

/// Why a [`Lock`] is lost.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Lost {
    /// Another client has deleted or replaced the key. The next holder may be at work already.
    Taken,
    /// No renewal was acknowledged for two thirds of the time to live. [`Lock::time_left`] remains to stop.
    ///
    /// It has the error of the last renewal, unless that one got no response or was never sent.
    NotRenewed(Option<Error>),
}

#[derive(Debug)]
struct State {
    clock: Clock,
    ttl: Duration,
    /// When the last acknowledged request was sent.
    sent: Duration,
    /// Of the last renewal.
    error: Option<Error>,
}

impl State {
    fn until(&self, part_of_ttl: Duration) -> Duration {
        (self.sent + part_of_ttl).saturating_sub((self.clock)())
    }

    fn until_lost(&self) -> Duration {
        self.until(Lock::lost_after(self.ttl))
    }

    fn lost(&self) -> Option<Lost> {
        if self.error.as_ref().is_some_and(is_gone) {
            return Some(Lost::Taken);
        }
        let is_late = self.until_lost().is_zero();
        is_late.then(|| Lost::NotRenewed(self.error.clone()))
    }

    /// Ignores a response that comes after the loss: a 404 may then be the expiry itself.
    fn record(&mut self, sent: Result<Duration>) {
        if self.lost().is_none() {
            match sent {
                Ok(sent) => (self.sent, self.error) = (sent, None),
                Err(error) => self.error = Some(error),
            }
        }
    }
}

impl Lock {
    /// The fencing token: greater than that of each earlier holder of the key.
    ///
    /// The protected resource remembers the greatest token that it has seen, and refuses requests with a smaller one.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// Waits until the lock is lost. Use it in `tokio::select!` beside the work.
    pub async fn lost(&self) -> Lost {
        let lost = until_lost(self.state.clone()).await;
        self.end_turn();
        lost
    }

    /// Whether the lock is still held, without a request.
    pub fn check(&self) -> Result<(), Lost> {
        let lost = self.state.borrow().lost();
        lost.inspect(|_| self.end_turn()).map_or(Ok(()), Err)
    }

    /// The task would end it too, but a caller that knows of the loss must not find it running.
    fn end_turn(&self) {
        if let Some((turn, _)) = &self.turn {
            turn.leave();
        }
    }

    /// The next caller in this client waits until the lock is released or lost.
    pub(super) fn keeping(mut self, turn: Ticket) -> Self {
        let (turn, lost) = (Arc::new(turn), until_lost(self.state.clone()));
        let kept = turn.clone();
        kept.keep();
        let task = tokio::spawn(async move {
            lost.await;
            kept.leave();
        });
        self.turn = Some((turn, task.abort_handle()));
        self
    }

    /// The lock does not expire within this time. Zero once it was [taken](Lost::Taken).
    ///
    /// It is counted on the monotonic clock, which stands still while the machine is suspended.
    pub fn time_left(&self) -> Duration {
        let state = self.state.borrow();
        match state.lost() {
            Some(Lost::Taken) => Duration::ZERO,
            _ => state.until(state.ttl),
        }
    }

    /// Frees the lock for the next holder. `false`: it had expired or was taken before.
    ///
    /// After an error, the lock frees itself within its time to live.
    pub async fn release(mut self) -> Result<bool> {
        self.task.abort();
        match self.context.take() {
            Some(context) => self.heartbeat.delete(&context).await,
            None => Ok(false),
        }
    }

    /// Of the claim that was written at `sent`. After a slow response, a renewal restores the time for the work.
    pub(super) async fn of_write(
        heartbeat: Heartbeat,
        receipt: Receipt,
        sent: Duration,
        clock: Clock,
    ) -> Result<Self> {
        let is_fresh = clock().saturating_sub(sent) < heartbeat.ttl / 3;
        match receipt.fence.filter(|_| is_fresh) {
            Some(fence) => Ok(Self::start(heartbeat, receipt.context, fence, sent, clock)),
            None => Self::adopt(heartbeat, receipt.context, clock).await,
        }
    }

    /// Of a claim that is stored. A renewal yields its fencing token, and the moment from which its time counts.
    pub(super) async fn adopt(
        heartbeat: Heartbeat,
        context: Context,
        clock: Clock,
    ) -> Result<Self> {
        let (sent, renewed) = heartbeat.renew(&context, clock).await?;
        Ok(Self::start(heartbeat, context, renewed.fence, sent, clock))
    }

    fn start(
        heartbeat: Heartbeat,
        context: Context,
        fence: u64,
        sent: Duration,
        clock: Clock,
    ) -> Self {
        let state = watch::Sender::new(State {
            clock,
            ttl: heartbeat.ttl,
            sent,
            error: None,
        });
        let renewing = keep_renewing(heartbeat.clone(), context.clone(), state.clone());
        Self {
            heartbeat,
            context: Some(context),
            fence,
            state,
            task: tokio::spawn(renewing).abort_handle(),
            turn: None,
        }
    }
}

/// See [`crate::admin`].
#[doc(hidden)]
impl Lock {
    /// The time without a renewal after which a lock is lost.
    pub fn lost_after(ttl: Duration) -> Duration {
        ttl * 2 / 3
    }

    /// When the last acknowledged request was sent, on the lock's clock.
    pub fn last_sent(&self) -> Duration {
        self.state.borrow().sent
    }

    /// Waits until [`Self::last_sent`] differs from `known`.
    pub async fn renewed_since(&self, known: Duration) {
        let mut changes = self.state.subscribe();
        // this lock is a sender itself
        let _ = changes.wait_for(|state| state.sent != known).await;
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.task.abort();
        if let Some(context) = self.context.take() {
            self.heartbeat.delete_in_background(context);
        }
        self.end_turn();
        if let Some((_, task)) = &self.turn {
            task.abort();
        }
    }
}

async fn until_lost(state: watch::Sender<State>) -> Lost {
    let mut changes = state.subscribe();
    loop {
        if let Some(lost) = state.borrow().lost() {
            return lost;
        }
        let left = state.borrow().until_lost();
        let _ = timeout(left, changes.changed()).await;
    }
}

/// Every error but the loss of the claim may pass, even a refused token: the timer decides.
async fn keep_renewing(heartbeat: Heartbeat, mut context: Context, state: watch::Sender<State>) {
    let clock = state.borrow().clock;
    let mut backoff = heartbeat.backoff();
    loop {
        if state.borrow().error.is_some() {
            backoff.pause().await;
        } else {
            backoff = heartbeat.backoff();
            let pause = state.borrow().until(heartbeat.ttl / 6);
            sleep(pause).await;
        }
        if state.borrow().lost().is_some() {
            return;
        }
        let sent = match heartbeat.renew(&context, clock).await {
            Ok((sent, _)) => Ok(sent),
            Err(error) => match heartbeat.find_claim_after(error).await {
                Ok(current) => {
                    context = current;
                    backoff.pause().await;
                    continue;
                }
                Err(error) => Err(error),
            },
        };
        state.send_modify(|state| state.record(sent));
    }
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Taken => f.write_str("another client has deleted or replaced the lock"),
            Self::NotRenewed(None) => f.write_str("the lock was not renewed in time"),
            Self::NotRenewed(Some(error)) => write!(f, "the lock was not renewed in time: {error}"),
        }
    }
}

impl std::error::Error for Lost {}

#[cfg(test)]
mod tests {
    use super::*;

    fn gone() -> Error {
        let body = br#"{"error": "no", "code": "KEY_NOT_FOUND", "request_id": "r"}"#;
        Error::of_response("a:1", 404, body)
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_counts_from_the_sending_and_a_loss_is_final() {
        let seconds = Duration::from_secs;
        thread_local!(static ORIGIN: Instant = Instant::now());
        let clock = || ORIGIN.with(Instant::elapsed);
        let fresh = || State {
            clock,
            ttl: seconds(30),
            sent: clock(),
            error: None,
        };
        let mut state = fresh();
        sleep(seconds(15)).await;
        state.record(Ok(seconds(5)));
        assert_eq!((state.until_lost(), state.lost()), (seconds(10), None));
        sleep(seconds(10)).await;
        for late in [Ok(seconds(24)), Err(gone())] {
            state.record(late);
            assert_eq!(state.lost(), Some(Lost::NotRenewed(None)));
        }
        assert_eq!(state.until(state.ttl), seconds(10));

        let mut state = fresh();
        state.record(Err(gone()));
        state.record(Ok(clock()));
        assert_eq!(state.lost(), Some(Lost::Taken));
    }
}
