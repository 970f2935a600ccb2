//! Acquires a lock: a key that expires, written only while it has no value.
//!
//! The value has a random ID. So after a write with an unknown outcome, a read shows whether this attempt has won.
//! An attempt that takes effect after its caller has left blocks the lock for one time to live.

mod held;

use std::time::Duration;

use jiff::Timestamp;
use rand::Rng;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

pub use self::held::{Lock, Lost};
use crate::{
    Client, Outcome, Result,
    expiry::time_left,
    heartbeat::{Heartbeat, is_gone},
    keys::found,
    node::Waited,
    value::Versions,
};

/// Of one blocking read. A frozen node delays a waiter by no more.
const WAIT: Duration = Duration::from_secs(5);
/// Between two reads where no node serves a blocking one.
const POLL: Duration = Duration::from_secs(1);
/// A value that is due may stay while the clocks of the nodes differ.
const WAIT_MIN: Duration = Duration::from_millis(50);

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

enum Attempt {
    Won(Lock),
    Held(Versions),
}

impl Client {
    /// Waits until this program holds the lock `key`, under the name `holder`.
    ///
    /// The [`Lock`] renews itself. If the program dies, the lock frees itself after `ttl`; 30 seconds suit most programs.
    /// It excludes `ringmaster lock` of the same name, too.
    ///
    /// The wait has no time limit: wrap it in `tokio::time::timeout` for one.
    /// It fails if no node has served it for [`retry_for`](crate::ClientBuilder::retry_for).
    /// After an error or a timeout, an attempt may block the lock for one `ttl`.
    pub async fn lock(&self, key: &str, holder: &str, ttl: Duration) -> Result<Lock> {
        let (heartbeat, mut claim) = (Heartbeat::new(self, key, ttl), claim_of(holder));
        loop {
            match attempt(&heartbeat, &mut claim).await? {
                Attempt::Won(lock) => return Ok(lock),
                Attempt::Held(held) => self.wait_for_release(key, &held).await,
            }
        }
    }

    /// Like [`Self::lock`], but returns `None` at once if the key has a value.
    pub async fn try_lock(&self, key: &str, holder: &str, ttl: Duration) -> Result<Option<Lock>> {
        let heartbeat = Heartbeat::new(self, key, ttl);
        Ok(match attempt(&heartbeat, &mut claim_of(holder)).await? {
            Attempt::Won(lock) => Some(lock),
            Attempt::Held(_) => None,
        })
    }

    /// Returns when the key may have changed. The sweep may be late, but a read expires a value that is due.
    async fn wait_for_release(&self, key: &str, held: &Versions) {
        let change = async {
            let waited = self.wait_once(key, Some(&held.context), WAIT).await;
            if !matches!(waited, Ok(Waited::Changed(_))) {
                sleep(POLL).await;
            }
        };
        let left = held.ttl.map_or(WAIT, time_left);
        let _ = timeout(left.clamp(WAIT_MIN, WAIT), change).await;
    }
}

/// The arguments of the program are left out, because they may be secret.
fn claim_of(holder: &str) -> Claim {
    let program = std::env::args_os().next().unwrap_or_default();
    Claim::new(holder.to_owned(), program.to_string_lossy().into_owned())
}

async fn attempt(heartbeat: &Heartbeat, claim: &mut Claim) -> Result<Attempt> {
    let Heartbeat { client, key, .. } = heartbeat;
    let mut backoff = client.retry.begin();
    loop {
        let is_own = |read: &Versions| {
            serde_json::from_str(read.value.as_str()).is_ok_and(|found: Claim| found.id == claim.id)
        };
        let won = match found(client.read(|node| node.get(key)).await)? {
            None => {
                claim.since = Timestamp::now();
                Lock::create(heartbeat.clone(), claim).await
            }
            Some(read) if is_own(&read) => {
                Lock::adopt(heartbeat.clone(), read.context.into(), held::monotonic).await
            }
            Some(read) => return Ok(Attempt::Held(read)),
        };
        let error = match won {
            Ok(lock) => return Ok(Attempt::Won(lock)),
            // a lost race is no failure of the cluster
            Err(error) if is_gone(&error) => continue,
            Err(error) => error,
        };
        let may_pass = error.is_temporary() || error.outcome() != Outcome::NotStored;
        if !may_pass || backoff.is_exhausted() {
            return Err(error);
        }
        backoff.pause().await;
    }
}
