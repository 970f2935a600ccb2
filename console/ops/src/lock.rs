//! A lock that one process in the cluster holds: acquire it, withdraw an attempt, release it, and list the holders.
//!
//! The key is written only while it is free, so one process holds the lock, through any nodes. Without a time to
//! live, the lock of a process that died stays, names its holder, and is released by deleting the key.
//! With one, it frees itself; see [`expiring`].

pub mod expiring;
mod key;
mod state;
mod waiter;

use std::{pin::pin, time::Duration};

use futures_util::TryStreamExt;
use ringmaster_client::{
    Claim, Client, Error as ClientError, Lock, Outcome,
    admin::{KeyAnswer, PATIENT_TIMEOUT, Retry},
};
use ringmaster_shared::error::ErrorCode;

pub(crate) use self::state::{State, is_lock_value};
pub use self::{key::LockKey, state::describe};
use self::{key::is_conflict, waiter::Waiter};
use crate::format::shell_word;

/// Between two attempts; doubles each time, and each pause is random.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// So many failures in a row are reported; a single one may be a busy node.
const FAILURES_BEFORE_NOTICE: u32 = 2;
/// How long to try to release the lock.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why the lock was not acquired.
pub enum Missed {
    /// With what kept the lock from this process.
    TimedOut(String),
    Failed(ClientError),
}

/// The result of one attempt in which the key could be read.
enum Attempt {
    /// With its renewals, if it expires.
    Won(Option<Lock>),
    /// Another process holds the lock, or has competed for it.
    Lost(State),
    /// The key is free, but the write or the first renewal failed.
    Failed(ClientError),
}

/// Whether the same request can get another answer.
fn is_retryable(error: &ClientError) -> bool {
    error.is(ErrorCode::PreconditionFailed)
        || error.is(ErrorCode::KeyNotFound)
        || error.outcome() != Outcome::NotStored
        || (error.may_try_next_node() && !error.is_unreachable())
        || error.is(ErrorCode::TooBusy)
}

/// `notice` gets the reasons for waiting. After an error, or if this future is dropped, call [`withdraw`].
///
/// For a lock with a time to live, it returns the [`Lock`] that renews it.
pub async fn acquire(
    key: &mut LockKey,
    wait: Option<Duration>,
    notice: fn(&str),
) -> Result<Option<Lock>, Missed> {
    let retry = Retry::new(wait.unwrap_or(Duration::MAX));
    let mut backoff = retry.pausing(PAUSE, PAUSE_MAX).begin();
    let mut waiter = Waiter::default();
    let mut reported = None;
    let mut failures = 0;
    loop {
        let mut held = None;
        let failure = match attempt(key).await {
            Ok(Attempt::Won(lock)) => return Ok(lock),
            Ok(Attempt::Lost(state)) => {
                held = state
                    .has_other_claim(key.ids())
                    .then(|| state.context.clone());
                if held.is_some() && reported.as_ref() != Some(&state) {
                    report_holder(key, &state, notice);
                    reported = Some(state);
                }
                None
            }
            Ok(Attempt::Failed(error)) | Err(error) if is_retryable(&error) => Some(error),
            // the cluster answered before
            Err(error) if reported.is_some() => Some(error),
            Ok(Attempt::Failed(error)) | Err(error) => return Err(Missed::Failed(error)),
        };
        failures = if failure.is_some() { failures + 1 } else { 0 };
        if let Some(error) = &failure
            && failures == FAILURES_BEFORE_NOTICE
        {
            notice(&format!("{error}; retrying"));
        }
        if backoff.is_exhausted() {
            let why = failure.map(|error| error.to_string());
            let why = why.unwrap_or_else(|| format!("{} is still locked", shell_word(key.name())));
            return Err(Missed::TimedOut(why));
        }
        match held {
            Some(version) => waiter.wait(key, &version, &mut backoff).await,
            None => backoff.pause().await,
        }
    }
}

async fn attempt(key: &mut LockKey) -> Result<Attempt, ClientError> {
    let mut state = key.read().await?;
    while state.is_free() {
        let Err(failure) = key.claim(&state).await else {
            return Ok(won(key).await);
        };
        // after a lost answer, this process may hold the lock
        let before = std::mem::replace(&mut state, key.read().await?);
        if state.is_free() && (!is_conflict(&failure) || state == before) {
            return Ok(Attempt::Failed(failure));
        }
    }
    if key.holds(&state) {
        return Ok(won(key).await);
    }
    // a sibling of this process would keep all others out
    while state.has_claim_of(key.ids()) {
        match key.leave(&state).await {
            Err(error) if !is_conflict(&error) => return Err(error),
            _ => state = key.read().await?,
        }
    }
    Ok(Attempt::Lost(state))
}

