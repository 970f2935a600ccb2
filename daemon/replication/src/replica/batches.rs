//! Serves the requests about several keys. Each key gets the answer of its single request, but the epoch is checked
//! once, and the records are synced together.
//!
//! No ballot waits for a lock. One whose key is busy with another one is refused as outbid, which is always safe.

use std::sync::Arc;

use ringd_rpc::frames::{BatchAnswer, Held, KeyAnswer, RefusalCode, Response};
use ringd_storage::MergeResult;
use ringd_topology::EpochGuard;
use ringmaster_shared::{
    api::data::BATCH_MAX,
    clock::Hlc,
    id::Epoch,
    key::Key,
    proposal::{Proposal, WriteBallot},
    version::Record,
};
use tokio::time::Instant;

use super::{
    LocalReplica,
    refusals::{ReplicaRefusal, refusal},
    rules,
    votes::outbid,
    weight,
};
use crate::key_locks::KeyGuard;

/// Bytes of records in the answer to a batch. The other keys are skipped, which bounds the memory of a batch.
pub const BATCH_ANSWER_BYTES: usize = 1024 * 1024;

impl From<ReplicaRefusal> for BatchAnswer {
    fn from(ReplicaRefusal(response): ReplicaRefusal) -> Self {
        (*response).into()
    }
}

impl LocalReplica {
    pub(super) fn read_batch(
        &self,
        epoch: Epoch,
        keys: &[Key],
        whole: bool,
    ) -> Result<Response, ReplicaRefusal> {
        self.answer_each(epoch, keys, |guard, key| {
            self.must_hold(guard, guard.topology.partition_of(key))?;
            Ok(self.with_round(key, self.held(key, whole)?))
        })
    }

    pub(super) async fn prepare_group(
        &self,
        epoch: Epoch,
        entries: &[(Key, WriteBallot)],
    ) -> Result<Response, ReplicaRefusal> {
        let ballots: Vec<_> = entries.iter().map(|(_, ballot)| *ballot).collect();
        self.reserve(ballots).await?;
        self.answer_each(epoch, entries, |guard, (key, ballot)| {
            let _lock = self.lock_for_ballot(guard, key, *ballot)?;
            self.prepare_locked(guard, key, *ballot, true)
        })
    }

    /// Skips the entries beyond [`BATCH_ANSWER_BYTES`].
    fn answer_each<T>(
        &self,
        epoch: Epoch,
        entries: &[T],
        read: impl Fn(&EpochGuard, &T) -> Result<KeyAnswer, ReplicaRefusal>,
    ) -> Result<Response, ReplicaRefusal> {
        let guard = self.guard_batch(epoch, entries.len())?;
        let mut bytes = 0;
        let answer = |entry| {
            if bytes > BATCH_ANSWER_BYTES {
                return BatchAnswer::Skipped;
            }
            let answer = match read(&guard, entry) {
                Ok(answer) => answer,
                Err(refusal) => return refusal.into(),
            };
            bytes += answer_weight(&answer);
            if bytes > BATCH_ANSWER_BYTES {
                return BatchAnswer::Skipped;
            }
            self.respond(answer).into()
        };
        let answers = entries.iter().map(answer).collect();
        Ok(Response::Batch { answers })
    }

    /// For a batch that reads or votes.
    fn guard_batch(&self, epoch: Epoch, keys: usize) -> Result<EpochGuard, ReplicaRefusal> {
        must_be_bounded(keys)?;
        self.must_replicate()?;
        let guard = self.topology.guard(epoch)?;
        self.must_have_data()?;
        Ok(guard)
    }

    fn lock_for_ballot(
        &self,
        guard: &EpochGuard,
        key: &Key,
        ballot: WriteBallot,
    ) -> Result<KeyGuard, ReplicaRefusal> {
        self.must_hold(guard, guard.topology.partition_of(key))?;
        self.promises.try_lock(key).ok_or_else(|| outbid(ballot))
    }

    pub(super) async fn write_batch(
        &self,
        epoch: Epoch,
        entries: Vec<(Key, Arc<Record>)>,
        issued: Hlc,
    ) -> Result<Response, ReplicaRefusal> {
        must_be_bounded(entries.len())?;
        self.must_know_topology()?;
        // held until the records are synced, so that the epoch cannot settle before
        let guard = self.topology.guard(epoch)?;
        let written = entries
            .iter()
            .map(|(key, record)| (key.clone(), record.max_hlc()));
        let written: Vec<_> = written.collect();
        let (answers, accepted) = screen(entries, |(key, record)| {
            self.must_hold(&guard, guard.topology.partition_of(&key))?;
            self.must_not_be_far_ahead(record.max_hlc())?;
            Ok((key, Arc::unwrap_or_clone(record)))
        });
        let merged = self.store.merge_each(accepted, issued).await;
        let mut answers = with_results(answers, merged);
        for (answer, (key, hlc)) in answers.iter_mut().zip(written) {
            if matches!(answer, BatchAnswer::Done) && self.is_overtaken(&key, hlc) {
                *answer = BatchAnswer::Overtaken;
            }
        }
        Ok(Response::Batch { answers })
    }

