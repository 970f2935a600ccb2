//! Open proposals: conditional writes that this replica has accepted and that have not won or lost yet.
//!
//! They are in a tree of their own, beside the records, so reads, hints, digests and repair do not see
//! them. An index in memory says which keys have one. A proposal is removed when a record is applied that
//! was decided in its round or later. Most are removed within milliseconds, so they stay in a memtable, and
//! reach sled only if a checkpoint finds them there.

use std::{
    collections::{BTreeMap, HashSet},
    ops::Bound,
    sync::atomic::{AtomicUsize, Ordering},
    time::Instant,
};

use parking_lot::Mutex;
use ringmaster_shared::{
    clock::Hlc,
    id::PartitionId,
    key::Key,
    proposal::{Proposal, WriteBallot},
    version::{Record, Sibling, Value, VersionVector},
};

use super::{
    MergeResult, StorageError, Store,
    committer::request::Request,
    core::{Core, split_item_key},
    record,
    table::TableError,
    weight,
};

/// Some proposals of a partition, in key order.
pub struct ProposalPage {
    pub found: Vec<(Key, Proposal)>,
    /// Where to continue.
    pub next: Option<Key>,
}

struct Entry {
    partition: PartitionId,
    ballot: WriteBallot,
    since: Instant,
}

#[derive(Default)]
pub(super) struct Proposals {
    open: Mutex<BTreeMap<Key, Entry>>,
    /// So that writes of a store without proposals take no lock.
    len: AtomicUsize,
}

impl Proposals {
    pub(super) fn count(&self) -> usize {
        self.len.load(Ordering::Acquire)
    }

    fn insert(&self, partition: PartitionId, key: &Key, ballot: WriteBallot) {
        let entry = Entry {
            partition,
            ballot,
            since: Instant::now(),
        };
        let mut open = self.open.lock();
        open.insert(key.clone(), entry);
        self.len.store(open.len(), Ordering::Release);
    }

    fn remove(&self, key: &Key) {
        let mut open = self.open.lock();
        open.remove(key);
        self.len.store(open.len(), Ordering::Release);
    }

    fn clear(&self) {
        self.open.lock().clear();
        self.len.store(0, Ordering::Release);
    }

    pub fn is_open(&self, key: &Key) -> bool {
        self.len.load(Ordering::Acquire) > 0 && self.open.lock().contains_key(key)
    }

    fn is_decided(&self, key: &Key, clock: &VersionVector) -> bool {
        self.len.load(Ordering::Acquire) > 0
            && self
                .open
                .lock()
                .get(key)
                .is_some_and(|open| open.ballot.is_decided_in(clock))
    }

    fn in_partition(&self, partition: PartitionId, through: &Key) -> Vec<Key> {
        let open = self.open.lock();
        let upto = open.range(..=through.clone());
        let there = upto.filter(|(_, entry)| entry.partition == partition);
        there.map(|(key, _)| key.clone()).collect()
    }

    /// The last key of a partition that has one.
    pub fn last_in(&self, partition: PartitionId) -> Option<Key> {
        if self.len.load(Ordering::Acquire) == 0 {
            return None;
        }
        let open = self.open.lock();
        let there = open.iter().rev().find(|(_, e)| e.partition == partition);
        there.map(|(key, _)| key.clone())
    }
}

/// The table stores records, so the proposal is the value of one.
fn to_record(proposal: &Proposal) -> Result<Record, TableError> {
    let bytes = postcard::to_stdvec(proposal)
        .map_err(|e| TableError::Failed(format!("cannot encode a proposal: {e}")))?;
    let siblings = proposal.record.siblings.last().map(|own| Sibling {
        value: Some(Value::Raw(bytes.into())),
        ..own.clone()
    });
    Ok(Record {
        clock: proposal.record.clock.clone(),
        siblings: siblings.into_iter().collect(),
    })
}

fn proposal_in(wrapper: &Record) -> Result<Proposal, TableError> {
    let value = wrapper.siblings.first().and_then(|s| s.value.as_ref());
    let decoded = match value {
        Some(Value::Raw(bytes)) => postcard::from_bytes(bytes).ok(),
        _ => None,
    };
    decoded.ok_or_else(|| TableError::Damaged("a stored proposal does not decode".to_owned()))
}

impl Core {
    /// Loads the index. Returns the LSNs of the bodies.
    pub fn load_proposals(&self) -> Result<HashSet<u64>, TableError> {
        self.proposals.clear();
        let mut bodies = HashSet::new();
        for row in self.table.proposals.range(Bound::Unbounded, &[]) {
            let row = row?;
            bodies.extend(row.meta.body.map(|body| body.lsn));
            let (partition, key) = split_item_key(row.key.as_ref())?;
            if let Some(wrapper) = self.table.proposals.load(row)? {
                let ballot = proposal_in(&wrapper)?.ballot;
                self.proposals.insert(partition, &key, ballot);
            }
        }
        Ok(bodies)
    }

    /// The index for the replay of the log. After a crash, the body of a proposal may be gone whose removal is
    /// not on disk yet. The replay removes such a proposal again. It needs only the rounds, which are in the
    /// heads.
    pub fn load_proposals_before_replay(&self) -> Result<(), TableError> {
        for row in self.table.proposals.range(Bound::Unbounded, &[]) {
            let item = row?.key;
            let (partition, key) = split_item_key(item.as_ref())?;
            if let Some(version) = self.table.proposals.version(item.as_ref())? {
                let (round, tie) = (version.clock.decided(), 0);
                let ballot = WriteBallot { round, tie };
                self.proposals.insert(partition, &key, ballot);
            }
        }
        Ok(())
    }

