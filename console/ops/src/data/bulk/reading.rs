//! Reads all keys of a cluster, or those with a prefix.
//!
//! Two ways lead there. A whole cluster is read partition by partition, in the order in which nodes store it. Keys
//! with a prefix are listed and then read in batches, and so is the rest of a cluster once a node answers
//! that lacks the route for partitions.

use std::collections::VecDeque;

use anyhow::{Context, anyhow};
use futures_util::{TryStreamExt, stream};
use ringmaster_client::{
    Error as ClientError,
    admin::{Content, KeyAnswer, Versions},
};
use ringmaster_shared::{
    api::data::{RecordValue, RecordView, RecordsResponse},
    error::ErrorCode,
    key::{Key, PARTITION_COUNT_DEFAULT},
    version::ValueType,
};
use tokio::sync::mpsc;

use super::{AT_ONCE, Cluster};
use crate::data::archive::{Entry, Value, distinct};

/// A node of 0.1.0 takes an admission slot for each key of a batch that it is reading. A busy one has only 16, and
/// refuses its other clients when they are taken.
const KEYS_AT_ONCE_0_1_0: usize = 4;

/// What is read.
#[derive(Debug, Clone, Default)]
pub struct Extent {
    pub prefix: String,
    /// Leave out what cannot be read, and say so, instead of failing.
    pub incomplete: bool,
    /// In byte order also without a prefix, which is slower.
    pub sorted: bool,
}

impl Extent {
    pub fn of(prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
            ..Self::default()
        }
    }
}

/// Entries on their way, or why some are missing.
#[derive(Debug, Default)]
pub struct Page {
    pub entries: Vec<Entry>,
    pub missing: Vec<String>,
    /// Deleted keys that have a value as a sibling. Only a read of all keys finds them.
    pub hidden: Vec<String>,
    /// The share of the work that is done, if it is known.
    pub done: Option<f64>,
}

/// A key as the cluster has it.
#[derive(Debug, Clone, PartialEq)]
pub enum Found {
    /// With the context of the read.
    Values(Vec<Value>, String),
    /// Absent. Deleted keys have a context.
    Nothing(Option<String>),
    /// No replica can read it.
    Unreadable(String),
}

/// How partitions are read.
#[derive(Debug, Clone, Copy)]
enum Route {
    WithExpiring,
    /// A node runs 0.2.0, so no value had a deadline when the read began.
    WithoutExpiring,
}

impl Cluster {
    /// Passes all pages to `each`, until it returns false.
    pub async fn each_page(
        &self,
        extent: Extent,
        mut each: impl AsyncFnMut(Page) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let (out, mut pages) = mpsc::channel(1);
        let consume = async {
            while let Some(page) = pages.recv().await {
                if !each(page).await? {
                    break;
                }
            }
            drop(pages);
            Ok(())
        };
        // an error of `each` ends the reading
        tokio::try_join!(consume, self.read_all(extent, out))?;
        Ok(())
    }

    /// Sends all entries to `out`, until its receiver is gone.
    pub async fn read_all(&self, extent: Extent, out: mpsc::Sender<Page>) -> anyhow::Result<()> {
        if extent.sorted || !extent.prefix.is_empty() {
            return self.by_key(&extent, |_| true, usize::MAX, &out).await;
        }
        match self.route().await? {
            Some(route) => self.by_partition(route, &extent, &out).await,
            None => {
                self.by_key(&extent, |_| true, KEYS_AT_ONCE_0_1_0, &out)
                    .await
            }
        }
    }

    /// `None` if the node that answers cannot be read by partition.
    async fn route(&self) -> anyhow::Result<Option<Route>> {
        for route in [Route::WithExpiring, Route::WithoutExpiring] {
            match self.records(route, 0, None).await {
                Err(error) if error.is_unsupported() => {}
                Err(error) if error.is_unreachable() => return Err(error.into()),
                // an error of this partition is handled when it is read
                _ => return Ok(Some(route)),
            }
        }
        Ok(None)
    }

