//! Lets requests for keys wait during a clean restart, instead of refusing them.
//!
//! | phase | begins | ends |
//! |---|---|---|
//! | quiesced | with the console's command | with the lease, or when the node stops |
//! | restarting | when a quiesced node stops inside its process | when the next generation serves, or the process ends |
//!
//! A hold only delays. A request that has waited for most of its timeout continues, and a node that does not serve then
//! refuses it as usual.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use ringmaster_shared::api::procedure::CleanRestartStatus;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, sleep, timeout_at},
};

/// How often a quiescing node polls the count of running requests.
const POLL_EVERY: Duration = Duration::from_millis(1);
/// How long running requests may keep all new ones waiting, however long their timeout is.
const FINISH_MAX: Duration = Duration::from_secs(2);
/// Bytes of held requests that continue at once: the least that admission control allows.
const RELEASED_BYTES: usize = 1 << 20;

pub struct Hold {
    phase: watch::Sender<Phase>,
    /// Spares requests the lock of `phase`.
    is_active: AtomicBool,
    running: AtomicUsize,
    /// Requests that still ran at the end of the latest quiescing.
    unfinished: AtomicUsize,
    /// The longest wait since then, which includes that for a turn.
    longest_ms: AtomicU64,
    wait_max: Duration,
}

/// An active hold has the time when it began.
#[derive(Clone)]
enum Phase {
    Unused,
    Quiesced(Instant),
    Restarting(Instant),
    Released {
        lasted: Duration,
        /// Held requests continue `width` at a time, or admission control would refuse their burst.
        turns: Arc<Semaphore>,
        width: usize,
    },
}

/// Counts a request as running until it is dropped.
pub struct Pass<'a> {
    hold: &'a Hold,
    turn: Option<OwnedSemaphorePermit>,
}

impl Pass<'_> {
    /// Lets further held requests continue.
    pub fn end_turn(&mut self) {
        self.turn = None;
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.hold.running.fetch_sub(1, SeqCst);
    }
}

impl Hold {
    pub fn new(request_timeout: Duration) -> Self {
        Self {
            phase: watch::Sender::new(Phase::Unused),
            is_active: AtomicBool::new(false),
            running: AtomicUsize::new(0),
            unfinished: AtomicUsize::new(0),
            longest_ms: AtomicU64::new(0),
            wait_max: request_timeout * 4 / 5,
        }
    }

    pub fn is_active(&self) -> bool {
        self.is_active.load(SeqCst)
    }