async fn won(key: &LockKey) -> Attempt {
    let started = key.start_renewals().await;
    started.map_or_else(Attempt::Failed, Attempt::Won)
}

fn report_holder(key: &LockKey, state: &State, notice: fn(&str)) {
    let (name, context) = (shell_word(key.name()), &state.context);
    match state.other(key.ids()) {
        Some(lock) => {
            notice(&format!(
                "waiting for {name}, held by {}: {}",
                describe(lock),
                lock.command
            ));
            if key.time_left().is_some() {
                return;
            }
            notice(&format!(
                "if that process and its command have ended, release the lock: ringmaster del {name} --if-match {context}"
            ));
            notice("this lock never expires; one that is taken with --ttl 30s frees itself");
        }
        None => notice(&format!(
            "waiting until {name} is deleted; its value is no lock"
        )),
    }
}

/// Returns when no attempt of this process has won or can still win, however long the cluster is unavailable.
/// `false`: the cluster refuses that for good, or is unavailable and the attempt expires anyway.
pub async fn withdraw(key: &mut LockKey, notice: fn(&str)) -> bool {
    let mut backoff = Retry::new(Duration::MAX).pausing(PAUSE, PAUSE_MAX).begin();
    let mut failures = 0;
    while key.is_involved() {
        let left = match key.read().await {
            Ok(state) => key.leave(&state).await,
            Err(error) => Err(error),
        };
        match left {
            Ok(true) => break,
            Ok(false) => {}
            Err(error) if is_retryable(&error) || error.is_temporary() => {
                failures += 1;
                if failures == FAILURES_BEFORE_NOTICE {
                    let name = shell_word(key.name());
                    let failure = format!("cannot cancel the attempt to lock {name}: {error}");
                    if key.expires() {
                        notice(&format!("{failure}; it expires by itself"));
                        return false;
                    }
                    notice(&format!("{failure}; retrying until the next signal"));
                }
                backoff.pause().await;
            }
            Err(error) => {
                notice(&error.to_string());
                return false;
            }
        }
    }
    true
}

/// `false`: the lock was lost before, or may remain.
pub async fn release(key: &mut LockKey, notice: fn(&str)) -> bool {
    let mut backoff = Retry::new(RELEASE_TIMEOUT).pausing(PAUSE, PAUSE).begin();
    let name = shell_word(key.name());
    let mut has_tried = false;
    let mut failures = 0;
    loop {
        let left = match key.read().await {
            Ok(state) if !has_tried && !state.has_claim_of(key.ids()) => {
                report_taken(&name, notice);
                return false;
            }
            Ok(state) => {
                has_tried = true;
                key.leave(&state).await
            }
            Err(error) => Err(error),
        };
        let error = match left {
            Ok(true) => return true,
            Ok(false) => continue,
            Err(error) => error,
        };
        if backoff.is_exhausted() {
            notice(&error.to_string());
            let condition = key
                .held_version()
                .map(|context| format!(" --if-match {context}"));
            let condition = condition.unwrap_or_default();
            notice(&format!(
                "the lock may remain; release it with: ringmaster del {name}{condition}"
            ));
            return false;
        }
        failures += 1;
        if failures == FAILURES_BEFORE_NOTICE {
            notice(&format!(
                "cannot release {name}: {error}; retrying for {} s",
                RELEASE_TIMEOUT.as_secs()
            ));
        }
        backoff.pause().await;
    }
}

fn report_taken(name: &str, notice: fn(&str)) {
    notice(&format!(
        "another client released {name} while the command ran; a second command may have run"
    ));
}

/// At most `limit` keys that are locked, with their holders. A lock may be released between the list of keys and its read.
pub async fn list(
    client: &Client,
    prefix: &str,
    cursor: Option<String>,
    limit: usize,
) -> Result<Vec<(String, Claim)>, ClientError> {
    let client = client.with_timeout(PATIENT_TIMEOUT);
    let mut reads = pin!(client.read_pages(client.pages(prefix, cursor)));
    let mut found = Vec::new();
    while found.len() < limit
        && let Some(answers) = reads.try_next().await?
    {
        for (key, answer) in answers {
            let read = match answer {
                KeyAnswer::Answered(read) => read.ok(),
                KeyAnswer::RequestFailed(error) | KeyAnswer::NotSent(error) => return Err(error),
            };
            let read = read.and_then(|read| serde_json::from_str(read.as_str()).ok());
            let lock = read.and_then(|read| State::of_read(read).other(&[]).cloned());
            found.extend(lock.map(|lock| (key, lock)));
        }
    }
    found.truncate(limit);
    Ok(found)
}
