//! Finds the keys that have siblings: several different values, or a value behind a delete.
//! It reads all values, as a backup does.

use std::time::Duration;

use futures_util::future::BoxFuture;
use ringmaster_client::Client;
use ringmaster_ops::operations::siblings::Count;
use tokio::{sync::mpsc, time::timeout};

use crate::bulk::{Cluster, Extent, Observer, Page};

/// How long a merge counts. A large cluster would take as long as its backup.
const COUNT_TIMEOUT: Duration = Duration::from_secs(15);

/// Sorted. With more than `limit` such keys, those that are found first.
pub async fn list(
    client: &Client,
    prefix: &str,
    limit: usize,
    observer: Observer,
) -> anyhow::Result<Vec<String>> {
    let progress = (observer.begin)("read");
    let mut found = find(client, prefix, limit, observer.notice, progress).await?;
    found.truncate(limit);
    Ok(found)
}

/// As [`list`], for a task: it reports no progress.
pub async fn first(client: &Client, limit: usize) -> anyhow::Result<Vec<String>> {
    find(client, "", limit, |_| {}, |_, _| {}).await
}

/// Sorted. It reads whole pages, so it may find more than `limit` keys.
async fn find(
    client: &Client,
    prefix: &str,
    limit: usize,
    notice: fn(&str),
    mut progress: impl FnMut(u64, Option<f64>),
) -> anyhow::Result<Vec<String>> {
    let (mut found, mut read) = (Vec::new(), 0);
    let each = |page: Page| {
        read += page.entries.len() as u64;
        progress(read, page.done);
        found.extend(keys_with_siblings(page));
        found.len() < limit
    };
    scan(client, prefix, notice, each).await?;
    found.sort();
    Ok(found)
}

/// For a merge. Never fails, and takes at most some seconds.
pub fn count(client: &Client) -> BoxFuture<'_, Count> {
    Box::pin(async move {
        let mut keys = 0;
        let each = |page| {
            keys += keys_with_siblings(page).count();
            true
        };
        let ended = timeout(COUNT_TIMEOUT, scan(client, "", |_| {}, each)).await;
        let complete = matches!(ended, Ok(Ok(())));
        Count { keys, complete }
    })
}

fn keys_with_siblings(page: Page) -> impl Iterator<Item = String> {
    let entries = page.entries.into_iter();
    entries
        .filter_map(|entry| (entry.values.len() > 1).then_some(entry.key))
        .chain(page.hidden)
}

/// Passes all pages to `each`, until it returns false.
async fn scan(
    client: &Client,
    prefix: &str,
    notice: fn(&str),
    mut each: impl FnMut(Page) -> bool,
) -> anyhow::Result<()> {
    let cluster = Cluster::connect(client, notice).await?.cluster;
    let extent = Extent::of(prefix);
    let (out, mut pages) = mpsc::channel(1);
    // the reading ends when this drops the receiver
    let consume = async move {
        while let Some(page) = pages.recv().await
            && each(page)
        {}
    };
    tokio::join!(cluster.read_all(extent, out), consume).0
}

#[cfg(test)]
mod tests {
    use fake_node::{FakeNode, nobody, ok};
    use serde_json::json;

    use super::*;
    use crate::fixture;

    #[tokio::test]
    async fn different_values_and_hidden_ones_are_siblings() {
        let status = fixture::cluster(3).status.expect("a status").value;
        let node = FakeNode::start(move |request, _| {
            let record = |key, a, b| json!({"key": key, "values": [{"value": a}, {"value": b}]});
            let records = match request.split(['=', '&']).nth(1) {
                None => return ok(&status),
                Some("3") => vec![record("z", 1, 2), record("equal", 1, 1)],
                Some("200") => vec![record("a", 1, 2)],
                Some(_) => Vec::new(),
            };
            let hidden = request.contains("partition=7&").then_some("deleted");
            ok(&json!({"records": records, "hidden": Vec::from_iter(hidden)}))
        })
        .await;
        let client = fixture::client(std::slice::from_ref(&node.address));
        let observer = Observer {
            begin: |_| Box::new(|_, _| {}),
            notice: |_| {},
        };
        let found = async |limit| list(&client, "", limit, observer).await.expect("listed");
        assert_eq!(found(9).await, ["a", "deleted", "z"]);
        assert_eq!(found(1).await, ["z"]);
        assert_eq!(
            super::count(&client).await.sentence(&[]),
            "3 keys have siblings; see `ringmaster list --siblings`"
        );
    }

    #[tokio::test]
    async fn a_count_that_fails_does_not_claim_that_there_are_none() {
        let count = super::count(&fixture::client(&[nobody()])).await;
        assert!(count.sentence(&[]).starts_with("some keys may have"));
    }
}
