//! A lock that one process in the cluster holds: acquire it, withdraw an attempt, and release it.
//!
//! The key is written only while it is free, so one process holds the lock, through any nodes. Without a time to
//! live, the lock of a process that died stays, names its holder, and is released by deleting the key.
//! With one, it frees itself; see [`expiring`].
//!
//! The client's [`LockKey`] sends the requests. This file decides how long to try, and what the operator reads.

pub mod expiring;
mod wait;

use std::{path::Path, time::Duration};

use jiff::Timestamp;
use ringmaster_client::{
    Claim, Client, Error as ClientError, Lock, Outcome,
    admin::{Attempt, LockKey, LockState, Node, PATIENT_TIMEOUT, Retry, is_outage, lock_backoff},
};
use ringmaster_ops::{
    collect::connect::operator,
    format::{age, between, shell_word},
};
use ringmaster_shared::error::ErrorCode;
use tokio::time::timeout;

use self::expiring::Expiring;

pub use self::wait::Wait;

/// Between two attempts to release the lock.
const RELEASE_PAUSE: Duration = Duration::from_millis(100);
/// So many failures in a row are reported; a single one may be a busy node.
const FAILURES_BEFORE_NOTICE: u32 = 2;
/// Each write follows a read, which shows as well as a health check that its node responds.
const CHECK_AFTER: Duration = Duration::from_millis(20);
/// How long to try to release the lock.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why the lock was not acquired.
pub enum Missed {
    /// The timeout has ended, and the latest attempt has met another process.
    Held(String),
    /// The timeout has ended, and the cluster has not decided the latest attempt.
    Unavailable(String),
    Failed(ClientError),
}

/// `user@host for 5m 02s, process 7`.
pub fn describe(claim: &Claim) -> String {
    let held = age(between(claim.since, Timestamp::now()));
    format!("{} for {held}, process {}", claim.holder, claim.pid)
}

/// The lock `name`, for the operator's `program`. The claim has only its file name, as the clients' claims do.
pub async fn key(
    client: &Client,
    name: &str,
    program: &Path,
    expiring: Option<Expiring>,
    wait: Wait,
) -> LockKey {
    let client = client.asking_again();
    // the lock has to be released even if the named nodes are down by then
    let members = wait.limit(client.read(Node::members)).await;
    let members = members.and_then(Result::ok);
    let client = members.map_or_else(|| client.clone(), |members| client.with_members(members));
    let client = client
        .with_timeout(PATIENT_TIMEOUT)
        .checking_after(CHECK_AFTER);
    let command = shell_word(&program.file_name().unwrap_or_default().to_string_lossy());
    let key = LockKey::new(&client, name, Claim::new(operator(), command));
    match expiring {
        Some(Expiring { ttl, clock }) => key.expiring(ttl, clock, Retry::new(RELEASE_TIMEOUT)),
        None => key,
    }
}

fn is_contention(error: &ClientError) -> bool {
    error.is(ErrorCode::PreconditionFailed) || error.is(ErrorCode::KeyNotFound)
}

/// Whether the same request can get another answer.
fn is_retryable(error: &ClientError) -> bool {
    is_contention(error)
        || error.outcome() != Outcome::NotStored
        || (error.may_try_next_node() && !error.is_unreachable())
        || error.is(ErrorCode::TooBusy)
}