    /// As [`Self::write_batch`], for single requests, to which batches and background jobs yield.
    pub(super) async fn write_group(
        &self,
        epoch: Epoch,
        entries: Vec<(Key, Arc<Record>)>,
        issued: Hlc,
    ) -> Result<Response, ReplicaRefusal> {
        let (clients, began) = (self.jobs.clients(), Instant::now());
        clients.single_write_arrived(began);
        let requests = entries.len() as u32;
        let written = self.write_batch(epoch, entries, issued).await;
        clients.served(began.elapsed() * requests);
        written
    }

    /// Stores the record of each open proposal that has its entry's ballot, and skips the other keys.
    pub(super) async fn commit(
        &self,
        epoch: Epoch,
        entries: Vec<(Key, WriteBallot)>,
        issued: Hlc,
    ) -> Result<Response, ReplicaRefusal> {
        let _guard = self.guard_batch(epoch, entries.len())?;
        let mut answers = vec![BatchAnswer::Skipped; entries.len()];
        let (mut places, mut winners) = (Vec::new(), Vec::new());
        for (at, (key, ballot)) in entries.into_iter().enumerate() {
            // the vote has the lock until it is synced
            let _lock = self.promises.lock(&key).await?;
            let open = self.store.proposal(&key)?;
            if let Some(open) = open.filter(|open| rules::is_committed(open, ballot)) {
                places.push(at);
                winners.push((key, Arc::new(open.record)));
            }
        }
        if !winners.is_empty()
            && let Response::Batch { answers: stored } =
                self.write_group(epoch, winners, issued).await?
        {
            for (at, answer) in places.into_iter().zip(stored) {
                answers[at] = answer;
            }
        }
        Ok(Response::Batch { answers })
    }

    pub(super) async fn accept_group(
        &self,
        epoch: Epoch,
        entries: Vec<(Key, WriteBallot, Arc<Record>)>,
        issued: Hlc,
    ) -> Result<Response, ReplicaRefusal> {
        self.must_know_topology()?;
        let ballots: Vec<_> = entries.iter().map(|(_, ballot, _)| *ballot).collect();
        self.reserve(ballots).await?;
        let guard = self.guard_batch(epoch, entries.len())?;
        let mut locks = Vec::with_capacity(entries.len());
        let (answers, accepted) = screen(entries, |(key, ballot, record)| {
            let lock = self.lock_for_ballot(&guard, &key, ballot)?;
            let record = Arc::unwrap_or_clone(record);
            let proposal = Proposal { ballot, record };
            self.vote_locked(&key, &proposal)?;
            locks.push(lock);
            Ok((key, proposal))
        });
        let stored = self.store.propose_each(accepted, issued).await;
        let answers = with_results(answers, stored);
        Ok(Response::Batch { answers })
    }
}

/// The refusal of each entry, if it has one, and the entries that the store gets.
fn screen<T, U>(
    entries: Vec<T>,
    mut check: impl FnMut(T) -> Result<U, ReplicaRefusal>,
) -> (Vec<BatchAnswer>, Vec<U>) {
    let mut accepted = Vec::with_capacity(entries.len());
    let answer = |entry| {
        let checked = check(entry).map(|entry| accepted.push(entry));
        checked.map_or_else(BatchAnswer::from, |()| BatchAnswer::Done)
    };
    let answers = entries.into_iter().map(answer).collect();
    (answers, accepted)
}

/// Completes the answers of [`screen`] with the results of the store.
fn with_results(mut answers: Vec<BatchAnswer>, stored: Vec<MergeResult>) -> Vec<BatchAnswer> {
    let accepted = answers.iter_mut();
    let accepted = accepted.filter(|answer| matches!(answer, BatchAnswer::Done));
    for (answer, result) in accepted.zip(stored) {
        if let Err(error) = result {
            *answer = ReplicaRefusal::from(error).into();
        }
    }
    answers
}

fn answer_weight(answer: &KeyAnswer) -> usize {
    let (held, proposal) = match answer {
        KeyAnswer::Read(held) | KeyAnswer::ReadWithRound { held, .. } => (held, None),
        KeyAnswer::Promised { held, proposal } => (held, proposal.as_ref()),
    };
    let stored = match held {
        Held::Record(Some(record)) => weight(record),
        _ => 0,
    };
    stored + proposal.map_or(0, |proposal| weight(&proposal.record))
}

fn must_be_bounded(keys: usize) -> Result<(), ReplicaRefusal> {
    if keys > BATCH_MAX {
        let why = format!("a batch may have {BATCH_MAX} keys");
        return Err(refusal(RefusalCode::BadRequest, why));
    }
    Ok(())
}
