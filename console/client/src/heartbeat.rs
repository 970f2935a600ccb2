//! The requests that keep one key from expiring, for locks and registrations.

use std::time::Duration;

use tokio::runtime::Handle;

use crate::{
    Claim, Client, Consistency, Context, Error, ErrorCode, Outcome, Renewed, Result,
    keys::found,
    queue::Kind,
    retry::{Backoff, Retry},
};

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub struct Heartbeat {
    pub client: Client,
    pub key: String,
    pub ttl: Duration,
    /// Of a lock. A registration has no ID, and its successor may write an equal value.
    claim_id: Option<String>,
}

/// Whether the key has lost the version that the request named. After a restore or a merge, that is of another cluster.
pub fn is_gone(error: &Error) -> bool {
    let codes = [
        ErrorCode::KeyNotFound,
        ErrorCode::PreconditionFailed,
        ErrorCode::BadContext,
    ];
    codes.into_iter().any(|code| error.is(code))
}

impl Heartbeat {
    pub fn new(client: &Client, key: &str, ttl: Duration) -> Self {
        Self {
            client: client.with_consistency(Consistency::Quorum),
            key: key.to_owned(),
            ttl,
            claim_id: None,
        }
    }

    /// For the lock whose claim has this ID.
    pub fn of_claim(self, id: &str) -> Self {
        let claim_id = Some(id.to_owned());
        Self { claim_id, ..self }
    }

    /// The key's current context, if `error` is a 412 and the key still has the claim.
    ///
    /// Otherwise it returns `error`, or the error of the read.
    pub async fn find_claim_after(&self, error: Error) -> Result<Context> {
        if self.claim_id.is_none() || !error.is(ErrorCode::PreconditionFailed) {
            return Err(error);
        }
        let client = self.hasty_client().in_background(Kind::Heartbeat);
        let read = found(client.read(|node| node.get(&self.key)).await)?;
        let own = read.filter(|read| {
            let claim = serde_json::from_str::<Claim>(read.value.as_str());
            claim.ok().map(|claim| claim.id) == self.claim_id
        });
        own.map(|read| read.context.into()).ok_or(error)
    }

    /// Asks each node at most once. A silent node must leave time for another attempt.
    pub fn hasty_client(&self) -> Client {
        let client = self.client.with_retry(Retry::new(Duration::ZERO));
        client.with_timeout(client.timeout.min(self.ttl / 3))
    }

    /// The pauses after failed heartbeats, without an end.
    pub fn backoff(&self) -> Backoff {
        let longest = PAUSE_MAX.min(self.ttl / 12);
        Retry::new(Duration::MAX)
            .pausing(PAUSE_MIN, longest)
            .begin()
    }

    /// One round over the nodes. Also returns what `now` returned when the acknowledged request was sent.
    pub async fn renew<T>(&self, context: &Context, now: fn() -> T) -> Result<(T, Renewed)> {
        let client = self.hasty_client().in_background(Kind::Heartbeat);
        let renewed = client.read(|node| async move {
            let sent = now();
            let response = node.renew(&self.key, self.ttl, Some(context.as_str()));
            Ok((sent, Renewed::of(response.await?)))
        });
        renewed.await.map_err(Error::after_repetitions)
    }

    /// Deletes one version, or a later one with the same claim. `false`: it was gone before.
    ///
    /// Its condition makes the delete safe to repeat.
    pub async fn delete(&self, context: &Context) -> Result<bool> {
        let mut backoff = self.client.retry.begin();
        let client = self.hasty_client().in_background(Kind::Release);
        let mut context = context.clone();
        let mut may_be_deleted = false;
        loop {
            let Err(error) = client.delete(&self.key).if_match(&context).await else {
                return Ok(true);
            };
            may_be_deleted |= error.outcome() != Outcome::NotStored;
            match self.find_claim_after(error.clone()).await {
                Ok(current) if current != context => context = current,
                Ok(_) if backoff.is_exhausted() => return Err(error),
                Err(error) if is_gone(&error) => return Ok(may_be_deleted),
                Err(error) if !error.is_temporary() || backoff.is_exhausted() => {
                    return Err(error.after_repetitions());
                }
                _ => backoff.pause().await,
            }
        }
    }

    /// For `Drop`. If the runtime ends first, the key expires.
    pub fn delete_in_background(&self, context: Context) {
        if let Ok(runtime) = Handle::try_current() {
            let heartbeat = self.clone();
            runtime.spawn(async move { heartbeat.delete(&context).await });
        }
    }
}