    /// Reads some partitions ahead.
    async fn by_partition(
        &self,
        route: Route,
        extent: &Extent,
        out: &mpsc::Sender<Page>,
    ) -> anyhow::Result<()> {
        let count = PARTITION_COUNT_DEFAULT;
        let mut rest = 0..count;
        let mut ahead = VecDeque::new();
        loop {
            while ahead.len() < AT_ONCE
                && let Some(partition) = rest.next()
            {
                let (pages, received) = mpsc::channel::<Page>(1);
                let cluster = self.clone();
                let read = async move { cluster.partition(route, partition, pages).await };
                ahead.push_back((partition, received, tokio::spawn(read)));
            }
            let Some((partition, mut received, read)) = ahead.pop_front() else {
                return Ok(());
            };
            let mut last = None;
            while let Some(mut page) = received.recv().await {
                // a page may be empty
                last = page
                    .entries
                    .last()
                    .map(|entry: &Entry| entry.key.clone())
                    .or(last);
                page.done = Some(f64::from(partition) / f64::from(count));
                if out.send(page).await.is_err() {
                    return Ok(());
                }
            }
            let rest = |key: &Key| {
                key.partition(count) == partition
                    && last.as_deref().is_none_or(|last| key.as_str() > last)
            };
            match read.await? {
                // during an upgrade, the next node may run an earlier release
                Err(error) if error.is_unsupported() => {
                    let unread = |key: &Key| rest(key) || key.partition(count) > partition;
                    return self.by_key(extent, unread, KEYS_AT_ONCE_0_1_0, out).await;
                }
                Err(error) if extent.incomplete => {
                    // perhaps only some of its keys cannot be read
                    if self.by_key(extent, rest, usize::MAX, out).await.is_err() {
                        let missing = vec![format!("partition {partition}: {error}")];
                        let page = Page {
                            missing,
                            ..Page::default()
                        };
                        // without a receiver the next page ends the loop
                        let _ = out.send(page).await;
                    }
                }
                read => read.with_context(|| format!("cannot read partition {partition}"))?,
            }
        }
    }

    async fn partition(
        &self,
        route: Route,
        partition: u16,
        out: mpsc::Sender<Page>,
    ) -> Result<(), ClientError> {
        let mut after: Option<String> = None;
        loop {
            let page = self.records(route, partition, after.as_deref()).await?;
            let read = Page {
                entries: page.records.into_iter().map(entry).collect(),
                hidden: page.hidden,
                ..Page::default()
            };
            if out.send(read).await.is_err() || page.after.is_none() {
                return Ok(());
            }
            after = page.after;
        }
    }

    /// A page of a partition, from whichever node answers.
    async fn records(
        &self,
        route: Route,
        partition: u16,
        after: Option<&str>,
    ) -> Result<RecordsResponse, ClientError> {
        let client = &self.patient;
        match route {
            Route::WithExpiring => {
                client
                    .read(|node| node.records_with_expiring(partition, after))
                    .await
            }
            Route::WithoutExpiring => client.read(|node| node.records(partition, after)).await,
        }
    }

