//! This node's persistent identity: a small synced file next to the store.
//!
//! Promises: what a setter stored survives a crash at any moment, whole; one process at a time
//! uses the data directory; generations and dots are never reused, not even across restarts.
//! An invalid file is refused, never repaired by guessing.
//!
//! Dot counters are leased: the file holds an upper bound of those in use. So issuing a dot costs
//! no write, and a crash wastes only the rest of the lease. The generations that a process may
//! raise itself to are leased too ([`GENERATIONS_LEASED`]; `gossip/src/swim.rs` enforces it).

mod cluster_merge;
mod data_dir;
mod directory;
mod dots;
mod error;
mod file;
mod founding;
mod log_positions;
mod migration;
mod recorded;
mod spare;
#[cfg(test)]
mod tests;
mod turn;

use std::{
    collections::BTreeMap,
    fs::File,
    hash::{DefaultHasher, Hash, Hasher},
    net::SocketAddr,
    path::Path,
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};
use ringmaster_shared::{
    api::health::ProcessInfo,
    id::{ClusterId, Epoch, Generation, NodeId},
    release,
    topology::{Step, Topology},
    version::Actor,
};
use serde::{Deserialize, Serialize};

use crate::{
    durable,
    time::{WRITTEN_UNIX_MS, unix_ms},
};
use dots::{DOT_LEASE, DOTS_PER_MS, Dots};
use file::{IdentityFile, Persisted};

pub use cluster_merge::{ClusterMerge, MergeRoute};
pub use data_dir::{LOAD_HISTORY_NAME, LOAD_HISTORY_TEMP_NAME, Owner, last_process};
pub use directory::{Move, Successor};
pub use error::IdentityError;
pub use file::format_of;
pub use founding::FoundingClaim;
pub use log_positions::{LogPosition, Opening};
pub use recorded::Recorded;
pub use turn::Turn;

/// [`IdentityStore::abstains_through`] when no vote is safe.
const EVERY_EPOCH: Epoch = Epoch::MAX;
const EARLIER_STORES_MAX: usize = 16;
/// Maximum number of remembered members, see [`choose_remembered`].
pub const REMEMBERED_MAX: usize = 1000;

/// Generations reserved for a process when it starts. It can take them without writing to disk, as
/// the next start begins above them. It takes at most one a second, and only to refute an
/// accusation at the highest incarnation, so they last for a quarter of an hour of such
/// accusations. Each start skips one second of generations.
pub const GENERATIONS_LEASED: u64 = 1000;

/// A member known from before a restart, to be contacted again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RememberedMember {
    pub id: NodeId,
    pub address: String,
    /// What the name in `address` stood for last, for a start without DNS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resolved: Vec<SocketAddr>,
}

impl RememberedMember {
    pub fn new(id: NodeId, address: String) -> Self {
        let resolved = Vec::new();
        Self {
            id,
            address,
            resolved,
        }
    }
}

/// Ordered by round, then node. The generation of the proposing process is included, so that a node
/// that lost its data directory cannot reuse a ballot from before the loss.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    pub round: u64,
    pub node: NodeId,
    #[serde(default, rename = "life")]
    pub generation: Generation,
}

/// The durable Paxos acceptor state of the topology register.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptorState {
    /// The instance that these promises belong to decides `base_epoch + 1`.
    pub base_epoch: u64,
    pub promised: Option<Ballot>,
    pub accepted: Option<(Ballot, Topology)>,
}

impl AcceptorState {
    pub fn fresh(base_epoch: Epoch) -> Self {
        Self {
            base_epoch,
            promised: None,
            accepted: None,
        }
    }
}

/// This node is permanently out of the ring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Departure {
    pub cluster_id: ClusterId,
    /// The current epoch, without this node; the change may have ended at an earlier one.
    pub epoch: u64,
    /// It left after handing over its data; otherwise it was removed or replaced.
    pub as_asked: bool,
}

/// Cheap handle of the identity file. Setters block until the file is durable, and write nothing if
/// nothing changed.
#[derive(Clone)]
pub struct IdentityStore {
    inner: Arc<Inner>,
}

struct Inner {
    node_id: NodeId,
    generation: Generation,
    file: IdentityFile,
    // locks are taken in this order
    /// See [`Turn`].
    turn: Arc<tokio::sync::Mutex<()>>,
    /// Held while the actor or the lease of `dots` changes, so that `dots` is not locked during the write.
    leasing: Mutex<()>,
    dots: Mutex<Dots>,
    /// Serialises file writes, so that `state`, which every request reads, is not locked by them.
    writing: Mutex<()>,
    state: Mutex<Persisted>,
    /// Holds the lock of the data directory.
    _lock: File,
}

