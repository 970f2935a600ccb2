//! Reads and writes of one key.

use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;

use crate::{
    Client, Context, Entry, Error, ErrorCode, Expiry, Outcome, Receipt, Result, Siblings,
    node::{Condition, Mutation},
    value::{Content, Version, Versions, Written, from_json, to_json},
};

/// After a lost race for a key. They are short, because the winner is done already.
const UPDATE_PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));

impl Client {
    /// Reads a JSON value; `None` if the key has none. Bytes need [`Self::get_bytes`].
    pub async fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<Entry<T>>> {
        let versions = found(self.read(|node| node.get(key)).await)?;
        versions
            .map(|versions| versions.into_typed(key))
            .transpose()
    }

    /// Reads all values of a key, for a program that merges them and writes the result [with the context](Write::superseding).
    ///
    /// Unlike [`Self::get`], it returns a context for a key without a value, and the values that a concurrent delete
    /// hides. So such a program loses no write, not even the first ones of a key.
    pub async fn get_siblings<T: DeserializeOwned>(&self, key: &str) -> Result<Siblings<T>> {
        let read = self.read(|node| node.versions(key)).await;
        let (versions, context) = read.map_err(Error::without_effect)?;
        let present = versions.iter().filter(|version| version.value.is_some());
        let deadlines: Option<Vec<_>> = present.map(|version| version.expires_at).collect();
        let latest = deadlines.into_iter().flatten().max();
        let values = versions
            .into_iter()
            .filter_map(|Version { value, raw, .. }| Some(from_json(key, &value?, raw)));
        let values = values.collect::<Result<_>>()?;
        Ok(Siblings {
            values,
            context: context.into(),
            expires_at: latest.map(Into::into),
        })
    }

    /// Reads a value as bytes; of a JSON value, its text.
    pub async fn get_bytes(&self, key: &str) -> Result<Option<Entry<Vec<u8>>>> {
        let versions = found(self.read(|node| node.get(key)).await)?;
        versions.map(Versions::into_bytes).transpose()
    }

    /// Writes a value as JSON. It supersedes all versions of the key, unless the [`Write`] names some.
    ///
    /// The value never expires, unless the [`Write`] has a [`ttl`](Write::ttl) or [keeps the deadline](Write::keep_ttl).
    pub fn put(&self, key: &str, value: &(impl Serialize + ?Sized)) -> Write<'_> {
        Write::new(self, key, to_json(key, value).map(Mutation::put))
    }

    /// Writes bytes as they are.
    pub fn put_bytes(&self, key: &str, bytes: impl Into<Vec<u8>>) -> Write<'_> {
        Write::new(self, key, Ok(Mutation::put(Content::Raw(bytes.into()))))
    }

    /// Deletes a key. That succeeds also if it has no value.
    pub fn delete(&self, key: &str) -> Write<'_> {
        Write::new(self, key, Ok(Mutation::delete()))
    }

    /// Replaces the value of a key by `change` of it, atomically, and returns the new value.
    ///
    /// The client reads the key, and writes it on the condition that it is unchanged. If another write came first, it
    /// pauses and begins again, so `change` may run several times. When the pauses add up to
    /// [`retry_for`](crate::ClientBuilder::retry_for), it fails with [`ErrorCode::PreconditionFailed`].
    ///
    /// The updates of one key take turns within a client and its clones, each for at most a second.
    ///
    /// The change is stored at most once. If the key has siblings, `change` gets the winning value, and its result
    /// supersedes them all.
    ///
    /// The new value [keeps the deadline](Write::keep_ttl) of the old one. If the key has no value, the new one never
    /// expires.
    pub async fn update<T>(&self, key: &str, mut change: impl FnMut(Option<T>) -> T) -> Result<T>
    where
        T: Serialize + DeserializeOwned,
    {
        self.try_update(key, |old| Ok(change(old))).await
    }

    /// Like [`Self::update`], but if the key has no value, the new one expires after `ttl`.
    ///
    /// Later updates keep that deadline, as the counter of a rate limit needs it.
    pub async fn update_expiring<T>(
        &self,
        key: &str,
        ttl: Duration,
        mut change: impl FnMut(Option<T>) -> T,
    ) -> Result<T>
    where
        T: Serialize + DeserializeOwned,
    {
        self.compare_and_set(key, ttl.into(), |old| Ok(change(old)))
            .await
    }

    /// Like [`Self::update`], but `change` may decline: its error is returned, and nothing is written.
    pub async fn try_update<T, E>(
        &self,
        key: &str,
        change: impl FnMut(Option<T>) -> Result<T, E>,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: From<Error>,
    {
        self.compare_and_set(key, Expiry::Never, change).await
    }

    async fn compare_and_set<T, E>(
        &self,
        key: &str,
        if_created: Expiry,
        mut change: impl FnMut(Option<T>) -> Result<T, E>,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: From<Error>,
    {
        let _turn = self.turn(key).await?;
        let (first, longest) = UPDATE_PAUSES;
        let mut backoff = self.retry.clone().pausing(first, longest).begin();
        loop {
            let began = Instant::now();
            let read = self.get(key).await?;
            let (old, version) = read
                .map(|entry| (entry.value, (entry.context, entry.expires_at)))
                .unzip();
            let new = change(old)?;
            let write = self.put(key, &new);
            let write = match version {
                Some((context, Some(_))) => write.if_match(&context).keep_ttl(),
                Some((context, None)) => write.if_match(&context),
                None => write.if_absent().map(|write| write.with_expiry(if_created)),
            };
            let Err(error) = write.await else {
                return Ok(new);
            };
            // a node that was slow is no sign of contention
            backoff.exclude(began.elapsed());
            let has_lost =
                error.is(ErrorCode::PreconditionFailed) && error.outcome() == Outcome::NotStored;
            if !has_lost || backoff.is_exhausted() {
                return Err(error.into());
            }
            backoff.pause().await;
        }
    }
}

/// Turns the response for a key without a value into `None`.
pub(crate) fn found(response: Result<Versions>) -> Result<Option<Versions>> {
    match response {
        Ok(versions) => Ok(Some(versions)),
        Err(error) if error.is(ErrorCode::KeyNotFound) => Ok(None),
        Err(error) => Err(error.without_effect()),
    }
}

/// A put or a delete. Await it to send it; it returns the context of the new version.
///
/// If it fails, [`Error::outcome`] says whether it may be stored. So may a write whose future
/// is dropped.
///
/// A write has at most one condition; the last call sets it. Nodes refuse a condition with
/// [`Consistency::One`](crate::Consistency::One), and `if_absent` for a delete.
#[derive(Debug)]
#[must_use = "a write is sent only when it is awaited"]
pub struct Write<'a> {
    client: &'a Client,
    key: String,
    mutation: Result<Mutation>,
}

