//! Deletes the keys with a prefix, in bounded memory.
//!
//! The keys are listed with their values, and deleted with the contexts of that read. So a lock is recognized and left alone, and a
//! repeated delete supersedes nothing that a client wrote in between.

use std::{future::ready, time::Duration};

use anyhow::bail;
use futures_util::TryStreamExt;
use ringmaster_client::{
    Claim, Client, ErrorCode,
    admin::{KeyAnswer, LockState, Retry},
};
use ringmaster_shared::api::data::{BATCH_MAX, BatchDelete};

use crate::bulk::{Cluster, Observer, delete_versions};

/// Keys and locks that a [`Tally`] names.
const EXAMPLES: usize = 10;
const LOCKS_NAMED: usize = 1000;
/// How long a request is repeated.
const PATIENCE: Duration = Duration::from_secs(60);

/// Never empty: an unset shell variable must not select all keys.
#[derive(Debug, Clone)]
pub struct Prefix(String);

impl Prefix {
    pub fn new(text: &str) -> Result<Self, &'static str> {
        if text.is_empty() {
            return Err(
                "this prefix would delete all keys; for that, run `ringmaster list | ringmaster del --batch -`",
            );
        }
        Ok(Self(text.to_owned()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The keys that were deleted, or would be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    pub keys: u64,
    /// The first of them.
    pub examples: Vec<String>,
    /// Left alone, because a process holds them as locks.
    pub locked: u64,
    /// The first of those.
    pub locks: Vec<(String, Claim)>,
    /// A delete was sent.
    pub has_begun: bool,
    /// Whether a revert could undo the delete, if the caller has asked for that.
    pub outlook: Option<String>,
}

impl Tally {
    fn add_key(&mut self, key: String) {
        self.keys += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(key);
        }
    }

    fn add_lock(&mut self, key: String, lock: &Claim) {
        self.locked += 1;
        if self.locks.len() < LOCKS_NAMED {
            self.locks.push((key, lock.clone()));
        }
    }
}

/// Only counts and checks the token, unless `applies`. After an error, `tally` has the confirmed deletes; those in flight may take effect.
pub async fn by_prefix(
    client: &Client,
    prefix: &Prefix,
    applies: bool,
    observer: Observer,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    let retry = &Retry::new(PATIENCE).reporting(observer.notice);
    let mut meter = (observer.begin)(if applies { "deleted" } else { "counted" });
    let before_batch = |keys| {
        meter(keys, None);
        ready(Ok(()))
    };
    in_batches(client, prefix, applies, retry, tally, before_batch).await
}

/// Like [`by_prefix`]. Between the read and the delete of each batch, `before_batch` gets the number of keys so far; its
/// error ends the work.
pub async fn in_batches<F: Future<Output = anyhow::Result<()>>>(
    client: &Client,
    prefix: &Prefix,
    applies: bool,
    retry: &Retry,
    tally: &mut Tally,
    mut before_batch: impl FnMut(u64) -> F,
) -> anyhow::Result<()> {
    let patient = client.with_retry(retry.clone());
    // without retries, so that a wrong endpoint fails at once
    client.read(|node| node.keys(&prefix.0, 1, None)).await?;
    let mut pages = patient.value_pages(&prefix.0, None, false);
    let mut next = pages.try_next().await?;
    while let Some(page) = next {
        before_batch(tally.keys).await?;
        let mut unlocked = Vec::new();
        for (key, read) in page {
            let state = LockState::of_read(read);
            match state.other(&[]) {
                Some(lock) => tally.add_lock(key, lock),
                None => unlocked.push(BatchDelete {
                    key,
                    context: Some(state.context),
                }),
            }
        }
        if applies {
            tally.has_begun |= !unlocked.is_empty();
            let deleting = async {
                let (deleted, result) = delete_versions(client, retry, unlocked).await;
                for key in deleted {
                    tally.add_key(key);
                }
                result
            };
            let (deleted, read) = tokio::join!(deleting, pages.try_next());
            next = deleted.and(read.map_err(Into::into))?;
        } else {
            let keys: Vec<String> = unlocked.into_iter().map(|entry| entry.key).collect();
            // its check repeats no request, so it has no wait to report
            let cluster = Cluster::new(client, |_| {});
            if let Some(why) = cluster.denied_write(&keys).await {
                bail!("the delete would be refused: {why}");
            }
            for key in keys {
                tally.add_key(key);
            }
            next = pages.try_next().await?;
        }
    }
    Ok(())
}

/// The locks among `keys` that a process holds. A key that cannot be read is none, so that a damaged one can be deleted.
pub async fn held_locks(
    client: &Client,
    keys: &[String],
) -> Result<Vec<(String, Claim)>, ringmaster_client::Error> {
    let mut held = Vec::new();
    for part in keys.chunks(BATCH_MAX) {
        for (key, answer) in part.iter().zip(client.read_batch(part).await) {
            if let KeyAnswer::RequestFailed(error) | KeyAnswer::NotSent(error) = answer {
                return Err(error);
            }
            let state = state_of(answer).ok().flatten();
            let lock = state.and_then(|state| state.other(&[]).cloned());
            held.extend(lock.map(|lock| (key.clone(), lock)));
        }
    }
    Ok(held)
}

/// `None` for a key without a value.
fn state_of(answer: KeyAnswer) -> anyhow::Result<Option<LockState>> {
    match answer {
        KeyAnswer::Answered(Ok(read)) => Ok(Some(LockState::of_read(serde_json::from_str(
            read.as_str(),
        )?))),
        KeyAnswer::Answered(Err(error)) if error.is(ErrorCode::KeyNotFound) => Ok(None),
        KeyAnswer::Answered(Err(error))
        | KeyAnswer::RequestFailed(error)
        | KeyAnswer::NotSent(error) => Err(error.into()),
    }
}
