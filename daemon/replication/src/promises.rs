//! The ballots that this replica has promised to coordinators of conditional writes.
//!
//! They are in memory, for a limited number of keys. What is not remembered counts as promised up to the
//! *least round*. After a start, that is the bound that `identity.json` has of all earlier promises. A
//! replica that copies a partition also takes that of its source.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::FutureExt;
use parking_lot::Mutex;
use ringd_base::{
    failpoints::broken,
    identity::{IdentityError, IdentityStore},
    time::unix_ms,
};
use ringmaster_shared::{key::Key, proposal::WriteBallot};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{
    key_locks::{KeyGuard, KeyLocks, TooManyWaiters},
    rounds,
};

/// Keys whose promises are remembered.
const KEYS_MAX: usize = 65_536;
/// For so long after a vote, the next one needs no sync of its own. After that an idle node leaves its disk alone.
const BOUND_KEPT_AHEAD: Duration = Duration::from_secs(600);
const BOUND_CHECK: Duration = Duration::from_millis(rounds::LEASE / 4);

/// What a coordinator asks of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Vote {
    Promise,
    /// After this, the replica votes for no other ballot of the round. So a round has one winner, also when tombstone
    /// GC has removed the record that shows it.
    Accept,
}

/// Clones share the promises.
#[derive(Clone)]
pub struct Promises {
    identity: IdentityStore,
    table: Arc<Mutex<PromiseTable>>,
    locks: Arc<KeyLocks>,
    /// Held while the bound is saved ahead of time, or changed for all keys.
    saving: Arc<tokio::sync::Mutex<()>>,
    /// The highest bound that a waiting request needs, so that one write serves them all.
    wanted: Arc<AtomicU64>,
    voted: Arc<Notify>,
    /// This process has copied the promises of all other replicas.
    is_restored: Arc<AtomicBool>,
}

impl Promises {
    pub fn of_this_node(identity: &IdentityStore) -> Self {
        Self {
            identity: identity.clone(),
            table: Arc::new(Mutex::new(PromiseTable::after_start(
                identity.ballot_bound(),
            ))),
            locks: Arc::default(),
            saving: Arc::default(),
            wanted: Arc::default(),
            voted: Arc::default(),
            is_restored: Arc::default(),
        }
    }

    /// Keeps other requests from changing what is promised or accepted for the key.
    pub async fn lock(&self, key: &Key) -> Result<KeyGuard, TooManyWaiters> {
        self.locks.lock(key).await
    }

    /// As [`Self::lock`], unless another request holds the lock.
    pub fn try_lock(&self, key: &Key) -> Option<KeyGuard> {
        self.locks.try_lock(key)
    }

    /// Promises `ballot`, or returns the ballot to outbid. A round that is not [reserved](Self::reserve) is refused.
    pub fn promise(&self, key: &Key, ballot: WriteBallot, vote: Vote) -> Result<(), WriteBallot> {
        self.voted.notify_one();
        let mut table = self.table.lock();
        if ballot.round > self.identity.ballot_bound() {
            return Err(ballot);
        }
        table.promise(key.hash(), ballot, vote)
    }

    /// Moves the saved bound along with the clock between votes, so that an election after a rest does not wait for it.
    pub async fn keep_bound_ahead(self) {
        loop {
            self.voted.notified().await;
            let mut last_vote = Instant::now();
            while last_vote.elapsed() < BOUND_KEPT_AHEAD {
                sleep(BOUND_CHECK).await;
                if self.voted.notified().now_or_never().is_some() {
                    last_vote = Instant::now();
                }
                if let Some(next) = rounds::renewed_bound(self.identity.ballot_bound(), unix_ms()) {
                    self.save_ahead(next);
                }
            }
        }
    }

    /// Takes over what a replica has promised whose data this one copies.
    pub async fn raise(&self, round: u64) -> Result<(), IdentityError> {
        let _saving = self.saving.lock().await;
        self.reserve(round).await?;
        self.table.lock().raise(round);
        Ok(())
    }

    /// Whether an earlier process may have promised more than this one knows.
    pub fn may_be_lost(&self) -> bool {
        self.identity.needs_refill() && !self.is_restored.load(SeqCst)
    }

    /// As [`Self::raise`], for the latest promise of all other replicas.
    pub async fn restore(&self, round: u64) -> Result<(), IdentityError> {
        self.raise(round).await?;
        self.is_restored.store(true, SeqCst);
        Ok(())
    }

    /// Whether this ballot is later than all that were promised for the key.
    pub fn is_new(&self, key: &Key, ballot: WriteBallot) -> bool {
        self.table.lock().is_new(key.hash(), ballot)
    }

    /// No later round was promised for this key.
    pub fn round_of(&self, key: &Key) -> u64 {
        let hash = key.hash();
        self.table.lock().round_of(hash)
    }

    /// No later round was promised for any key.
    pub fn latest(&self) -> u64 {
        self.table.lock().latest()
    }

    /// Promises all rounds up to `round` instead of what it has promised: see `promise_repair`.
    pub async fn withdraw_above(&self, round: u64) -> Result<(), IdentityError> {
        let _saving = self.saving.lock().await;
        // a promise during the write would be forgotten
        self.table.lock().raise(self.identity.ballot_bound());
        self.wanted.store(0, SeqCst);
        self.identity
            .turn()
            .await
            .write(move |identity| identity.reset_ballot_bound(round))
            .await?;
        *self.table.lock() = PromiseTable::after_start(round);
        Ok(())
    }

