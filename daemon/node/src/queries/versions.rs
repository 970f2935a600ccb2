//! Key history: collects the journals of all members, and joins them.
//!
//! 1. Each member indexes its journals, unless it has done so for an earlier query.
//! 2. For a prefix, each member names its keys that have changed.
//! 3. A quorum read of these keys gives their contexts. It also repairs stale replicas, which journal what they had.
//! 4. Each member reports its versions and authors of the keys ([`report`]), and [`found`] joins them by their dots.
//!
//! [`completeness`] decides since when the result lacks no acknowledged write.

pub(crate) mod authors;
pub mod completeness;
pub mod found;
pub(crate) mod report;
mod search;
#[cfg(test)]
#[path = "../../tests/history_simulation/mod.rs"]
mod simulation;
pub(crate) mod upkeep;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream};
use ringd_base::time::unix_ms;
use ringd_replication::coordinator::SINGLES_AT_ONCE;
use ringmaster_shared::{
    api::{
        data::{BATCH_MAX, Consistency::Quorum},
        top::Absence,
        versions::{Coverage, Gap, Keys, PurgeResponse, WAIT_MAX},
    },
    clock::Hlc,
    id::NodeId,
    key::Key,
    version::{Record, Value},
};
use serde::de::DeserializeOwned;

use self::{
    found::{Found, Window},
    report::{Changed, Question, Versions},
};
use crate::{SharedNode, queries::members, stage::Running};

pub use self::report::Page;

/// For a member's report. A page also ends when its quorum reads have taken so long.
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// For the members to index their journals. The other steps, and the end of this one, take six answers at most.
const INDEX_TIME: Duration = WAIT_MAX.saturating_sub(ANSWER_TIME.saturating_mul(6));
/// A page ends after the key whose values exceed this.
const PAGE_BYTES: usize = 4 << 20;

pub struct History {
    pub keys: Vec<KeyFound>,
    /// The last key that was considered, if more have changed.
    pub next: Option<Key>,
    pub coverage: Coverage,
}

pub struct KeyFound {
    pub key: Key,
    /// `None` if the quorum read has failed.
    pub current: Option<Arc<Record>>,
    pub found: Found,
}

/// The reports of the members that are not `silent`, and why the others have sent none.
async fn ask<T: DeserializeOwned>(
    (node, running): (&SharedNode, &Running),
    silent: &BTreeMap<NodeId, Gap>,
    question: Question,
    time: Duration,
) -> BTreeMap<NodeId, Result<T, Gap>> {
    let question = members::Question::History(question);
    let asked = members::all(node, running)
        .into_iter()
        .filter(|id| !silent.contains_key(id));
    let questions = asked.map(|id| (id, question.clone())).collect();
    let answers = members::ask::<String>(node, running, questions, time).await;
    let reports = answers.reports.into_iter();
    let reports = reports.map(|(id, text)| (id, report::decode(&text).ok_or(Gap::Unreachable)));
    let gap = |absence| match absence {
        Absence::TooOld => Gap::TooOld,
        Absence::Restarted | Absence::Unreachable => Gap::Unreachable,
    };
    let missing = answers.missing.into_iter();
    reports
        .chain(missing.map(|(id, absence)| (id, Err(gap(absence)))))
        .chain(silent.iter().map(|(id, gap)| (id.clone(), Err(*gap))))
        .collect()
}

/// Waits until the members have indexed their journals, and returns those that do not answer. Each answers after a
/// part of that work, so that one with a large journal is not taken for one that hangs.
async fn prepare(asking: (&SharedNode, &Running), prefix: &str) -> BTreeMap<NodeId, Gap> {
    let (began, mut silent) = (Instant::now(), BTreeMap::new());
    loop {
        let question = Question::Prepare(prefix.to_owned());
        let reports = ask::<bool>(asking, &silent, question, ANSWER_TIME).await;
        let are_ready = reports.values().all(|report| *report != Ok(false));
        silent.extend(
            reports
                .into_iter()
                .filter_map(|(id, report)| Some((id, report.err()?))),
        );
        if are_ready || began.elapsed() > INDEX_TIME {
            return silent;
        }
    }
}

