//! Reads and writes the key of a lock for one process, and remembers what that process may have left there.
//!
//! The claim has a random ID. So after a write with an unknown outcome, a read shows whether this attempt has won.
//!
//! An attempt names the version of the free key in `If-Match`, so a delayed attempt fails once the key has changed.
//! Only the version of a never-written key returns, when its tombstone is collected. A late claim with a TTL then
//! expires. For a lock without one, such a key gets an empty [`Release`] first. A delete would not do: without
//! elections it could hide a concurrent holder from clients that do not look at siblings.

use std::{ops::ControlFlow, time::Duration};

use jiff::Timestamp;
use ringmaster_shared::{api::health::StatusResponse, context, id::ClusterId};
use serde::Serialize;
use tokio::time::timeout;

use super::{
    Claim, Lock,
    held::Clock,
    state::{Leave, Release, State},
    waiter::Waiter,
};
use crate::{
    Client, Consistency, Error, ErrorCode, Outcome, Receipt, Result,
    expiry::time_left,
    heartbeat::{Heartbeat, is_gone},
    node::{Condition, Mutation, Node},
    retry::{Backoff, Retry},
    value::{Absent, Versions, Written, blank_context, to_json},
};

/// A value that is due may stay while the clocks of the nodes differ.
const WAIT_MIN: Duration = Duration::from_millis(50);

/// The result of [`LockKey::attempt`].
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "never stored")]
pub enum Attempt {
    /// With its renewals, if it expires.
    Won(Option<Lock>),
    /// Another process holds the lock.
    Held(State),
    /// Another write of the key came between. The lock may be free.
    Contended,
}

/// One process's access to a lock. Its methods repeat no failed request; the caller decides how long to try.
#[derive(Debug)]
pub struct LockKey {
    client: Client,
    name: String,
    lock: Claim,
    /// For a lock with a TTL.
    renewals: Option<(Heartbeat, Clock)>,
    waiter: Waiter,
    /// Of the value that the last read returned.
    time_left: Option<Duration>,
    /// All IDs that `lock` has had.
    ids: Vec<String>,
    /// The version on which an attempt of this process can still win.
    open: Option<String>,
    /// The key may have a claim of this process.
    may_claim: bool,
    /// The key may have a [`Release`] of this process, and no holder that will delete it.
    may_litter: bool,
    /// The latest version that had no claim but that of this process.
    held: Option<String>,
    /// The context that covers no version, once it was needed.
    blank: Option<String>,
}

/// Whether another write of the key came first, or at the same moment.
fn is_conflict(error: &Error) -> bool {
    error.is(ErrorCode::PreconditionFailed) || error.outcome() == Outcome::Stored
}

fn stored_nothing(written: &Result<Receipt>) -> bool {
    matches!(written, Err(error) if error.outcome() == Outcome::NotStored)
}

impl LockKey {
    /// The lock never expires, unless it is made [`Self::expiring`].
    pub fn new(client: &Client, name: &str, lock: Claim) -> Self {
        let client = client.with_consistency(Consistency::Quorum);
        Self {
            client: client.with_retry(Retry::new(Duration::ZERO)),
            name: name.to_owned(),
            ids: vec![lock.id.clone()],
            lock,
            renewals: None,
            waiter: Waiter::default(),
            time_left: None,
            open: None,
            may_claim: false,
            may_litter: false,
            held: None,
            blank: None,
        }
    }

