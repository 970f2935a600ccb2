//! Reads all keys of a cluster, or those with a prefix.
//!
//! A whole cluster is read partition by partition, in the order in which nodes store it. Keys with a prefix are
//! listed with their values.

use std::collections::VecDeque;

use anyhow::{Context, bail};
use futures_util::{TryStreamExt, stream};
use ringmaster_client::{
    Error as ClientError,
    admin::{Content, KeyAnswer, Versions},
};
use ringmaster_shared::{
    api::data::{RecordValue, RecordView},
    error::ErrorCode,
    key::{Key, PARTITION_COUNT_DEFAULT},
};
use tokio::sync::mpsc;

use super::{AT_ONCE, Cluster};
use crate::archive::{Entry, Value, distinct};

/// What is read.
#[derive(Debug, Clone, Default)]
pub struct Extent {
    pub prefix: String,
    /// Leave out what cannot be read, and say so, instead of failing.
    pub incomplete: bool,
    /// In byte order also without a prefix, which is slower.
    pub sorted: bool,
    /// Fail rather than show a part of a change set. With a prefix or `sorted`, wait for one first.
    pub whole: bool,
}

impl Extent {
    pub fn of(prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
            ..Self::default()
        }
    }

    pub fn whole(prefix: &str) -> Self {
        Self {
            whole: true,
            ..Self::of(prefix)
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
    /// The key has no value. With the context of the read.
    Nothing(String),
    /// No replica can read it.
    Unreadable(String),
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
        if !extent.sorted && extent.prefix.is_empty() {
            return if extent.whole {
                self.between_change_sets(&extent, &out).await
            } else {
                self.by_partition(&extent, &out).await
            };
        }
        if extent.incomplete {
            return self.by_key(&extent, |_| true, &out).await;
        }
        let mut pages = self.patient.value_pages(&extent.prefix, None, extent.whole);
        while let Some(listed) = pages.try_next().await? {
            let entry = |(key, read)| Entry {
                key,
                values: values_of(read).0,
            };
            let page = Page {
                entries: listed.into_iter().map(entry).collect(),
                ..Page::default()
            };
            if out.send(page).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    async fn between_change_sets(
        &self,
        extent: &Extent,
        out: &mpsc::Sender<Page>,
    ) -> anyhow::Result<()> {
        let earlier = self.earlier_change_sets().await;
        self.by_partition(extent, out).await?;
        if !out.is_closed()
            && let Some(set) = self.change_sets_since(&earlier).await?.first()
        {
            bail!(
                "a deploy of {:?} has changed keys during this read; repeat this when it has ended, or use `ringmaster backup`",
                set.prefix
            );
        }
        Ok(())
    }

    /// Reads some partitions ahead.
    async fn by_partition(&self, extent: &Extent, out: &mpsc::Sender<Page>) -> anyhow::Result<()> {
        let count = PARTITION_COUNT_DEFAULT;
        let mut rest = 0..count;
        let mut ahead = VecDeque::new();
        loop {
            while ahead.len() < AT_ONCE
                && let Some(partition) = rest.next()
            {
                let (pages, received) = mpsc::channel::<Page>(1);
                let cluster = self.clone();
                let read = async move { cluster.partition(partition, pages).await };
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
                Err(error) if extent.incomplete => {
                    // perhaps only some of its keys cannot be read
                    if self.by_key(extent, rest, out).await.is_err() {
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

    async fn partition(&self, partition: u16, out: mpsc::Sender<Page>) -> Result<(), ClientError> {
        let mut after: Option<String> = None;
        loop {
            let read = self
                .patient
                .read(|node| node.records(partition, after.as_deref()));
            let page = read.await?;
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

    /// Lists the keys and reads them in batches, so that one that cannot be read fails alone.
    async fn by_key(
        &self,
        extent: &Extent,
        wanted: impl Fn(&Key) -> bool,
        out: &mpsc::Sender<Page>,
    ) -> anyhow::Result<()> {
        let pages = self.patient.pages(&extent.prefix, None).map_ok(|mut keys| {
            keys.retain(|key| Key::new(key).is_ok_and(|key| wanted(&key)));
            keys
        });
        let mut reads = std::pin::pin!(self.patient.read_pages(pages));
        while let Some(answers) = reads.try_next().await? {
            let mut page = Page::default();
            for (key, answer) in answers {
                if self.is_due_on_full_disks(&key, &answer).await? {
                    continue;
                }
                match found(answer)? {
                    Found::Values(values, _) => page.entries.push(Entry { key, values }),
                    // deleted since it was listed
                    Found::Nothing(_) => {}
                    Found::Unreadable(why) => page.missing.push(format!("{key:?}: {why}")),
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
    pub fn keys(
        &self,
        prefix: &str,
    ) -> impl stream::Stream<Item = anyhow::Result<Vec<String>>> + use<> {
        self.patient.pages(prefix, None).err_into()
    }

    /// The results are in the order of the keys.
    pub async fn get(&self, keys: &[String]) -> anyhow::Result<Vec<Found>> {
        let answers = self.patient.read_batch(keys).await;
        answers.into_iter().map(found).collect()
    }
}

fn found(answer: KeyAnswer) -> anyhow::Result<Found> {
    match answer {
        KeyAnswer::Answered(Ok(read)) => {
            let (values, context) = values_of(serde_json::from_str(read.as_str())?);
            Ok(Found::Values(values, context))
        }
        KeyAnswer::Answered(Err(error)) if error.is(ErrorCode::KeyNotFound) => {
            let context = error.details()["context"].as_str();
            let context = context.context("the response for an absent key has no context")?;
            Ok(Found::Nothing(context.to_owned()))
        }
        KeyAnswer::Answered(Err(error)) => Ok(Found::Unreadable(error.why().to_owned())),
        KeyAnswer::RequestFailed(error) | KeyAnswer::NotSent(error) => Err(error.into()),
    }
}

/// With the context of the read.
fn values_of(read: Versions) -> (Vec<Value>, String) {
    let (versions, context) = read.into_parts();
    let values = versions.into_iter().filter_map(|version| {
        Some(Value {
            content: Content::of(version.value?, version.raw.unwrap_or_default()),
            expires_at: version.expires_at,
        })
    });
    (distinct(values.collect()), context)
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

    use fake_node::{FakeNode, ok};
    use ringmaster_client::admin::Retry;
    use serde_json::json;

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
}
