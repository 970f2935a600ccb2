//! Lists keys, page by page.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};

use crate::{Client, Error, Result, node::PAGE_MAX};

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

    /// See [`crate::admin`].
    #[doc(hidden)]
    pub fn pages(
        &self,
        prefix: &str,
        cursor: Option<String>,
    ) -> BoxStream<'static, Result<Vec<String>>> {
        let first = Some((self.clone(), prefix.to_owned(), cursor));
        let pages = stream::try_unfold(first, |next| async move {
            let Some((client, prefix, cursor)) = next else {
                return Ok(None);
            };
            let page = client
                .read(|node| node.keys(&prefix, PAGE_MAX, cursor.as_deref()))
                .await?;
            let next = page.cursor.map(|cursor| (client, prefix, Some(cursor)));
            Ok(Some((page.keys, next)))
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
