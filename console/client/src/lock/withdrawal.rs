//! Withdraws the attempts of an acquisition that has failed or was dropped, so that they block no other process.

use tokio::runtime::Handle;

use super::{Lock, LockKey};
use crate::{Outcome, heartbeat::is_gone, retry::Retry};

pub(super) struct Acquisition {
    /// `None` once the lock is won.
    key: Option<LockKey>,
    retry: Retry,
}

impl Acquisition {
    pub fn new(key: LockKey, retry: &Retry) -> Self {
        Self {
            key: Some(key),
            retry: retry.clone(),
        }
    }

    pub fn key(&mut self) -> &mut LockKey {
        self.key.as_mut().expect("only `won` and `drop` take it")
    }

    /// From here, the lock releases its claim itself.
    pub fn won(mut self, lock: Lock) -> Lock {
        self.key = None;
        lock
    }
}

impl Drop for Acquisition {
    fn drop(&mut self) {
        if let Some(key) = self.key.take().filter(LockKey::is_involved)
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(withdraw(key, self.retry.clone()));
        }
    }
}

/// If it fails, the claim expires.
async fn withdraw(mut key: LockKey, retry: Retry) {
    let mut backoff = retry.begin();
    while key.is_involved() {
        let step = match key.read().await {
            Ok(state) => key.leave(&state).await,
            Err(error) => Err(error),
        };
        match step {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => {
                let may_pass = is_gone(&error)
                    || error.is_temporary()
                    || error.outcome() != Outcome::NotStored;
                if !may_pass || backoff.is_exhausted() {
                    return;
                }
                backoff.pause().await;
            }
        }
    }
}