impl<'a> Write<'a> {
    fn new(client: &'a Client, key: &str, mutation: Result<Mutation>) -> Self {
        Self {
            client,
            key: key.to_owned(),
            mutation,
        }
    }

    /// Writes only if the key is unchanged since the read or write that returned `context`.
    ///
    /// Otherwise the write fails with [`ErrorCode::PreconditionFailed`].
    pub fn if_match(self, context: &Context) -> Self {
        self.map(|write| write.with_condition(Some(Condition::Match(context.to_string()))))
    }

    /// Writes only if the key has no value. Otherwise the write fails with [`ErrorCode::PreconditionFailed`].
    pub fn if_absent(self) -> Self {
        self.map(|write| write.with_condition(Some(Condition::Absent)))
    }

    /// Supersedes only the versions that `context` has seen. Versions written since then stay as siblings.
    pub fn superseding(self, context: &Context) -> Self {
        self.map(|write| write.with_context(Some(context.to_string())))
    }

    /// The value expires after this time, unless it is [renewed](Client::renew): from one second to ten years.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.map(|write| write.with_expiry(ttl))
    }

    /// Instead of [`Self::ttl`]: the value keeps the deadline of the one that it replaces, with all its renewals.
    ///
    /// Without another condition, the write requires that the key has a value, so it fails after the key has expired.
    ///
    /// Nodes refuse it with [`Consistency::One`](crate::Consistency::One).
    pub fn keep_ttl(self) -> Self {
        self.map(Mutation::keeping_ttl)
    }

    /// Instead of [`Self::ttl`]: the value expires at this deadline. With `None` it never expires.
    ///
    /// A deadline from a read of the same key undoes the renewals since that read, and no condition detects them.
    /// Use [`Self::keep_ttl`] for that.
    pub fn expires_at(self, deadline: impl Into<Option<SystemTime>>) -> Self {
        self.map(|write| write.with_expiry(deadline.into()))
    }

    /// Sends the write as awaiting it does, and also returns its deadline and its fencing token.
    pub async fn send(self) -> Result<Receipt> {
        let (key, mutation) = (&self.key, &self.mutation?);
        let written = self.client.write(|node| node.write(key, mutation)).await;
        written.map(Written::into_receipt)
    }

    fn map(mut self, change: impl FnOnce(Mutation) -> Mutation) -> Self {
        self.mutation = self.mutation.map(change);
        self
    }
}

impl<'a> IntoFuture for Write<'a> {
    type Output = Result<Context>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.send().await?.context) })
    }
}
