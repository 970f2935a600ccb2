//! Lists keys with their values, page by page.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::{
    FutureExt,
    stream::{self, BoxStream, Stream, StreamExt, TryStreamExt},
};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

use crate::{Client, Entry, Error, Result, queue::Kind, value::Versions};

/// Keys in byte order, each with what a quorum read has found.
type Page = Vec<(String, Versions)>;

impl Client {
    /// The keys that begin with `prefix`, in byte order, each with its entry as from [`Self::get`].
    ///
    /// It reads pages as [`Self::list`] does, but one ahead. A value of another type is an error for its key alone, and the stream continues.
    ///
    /// The items have all of a change set, or nothing of it. If one changes the keys between two pages, the stream ends
    /// with [`ErrorCode::Conflict`](crate::ErrorCode::Conflict).
    pub fn items<T: DeserializeOwned + Send + 'static>(&self, prefix: &str) -> Items<T> {
        let item = |(key, versions): (String, Versions)| {
            versions.into_typed(&key).map(|entry| (key, entry))
        };
        let pages = self
            .value_pages(prefix, None, true)
            .map_err(Error::without_effect);
        let items = pages.map_ok(move |page| stream::iter(page).map(item));
        Items(items.try_flatten().fuse().boxed())
    }

    /// See [`crate::admin`]. Unless `is_whole`, it does not wait for a change set, and may show a part of one.
    #[doc(hidden)]
    pub fn value_pages(
        &self,
        prefix: &str,
        cursor: Option<String>,
        is_whole: bool,
    ) -> BoxStream<'static, Result<Page>> {
        let read = move |client: Self, prefix: String, cursor: Option<String>| async move {
            let page = client.read_as(Kind::Items, |node| {
                node.values(&prefix, cursor.as_deref(), is_whole)
            });
            (page.await, client, prefix)
        };
        let first = read(self.clone(), prefix.to_owned(), cursor).boxed();
        let pages = stream::try_unfold(Some(first), move |next| async move {
            let Some(next) = next else {
                return Ok(None);
            };
            let (page, client, prefix) = next.await;
            let mut page = page?;
            let next = page.cursor.take().map(|cursor| {
                let mut task = JoinSet::new();
                task.spawn(read(client.clone(), prefix.clone(), Some(cursor.clone())));
                let page = async move {
                    match task.join_next().await {
                        Some(Ok(page)) => page,
                        // the runtime of that task has ended
                        _ => read(client, prefix, Some(cursor)).await,
                    }
                };
                page.boxed()
            });
            Ok(Some((page.into_entries()?, next)))
        });
        pages.boxed()
    }
}

/// A [`Stream`] of keys and their entries; see [`Client::items`]. It ends after a request has failed.
#[must_use = "keys are read only when the stream is polled"]
pub struct Items<T>(BoxStream<'static, Result<(String, Entry<T>)>>);

impl<T> Items<T> {
    /// The next key and its entry; `None` after the last one.
    pub async fn next(&mut self) -> Option<Result<(String, Entry<T>)>> {
        self.0.next().await
    }
}

impl<T> Stream for Items<T> {
    type Item = Result<(String, Entry<T>)>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl<T> fmt::Debug for Items<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Items").finish_non_exhaustive()
    }
}