/// `None` without a file. One of another node is refused.
fn read_own(
    file: &IdentityFile,
    data_dir: &Path,
    node_id: &NodeId,
) -> Result<Option<Persisted>, IdentityError> {
    match file.read()? {
        Some(found) if &found.node_id != node_id => Err(IdentityError::OtherNode {
            dir: data_dir.to_owned(),
            found: found.node_id,
            wanted: node_id.clone(),
        }),
        found => Ok(found),
    }
}

impl IdentityStore {
    /// Locks the data directory and opens or creates its `identity.json` for `node_id`. Picks a
    /// generation above all earlier ones, and leases further generations and dot counters.
    pub fn open(data_dir: &Path, node_id: &NodeId) -> Result<Self, IdentityError> {
        Self::open_at(data_dir, node_id, unix_ms())
    }

    fn open_at(data_dir: &Path, node_id: &NodeId, now: u64) -> Result<Self, IdentityError> {
        data_dir::prepare(data_dir)?;
        let lock = data_dir::lock(data_dir)?;
        let file = IdentityFile::in_dir(data_dir);
        let mut state = read_own(&file, data_dir, node_id)?
            .unwrap_or_else(|| Persisted::first(node_id.clone(), now));
        if file.is_behind_spare(&state) {
            // a reused dot counts as seen, so its write would be acknowledged and dropped
            state.actor_epoch = now.max(state.actor_epoch.saturating_add(1));
            state.dots_leased_to = 0;
        }
        release::CURRENT.clone_into(&mut state.opened_by);
        let generation = now.max(state.leased_generation.saturating_add(1));
        state.leased_generation = generation.saturating_add(GENERATIONS_LEASED);
        // an older copy of the data directory has an older lease, but the clock has moved past the dots used since
        let by_clock = now
            .saturating_sub(state.actor_epoch)
            .saturating_mul(DOTS_PER_MS);
        state.dots_leased_to = state.dots_leased_to.max(by_clock);
        let next = state.dots_leased_to.saturating_add(1);
        state.dots_leased_to = state.dots_leased_to.saturating_add(DOT_LEASE);
        file.write(&state)?;

        let dots = Dots {
            actor: Actor {
                node: node_id.clone(),
                epoch: state.actor_epoch,
            },
            next,
            leased_to: state.dots_leased_to,
            resolved: state.writes_resolved,
        };
        let inner = Inner {
            node_id: node_id.clone(),
            generation,
            file,
            turn: Arc::default(),
            leasing: Mutex::default(),
            dots: Mutex::new(dots),
            writing: Mutex::default(),
            state: Mutex::new(state),
            _lock: lock,
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Writes the file again if another program has deleted or changed it. Returns whether it had to.
    pub fn restore_file(&self) -> Result<bool, IdentityError> {
        let _writing = self.inner.writing.lock();
        let state = self.state().clone();
        if matches!(self.inner.file.read(), Ok(Some(found)) if found == state) {
            return Ok(false);
        }
        self.inner.file.write(&state).map(|()| true)
    }

    /// Whether no other handle exists, so that dropping this one unlocks the data directory.
    pub fn is_last_handle(&self) -> bool {
        Arc::strong_count(&self.inner) == 1
    }

    pub fn node_id(&self) -> &NodeId {
        &self.inner.node_id
    }

    pub fn generation(&self) -> Generation {
        self.inner.generation
    }

    /// The wall clock, or a later time that is known to have passed: many machines start with the clock
    /// of years ago until they reach a time server.
    pub fn least_time_ms(&self) -> u64 {
        unix_ms().max(self.inner.generation).max(WRITTEN_UNIX_MS)
    }

    /// Makes the next start pick a generation above this one, which was used with a lost data
    /// directory, and above all that its process may have leased.
    pub fn start_above(&self, generation: Generation) -> Result<(), IdentityError> {
        let passed = generation.saturating_add(GENERATIONS_LEASED);
        self.update(|state| state.leased_generation = state.leased_generation.max(passed))
    }

    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.state().cluster_id.clone()
    }

    /// Binds the data to a cluster. Switching clusters also drops the topology and acceptor state of
    /// the old one.
    pub fn set_cluster(&self, id: ClusterId) -> Result<(), IdentityError> {
        self.update(|state| state.move_to(id))
    }

    /// Stores what a joining node learned with one write: the cluster ID, its members and, if known,
    /// its topology. A topology of another cluster is ignored.
    pub fn enter_cluster(
        &self,
        id: ClusterId,
        members: Vec<RememberedMember>,
        ring: Option<Topology>,
    ) -> Result<(), IdentityError> {
        let members = choose_remembered(members, &self.inner.node_id);
        let ring = ring.filter(|t| t.cluster_id == id && t.is_well_formed());
        self.update(|state| {
            state.remembered = members;
            state.move_to(id);
            if let Some(ring) = ring {
                state.go_by(&ring);
            }
        })
    }

    /// Reads the current topology without copying it.
    pub fn with_topology<T>(&self, read: impl FnOnce(&Topology) -> T) -> Option<T> {
        self.state().topology.as_ref().map(read)
    }

    pub fn topology(&self) -> Option<Topology> {
        self.state().topology.clone()
    }

    /// Stores a committed topology. The same write drops acceptor state for earlier epochs, which
    /// cannot decide anything.
    pub fn save_topology(&self, topology: &Topology) -> Result<(), IdentityError> {
        self.update(|state| install_topology(state, topology))?
    }

    /// Stores a topology that assigns this node data which it never received. The same write marks
    /// its data and its acceptor state as lost.
    pub fn save_topology_of_lost_data(&self, topology: &Topology) -> Result<(), IdentityError> {
        self.update_as_new_actor(|state| {
            install_topology(state, topology)?;
            state.needs_refill = true;
            state.filled_epoch = 0;
            state.abstain_through = EVERY_EPOCH;
            Ok(())
        })?
    }

    /// `Some` if this node was a member and the current topology does not contain it.
    pub fn departure(&self) -> Option<Departure> {
        self.state().departure()
    }

    pub fn acceptor(&self) -> Option<AcceptorState> {
        self.state().acceptor.clone()
    }

    pub fn save_acceptor(&self, acceptor: &AcceptorState) -> Result<(), IdentityError> {
        self.update(|state| state.acceptor = Some(acceptor.clone()))
    }

    pub fn remembered(&self) -> Vec<RememberedMember> {
        self.state().remembered.clone()
    }

    /// Replaces the list; at most [`REMEMBERED_MAX`] are kept.
    pub fn remember(&self, members: Vec<RememberedMember>) -> Result<(), IdentityError> {
        let members = choose_remembered(members, &self.inner.node_id);
        self.update(|state| state.remembered = members)
    }

    /// The address of a member of another cluster whose ring lists this node. See `node/src/membership/missing.rs`.
    pub fn missed_by(&self) -> Option<String> {
        self.state().missed_by.clone()
    }

    pub fn set_missed_by(&self, address: Option<String>) -> Result<(), IdentityError> {
        self.update(|state| state.missed_by = address)
    }

    /// Whether this node was last started with access enforced.
    pub fn access_enforced(&self) -> bool {
        self.state().access_enforced
    }

    pub fn set_access_enforced(&self, enforced: bool) -> Result<(), IdentityError> {
        self.update(|state| state.access_enforced = enforced)
    }

    /// How the other members were started, as they last reported.
    pub fn processes(&self) -> BTreeMap<NodeId, ProcessInfo> {
        self.state().processes.clone()
    }

    /// Replaces them; at most [`REMEMBERED_MAX`] are kept.
    pub fn remember_processes(
        &self,
        mut processes: BTreeMap<NodeId, ProcessInfo>,
    ) -> Result<(), IdentityError> {
        while processes.len() > REMEMBERED_MAX {
            processes.pop_last();
        }
        self.update(|state| state.processes = processes)
    }

    /// Clears the remembered members and returns how many there were. If the write fails, they are
    /// kept, the error is logged, and the result is 0.
    pub fn clear_remembered(&self) -> usize {
        let cleared = self.update(|state| std::mem::take(&mut state.remembered).len());
        cleared.unwrap_or_else(|why| {
            tracing::error!("cannot clear the remembered members: {why}");
            0
        })
    }

    /// Records that the data was lost (empty data directory of a known member, or quarantine). The
    /// node takes a new actor, and its replies do not count for reads until it has recovered.
    pub fn mark_data_lost(&self) -> Result<(), IdentityError> {
        // dots issued since the last sync may be lost, so no counter of the old actor is safe
        self.update_as_new_actor(|state| {
            state.needs_refill = true;
            state.filled_epoch = 0;
            state.lost_through = state.topology.as_ref().map_or(0, |ring| ring.epoch);
        })
    }

    /// The last epoch at which this node may have acknowledged writes that it then lost. Only a later
    /// topology can tell which ones. `Epoch::MAX` while the epoch of a lost data directory is unknown.
    pub fn lost_through(&self) -> Epoch {
        let state = self.state();
        state.lost_through.max(state.abstain_through)
    }

    /// Records that the data assigned at `epoch` was recovered. Returns `false`, and changes nothing,
    /// if the node is at another epoch: a later topology may have marked more data as lost.
    pub fn mark_recovered(&self, epoch: u64) -> Result<bool, IdentityError> {
        self.update(|state| {
            let ring = state.topology.as_ref().filter(|t| t.epoch == epoch);
            let current = ring.is_some();
            state.needs_refill &= !current;
            // partitions gained in this ring change were recovered with the rest and need no bootstrap
            let change = ring.and_then(|ring| ring.transition.as_ref());
            if change.is_some_and(|change| change.step == Step::Dual) {
                state.filled_epoch = state.filled_epoch.max(epoch.saturating_sub(1));
            }
            current
        })
    }

    pub fn needs_refill(&self) -> bool {
        self.state().needs_refill
    }

    /// Whether a store was opened in this data directory before. An empty one then means data loss.
    pub fn had_store(&self) -> bool {
        self.state().had_store
    }

    pub fn set_had_store(&self) -> Result<(), IdentityError> {
        if self.had_store() {
            return Ok(());
        }
        self.update(|state| state.had_store = true)
    }

    /// The ID of the store that belongs to this data directory.
    pub fn store_id(&self) -> Option<String> {
        self.state().store.map(|id| id.to_string())
    }

    /// Records that a store was opened. One that is `new` gets an ID, so that an earlier one that is
    /// mounted again is recognised.
    pub fn own_store(&self, new: bool) -> Result<String, IdentityError> {
        self.set_had_store()?;
        let known = self.state().store.filter(|_| !new);
        let id = known.unwrap_or_else(file::random_directory);
        self.update(|state| {
            let earlier = &mut state.earlier_stores;
            earlier.extend(state.store.replace(id).filter(|before| *before != id));
            earlier.drain(..earlier.len().saturating_sub(EARLIER_STORES_MAX));
            state.keeps_last_entry = true;
        })?;
        Ok(id.to_string())
    }

    /// Makes the store with this ID the node's own again, if it is an earlier one.
    pub fn take_back_store(&self, id: &str) -> Result<(), IdentityError> {
        self.update(|state| {
            let earlier = &mut state.earlier_stores;
            if let Some(at) = earlier.iter().position(|own| own.to_string() == id) {
                let interim = state.store.replace(earlier.remove(at));
                earlier.extend(interim);
            }
        })
    }

    /// What the store lacks although the node serves it.
    pub fn loss(&self) -> Option<String> {
        self.state().loss.clone()
    }

    /// Records that the node serves without some acknowledged writes. This file may be older than they are, so the node
    /// takes a new actor, and votes only for rounds after `last_round`.
    pub fn record_loss(&self, what: String, last_round: u64) -> Result<(), IdentityError> {
        self.update_as_new_actor(|state| {
            state.loss = Some(match state.loss.take() {
                Some(earlier) if earlier.contains(&what) => earlier,
                Some(earlier) => format!("{earlier}; {what}"),
                None => what,
            });
            state.lost_at = Some(crate::time::unix_ms());
            state.ballot_bound = state.ballot_bound.max(last_round);
        })
    }

    /// When the node last began to serve without acknowledged writes, Unix ms.
    pub fn lost_at(&self) -> Option<u64> {
        self.state().lost_at
    }

    /// Records the time of a loss that the node does not report by [`Self::loss`].
    pub fn record_time_of_loss(&self) -> Result<(), IdentityError> {
        self.update(|state| state.lost_at = Some(crate::time::unix_ms()))
    }

    pub fn dismiss_loss(&self) -> Result<(), IdentityError> {
        self.update(|state| state.loss = None)
    }

    /// The acceptor abstains on top of epochs up to this one: it may have voted there before its data
    /// directory was lost. 0: it abstains from nothing.
    pub fn abstains_through(&self) -> Epoch {
        self.state().abstain_through
    }

    /// Records that the acceptor state was lost with the data directory. The node abstains from all
    /// votes until [`Self::limit_abstention`].
    pub fn mark_acceptor_state_lost(&self) -> Result<(), IdentityError> {
        self.update(|state| state.abstain_through = EVERY_EPOCH)
    }

    /// Whether acceptor state was lost and no epoch limits the abstention yet.
    pub fn acceptor_state_lost(&self) -> bool {
        self.abstains_through() == EVERY_EPOCH
    }

    /// Limits the abstention to epochs up to `through`: no earlier process voted on top of a later
    /// one. Changes nothing if it is limited already.
    pub fn limit_abstention(&self, through: Epoch) -> Result<(), IdentityError> {
        self.update(|state| {
            if state.abstain_through == EVERY_EPOCH {
                state.abstain_through = through;
            }
        })
    }

    /// Ends the abstention: the operator accepts the risk of lost acceptor state.
    pub fn vote_again(&self) -> Result<(), IdentityError> {
        self.update(|state| state.abstain_through = 0)
    }

    /// Records that the partitions gained in the ring change at `epoch` were bootstrapped from a
    /// quorum of the old replicas. Never decreases.
    pub fn set_filled_epoch(&self, epoch: u64) -> Result<(), IdentityError> {
        self.update(|state| state.filled_epoch = state.filled_epoch.max(epoch))
    }

    pub fn filled_epoch(&self) -> u64 {
        self.state().filled_epoch
    }

    /// See `replication/src/clock.rs`.
    pub fn clock_bound(&self) -> u64 {
        self.state().clock_bound
    }

    pub fn store_clock_bound(&self, unix_ms: u64) -> Result<(), IdentityError> {
        self.update(|state| state.clock_bound = state.clock_bound.max(unix_ms))
    }

    /// See `replication/src/promises.rs`.
    pub fn ballot_bound(&self) -> u64 {
        self.state().ballot_bound
    }

    pub fn store_ballot_bound(&self, round: u64) -> Result<(), IdentityError> {
        self.update(|state| state.ballot_bound = state.ballot_bound.max(round))
    }

    /// As [`Self::store_ballot_bound`], but also lowers the bound.
    pub fn reset_ballot_bound(&self, round: u64) -> Result<(), IdentityError> {
        self.update(|state| state.ballot_bound = round)
    }

    /// Waits for the right to write from a blocking thread. The write before may have done the caller's work.
    pub async fn turn(&self) -> Turn {
        Turn {
            _held: self.inner.turn.clone().lock_owned().await,
            identity: self.clone(),
        }
    }

    fn state(&self) -> MutexGuard<'_, Persisted> {
        self.inner.state.lock()
    }

