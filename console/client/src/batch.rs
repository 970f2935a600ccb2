//! Reads and writes any number of keys, in as many requests as the limits of a node demand.
//!
//! The requests go one after the other. Each key succeeds or fails by itself, and is repeated by the rule of
//! `retry.rs`. If a whole request fails, the keys after it are not sent.

use std::{collections::HashMap, time::Duration};

use ringmaster_shared::{
    api::{
        data::{
            BATCH_MAX, BatchDelete, BatchDeleteRequest, BatchGetRequest, BatchPut, BatchPutRequest,
        },
        expiry::{BatchRenew, BatchRenewRequest},
    },
    json_text::JsonText,
    version::ValueType,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    Client, Context, Entry, Error, ErrorCode, Expiry, Receipt, Renewed, Result,
    keys::found,
    retry::Effect,
    value::{Written, to_json},
};

/// A quarter of the largest body that a node accepts, so that a request ends well before its deadline.
const REQUEST_BYTES: usize = 4 * 1024 * 1024;

/// The outcome of one key of a batch.
#[derive(Debug, Clone)]
pub enum KeyAnswer {
    /// The response that a request for this key alone would have had.
    Answered(Result<JsonText>),
    /// The request with this key failed as a whole.
    RequestFailed(Error),
    /// An earlier request failed with this error.
    NotSent(Error),
}

impl KeyAnswer {
    pub(crate) fn parse<T: DeserializeOwned>(self) -> Result<T> {
        match self {
            Self::Answered(text) => serde_json::from_str(text?.as_str()).map_err(|why| {
                Error::invalid_response("a node", 200, format!("unexpected answer: {why}"))
            }),
            Self::RequestFailed(error) => Err(error),
            Self::NotSent(error) => Err(error.of_later_keys()),
        }
    }
}

impl Client {
    /// Reads any number of keys. The results are in their order, each as from [`Self::get`].
    ///
    /// A batch is no snapshot: each key is read by itself.
    pub async fn get_many<T: DeserializeOwned>(
        &self,
        keys: impl IntoIterator<Item: AsRef<str>>,
    ) -> Vec<Result<Option<Entry<T>>>> {
        let keys: Vec<String> = keys
            .into_iter()
            .map(|key| key.as_ref().to_owned())
            .collect();
        let answers = self.read_batch(&keys).await;
        let entry = |(key, answer): (&String, KeyAnswer)| {
            found(answer.parse())?
                .map(|versions| versions.into_typed(key))
                .transpose()
        };
        keys.iter().zip(answers).map(entry).collect()
    }

    /// Writes any number of keys and values. The results are in their order, each as from [`Self::put`].
    ///
    /// A batch is no transaction: each write succeeds or fails by itself. If a node dies with one of the requests, the
    /// outcome of its keys is unknown, and the keys after them are [not sent](crate::ErrorKind::NotSent).
    pub async fn put_many(
        &self,
        entries: impl IntoIterator<Item = (impl AsRef<str>, impl Serialize)>,
    ) -> Vec<Result<Context>> {
        let entries = entries.into_iter();
        let entries = entries.map(|(key, value)| (key, value, Expiry::Never));
        let results = self.put_many_expiring(entries).await.into_iter();
        results.map(|result| Ok(result?.context)).collect()
    }

    /// Like [`Self::put_many`], with an [`Expiry`] for each value: a `Duration` as its time to live, or a deadline.
    pub async fn put_many_expiring(
        &self,
        entries: impl IntoIterator<Item = (impl AsRef<str>, impl Serialize, impl Into<Expiry>)>,
    ) -> Vec<Result<Receipt>> {
        let (mut puts, mut invalid) = (Vec::new(), Vec::new());
        for (key, value, expiry) in entries {
            let key = key.as_ref().to_owned();
            let put = to_json(&key, &value).and_then(|value| {
                let (ttl, expires_at) = expiry.into().fields()?;
                puts.push(BatchPut {
                    key,
                    value,
                    raw: ValueType::Json,
                    context: None,
                    ttl,
                    expires_at,
                });
                Ok(())
            });
            invalid.push(put.err());
        }
        let mut answers = self.write_batch(&puts).await.into_iter();
        let results = invalid.into_iter().filter_map(|invalid| match invalid {
            Some(error) => Some(Err(error)),
            None => Some(answers.next()?.parse().map(Written::into_receipt)),
        });
        results.collect()
    }

