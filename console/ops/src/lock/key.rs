//! Reads and writes the key of a lock for one process, and remembers what that process may have left there.
//!
//! An attempt names the version of a tombstone or of released locks in `If-Match`. That version never returns, so an
//! attempt that is delayed fails once the key has changed. The version of a never-written key does return, when its
//! tombstone is collected. Such a key therefore gets an empty [`Release`] first. A delete would not do: without
//! elections it could hide a concurrent holder from clients that do not look at siblings.

use std::{ops::ControlFlow, time::Duration};

use ringmaster_client::{
    Claim, Client, Error as ClientError, Lock, Outcome,
    admin::{Condition, Mutation, Node, PATIENT_TIMEOUT, Retry, blank_context, time_left},
};
use ringmaster_shared::{
    api::{
        data::{ReadResponse, WriteResponse},
        health::StatusResponse,
    },
    error::ErrorCode,
    id::ClusterId,
    json_text::JsonText,
};
use serde::Serialize;
use serde_json::json;

use super::{
    RELEASE_TIMEOUT,
    expiring::Expiring,
    state::{Leave, Release, State},
};
use crate::procedure::lease::operator;

pub struct LockKey {
    client: Client,
    name: String,
    lock: Claim,
    expiring: Option<Expiring>,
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
pub fn is_conflict(error: &ClientError) -> bool {
    error.is(ErrorCode::PreconditionFailed) || error.outcome() == Outcome::Stored
}

fn stored_nothing(written: &Result<WriteResponse, ClientError>) -> bool {
    matches!(written, Err(error) if error.outcome() == Outcome::NotStored)
}

impl LockKey {
    pub async fn new(
        client: &Client,
        name: &str,
        command: String,
        expiring: Option<Expiring>,
    ) -> Self {
        let lock = Claim::new(operator(), command);
        Self {
            client: with_members(client).await.with_timeout(PATIENT_TIMEOUT),
            name: name.to_owned(),
            ids: vec![lock.id.clone()],
            lock,
            expiring,
            time_left: None,
            open: None,
            may_claim: false,
            may_litter: false,
            held: None,
            blank: None,
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn ids(&self) -> &[String] {
        &self.ids
    }

    pub(super) fn expires(&self) -> bool {
        self.expiring.is_some()
    }

    pub(super) fn time_left(&self) -> Option<Duration> {
        self.time_left
    }

    pub(super) fn held_version(&self) -> Option<&str> {
        self.held.as_deref()
    }

    pub(super) fn holds(&self, state: &State) -> bool {
        state.is_held_by(&self.lock.id)
    }

    /// Whether this process may have left something in the key, or an attempt can still win.
    pub(super) fn is_involved(&self) -> bool {
        self.may_claim || self.may_litter || self.open.is_some()
    }

    pub(super) async fn read(&mut self) -> Result<State, ClientError> {
        let read = self
            .client
            .read(|node| node.get::<ReadResponse>(&self.name));
        let read = read.await;
        self.time_left = read.as_ref().ok().and_then(|read| read.ttl.map(time_left));
        let state = match read {
            Ok(read) => State::of_read(read),
            Err(error) if error.is(ErrorCode::KeyNotFound) => {
                let context = match error.details()["context"].as_str() {
                    Some(context) => context.to_owned(),
                    // a never-written key, from a node of 0.1.0
                    None => self.blank().await?,
                };
                State::of_absent(context, error.details())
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
    pub(super) async fn claim(&mut self, state: &State) -> Result<(), ClientError> {
        let mut version = state.context.clone();
        if version == self.blank().await? {
            version = self.advance(&version).await?;
        }
        // also if this future is dropped before the answer
        let before = self.open.replace(version.clone());
        let written = self.write(put(&self.lock), Some(&version)).await;
        if stored_nothing(&written) {
            // an earlier attempt may have won
            self.open = before;
        }
        self.held = Some(written?.context);
        (self.open, self.may_claim) = (None, true);
        Ok(())
    }

    /// Begins to renew the lock that this process has won, if it expires.
    pub(super) async fn start_renewals(&self) -> Result<Option<Lock>, ClientError> {
        let Some((Expiring { ttl, clock }, held)) = self.expiring.zip(self.held.clone()) else {
            return Ok(None);
        };
        let client = self.client.with_retry(Retry::new(RELEASE_TIMEOUT));
        let lock = Lock::of_stored_claim(&client, &self.name, held.into(), ttl, clock);
        lock.await.map(Some)
    }

    /// One step towards a key that has nothing of this process. `true`: that is reached.
    pub(super) async fn leave(&mut self, state: &State) -> Result<bool, ClientError> {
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
    async fn advance(&mut self, version: &str) -> Result<String, ClientError> {
        let before = std::mem::replace(&mut self.may_litter, true);
        let written = self.write(put(&Release::default()), Some(version)).await;
        self.may_litter = before || !stored_nothing(&written);
        Ok(written?.context)
    }

    async fn write(
        &self,
        mutation: Mutation,
        version: Option<&str>,
    ) -> Result<WriteResponse, ClientError> {
        let condition = version.map(|version| Condition::Match(version.to_owned()));
        // the steps expire too, so that a killed process leaves nothing behind
        let expiring = self.expiring.filter(|_| mutation.value.is_some());
        let mutation = &mutation
            .with_condition(condition)
            .with_expiry(expiring.map(|expiring| expiring.ttl));
        self.client
            .write(|node| node.write(&self.name, mutation))
            .await
    }

    async fn blank(&mut self) -> Result<String, ClientError> {
        if let Some(blank) = &self.blank {
            return Ok(blank.clone());
        }
        let mut last = ClientError::no_endpoint();
        let accept = |_, status: Result<StatusResponse, ClientError>| {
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

/// The endpoints, and the other members: the lock has to be released even if the named nodes are down by then.
async fn with_members(client: &Client) -> Client {
    let mut all = client.endpoints().to_vec();
    if let Ok(members) = client.read(Node::members).await {
        let addresses = members.cluster_members.into_values().map(|m| m.address);
        for address in addresses {
            if !all.contains(&address) {
                all.push(address);
            }
        }
    }
    client.with_endpoints(&all)
}

fn put(value: &impl Serialize) -> Mutation {
    Mutation::put(JsonText::from(json!(value)))
}
