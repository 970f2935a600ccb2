//! Acquires a lock: a key that is written only while it is free. `ringmaster lock` uses the same [`LockKey`].
//!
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

use self::withdrawal::Acquisition;
pub use self::{
    held::{Lock, Lost},
    key::{Attempt, LockKey},
    state::{State, is_lock_value},
};
use crate::{
    Client, Outcome, Result,
    retry::{Backoff, Retry},
};

/// Between two attempts; doubles each time, and each pause is random.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The pauses of a process that waits for a lock for this time.
pub fn lock_backoff(patience: Duration) -> Backoff {
    Retry::new(patience).pausing(PAUSE, PAUSE_MAX).begin()
}

/// A claim has only the start of a longer command.
const COMMAND_CHARS_MAX: usize = 500;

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
    pub fn new(holder: String, mut command: String) -> Self {
        // a node that scans its table finds only small locks
        if let Some((end, _)) = command.char_indices().nth(COMMAND_CHARS_MAX) {
            command.replace_range(end.., "…");
        }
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
    /// The wait has no time limit: wrap it in `tokio::time::timeout` for one.
    /// It fails if no node has served it for [`retry_for`](crate::ClientBuilder::retry_for).
    /// After an error or a timeout, a background task withdraws the attempt.
    /// If that fails too, or the runtime ends first, the attempt may block the lock for one `ttl`.
    pub async fn lock(&self, key: &str, holder: &str, ttl: Duration) -> Result<Lock> {
        let mut acquisition = Acquisition::new(self.lock_key(key, holder, ttl), &self.retry);
        let mut backoff = lock_backoff(Duration::MAX);
        loop {
            match self.lock_or_holder(acquisition.key()).await? {
                Ok(lock) => return Ok(acquisition.won(lock)),
                Err(held) => {
                    let key = acquisition.key();
                    key.wait_for_release(&held, &mut backoff).await;
                }
            }
        }
    }

    /// Like [`Self::lock`], but returns `None` at once if the key has a holder or another value.
    pub async fn try_lock(&self, key: &str, holder: &str, ttl: Duration) -> Result<Option<Lock>> {
        let mut acquisition = Acquisition::new(self.lock_key(key, holder, ttl), &self.retry);
        let lock = self.lock_or_holder(acquisition.key()).await?.ok();
        Ok(lock.map(|lock| acquisition.won(lock)))
    }

    fn lock_key(&self, key: &str, holder: &str, ttl: Duration) -> LockKey {
        // the arguments of the program are left out, because they may be secret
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