    /// `None` if the request has to [`wait`](Self::wait).
    pub fn try_pass(&self) -> Option<Pass<'_>> {
        // counted first, so that `finish_running` cannot miss it
        let pass = self.pass(None);
        (!self.is_active()).then_some(pass)
    }

    fn pass(&self, turn: Option<OwnedSemaphorePermit>) -> Pass<'_> {
        self.running.fetch_add(1, SeqCst);
        Pass { hold: self, turn }
    }

    /// Waits for the end of the hold, and for the turn of a request of so many bytes.
    pub async fn wait(&self, arrived: Instant, bytes: usize) -> Pass<'_> {
        let turn = async {
            self.ended().await;
            let Phase::Released { turns, width, .. } = self.phase.borrow().clone() else {
                return None;
            };
            let share = (width * bytes.min(RELEASED_BYTES) / RELEASED_BYTES).max(1);
            turns.acquire_many_owned(share as u32).await.ok()
        };
        let turn = timeout_at(arrived + self.wait_max, turn).await;
        self.longest_ms
            .fetch_max(arrived.elapsed().as_millis() as u64, SeqCst);
        self.pass(turn.ok().flatten())
    }

    /// Returns when no hold is active.
    pub async fn ended(&self) {
        let mut phases = self.phase.subscribe();
        drop(phases.wait_for(|_| !self.is_active()).await);
    }

    pub(crate) fn begin(&self) {
        self.longest_ms.store(0, SeqCst);
        self.enter(Phase::Quiesced);
    }

    /// Waits for the requests that began before the hold. Returns how many did not end in time.
    pub async fn finish_running(&self) -> usize {
        let until = Instant::now() + (self.wait_max / 2).min(FINISH_MAX);
        while self.running.load(SeqCst) > 0 && Instant::now() < until {
            sleep(POLL_EVERY).await;
        }
        let unfinished = self.running.load(SeqCst);
        self.unfinished.store(unfinished, SeqCst);
        unfinished
    }

    /// Extends the hold until the next generation serves.
    pub fn keep_for_restart(&self) {
        self.enter(Phase::Restarting);
    }

    fn enter(&self, next: fn(Instant) -> Phase) {
        self.phase.send_modify(|phase| {
            *phase = match *phase {
                Phase::Quiesced(since) | Phase::Restarting(since) => next(since),
                Phase::Unused | Phase::Released { .. } => next(Instant::now()),
            };
            self.is_active.store(true, SeqCst);
        });
    }

    /// Ends the hold, if there is one. Held requests take half of the `slots` that admission control has to spare.
    pub fn release(&self, slots: usize) {
        self.phase.send_modify(|phase| {
            if let Phase::Quiesced(since) | Phase::Restarting(since) = *phase {
                let width = (slots / 2).max(1);
                *phase = Phase::Released {
                    lasted: since.elapsed(),
                    turns: Arc::new(Semaphore::new(width)),
                    width,
                };
                self.is_active.store(false, SeqCst);
            }
        });
    }

    pub(crate) fn status(&self, replaces_process: Option<&str>) -> CleanRestartStatus {
        let (holds_requests, lasted) = match *self.phase.borrow() {
            Phase::Unused => (false, Duration::ZERO),
            Phase::Quiesced(since) | Phase::Restarting(since) => (true, since.elapsed()),
            Phase::Released { lasted, .. } => (false, lasted),
        };
        let waited = lasted.max(Duration::from_millis(self.longest_ms.load(SeqCst)));
        CleanRestartStatus {
            replaces_process: replaces_process.map(str::to_owned),
            holds_requests,
            unfinished_requests: self.unfinished.load(SeqCst),
            waited_ms: waited.min(self.wait_max).as_millis() as u64,
            overdue_ms: lasted.saturating_sub(self.wait_max).as_millis() as u64,
        }
    }

    /// Ends the hold of a restart when the node `serves_again`, which yields its spare admission slots.
    /// The caller drops this as soon as the node has a reason to stop.
    pub(crate) async fn release_after_restart<F: Future<Output = usize>>(
        &self,
        serves_again: impl Fn() -> F,
    ) -> std::convert::Infallible {
        let mut phases = self.phase.subscribe();
        loop {
            let phase = phases.borrow_and_update().clone();
            let is_over = async {
                match phase {
                    Phase::Restarting(_) => serves_again().await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                _ = phases.changed() => {}
                slots = is_over => self.release(slots),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn hold() -> Hold {
        Hold::new(Duration::from_secs(5))
    }

    #[tokio::test(start_paused = true)]
    async fn quiescing_waits_for_running_requests_but_not_forever() {
        let hold = hold();
        let running = hold.try_pass().expect("no hold");
        hold.begin();
        assert_eq!(hold.finish_running().await, 1);
        assert!(hold.try_pass().is_none());
        let ends = async {
            sleep(Duration::from_secs(1)).await;
            drop(running);
        };
        assert_eq!(tokio::join!(hold.finish_running(), ends).0, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_timeout_lets_no_stalled_request_delay_the_others() {
        let (hold, began) = (Hold::new(Duration::from_secs(60)), Instant::now());
        let _stalled = hold.try_pass();
        hold.begin();
        assert_eq!(hold.finish_running().await, 1);
        assert!(began.elapsed() < FINISH_MAX * 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_keeps_a_fifth_of_its_timeout_and_the_status_reports_the_excess() {
        let (hold, began) = (hold(), Instant::now());
        hold.begin();
        drop(hold.wait(began, 0).await);
        assert_eq!(began.elapsed(), Duration::from_secs(4));
        hold.keep_for_restart();
        sleep(Duration::from_secs(3)).await;
        hold.release(8);
        sleep(Duration::from_secs(3)).await;
        let status = hold.status(None);
        assert_eq!((status.waited_ms, status.overdue_ms), (4000, 3000));
        assert!(!status.holds_requests && hold.try_pass().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn held_requests_continue_in_turns_by_their_size() {
        for (bytes, at_once) in [(0, 4), (RELEASED_BYTES / 2, 2), (usize::MAX, 1)] {
            let hold = hold();
            hold.begin();
            let pass = |_| hold.wait(Instant::now(), bytes).now_or_never();
            assert!(pass(0).is_none());
            hold.release(8);
            let passes: Vec<_> = (0..10).filter_map(pass).collect();
            assert_eq!(passes.len(), at_once);
        }
    }
}
