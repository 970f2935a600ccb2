//! Lists keys and folders, page by page.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use ringmaster_shared::api::data::ListResponse;

use crate::{
    Client, Error, Result,
    node::{BULK_PAGE, ListQuery},
};

impl Client {
    /// The keys that begin with `prefix`, in byte order.
    ///
    /// Pages are read as the stream needs them, each from any node and always from a quorum. The listing is no snapshot: a key that is written
    /// or deleted while it runs may or may not appear.
    pub fn list(&self, prefix: &str) -> Keys {
        let pages = self.pages(prefix, None).map_err(Error::without_effect);
        let keys = pages.map_ok(|keys| stream::iter(keys).map(Ok));
        Keys(keys.try_flatten().fuse().boxed())
    }

    /// The keys and folders directly below `prefix`, in byte order.
    ///
    /// Keys that contain one of the `delimiters` after the prefix appear as their folder, like the common prefixes of an
    /// object store. A folder costs the same however many keys it has. Otherwise it works like [`Client::list`].
    pub fn list_folder(&self, prefix: &str, delimiters: &[&str]) -> Children {
        let delimiters = delimiters.iter().map(|&d| d.to_owned()).collect();
        let pages = self.listing(prefix, delimiters, None).map_ok(|page| {
            let keys = page.keys.into_iter().map(Listed::Key);
            let folders = page.folders.into_iter().map(|f| Listed::Folder(f.prefix));
            let mut listed: Vec<_> = keys.chain(folders).collect();
            listed.sort_by(|a, b| a.name().cmp(b.name()));
            stream::iter(listed).map(Ok)
        });
        let pages = pages.map_err(Error::without_effect);
        Children(pages.try_flatten().fuse().boxed())
    }

    /// See [`crate::admin`].
    #[doc(hidden)]
    pub fn pages(
        &self,
        prefix: &str,
        cursor: Option<String>,
    ) -> BoxStream<'static, Result<Vec<String>>> {
        let pages = self.listing(prefix, Vec::new(), cursor);
        pages.map_ok(|page| page.keys).boxed()
    }

    fn listing(
        &self,
        prefix: &str,
        delimiters: Vec<String>,
        cursor: Option<String>,
    ) -> BoxStream<'static, Result<ListResponse>> {
        let first = Some((self.clone(), prefix.to_owned(), delimiters, cursor));
        let pages = stream::try_unfold(first, |next| async move {
            let Some((client, prefix, delimiters, cursor)) = next else {
                return Ok(None);
            };
            let query = ListQuery {
                prefix: &prefix,
                delimiters: &delimiters,
                limit: BULK_PAGE,
                cursor: cursor.as_deref(),
                ..ListQuery::default()
            };
            let page = client.read(|node| node.list(query)).await?;
            let cursor = page.cursor.clone();
            let next = cursor.map(|cursor| (client, prefix, delimiters, Some(cursor)));
            Ok(Some((page, next)))
        });
        pages.boxed()
    }
}

/// A [`Stream`] of keys; see [`Client::list`]. It ends after its first error.
#[must_use = "keys are read only when the stream is polled"]
pub struct Keys(BoxStream<'static, Result<String>>);

impl Keys {
    /// The next key; `None` after the last one.
    pub async fn next(&mut self) -> Option<Result<String>> {
        self.0.next().await
    }
}

impl Stream for Keys {
    type Item = Result<String>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

/// A key or a folder; see [`Client::list_folder`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listed {
    /// A key without a delimiter after the prefix.
    Key(String),
    /// The common prefix of one or more keys, up to the end of the delimiter.
    Folder(String),
}

impl Listed {
    /// The whole key, or the whole prefix of the folder.
    pub fn name(&self) -> &str {
        let (Self::Key(name) | Self::Folder(name)) = self;
        name
    }
}

/// A [`Stream`] of keys and folders; see [`Client::list_folder`]. It ends after its first error.
#[must_use = "keys are read only when the stream is polled"]
pub struct Children(BoxStream<'static, Result<Listed>>);

impl Children {
    /// The next key or folder; `None` after the last one.
    pub async fn next(&mut self) -> Option<Result<Listed>> {
        self.0.next().await
    }
}

impl Stream for Children {
    type Item = Result<Listed>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for Children {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Children").finish_non_exhaustive()
    }
}