    /// Lists the keys and reads them in batches.
    async fn by_key(
        &self,
        extent: &Extent,
        wanted: impl Fn(&Key) -> bool,
        keys_at_once: usize,
        out: &mpsc::Sender<Page>,
    ) -> anyhow::Result<()> {
        let pages = self.patient.pages(&extent.prefix, None).map_ok(|mut keys| {
            keys.retain(|key| Key::new(key).is_ok_and(|key| wanted(&key)));
            keys
        });
        let mut reads = std::pin::pin!(self.patient.read_pages_within(pages, keys_at_once));
        while let Some(answers) = reads.try_next().await? {
            let mut page = Page::default();
            for (key, answer) in answers {
                if self.is_due_on_full_disks(&key, &answer).await? {
                    continue;
                }
                match self.found(&key, answer).await? {
                    Found::Values(values, _) => page.entries.push(Entry { key, values }),
                    // deleted since it was listed
                    Found::Nothing(_) => {}
                    Found::Unreadable(why) if extent.incomplete => {
                        page.missing.push(format!("{key:?}: {why}"));
                    }
                    Found::Unreadable(why) => return Err(anyhow!("cannot read {key:?}: {why}")),
                }
            }
            if out.send(page).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Whether a value became due after it was listed, and full disks refuse its expiry. Then a read of the key fails,
    /// but a listing omits it.
    async fn is_due_on_full_disks(&self, key: &str, answer: &KeyAnswer) -> anyhow::Result<bool> {
        if !matches!(answer, KeyAnswer::Answered(Err(error)) if error.is(ErrorCode::ReadOnly)) {
            return Ok(false);
        }
        // a key is the first of all that begin with it
        let page = self.patient.read(|node| node.keys(key, 1, None)).await?;
        Ok(page.keys.first().is_none_or(|first| first != key))
    }

    /// The keys with a prefix, page by page.
    pub fn keys(&self, prefix: &str) -> impl stream::Stream<Item = anyhow::Result<Vec<String>>> {
        self.patient.pages(prefix, None).err_into()
    }

    /// The results are in the order of the keys.
    pub async fn get(&self, keys: &[String]) -> anyhow::Result<Vec<Found>> {
        let mut found = Vec::with_capacity(keys.len());
        for (key, answer) in keys.iter().zip(self.patient.read_batch(keys).await) {
            found.push(self.found(key, answer).await?);
        }
        Ok(found)
    }

    async fn found(&self, key: &str, answer: KeyAnswer) -> anyhow::Result<Found> {
        match answer {
            KeyAnswer::Answered(Ok(read)) => {
                self.values(key, serde_json::from_str(read.as_str())?).await
            }
            KeyAnswer::Answered(Err(error)) if error.is(ErrorCode::KeyNotFound) => {
                let context = error.details()["context"].as_str();
                Ok(Found::Nothing(context.map(str::to_owned)))
            }
            KeyAnswer::Answered(Err(error)) => Ok(Found::Unreadable(error.why().to_owned())),
            KeyAnswer::RequestFailed(error) | KeyAnswer::NotSent(error) => Err(error.into()),
        }
    }

    /// Nodes of 0.1.0 do not say whether `{"base64": …}` stands for bytes. For the newest value, its
    /// content type does.
    async fn values(&self, key: &str, read: Versions) -> anyhow::Result<Found> {
        let (versions, context) = read.into_parts();
        let mut values = Vec::new();
        for version in versions {
            let Some(text) = version.value else { continue };
            let stored = match (
                Content::of(text, version.raw.unwrap_or(ValueType::Bytes)),
                version.raw,
            ) {
                (Content::Raw(_), None) if values.is_empty() => {
                    self.patient.read(|node| node.content(key)).await?.0
                }
                (Content::Raw(_), None) => {
                    let why = "a sibling may be raw bytes or JSON, which this node does not tell; resolve the siblings";
                    return Ok(Found::Unreadable(why.to_owned()));
                }
                (value, _) => value,
            };
            values.push(Value {
                content: stored,
                expires_at: version.expires_at,
            });
        }
        Ok(Found::Values(distinct(values), context))
    }
}

fn entry(record: RecordView) -> Entry {
    let value = |value: RecordValue| Value {
        content: Content::of(value.value, value.raw),
        expires_at: value.expires_at,
    };
    Entry {
        key: record.key,
        values: distinct(record.values.into_iter().map(value).collect()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fake_node::{FakeNode, Reply, document, ok, refused};
    use ringmaster_client::admin::Retry;
    use ringmaster_shared::api::feature::DOCUMENT_PATH;
    use serde_json::{Value, json};

    use super::*;

    #[tokio::test]
    async fn a_key_that_full_disks_make_unreadable_is_skipped_only_if_it_is_not_listed_any_more() {
        let node = FakeNode::start(|request, body| {
            let Some(keys) = body["keys"].as_array() else {
                let keys = match request {
                    _ if request.contains("prefix=app-due&") => json!([]),
                    _ if request.contains("prefix=app-live&") => json!(["app-live"]),
                    _ => json!(["app-due", "app-live"]),
                };
                return ok(&json!({"keys": keys}));
            };
            let error = json!({"code": "READ_ONLY", "error": "full", "request_id": "r"});
            let result = |key| json!({"key": key, "status": 503, "answer": error});
            let results: Vec<_> = keys.iter().map(result).collect();
            ok(&json!({"succeeded": 0, "failed": results.len(), "results": results}))
        })
        .await;
        let client = crate::fixture::client(std::slice::from_ref(&node.address));
        let cluster = Cluster {
            patient: client.with_retry(Retry::new(Duration::ZERO)),
            ..Cluster::new(&client, |_| {})
        };
        let extent = Extent {
            incomplete: true,
            ..Extent::of("app")
        };
        let (out, mut pages) = mpsc::channel(10);
        cluster.read_all(extent, out).await.expect("read");
        let missing = pages.recv().await.expect("a page").missing;
        assert_eq!(missing, ["\"app-live\": full"]);
    }

    /// The first node dies in the middle of a partition, and the second one lacks the route.
    #[tokio::test]
    async fn a_read_by_partition_continues_by_key_without_gap_or_repetition() {
        const LAST: u16 = 100;
        let partition = |key: &str| {
            Key::new(key)
                .expect("a key")
                .partition(PARTITION_COUNT_DEFAULT)
        };
        let keys: Vec<String> = (0..900).map(|n| format!("k{n:03}")).collect();
        assert!(keys.iter().filter(|key| partition(key) == LAST).count() > 1);
        let all = keys.clone();
        let new = FakeNode::start(move |request, _| {
            let asked = request
                .rsplit_once("partition=")
                .and_then(|(_, n)| n.trim_end_matches("&expiring=true").parse::<u16>().ok());
            let Some(asked) = asked else {
                return Reply::Dies;
            };
            let mut page: Vec<_> = all.iter().filter(|key| partition(key) == asked).collect();
            let after = (asked == LAST).then(|| page[0]);
            page.retain(|key| after.is_none_or(|after| *key == after));
            let records = page
                .iter()
                .map(|key| json!({"key": key, "values": [{"value": 1}]}));
            ok(&json!({"records": records.collect::<Vec<_>>(), "after": after}))
        })
        .await;
        let all = keys.clone();
        let old = FakeNode::start(move |request, body| {
            if request.ends_with(DOCUMENT_PATH) {
                document(&[])
            } else if request.starts_with("GET /api/v1/data?") {
                ok(&json!({"keys": all}))
            } else if let Some(keys) = body["keys"].as_array() {
                assert!(keys.len() <= KEYS_AT_ONCE_0_1_0, "it takes the slots of clients");
                let result =
                    |key: &Value| json!({"key": key, "status": 200, "answer": {"value": 1, "context": "c"}});
                let results: Vec<_> = keys.iter().map(result).collect();
                ok(&json!({"succeeded": results.len(), "failed": 0, "results": results}))
            } else {
                refused(ErrorCode::NotFound, "unknown path")
            }
        })
        .await;
        let endpoints = [new.address.clone(), old.address.clone()];
        let cluster = Cluster::new(&crate::fixture::client(&endpoints), |_| {});
        let (out, mut pages) = mpsc::channel(1000);
        cluster
            .read_all(Extent::default(), out)
            .await
            .expect("read");
        let mut read = Vec::new();
        while let Some(page) = pages.recv().await {
            read.extend(page.entries.into_iter().map(|entry| entry.key));
        }
        assert_ne!(read, keys, "some come in the order of partitions");
        read.sort();
        assert_eq!(read, keys);
    }
}
