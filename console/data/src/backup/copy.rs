//! Copies all keys of a cluster into a backup, with all of each change set or nothing of it.
//!
//! The partitions are read one after the other. Then the prefixes that were deployed during that time are read again, each as a whole.
//! If that is impossible, the backup counts as incomplete, so that it displaces no other one.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use ringmaster_client::{Error as ClientError, ErrorCode};
use ringmaster_shared::api::change_sets::ChangeSetState;
use tokio::task::block_in_place;

use super::{Options, retention::Draft};
use crate::{
    archive::Entry,
    bulk::{Cluster, Earlier, Extent, Meter, Observer, Page},
    change_sets::{is_aborted, title},
};

/// Reasons for missing keys that the manifest lists.
const MISSING_MAX: usize = 1000;
/// Each further one means that another deploy has interrupted the read of a prefix.
const ROUNDS_MAX: usize = 10;

struct Copy<'a> {
    cluster: &'a Cluster,
    draft: &'a mut Draft,
    options: Options,
    meter: Meter,
    missing: Vec<String>,
    began: Instant,
    bytes: usize,
}

/// Returns the reasons why the backup is incomplete.
pub async fn all_keys(
    cluster: &Cluster,
    draft: &mut Draft,
    options: Options,
    observer: Observer,
) -> anyhow::Result<Vec<String>> {
    let earlier = cluster.earlier_change_sets().await;
    let mut copy = Copy {
        cluster,
        draft,
        options,
        meter: (observer.begin)("saved"),
        missing: Vec::new(),
        began: Instant::now(),
        bytes: 0,
    };
    let extent = Extent {
        incomplete: options.incomplete,
        ..Extent::default()
    };
    copy.read(extent).await?;
    // an incomplete backup may lack any key, and its cluster cannot list a prefix
    if copy.missing.is_empty() {
        copy.read_deployed_again(&earlier).await?;
        let mut aborted = cluster.change_sets_since(&earlier).await?;
        aborted.retain(|set| set.state == ChangeSetState::Incomplete && is_aborted(set));
        let why = |set| format!("it has a part of {}, which was aborted", title(set));
        copy.missing.extend(aborted.iter().map(why));
    }
    Ok(copy.missing)
}

/// Without the prefixes that begin with another one.
fn outermost(prefixes: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut sorted = Vec::from_iter(BTreeSet::from_iter(prefixes));
    sorted.dedup_by(|inner, outer| inner.starts_with(outer.as_str()));
    sorted
}

fn listing(prefix: &str, whole: bool) -> Extent {
    Extent {
        sorted: true,
        whole,
        ..Extent::of(prefix)
    }
}

fn is_conflict(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<ClientError>();
    error.is_some_and(|error| error.is(ErrorCode::Conflict))
}

impl Copy<'_> {
    async fn read(&mut self, extent: Extent) -> anyhow::Result<()> {
        let cluster = self.cluster;
        let save = async |page: Page| {
            let mut entries = page.entries.iter();
            block_in_place(|| entries.try_for_each(|entry| self.draft.add(entry)))?;
            (self.meter)(self.draft.keys(), page.done);
            self.missing.extend(page.missing);
            self.missing.truncate(MISSING_MAX);
            self.bytes += page.entries.iter().map(Entry::bytes).sum::<usize>();
            if let Some(rate) = self.options.rate {
                let due = Duration::from_secs_f64(self.bytes as f64 / rate as f64);
                tokio::time::sleep(due.saturating_sub(self.began.elapsed())).await;
            }
            anyhow::Ok(true)
        };
        cluster.each_page(extent, save).await
    }

    async fn deployed(&self, earlier: &Earlier) -> anyhow::Result<Vec<String>> {
        let sets = self.cluster.change_sets_since(earlier).await?;
        Ok(outermost(sets.into_iter().map(|set| set.prefix)))
    }

    async fn read_deployed_again(&mut self, earlier: &Earlier) -> anyhow::Result<()> {
        let mut due = self.deployed(earlier).await?;
        let mut whole: Vec<String> = Vec::new();
        for _ in 0..ROUNDS_MAX {
            if due.is_empty() {
                break;
            }
            self.remove(&due)?;
            whole.retain(|inner| !due.iter().any(|outer| inner.starts_with(outer)));
            let mut interrupted = Vec::new();
            for prefix in due {
                let stalled = self.cluster.await_change_sets(&prefix).await?;
                self.missing.extend(stalled.as_ref().map(|set| {
                    format!(
                        "it has a part of {}, which has stalled; see `ringmaster doctor`",
                        title(set)
                    )
                }));
                match self.read(listing(&prefix, stalled.is_none())).await {
                    Ok(()) => whole.push(prefix),
                    Err(error) if is_conflict(&error) => interrupted.push(prefix),
                    Err(error) => return Err(error),
                }
            }
            // a later deploy of a shorter prefix is in these keys, and not in the others
            let mut wider = self.deployed(earlier).await?;
            wider.retain(|outer| {
                let is_inner = |inner: &String| inner != outer && inner.starts_with(outer);
                whole.iter().any(is_inner)
            });
            due = outermost(wider.into_iter().chain(interrupted));
        }
        if !due.is_empty() {
            self.remove(&due)?;
        }
        for prefix in due {
            self.missing.push(format!(
                "it may have a part of a deploy of {prefix:?}, because deploys have interrupted {ROUNDS_MAX} reads; \
                 pause them, or omit --rate"
            ));
            self.read(listing(&prefix, false)).await?;
        }
        Ok(())
    }

    fn remove(&mut self, prefixes: &[String]) -> anyhow::Result<()> {
        let is_removed = |key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix));
        block_in_place(|| self.draft.remove(is_removed))
    }
}