    /// The [`Lock`] counts its `ttl` on `clock`, and repeats its release as `release` says.
    #[must_use]
    pub fn expiring(mut self, ttl: Duration, clock: Clock, release: Retry) -> Self {
        let heartbeat = Heartbeat::new(&self.client.with_retry(release), &self.name, ttl);
        self.renewals = Some((heartbeat, clock));
        self
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn ids(&self) -> &[String] {
        &self.ids
    }

    pub fn expires(&self) -> bool {
        self.renewals.is_some()
    }

    pub fn time_left(&self) -> Option<Duration> {
        self.time_left
    }

    pub fn held_version(&self) -> Option<&str> {
        self.held.as_deref()
    }

    /// Whether this process may have left something in the key, or an attempt can still win.
    pub fn is_involved(&self) -> bool {
        self.may_claim || self.may_litter || self.open.is_some()
    }

    /// Takes the lock if it is free. After an error, or if this future is dropped, [`Self::leave`] cancels the attempt.
    pub async fn attempt(&mut self) -> Result<Attempt> {
        match self.compete().await {
            Err(error) if is_gone(&error) => Ok(Attempt::Contended),
            result => result,
        }
    }

    async fn compete(&mut self) -> Result<Attempt> {
        let mut state = self.read().await?;
        while state.is_free() {
            let failure = match self.claim(&state).await {
                Ok(lock) => return Ok(Attempt::Won(lock)),
                Err(failure) => failure,
            };
            // after a lost response, this process may hold the lock
            let before = std::mem::replace(&mut state, self.read().await?);
            if state.is_free() && (!is_conflict(&failure) || state == before) {
                return Err(failure);
            }
        }
        if self.holds(&state) {
            return self.adopt(state.context).await.map(Attempt::Won);
        }
        // a sibling of this process would keep all others out
        while state.has_claim_of(&self.ids) {
            match self.leave(&state).await {
                Err(error) if !is_conflict(&error) => return Err(error),
                _ => state = self.read().await?,
            }
        }
        Ok(if state.is_free() {
            Attempt::Contended
        } else {
            Attempt::Held(state)
        })
    }

    /// Returns when the key may have left the `held` version, and at the latest when `backoff` is exhausted.
    ///
    /// It also returns at the deadline of the value: the sweep may be late, but the next read expires it.
    pub async fn wait_for_release(&mut self, held: &State, backoff: &mut Backoff) {
        let left = self.time_left.unwrap_or(Duration::MAX).max(WAIT_MIN);
        let change = (self.waiter).wait(&self.client, &self.name, &held.context, backoff);
        let _ = timeout(left, change).await;
    }

    /// A claim that a newer tombstone hides cannot be renewed.
    fn holds(&self, state: &State) -> bool {
        state.is_held_by(&self.lock.id) && (!self.expires() || self.time_left.is_some())
    }

    pub async fn read(&mut self) -> Result<State> {
        let read = self.client.read(|node| node.get::<Versions>(&self.name));
        let read = read.await;
        self.time_left = read.as_ref().ok().and_then(|read| read.ttl.map(time_left));
        let state = match read {
            Ok(read) => State::of_read(read),
            Err(error) if error.is(ErrorCode::KeyNotFound) => {
                let Absent { context, siblings } = error.exact_details()?;
                State::of_absent(context, siblings)
            }
            Err(error) => return Err(error),
        };
        self.open.take_if(|open| *open != state.context);
        self.may_claim = state.has_claim_of(&self.ids);
        self.may_litter &= state.is_litter();
        if self.holds(&state) {
            self.held = Some(state.context.clone());
        }
        Ok(state)
    }

    /// One attempt on a key that is free in `state`. `Ok`: this process holds the lock.
    async fn claim(&mut self, state: &State) -> Result<Option<Lock>> {
        let mut version = state.context.clone();
        if !self.expires() && context::is_blank(&version) {
            version = self.advance(&version).await?;
        }
        self.lock.since = Timestamp::now();
        let sent = self.renewals.as_ref().map(|(_, clock)| clock());
        // also if this future is dropped before the response
        let before = self.open.replace(version.clone());
        let written = self.write(put(&self.lock), Some(&version)).await;
        if stored_nothing(&written) {
            // an earlier attempt may have won
            self.open = before;
        }
        let receipt = written?;
        self.held = Some(receipt.context.to_string());
        (self.open, self.may_claim) = (None, true);
        let Some(((heartbeat, clock), sent)) = self.heartbeat().zip(sent) else {
            return Ok(None);
        };
        let lock = Lock::of_write(heartbeat, receipt, sent, clock);
        lock.await.map(Some)
    }

    /// Begins to renew the claim that a read has found, if it expires.
    async fn adopt(&self, version: String) -> Result<Option<Lock>> {
        let Some((heartbeat, clock)) = self.heartbeat() else {
            return Ok(None);
        };
        let lock = Lock::adopt(heartbeat, version.into(), clock);
        lock.await.map(Some)
    }

    fn heartbeat(&self) -> Option<(Heartbeat, Clock)> {
        let (heartbeat, clock) = self.renewals.clone()?;
        Some((heartbeat.of_claim(&self.lock.id), clock))
    }

    /// One step towards a key that has nothing of this process. `true`: that is reached.
    pub async fn leave(&mut self, state: &State) -> Result<bool> {
        if state.claims.iter().any(|lock| lock.id == self.lock.id) {
            // the write below may take effect late, and must not end a later claim
            self.lock.id = Claim::new_id();
            self.ids.push(self.lock.id.clone());
        }
        match state.leave(&self.ids, self.open.is_some()) {
            Leave::Done => Ok(true),
            Leave::Delete => {
                self.write(Mutation::delete(), Some(&state.context)).await?;
                (self.open, self.may_claim, self.may_litter) = (None, false, false);
                Ok(true)
            }
            Leave::Cancel => self.advance(&state.context).await.map(|_| false),
            Leave::Release => {
                let claimed = state.claims.iter().map(|lock| lock.id.clone());
                let released_locks = claimed.filter(|id| self.ids.contains(id)).collect();
                let release =
                    put(&Release { released_locks }).with_context(Some(self.blank().await?));
                self.may_litter = true;
                self.write(release, None).await?;
                // the other process may have left since the read
                Ok(false)
            }
        }
    }

    /// Replaces a version of the free key by another one, which it returns.
    async fn advance(&mut self, version: &str) -> Result<String> {
        let before = std::mem::replace(&mut self.may_litter, true);
        let written = self.write(put(&Release::default()), Some(version)).await;
        self.may_litter = before || !stored_nothing(&written);
        Ok(written?.context.to_string())
    }

    async fn write(&self, mutation: Mutation, version: Option<&str>) -> Result<Receipt> {
        let condition = version.map(|version| Condition::Match(version.to_owned()));
        let heartbeat = self.renewals.as_ref().map(|(heartbeat, _)| heartbeat);
        let client = heartbeat.map_or_else(|| self.client.clone(), Heartbeat::hasty_client);
        // the steps expire too, so that a killed process leaves nothing behind
        let ttl = heartbeat.map(|heartbeat| heartbeat.ttl);
        let ttl = ttl.filter(|_| mutation.value.is_some());
        let mutation = &mutation.with_condition(condition).with_expiry(ttl);
        let written = client.write(|node| node.write(&self.name, mutation)).await;
        written.map(Written::into_receipt)
    }

    async fn blank(&mut self) -> Result<String> {
        if let Some(blank) = &self.blank {
            return Ok(blank.clone());
        }
        let mut last = Error::no_endpoint();
        let accept = |_, status: Result<StatusResponse>| {
            match status.map(|status| ClusterId::new(&status.cluster.cluster_id)) {
                Ok(Ok(id)) => return ControlFlow::Break(id),
                // the node has yet to join
                Ok(Err(_)) => {}
                Err(error) => last.keep_more_informative(error),
            }
            ControlFlow::Continue(())
        };
        let cluster = self.client.read_until(Node::status, accept).await;
        let blank = blank_context(&cluster.ok_or(last)?, &self.name);
        Ok(self.blank.insert(blank).clone())
    }
}

fn put(value: &impl Serialize) -> Mutation {
    // a `Value` would sort the fields
    Mutation::put(to_json("", value).expect("a struct of strings and numbers"))
}