    /// Returns once the saved bound covers `round`. Under steady traffic the bound is saved ahead of time,
    /// so that no request waits for the disk.
    pub async fn reserve(&self, round: u64) -> Result<(), IdentityError> {
        let next = rounds::bound_above(round, unix_ms());
        if let Some(left) = self.identity.ballot_bound().checked_sub(round) {
            if left <= (next - round) / 2 {
                self.save_ahead(next);
            }
            return Ok(());
        }
        self.wanted.fetch_max(next, SeqCst);
        let turn = self.identity.turn().await;
        if round <= self.identity.ballot_bound() {
            return Ok(());
        }
        let wanted = self.wanted.load(SeqCst).max(next);
        turn.write(move |identity| identity.store_ballot_bound(wanted))
            .await
    }

    fn save_ahead(&self, bound: u64) {
        if let Ok(saving) = self.saving.clone().try_lock_owned() {
            let identity = self.identity.clone();
            tokio::task::spawn_blocking(move || {
                // if it fails, the request that needs the bound reports that
                drop(identity.store_ballot_bound(bound));
                drop(saving);
            });
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct PromiseTable {
    /// Every key counts as promised up to this round.
    least: u64,
    /// By key hash.
    highest: HashMap<u64, (WriteBallot, Vote)>,
}

impl PromiseTable {
    /// The promises of a new process. No earlier one has promised a round above `bound`.
    pub fn after_start(bound: u64) -> Self {
        Self {
            least: if broken("promise-bound") { 0 } else { bound },
            highest: HashMap::new(),
        }
    }

    /// Promises `ballot`, or returns the later one that was promised.
    pub fn promise(
        &mut self,
        key_hash: u64,
        ballot: WriteBallot,
        vote: Vote,
    ) -> Result<(), WriteBallot> {
        if broken("promises") {
            return Ok(());
        }
        if ballot.round <= self.least {
            return Err(WriteBallot::end_of(self.least));
        }
        if self.highest.len() >= KEYS_MAX && !self.highest.contains_key(&key_hash) {
            self.raise(self.latest());
            return self.promise(key_hash, ballot, vote);
        }
        let latest = self.highest.entry(key_hash).or_insert((ballot, vote));
        let (promised, voted) = *latest;
        let is_taken =
            voted == Vote::Accept && promised.round == ballot.round && promised != ballot;
        if promised > ballot || (is_taken && !broken("one-winner-a-round")) {
            return Err(promised);
        }
        *latest = (ballot, vote).max(*latest);
        Ok(())
    }

    pub fn raise(&mut self, round: u64) {
        self.least = self.least.max(round);
        let least = self.least;
        self.highest
            .retain(|_, (promised, _)| promised.round > least);
    }

    pub fn is_new(&self, key_hash: u64, ballot: WriteBallot) -> bool {
        let promised = self.highest.get(&key_hash);
        ballot.round > self.least && promised.is_none_or(|(promised, _)| *promised < ballot)
    }

    pub fn round_of(&self, key_hash: u64) -> u64 {
        match self.highest.get(&key_hash) {
            Some((promised, _)) => promised.round,
            None if broken("cutoff-of-all-keys") => 0,
            None => self.least,
        }
    }

    pub fn latest(&self) -> u64 {
        let rounds = self.highest.values().map(|(promised, _)| promised.round);
        rounds.max().unwrap_or_default().max(self.least)
    }
}

#[cfg(test)]
mod tests {
    use super::{Vote::*, *};

    fn ballot(round: u64, tie: u64) -> WriteBallot {
        WriteBallot { round, tie }
    }

    #[test]
    fn lower_ballots_are_refused() {
        let mut table = PromiseTable::after_start(10);
        assert_eq!(
            table.promise(1, ballot(10, 0), Promise),
            Err(ballot(10, u64::MAX))
        );
        assert_eq!(table.promise(1, ballot(20, 5), Promise), Ok(()));
        assert_eq!(table.promise(1, ballot(20, 5), Promise), Ok(()), "repeated");
        assert_eq!(table.promise(1, ballot(20, 4), Promise), Err(ballot(20, 5)));
        assert_eq!(
            table.promise(2, ballot(15, 0), Promise),
            Ok(()),
            "another key"
        );
        assert_eq!(table.latest(), 20);
        table.raise(17);
        assert_eq!(
            table.promise(2, ballot(17, 9), Promise),
            Err(ballot(17, u64::MAX))
        );
        assert_eq!(table.promise(1, ballot(18, 0), Promise), Err(ballot(20, 5)));
    }

    #[test]
    fn a_round_with_an_accepted_proposal_is_closed_for_its_key() {
        let mut table = PromiseTable::default();
        for vote in [Promise, Accept, Promise] {
            assert_eq!(table.promise(1, ballot(20, 5), vote), Ok(()));
        }
        for vote in [Promise, Accept] {
            assert_eq!(table.promise(1, ballot(20, 6), vote), Err(ballot(20, 5)));
        }
        assert_eq!(table.promise(2, ballot(20, 6), Promise), Ok(()));
        assert_eq!(table.promise(1, ballot(21, 0), Promise), Ok(()));
    }

    #[test]
    fn forgotten_promises_stay_in_force() {
        let mut table = PromiseTable::default();
        for key in 0..=KEYS_MAX as u64 {
            assert_eq!(table.promise(key, ballot(100 + key, 0), Promise), Ok(()));
        }
        assert_eq!(table.highest.len(), 1);
        let latest = 100 + KEYS_MAX as u64 - 1;
        assert!(table.promise(0, ballot(latest, 0), Promise).is_err());
        assert_eq!(table.promise(0, ballot(latest + 1, 0), Promise), Ok(()));
    }
}