    /// Renews any number of keys, each for its time to live. The results are in their order, each as from [`Self::renew`].
    pub async fn renew_many(
        &self,
        entries: impl IntoIterator<Item = (impl AsRef<str>, Duration)>,
    ) -> Vec<Result<Renewed>> {
        let entries: Vec<BatchRenew> = entries
            .into_iter()
            .map(|(key, ttl)| BatchRenew {
                key: key.as_ref().to_owned(),
                ttl: ttl.as_secs_f64(),
            })
            .collect();
        let answers = self.renew_batch(&entries).await.into_iter();
        let results = answers.map(|answer| answer.parse().map_err(Error::after_repetitions));
        results.map(|result| result.map(Renewed::of)).collect()
    }

    /// See [`crate::admin`].
    #[doc(hidden)]
    pub async fn renew_batch(&self, entries: &[BatchRenew]) -> Vec<KeyAnswer> {
        // a batch is slow by nature, and two nodes would compete for each of its keys
        let client = &self.without_hedging();
        let send = |entries| async move {
            let request = &BatchRenewRequest { entries };
            client.read(|node| node.renew_batch(request)).await
        };
        let may_repeat = |_, error: &Error| Effect::Reads.may_repeat_after(error);
        let size = |entry: &BatchRenew| entry.key.len();
        self.in_parts(entries, size, send, may_repeat).await
    }

    /// See [`crate::admin`].
    #[doc(hidden)]
    pub async fn read_batch(&self, keys: &[String]) -> Vec<KeyAnswer> {
        let send = |keys| self.read_part(keys);
        let may_repeat = |_, error: &Error| Effect::Reads.may_repeat_after(error);
        self.in_parts(keys, String::len, send, may_repeat).await
    }

    /// See [`crate::admin`].
    #[doc(hidden)]
    pub async fn write_batch(&self, entries: &[BatchPut]) -> Vec<KeyAnswer> {
        let send = |entries| async move {
            let request = &BatchPutRequest { entries };
            self.write(|node| node.put_batch(request)).await
        };
        // a repeated write must not supersede a later one of its key
        let last: HashMap<&str, usize> = entries
            .iter()
            .map(|entry| entry.key.as_str())
            .zip(0..)
            .collect();
        let may_repeat = |at: usize, error: &Error| {
            Effect::Writes.may_repeat_after(error) && last[entries[at].key.as_str()] == at
        };
        let size = |entry: &BatchPut| entry.key.len() + entry.value.as_str().len();
        self.in_parts(entries, size, send, may_repeat).await
    }

    /// See [`crate::admin`].
    #[doc(hidden)]
    pub async fn delete_batch(&self, entries: &[BatchDelete]) -> Vec<KeyAnswer> {
        let send = |entries| async move {
            let request = &BatchDeleteRequest { entries };
            self.write(|node| node.delete_batch(request)).await
        };
        let may_repeat = |_, error: &Error| Effect::Writes.may_repeat_after(error);
        let size = |e: &BatchDelete| e.key.len() + e.context.as_ref().map_or(0, String::len);
        self.in_parts(entries, size, send, may_repeat).await
    }

    /// Reads at most [`BATCH_MAX`] keys, up to the first one for which the response has no room, but at least one.
    pub(crate) async fn read_leading(&self, keys: &[String]) -> Vec<KeyAnswer> {
        let send = |keys| async move {
            let request = &BatchGetRequest { keys };
            self.read(|node| node.get_batch(request)).await
        };
        let may_repeat = |_, error: &Error| Effect::Reads.may_repeat_after(error);
        let mut answers = self.in_parts(keys, String::len, send, may_repeat).await;
        let is_left_out = |answer: &KeyAnswer| matches!(answer, KeyAnswer::Answered(result) if has_no_room(result));
        match answers.iter().position(is_left_out) {
            Some(0) => return self.read_batch(&keys[..1]).await,
            Some(read) => answers.truncate(read),
            None => {}
        }
        answers
    }

