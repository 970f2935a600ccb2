//! Reads the records of a partition page by page, for backups.
//!
//! A page merges those of a read quorum, so it has every write that was acknowledged before the request. Records
//! written or deleted during the request may be in their old or new state.

use std::{sync::Arc, time::Duration};

use ringd_rpc::{
    expect_response,
    frames::{Request, Response},
};
use ringmaster_shared::{
    id::{NodeId, PartitionId},
    key::{Key, is_hidden},
    topology::{Access, Topology},
    version::Record,
};
use tokio::time::Instant;

use super::{
    Coordinator, Inner, ReplicationError, driver::gather::Reader, protocol::quorum::QuorumTracker,
};

/// Attempts, each after a change of the topology.
const ATTEMPTS: usize = 8;

/// Records in key order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordPage {
    /// Hidden keys, and those without a value in any sibling, are left out.
    pub records: Vec<(Key, Record)>,
    /// The start of the next page, if there may be one.
    pub after: Option<Key>,
}

/// What one replica sent.
struct Part {
    records: Vec<(Key, Record)>,
    /// The last key, unless the partition ends here.
    next: Option<Key>,
}

impl Coordinator {
    /// A page of the records of one partition, after a key. Each replica reads about `max_bytes`.
    pub async fn records(
        &self,
        partition: PartitionId,
        after: Option<Key>,
        max_bytes: u32,
        timeout: Duration,
    ) -> Result<RecordPage, ReplicationError> {
        let (inner, _slot) = (&self.inner, self.inner.admit()?);
        let deadline = Instant::now() + timeout;
        for _ in 0..ATTEMPTS {
            let topology = inner.topology()?;
            if let Some(page) = inner
                .page(&topology, partition, after.as_ref(), max_bytes, deadline)
                .await?
            {
                return Ok(page);
            }
        }
        Err(ReplicationError::NotServing(
            "the ring is changing".to_owned(),
        ))
    }
}

impl Inner {
    /// `None` if the topology has changed.
    async fn page(
        &self,
        topology: &Arc<Topology>,
        partition: PartitionId,
        after: Option<&Key>,
        max_bytes: u32,
        deadline: Instant,
    ) -> Result<Option<RecordPage>, ReplicationError> {
        let need = topology.requirement(partition, Access::Read);
        let reach = self.reach_of(need.replicas());
        let mut responses = QuorumTracker::choose(need, &reach);
        let request = |_: &NodeId| Request::Scan {
            partition,
            after: after.cloned(),
            max_bytes,
        };
        let part = |answer| expect_response!(answer, Response::Page { entries: records, next, .. } => Part { records, next });
        let parts = self.gather(
            &mut responses,
            Reader::Backup,
            topology.epoch,
            deadline,
            request,
            part,
        );
        let Some(parts) = parts.await? else {
            return Ok(None);
        };
        if responses.is_met() {
            Ok(Some(merge(
                parts.into_iter().map(|(_, part)| part).collect(),
            )))
        } else if responses.can_be_met() || Instant::now() >= deadline {
            Err(responses.unanswered(false).of(partition))
        } else {
            Err(responses.quorum_unmet().of(partition))
        }
    }
}

/// Merges the parts up to the smallest end: beyond it a replica may have records that it did not send.
fn merge(parts: Vec<Part>) -> RecordPage {
    let after = parts.iter().filter_map(|part| part.next.clone()).min();
    let parts = parts.into_iter().map(|part| part.records);
    let mut records = parts.reduce(merge_two).unwrap_or_default();
    let has_value = |record: &Record| {
        record
            .siblings
            .iter()
            .any(|sibling| sibling.value.is_some())
    };
    records.retain(|(key, record)| {
        after.as_ref().is_none_or(|after| key <= after)
            && has_value(record)
            && !is_hidden(key.as_str())
    });
    RecordPage { records, after }
}

/// Both are in key order, and usually equal.
fn merge_two(mut first: Vec<(Key, Record)>, second: Vec<(Key, Record)>) -> Vec<(Key, Record)> {
    if first == second {
        return first;
    }
    first.extend(second);
    first.sort_by(|a, b| a.0.cmp(&b.0));
    first.dedup_by(|later, kept| {
        let is_same_key = later.0 == kept.0;
        if is_same_key && later.1 != kept.1 {
            kept.1 = kept.1.merge(&later.1);
        }
        is_same_key
    });
    first
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::{
        clock::Hlc,
        version::{Actor, Dot, Sibling, Value},
    };
    use test_base::ids::id;

    use super::*;

    /// A record that `by` wrote, deleted if `value` is `None`.
    fn record(by: &str, hlc: u64, value: Option<&'static str>) -> Record {
        let actor = Actor {
            node: id(by),
            epoch: 1,
        };
        let dot = Dot {
            actor,
            counter: hlc,
        };
        let mut record = Record::default();
        record.clock.add(&dot);
        record.siblings.push(Sibling::new(
            dot,
            Hlc(hlc),
            value.map(|text| Value::Json(text.into())),
        ));
        record
    }

    fn part(records: &[(&str, Record)], next: Option<&str>) -> Part {
        let key = |text: &str| Key::new(text).expect("valid");
        Part {
            records: records.iter().map(|(k, r)| (key(k), r.clone())).collect(),
            next: next.map(key),
        }
    }

    fn merged(parts: Vec<Part>) -> (Vec<(String, usize)>, Option<String>) {
        let page = merge(parts);
        let shown = |(key, record): (Key, Record)| (key.to_string(), record.siblings.len());
        (
            page.records.into_iter().map(shown).collect(),
            page.after.map(|key| key.to_string()),
        )
    }

    #[test]
    fn parts_are_merged_as_far_as_all_are_complete() {
        let (one, two) = (record("a", 1, Some("1")), record("b", 2, Some("2")));
        let short = part(&[("a", one.clone())], Some("a"));
        let long = part(&[("a", two.clone()), ("b", one.clone())], None);
        let (keys, after) = merged(vec![short, long]);
        assert_eq!((keys, after.as_deref()), (vec![("a".into(), 2)], Some("a")));
        // a replica that missed a key
        let (keys, after) = merged(vec![part(&[], None), part(&[("b", one)], None)]);
        assert_eq!((keys, after), (vec![("b".into(), 1)], None));
    }

    #[test]
    fn a_value_behind_a_concurrent_delete_stays() {
        let parts = vec![
            part(&[("k", record("a", 1, Some("1")))], None),
            part(&[("k", record("b", 2, None))], None),
        ];
        assert_eq!(merged(parts), (vec![("k".into(), 2)], None));
    }

    #[test]
    fn a_delete_that_one_replica_missed_counts() {
        let old = record("a", 1, Some("1"));
        let mut deleted = record("a", 2, None);
        deleted.clock = old.merge(&deleted).clock;
        let parts = vec![part(&[("k", old)], None), part(&[("k", deleted)], None)];
        assert_eq!(merged(parts), (vec![], None));
    }
}
