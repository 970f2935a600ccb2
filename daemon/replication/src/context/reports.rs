//! Events that repair and the coordinator report, each at most once a minute for the same node.

use std::time::Duration;

use ringd_base::plural::{plural, plural_of};
use ringd_storage::StorageError;
use ringmaster_shared::{
    clock::Hlc,
    event::{EventCode, Severity},
    id::{NodeId, PartitionId},
    key::Key,
    version::Record,
};
use tokio::time::Instant;

use super::ReplicationContext;
use crate::replica::weight;

/// An event with the same code and node is reported at most this often.
const REPORT_EVERY: Duration = Duration::from_secs(60);

impl ReplicationContext {
    /// `true` at most once per `REPORT_EVERY` for the same code and node.
    pub fn should_report(&self, code: EventCode, subject: Option<&NodeId>) -> bool {
        let now = Instant::now();
        let mut reported = self.reported.lock();
        reported.retain(|_, at| now.duration_since(*at) < REPORT_EVERY);
        let key = (code, subject.cloned());
        if reported.contains_key(&key) {
            return false;
        }
        reported.insert(key, now);
        true
    }

    /// Reports a record that exceeds the message size, by hash: keys may be personal data.
    pub fn report_too_large(&self, key: &Key, record: &Record) {
        let code = EventCode::RecordTooLarge;
        if !self.should_report(code, None) {
            return;
        }
        let partition = self.replica.topology.current();
        let partition = partition.map_or(0, |t| t.partition_of(key));
        let (hash, mib) = (format!("{:016x}", key.hash()), weight(record) >> 20);
        let what = format!(
            "a key of partition {partition} (hash {hash}) has {mib} MiB of siblings, \
             more than one message can carry: it cannot be read or copied until a client writes it \
             without a context or deletes it"
        );
        let details = serde_json::json!({
            "partition": partition, "key_hash": hash, "siblings": record.siblings.len(),
        });
        self.events.emit(code, Severity::Error, None, what, details);
    }

    /// Reports, once, that part of the local store cannot be read. The next start scans the whole
    /// store.
    pub fn report_unreadable(&self, partition: PartitionId, error: &StorageError) {
        let is_first =
            matches!(error, StorageError::Read { .. }) && self.replica.store.scan_at_next_start();
        if !is_first {
            return;
        }
        let what = format!(
            "part of the store cannot be read (found in partition {partition}): {error}. \
             Undamaged data stays available. Check the disk and restart this node: it then scans the whole \
             store and restores damaged records from its log or from the other replicas"
        );
        self.events.error(EventCode::TableDamaged, None, what);
    }

    /// Reports, once, that damaged records were read. Called by the task that repairs them.
    pub fn report_damaged(&self) {
        // another replica's anti-entropy may have repaired them already
        let damaged = self.replica.store.damage_seen();
        if damaged == 0 || !self.replica.store.scan_at_next_start() {
            return;
        }
        let damaged = plural_of(
            damaged,
            "damaged record was read; it is",
            "damaged records were read; they are",
        );
        let what = format!(
            "{damaged} being repaired from the other replicas, if \
             there are any. Check the disk: records that have not been read yet may be damaged as well"
        );
        self.events.error(EventCode::TableDamaged, None, what);
    }

    /// Reports damaged records that no other replica could restore, by hash: keys may be personal
    /// data.
    pub fn report_unrepaired(&self, left: &UnrepairedRecords) {
        let code = EventCode::TableDamaged;
        if !self.should_report(code, None) {
            return;
        }
        let partition = self.replica.topology.current();
        let partition = partition.map_or(0, |t| t.partition_of(&left.first));
        let hash = format!("{:016x}", left.first.hash());
        let details = serde_json::json!({
            "records": left.waiting + left.nowhere, "on_no_replica": left.nowhere,
            "partition": partition, "key_hash": hash,
        });
        let what = left.sentence(partition, &hash);
        self.events.emit(code, Severity::Error, None, what, details);
    }

    /// Whether a timestamp from `node` is too far in the future. Reports it; the caller must reject
    /// the version.
    pub fn is_too_far_ahead(&self, node: &NodeId, stamp: Hlc) -> bool {
        if node == self.me() || !stamp.exceeds_max_drift(self.replica.identity.least_time_ms()) {
            return false;
        }
        if self.should_report(EventCode::ClockSkew, Some(node)) {
            let what = format!(
                "{node} holds a version stamped more than a year in the future, which this node rejects; \
                 correct the clock of the node that is wrong"
            );
            self.events.warn(EventCode::ClockSkew, Some(node), what);
        }
        true
    }
}

/// Damaged records that one repair run could not restore.
#[derive(Debug)]
pub struct UnrepairedRecords {
    first: Key,
    /// Why the other replicas could not restore the first one.
    asked: String,
    /// Records for which some replicas did not answer.
    pub waiting: usize,
    /// Records for which all other replicas answered, or there are none.
    pub nowhere: usize,
}

impl UnrepairedRecords {
    pub fn new(first: Key, asked: String) -> Self {
        Self {
            first,
            asked,
            waiting: 0,
            nowhere: 0,
        }
    }

    fn sentence(&self, partition: PartitionId, hash: &str) -> String {
        let mut text = format!(
            "{} could not be repaired yet (the first: a key of partition \
             {partition}, hash {hash}): {}. Until then this node fails reads of them and does \
             not copy their partitions to other nodes.",
            plural(self.waiting + self.nowhere, "damaged record"),
            self.asked
        );
        if self.waiting > 0 {
            text.push_str(" Start the unreachable replicas.");
        }
        if self.nowhere > 0 {
            let nowhere = format!(
                " {} of them cannot be repaired: all other replicas answered, and none has the whole record. \
                 Let a client write or delete each such key through this node, without a context; data \
                 that only the damaged record held is then lost. Before that, `ringd --salvage DATA_DIR/store` on the \
                 stopped node may find it in the log, and `ringmaster restore DIR` in a backup",
                self.nowhere
            );
            text.push_str(&nowhere);
        }
        text
    }
}