/// `notice` gets the reasons for waiting. After an error, or if this future is dropped, call [`withdraw`].
///
/// For a lock with a time to live, it returns the [`Lock`] that renews it.
pub async fn acquire(
    key: &mut LockKey,
    wait: Wait,
    notice: fn(&str),
) -> Result<Option<Lock>, Missed> {
    let mut backoff = lock_backoff(wait.left());
    let mut reported = None;
    let mut failures = 0;
    loop {
        let mut held = None;
        let Some(attempt) = wait.limit(key.attempt()).await else {
            let why = "the cluster has not responded within the timeout";
            return Err(Missed::Unavailable(why.to_owned()));
        };
        let failure = match attempt {
            Ok(Attempt::Won(lock)) => return Ok(lock),
            Ok(Attempt::Held(state)) => {
                if reported.as_ref() != Some(&state) {
                    report_holder(key, &state, notice);
                    reported = Some(state.clone());
                }
                held = Some(state);
                None
            }
            Ok(Attempt::Contended) => None,
            // after a report, the cluster has responded before
            Err(error) if is_retryable(&error) || reported.is_some() => Some(error),
            // at the timeout, this error is the result, with its own exit code
            Err(error) if is_outage(&error) && !backoff.is_exhausted() => Some(error),
            Err(error) => return Err(Missed::Failed(error)),
        };
        failures = if failure.is_some() { failures + 1 } else { 0 };
        if let Some(error) = &failure
            && failures == FAILURES_BEFORE_NOTICE
        {
            notice(&format!("{error}; retrying"));
        }
        if backoff.is_exhausted() {
            return Err(match failure.filter(|error| !is_contention(error)) {
                Some(error) => Missed::Unavailable(error.to_string()),
                None => Missed::Held(format!("{} is still locked", shell_word(key.name()))),
            });
        }
        match held {
            Some(held) => key.wait_for_release(&held, &mut backoff).await,
            None => backoff.pause().await,
        }
    }
}

fn report_holder(key: &LockKey, state: &LockState, notice: fn(&str)) {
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
            "waiting until {name} is deleted; its value is not a lock"
        )),
    }
}

/// Returns when no attempt of this process has won or can still win, however long the cluster is unavailable.
/// `false`: the cluster refuses that for good, or is unavailable and the attempt expires anyway.
pub async fn withdraw(key: &mut LockKey, notice: fn(&str)) -> bool {
    if !key.expires() {
        return cancel_attempts(key, notice).await;
    }
    let cancelled = timeout(expiring::CLEANUP_TIME, cancel_attempts(key, notice)).await;
    cancelled.unwrap_or_else(|_| {
        let name = shell_word(key.name());
        notice(&format!(
            "cannot cancel the attempt to lock {name}: no response; it expires with its TTL"
        ));
        false
    })
}

async fn cancel_attempts(key: &mut LockKey, notice: fn(&str)) -> bool {
    let mut backoff = lock_backoff(Duration::MAX);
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
                        notice(&format!("{failure}; it expires with its TTL"));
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
    let mut backoff = Retry::new(RELEASE_TIMEOUT)
        .pausing(RELEASE_PAUSE, RELEASE_PAUSE)
        .begin();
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

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use fake_node::{FakeNode, ok, refused};

    use super::*;
    use crate::fixture::{self, id, merge};

    #[tokio::test]
    async fn a_lock_fails_over_to_a_member_but_not_to_a_foreign_node_at_its_address() {
        for (cluster, is_used) in [(fixture::CLUSTER, true), (merge::OTHER, false)] {
            let (mut status, _) = merge::losing("node-3");
            status.cluster.cluster_id = cluster.to_owned();
            let requests = Arc::new(Mutex::new(Vec::new()));
            let received = requests.clone();
            let third = FakeNode::start(move |request, _| {
                if request == "GET /api/v1/status" {
                    return ok(&status);
                }
                received.lock().expect("no panic").push(request.to_owned());
                refused(ErrorCode::NotServing, "not now")
            })
            .await;
            let mut members = fixture::cluster(3).members.expect("members").value;
            members
                .cluster_members
                .retain(|name, _| *name == id("node-3"));
            for member in members.cluster_members.values_mut() {
                member.address.clone_from(&third.address);
            }
            let first = FakeNode::start(move |request, _| match request {
                "GET /gossip/members" => ok(&members),
                _ => refused(ErrorCode::NotServing, "not now"),
            })
            .await;
            let client = fixture::client(std::slice::from_ref(&first.address));
            let wait = Wait::begin(Some(Duration::ZERO));
            let mut key = key(&client, "nightly", "true".as_ref(), None, wait).await;
            assert!(acquire(&mut key, wait, |_| {}).await.is_err());
            let requests = requests.lock().expect("no panic");
            assert_eq!(!requests.is_empty(), is_used, "{requests:?}");
        }
    }
}