    pub fn proposal(&self, key: &Key) -> Result<Option<Proposal>, TableError> {
        if !self.proposals.is_open(key) {
            return Ok(None);
        }
        let wrapper = self.table.proposals.get(&self.record_item(key))?;
        wrapper.as_ref().map(proposal_in).transpose()
    }

    /// An open proposal may have a body, which a head in the memtable must not hide.
    pub(super) fn is_proposal_for_memtable(&self, key: &Key, proposal: &Proposal) -> bool {
        !self.proposals.is_open(key)
            && record::is_inline(&proposal.record)
            && self.table.proposals.memtable_bytes() < self.memtable_bytes_max / 8
    }

    pub(super) fn apply_proposal(
        &self,
        key: &Key,
        proposal: &Proposal,
        lsn: u64,
    ) -> Result<(), TableError> {
        let item = self.record_item(key);
        // decided before it arrived, or replayed; an unreadable record decides nothing
        if let Ok(Some(stored)) = self.table.records.version(&item)
            && proposal.is_decided_in(&stored.clock)
        {
            return Ok(());
        }
        let (tree, wrapper) = (&self.table.proposals, to_record(proposal)?);
        if self.is_proposal_for_memtable(key, proposal) && record::is_inline(&wrapper) {
            tree.put_in_memtable(&item, &wrapper, lsn)?;
        } else {
            tree.put(&item, &wrapper, lsn)?;
        }
        let partition = key.partition(self.partition_count);
        self.proposals.insert(partition, key, proposal.ballot);
        Ok(())
    }

    /// Removes the proposal of this key if a record with this clock has decided it.
    pub(super) fn remove_if_decided(
        &self,
        key: &Key,
        clock: &VersionVector,
    ) -> Result<(), TableError> {
        if self.proposals.is_decided(key, clock) {
            self.remove_proposal(key)?;
        }
        Ok(())
    }

    /// Removes the proposals of a partition that is dropped, up to this key.
    pub(super) fn drop_proposals(
        &self,
        partition: PartitionId,
        through: &Key,
    ) -> Result<(), TableError> {
        for key in self.proposals.in_partition(partition, through) {
            self.remove_proposal(&key)?;
        }
        Ok(())
    }

    fn remove_proposal(&self, key: &Key) -> Result<(), TableError> {
        self.table.proposals.remove(&self.record_item(key))?;
        self.proposals.remove(key);
        Ok(())
    }
}

impl Store {
    /// Accepts a proposal, durably, in place of an earlier one of the key. `issued` as in
    /// [`Self::merge_issued`]. The caller orders the proposals of a key by their ballots.
    pub async fn propose(
        &self,
        key: Key,
        proposal: Proposal,
        issued: Hlc,
    ) -> Result<(), StorageError> {
        let mut results = self.propose_each(vec![(key, proposal)], issued).await;
        results.pop().unwrap_or_else(|| Err(self.gone())).map(drop)
    }

    /// [`Self::propose`] for different keys, with one sync. Returns a result for each, in their order.
    pub async fn propose_each(
        &self,
        entries: Vec<(Key, Proposal)>,
        issued: Hlc,
    ) -> Vec<MergeResult> {
        let count = entries.len();
        let proposing = async {
            self.core()?;
            let weights = entries.iter().map(|(key, open)| weight(key, &open.record));
            let bytes = 2 * weights.sum::<usize>();
            let request = |reply| Request::Propose {
                entries,
                issued,
                reply,
            };
            self.ask(bytes, request).await
        };
        let results = proposing.await;
        results.unwrap_or_else(|error| vec![Err(error); count])
    }

    /// The open proposal of a key. To learn whether it is decided, read the record **afterwards**.
    pub fn proposal(&self, key: &Key) -> Result<Option<Proposal>, StorageError> {
        self.unless_stalled(key, |store, key| store.read(store.core()?.proposal(key)))
    }

    pub fn has_proposal(&self, key: &Key) -> bool {
        self.inner.core.proposals.is_open(key)
    }

    /// Proposals of a partition after a key, until about `max_bytes`.
    pub fn proposals_after(
        &self,
        partition: PartitionId,
        after: Option<&Key>,
        max_bytes: usize,
    ) -> Result<ProposalPage, StorageError> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let is_next = |key: &Key| after.is_none_or(|after| key > after);
        let open = self.open_proposals(usize::MAX, |p, key, _| p == partition && is_next(key));
        for key in open {
            // decided since the list was made
            let Some(proposal) = self.proposal(&key)? else {
                continue;
            };
            bytes += weight(&key, &proposal.record);
            found.push((key.clone(), proposal));
            if bytes >= max_bytes {
                let next = Some(key);
                return Ok(ProposalPage { found, next });
            }
        }
        Ok(ProposalPage { found, next: None })
    }

    /// The first `limit` keys with an open proposal that are `wanted`, in order. The last argument is when
    /// the proposal was accepted, or when the store was opened.
    pub fn open_proposals(
        &self,
        limit: usize,
        wanted: impl Fn(PartitionId, &Key, Instant) -> bool,
    ) -> Vec<Key> {
        let proposals = &self.inner.core.proposals;
        if proposals.count() == 0 {
            return Vec::new();
        }
        let open = proposals.open.lock();
        let found = open
            .iter()
            .filter(|(key, entry)| wanted(entry.partition, key, entry.since))
            .map(|(key, _)| key.clone());
        found.take(limit).collect()
    }
}