    /// Changes the state on disk, then in memory; neither if the write fails.
    fn update<T>(&self, change: impl FnOnce(&mut Persisted) -> T) -> Result<T, IdentityError> {
        durable::check_thread();
        let _writing = self.inner.writing.lock();
        let now = self.state().clone();
        let mut next = now.clone();
        let result = change(&mut next);
        if next != now {
            self.inner.file.write(&next)?;
            *self.state() = next;
        }
        Ok(result)
    }
}

/// The members that `own` remembers: all, or, beyond [`REMEMBERED_MAX`], a subset chosen by a hash of
/// both IDs. So nodes remember different members, some node remembers each, and a small change of the
/// list hardly changes the subset.
fn choose_remembered(mut members: Vec<RememberedMember>, own: &NodeId) -> Vec<RememberedMember> {
    if members.len() > REMEMBERED_MAX {
        members.sort_by_cached_key(|member| {
            let mut hash = DefaultHasher::new();
            (own, &member.id).hash(&mut hash);
            hash.finish()
        });
        members.truncate(REMEMBERED_MAX);
        members.sort_unstable_by(|a, b| a.id.cmp(&b.id));
    }
    members
}

/// Moves to this topology, or returns why it cannot.
fn install_topology(state: &mut Persisted, topology: &Topology) -> Result<(), IdentityError> {
    if state.cluster_id.as_ref() == Some(&topology.cluster_id) && topology.is_well_formed() {
        state.go_by(topology);
        return Ok(());
    }
    Err(IdentityError::NotOurTopology {
        ours: state.cluster_id.clone(),
        theirs: topology.cluster_id.clone(),
        epoch: topology.epoch,
    })
}
