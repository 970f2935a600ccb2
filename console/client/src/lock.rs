//! Acquires a lock: a key that is written only while it is free. `ringmaster lock` uses the same [`LockKey`].
//!
//! The callers of one lock in one client take turns, and only the first asks the cluster.
//! An attempt whose caller has left is withdrawn in the background.

mod held;
mod key;
mod state;
mod waiter;
mod withdrawal;

use std::time::Duration;

use jiff::Timestamp;
use rand::Rng;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use self::withdrawal::Acquisition;
pub use self::{
    held::{Lock, Lost},
    key::{Attempt, LockKey},
    state::{State, is_lock_value},
};
use crate::{
    Client, Error, ErrorCode, Outcome, Result,
    retry::{Backoff, Retry},
};

/// Between two attempts; doubles each time, and each pause is random.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// After its callers have passed a lock on for this time, a client leaves it to other processes for [`YIELD`].
const RUN: Duration = Duration::from_secs(1);
const YIELD: Duration = Duration::from_millis(150);

/// Whether a wait without a limit continues after this error.
pub fn is_outage(error: &Error) -> bool {
    let is_lasting = error.is_bad_certificate() || error.is_wrong_node();
    (error.is_temporary() && !is_lasting)
        || error.outcome() != Outcome::NotStored
        || error.is(ErrorCode::ReadOnly)
}

/// The pauses of a process that waits for a lock for this time.
pub fn lock_backoff(patience: Duration) -> Backoff {
    Retry::new(patience).pausing(PAUSE, PAUSE_MAX).begin()
}

/// The value of a lock's key. [`Client::get`] reads it, and so does `ringmaster list --locks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Claim {
    /// The name that the holder has given itself, such as its address.
    pub holder: String,
    /// The holder's process.
    pub pid: u32,
    /// The holder's program.
    pub command: String,
    #[doc(hidden)]
    pub since: Timestamp,
    /// Distinguishes this holder from another one with the same name.
    #[doc(hidden)]
    pub id: String,
}

/// See [`crate::admin`].
#[doc(hidden)]
impl Claim {
    /// `command` is the name of a program. Its arguments may be secret.
    pub fn new(holder: String, command: String) -> Self {
        Self {
            holder,
            pid: std::process::id(),
            command,
            since: Timestamp::now(),
            id: Self::new_id(),
        }
    }

    pub fn new_id() -> String {
        format!("{:016x}", rand::rng().random::<u64>())
    }
}

impl Client {
    /// Waits until this program holds the lock `key`, under the name `holder`.
    ///
    /// The [`Lock`] renews itself. If the program dies, the lock frees itself after `ttl`; 30 seconds suit most programs.
    /// It excludes `ringmaster lock` of the same name, too.
    ///
    /// The callers of one lock in a client and its clones take turns, in order. A turn ends when its lock is released
    /// or lost.
    ///
    /// The wait has no time limit, and outlasts an outage: wrap it in `tokio::time::timeout` for a limit.
    /// It fails only with an error that cannot pass, such as a refused token.
    /// After an error or a timeout, a background task withdraws the attempt.
    /// If that fails too, or the runtime ends first, the attempt may block the lock for one `ttl`.
    pub async fn lock(&self, key: &str, holder: &str, ttl: Duration) -> Result<Lock> {
        let acquire = self.wait_for_lock(key, holder, ttl);
        let Some(callers) = self.callers_of(key) else {
            return acquire.await;
        };
        let turn = callers.join().await;
        // a waiter in another process learns of each release too late to win against the next caller here
        if turn.run_time() >= RUN {
            sleep(YIELD).await;
            turn.restart_run();
        }
        let lock = turn.keep_during(Box::pin(acquire)).await?;
        Ok(lock.keeping(turn))
    }

    /// Like [`Self::lock`], but returns `None` at once if the key has a holder or another value, or if an earlier caller
    /// of this client has its turn. In an outage, it fails as a write does.
    pub async fn try_lock(&self, key: &str, holder: &str, ttl: Duration) -> Result<Option<Lock>> {
        let acquire = self.lock_if_free(key, holder, ttl);
        let Some(callers) = self.callers_of(key) else {
            return acquire.await;
        };
        let Some(turn) = callers.try_join() else {
            return Ok(None);
        };
        let lock = turn.keep_during(Box::pin(acquire)).await?;
        Ok(lock.map(|lock| lock.keeping(turn)))
    }

    async fn wait_for_lock(&self, key: &str, holder: &str, ttl: Duration) -> Result<Lock> {
        let mut acquisition = Acquisition::new(self.lock_key(key, holder, ttl), &self.retry);
        let mut backoff = lock_backoff(Duration::MAX);
        loop {
            match self.lock_or_holder(acquisition.key()).await {
                Ok(Ok(lock)) => return Ok(acquisition.won(lock)),
                Ok(Err(held)) => {
                    let key = acquisition.key();
                    key.wait_for_release(&held, &mut backoff).await;
                }
                Err(error) if is_outage(&error) => backoff.pause().await,
                Err(error) => return Err(error),
            }
        }
    }

    async fn lock_if_free(&self, key: &str, holder: &str, ttl: Duration) -> Result<Option<Lock>> {
        let mut acquisition = Acquisition::new(self.lock_key(key, holder, ttl), &self.retry);
        let lock = self.lock_or_holder(acquisition.key()).await?.ok();
        Ok(lock.map(|lock| acquisition.won(lock)))
    }

    fn lock_key(&self, key: &str, holder: &str, ttl: Duration) -> LockKey {
        let program = std::env::args_os().next().unwrap_or_default();
        let claim = Claim::new(holder.to_owned(), program.to_string_lossy().into_owned());
        LockKey::new(self, key, claim).expiring(ttl, held::monotonic, self.retry.clone())
    }

    async fn lock_or_holder(&self, key: &mut LockKey) -> Result<Result<Lock, State>> {
        let (mut failures, mut races) = (self.retry.begin(), lock_backoff(Duration::MAX));
        loop {
            match key.attempt().await {
                Ok(Attempt::Won(Some(lock))) => return Ok(Ok(lock)),
                Ok(Attempt::Won(None)) => unreachable!("the lock has a TTL"),
                Ok(Attempt::Held(held)) => return Ok(Err(held)),
                // a lost race is no failure of the cluster
                Ok(Attempt::Contended) => races.pause().await,
                Err(error) => {
                    let may_pass = error.is_temporary() || error.outcome() != Outcome::NotStored;
                    if may_pass && !failures.is_exhausted() {
                        failures.pause().await;
                    } else if key.is_involved() {
                        return Err(error.after_repetitions());
                    } else {
                        return Err(error.without_effect());
                    }
                }
            }
        }
    }
}
