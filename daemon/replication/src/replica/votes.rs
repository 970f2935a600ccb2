//! The part of a replica in the elections of conditional writes: promises and open proposals.

use ringd_base::identity::IdentityError;
use ringd_rpc::frames::{Held, KeyAnswer, RefusalCode, Response};
use ringd_storage::ProposalPage;
use ringd_topology::EpochGuard;
use ringmaster_shared::{
    clock::{Hlc, MAX_DRIFT_MS},
    id::{Epoch, PartitionId},
    key::{Key, is_bookkeeping},
    proposal::{Proposal, WriteBallot},
};

use super::{LocalReplica, PAGE_BYTES_MAX, ReplicaRefusal, SKEWED, refusal, rules};
use crate::{coordinator::protocol::messages::READ_ONLY, promises::Vote};

pub(super) fn outbid(promised: WriteBallot) -> ReplicaRefusal {
    ReplicaRefusal::with(Response::Outbid { promised })
}

#[allow(clippy::needless_pass_by_value)] // for `map_err`
fn not_saved(error: IdentityError) -> ReplicaRefusal {
    let code = match &error {
        IdentityError::Write { why, .. } if ringd_storage::is_full(why) => RefusalCode::ReadOnly,
        _ => RefusalCode::Storage,
    };
    refusal(code, error.to_string())
}

impl LocalReplica {
    /// Promises a ballot, and answers what is stored and proposed.
    pub(super) async fn prepare(
        &self,
        epoch: Epoch,
        key: &Key,
        ballot: WriteBallot,
        whole: bool,
    ) -> Result<Response, ReplicaRefusal> {
        self.reserve([ballot]).await?;
        let guard = self.guard_read(epoch, key)?;
        let _lock = self.promises.lock(key).await?;
        Ok(self.respond(self.prepare_locked(&guard, key, ballot, whole)?))
    }

    pub(super) fn prepare_locked(
        &self,
        guard: &EpochGuard,
        key: &Key,
        ballot: WriteBallot,
        whole: bool,
    ) -> Result<KeyAnswer, ReplicaRefusal> {
        self.promise(key, ballot, Vote::Promise)?;
        // first: it is removed only after the record that decides it is stored
        let proposal = self.store.proposal(key)?;
        let held = match self.held(key, whole)? {
            Held::Record(None) => Held::Nothing {
                gc_watermark: self.store.gc_watermark(guard.topology.partition_of(key)),
            },
            held => held,
        };
        Ok(KeyAnswer::Promised { held, proposal })
    }

    /// Accepts a conditional write, unless it was outbid.
    pub(super) async fn accept(
        &self,
        epoch: Epoch,
        key: Key,
        proposal: Proposal,
        issued: Hlc,
    ) -> Result<Response, ReplicaRefusal> {
        self.must_know_topology()?;
        self.reserve([proposal.ballot]).await?;
        let _guard = self.guard_read(epoch, &key)?;
        let _lock = self.promises.lock(&key).await?;
        self.vote_locked(&key, &proposal)?;
        self.store.propose(key, proposal, issued).await?;
        Ok(Response::Done)
    }

    /// Refuses a proposal, or votes for it. The key must stay locked until the proposal is stored.
    pub(super) fn vote_locked(&self, key: &Key, proposal: &Proposal) -> Result<(), ReplicaRefusal> {
        if self.store.is_read_only()
            && !is_bookkeeping(key.as_str())
            && rules::needs_space(proposal, self.promises.is_new(key, proposal.ballot))
        {
            return Err(refusal(RefusalCode::ReadOnly, READ_ONLY));
        }
        self.promise(key, proposal.ballot, Vote::Accept)?;
        self.must_not_be_far_ahead(proposal.record.max_hlc())?;
        let stored = self.store.version(key)?.unwrap_or_default();
        rules::check_undecided(proposal, &stored.clock).map_err(outbid)
    }

    /// Whether only a wrong clock can have chosen this round.
    pub(crate) fn is_round_too_far_ahead(&self, round: u64) -> bool {
        let now_ms = self.identity.least_time_ms().max(self.clock.wall_ms());
        round > now_ms.saturating_add(MAX_DRIFT_MS)
    }

    /// Returns once a promise of these ballots would outlast this process.
    pub(super) async fn reserve(
        &self,
        ballots: impl IntoIterator<Item = WriteBallot>,
    ) -> Result<(), ReplicaRefusal> {
        let rounds = ballots.into_iter().map(|ballot| ballot.round);
        let latest = rounds
            .filter(|round| !self.is_round_too_far_ahead(*round))
            .max();
        self.promises
            .reserve(latest.unwrap_or(0))
            .await
            .map_err(not_saved)
    }

    /// Refuses if a later ballot was promised for the key.
    fn promise(&self, key: &Key, ballot: WriteBallot, vote: Vote) -> Result<(), ReplicaRefusal> {
        if self.is_round_too_far_ahead(ballot.round) {
            return Err(refusal(RefusalCode::BadRequest, SKEWED));
        }
        self.promises.promise(key, ballot, vote).map_err(outbid)
    }

    /// Takes over the promises of a node of another cluster, so that the fencing tokens of its keys keep growing.
    pub(super) async fn promise_all(
        &self,
        epoch: Epoch,
        round: u64,
    ) -> Result<Response, ReplicaRefusal> {
        let _guard = self.topology.guard(epoch)?;
        // no replica accepts ballots of such a round, so no client has its token
        if !self.is_round_too_far_ahead(round) {
            self.promises.raise(round).await.map_err(not_saved)?;
        }
        Ok(Response::Done)
    }

    /// One page of the open proposals of a partition. The caller copies its records afterwards, so it misses
    /// none that is decided in between.
    pub(super) async fn proposals(
        &self,
        epoch: Epoch,
        partition: PartitionId,
        after: Option<Key>,
    ) -> Result<Response, ReplicaRefusal> {
        let _guard = self.guard_copy(epoch, partition)?;
        let promised = self.promises.latest();
        self.off_thread(move |store| {
            let page = store.proposals_after(partition, after.as_ref(), PAGE_BYTES_MAX);
            let ProposalPage { found, next } = page?;
            Ok(Response::Proposals {
                found,
                next,
                promised,
            })
        })
        .await
    }

    /// Accepts what another replica had accepted, and keeps what it had promised. So the votes count that this
    /// replica lost, or that were given before it had the partition.
    pub async fn copy_proposals(
        &self,
        found: Vec<(Key, Proposal)>,
        promised: u64,
    ) -> anyhow::Result<()> {
        self.promises.raise(promised).await?;
        for (key, proposal) in found {
            let lock = self.promises.lock(&key).await;
            let _lock = lock.map_err(|_| anyhow::anyhow!("too many requests for one key"))?;
            let own = self.store.proposal(&key)?;
            if rules::replaces(&proposal, own.as_ref()) {
                // a tombstone of the key is kept while it is open anywhere
                self.store.propose(key, proposal, Hlc(u64::MAX)).await?;
            }
        }
        Ok(())
    }
}