    /// Reads the keys of one request. Those for which its response had no room are read in smaller ones.
    async fn read_part(&self, keys: Vec<String>) -> Result<Vec<Result<JsonText>>> {
        let request = &BatchGetRequest { keys };
        let mut results = self.read(|node| node.get_batch(request)).await?;
        let mut left: Vec<usize> = (0..results.len())
            .filter(|&at| has_no_room(&results[at]))
            .collect();
        let mut room = results.len() - left.len();
        while let Some(&first) = left.first() {
            if room == 0 {
                // too large for any batch
                results[first] = self.read(|node| node.get(&request.keys[first])).await;
                left.remove(0);
                room = 1;
                continue;
            }
            let part = &left[..room.min(left.len())];
            let smaller = &BatchGetRequest {
                keys: part.iter().map(|&at| request.keys[at].clone()).collect(),
            };
            for (&at, result) in part
                .iter()
                .zip(self.read(|node| node.get_batch(smaller)).await?)
            {
                results[at] = result;
            }
            let before = left.len();
            left.retain(|&at| has_no_room(&results[at]));
            room = before - left.len();
        }
        Ok(results)
    }

    /// `size` returns the bytes of an entry; `send` gets the entries of one request.
    async fn in_parts<E: Clone, F>(
        &self,
        entries: &[E],
        size: fn(&E) -> usize,
        send: impl Fn(Vec<E>) -> F,
        may_repeat: impl Fn(usize, &Error) -> bool,
    ) -> Vec<KeyAnswer>
    where
        F: Future<Output = Result<Vec<Result<JsonText>>>>,
    {
        let mut answers: Vec<Option<KeyAnswer>> = vec![None; entries.len()];
        let mut left: Vec<usize> = (0..entries.len()).collect();
        let mut backoff = None;
        'attempts: loop {
            let (mut again, mut why) = (Vec::new(), String::new());
            for part in split(&left, |at| size(&entries[at])) {
                let request = part.iter().map(|&at| entries[at].clone()).collect();
                let results = match send(request).await {
                    Ok(results) => results,
                    // `split` gives a large value a request of its own
                    Err(error) if part.len() == 1 && error.is(ErrorCode::TooLarge) => {
                        vec![Err(error)]
                    }
                    Err(error) => {
                        for at in part {
                            answers[at] = Some(KeyAnswer::RequestFailed(error.clone()));
                        }
                        for answer in &mut answers {
                            answer.get_or_insert_with(|| KeyAnswer::NotSent(error.clone()));
                        }
                        break 'attempts;
                    }
                };
                for (at, result) in part.into_iter().zip(results) {
                    if let Some(error) = result.as_ref().err().filter(|error| may_repeat(at, error))
                    {
                        // the node may be cut off from the replicas
                        self.endpoints.failed(error.endpoint());
                        again.push(at);
                        error.why().clone_into(&mut why);
                    }
                    answers[at] = Some(KeyAnswer::Answered(result));
                }
            }
            // the time for retries begins after the first pass, however long that took
            let backoff = backoff.get_or_insert_with(|| self.retry.begin());
            if again.is_empty() || backoff.is_exhausted() {
                break;
            }
            backoff.pause_after(&why).await;
            left = again;
        }
        answers.into_iter().flatten().collect()
    }
}

fn has_no_room(result: &Result<JsonText>) -> bool {
    result.as_ref().is_err_and(|e| e.is(ErrorCode::TooLarge))
}

/// The positions of the keys of each request.
fn split(positions: &[usize], size: impl Fn(usize) -> usize) -> Vec<Vec<usize>> {
    let mut parts: Vec<Vec<usize>> = Vec::new();
    let mut bytes = 0;
    for &at in positions {
        bytes += size(at);
        match parts.last_mut() {
            Some(part) if part.len() < BATCH_MAX && bytes <= REQUEST_BYTES => part.push(at),
            _ => {
                parts.push(vec![at]);
                bytes = size(at);
            }
        }
    }
    parts
}