/// `listed` are the keys of the page, if the journals shall not name them.
pub async fn of_cluster(
    node: &SharedNode,
    running: &Running,
    keys: &Keys,
    page: Page,
    listed: Option<Vec<Key>>,
    window: Window,
) -> History {
    let began_ms = unix_ms();
    let (asking, prefix) = ((node, running), keys.prefix().to_owned());
    let mut silent = prepare(asking, &prefix).await;
    let mut wanted = Vec::from_iter(Key::new(&prefix));
    if let Some(listed) = listed {
        wanted = listed;
    } else if let Keys::Prefix(_) = keys {
        let question = Question::Changed(prefix.clone(), page.clone());
        let mut changed = Vec::new();
        for (id, report) in ask::<Changed>(asking, &silent, question, ANSWER_TIME).await {
            match report {
                Ok(keys) => changed.extend(keys),
                Err(gap) => drop(silent.insert(id, gap)),
            }
        }
        wanted = page
            .first(changed)
            .into_iter()
            .map(|(key, _)| key)
            .collect();
    }
    let count = wanted.len();
    wanted.truncate(page.rows);
    let mut current = read(node, running, &wanted).await;
    wanted.truncate(current.len());
    let question = Question::Versions(prefix, wanted.clone(), window);
    let reports = ask::<Versions>(asking, &silent, question, ANSWER_TIME).await;
    let journals = reports.iter().map(|(id, report)| {
        let report = report.as_ref().map_err(|gap| *gap);
        (
            id.clone(),
            report.and_then(|report| report.complete_since.ok_or(Gap::NotCovered)),
        )
    });
    // a node without history records no ring
    let own = node
        .topology
        .current()
        .map(|ring| upkeep::ring_of(&ring, unix_ms()));
    let rings = reports.values().flatten().flat_map(|report| &report.rings);
    let coverage = completeness::of(rings.chain(&own), &journals.collect(), began_ms);
    let mut parts: Vec<_> = reports
        .into_values()
        .flatten()
        .map(|r| r.keys.into_iter())
        .collect();
    wanted.truncate(
        parts
            .iter()
            .map(ExactSizeIterator::len)
            .min()
            .unwrap_or(count),
    );
    let next = wanted.last().filter(|_| wanted.len() < count).cloned();
    let join = |(key, current): (Key, Option<Arc<Record>>)| {
        let parts = parts.iter_mut().filter_map(Iterator::next);
        let found = Found::join(parts, current.as_deref(), &window);
        KeyFound {
            key,
            current,
            found,
        }
    };
    let keys = wanted
        .into_iter()
        .zip(current.drain(..))
        .map(join)
        .collect();
    History {
        keys,
        next,
        coverage,
    }
}

/// The records of the first keys, as many as fit into a page.
async fn read(node: &SharedNode, running: &Running, keys: &[Key]) -> Vec<Option<Arc<Record>>> {
    let (coordinator, time) = (&running.coordinator, node.config.limits.request_timeout);
    let (mut records, mut bytes, began) = (Vec::new(), 0, Instant::now());
    let is_late = || began.elapsed() > ANSWER_TIME;
    for batch in keys.chunks(BATCH_MAX).take_while(|_| !is_late()) {
        let Ok(results) = coordinator.read_batch(batch, Quorum, time).await else {
            records.resize(records.len() + batch.len(), None);
            continue;
        };
        let finish = |(result, key): (Option<_>, Key)| async move {
            match result {
                Some(result) => result,
                None => coordinator.read(key, Quorum, time).await,
            }
        };
        let reads: Vec<_> = results
            .into_iter()
            .zip(batch.to_vec())
            .map(finish)
            .collect();
        let mut reads = stream::iter(reads).buffered(SINGLES_AT_ONCE);
        while let Some(read) = reads.next().await {
            let record = read.ok().map(|read| read.record);
            let values = record
                .iter()
                .flat_map(|r| &r.siblings)
                .flat_map(|s| &s.value);
            bytes += values.map(Value::len).sum::<usize>();
            records.push(record);
            if bytes > PAGE_BYTES || is_late() {
                return records;
            }
        }
    }
    records
}

/// Has every member remove the values of these keys from its journals.
pub async fn purge(
    node: &SharedNode,
    running: &Running,
    keys: Keys,
    keeps_current: bool,
) -> PurgeResponse {
    let through = Hlc::from_parts(node.cluster_time_ms().await, u16::MAX);
    let question = if keeps_current {
        Question::PurgeReplaced(keys, through)
    } else {
        Question::Purge(keys, through)
    };
    let mut response = PurgeResponse::default();
    for (id, report) in
        ask::<Result<u64, String>>((node, running), &BTreeMap::new(), question, WAIT_MAX).await
    {
        let why = match report {
            Ok(Ok(entries)) => {
                response.purged.insert(id, entries);
                continue;
            }
            Ok(Err(why)) => why,
            Err(_) => "it does not answer".to_owned(),
        };
        response.failed.insert(id, why);
    }
    response
}
