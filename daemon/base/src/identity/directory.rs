//! The ID of the data directory; the end of a directory whose place another one has taken; copies.

use ringmaster_shared::{
    id::{ClusterId, DirectoryId, Epoch},
    topology::Topology,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    EVERY_EPOCH, IdentityError, IdentityStore, RememberedMember,
    file::{Persisted, random_directory},
};

/// The data directory that counts as this member instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    pub directory: DirectoryId,
    /// Where its node runs, or ran when this was learned.
    pub address: String,
    pub epoch: Epoch,
}

const MOVES_MAX: usize = 4;

/// This node has left an address, where a copy of its data directory may remain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub from: String,
    /// The last entry in the log of that copy.
    pub lsn: u64,
}

impl Persisted {
    /// `None` without a cluster, and if this is that copy already.
    pub(super) fn cluster_of_copy(&self, name: &str) -> Option<ClusterId> {
        let original = self.cluster_id.as_ref()?;
        (self.copy.as_deref() != Some(name)).then(|| original.of_copy(name))
    }

    pub(super) fn become_copy(&mut self, name: &str, cluster: &ClusterId) {
        for ring in self.topologies_mut() {
            ring.cluster_id = cluster.clone();
            for member in &mut ring.members {
                member.address.clear();
            }
        }
        self.remembered.clear();
        self.previous_cluster = None;
        self.adopting = None;
        self.missed_by = None;
        (self.moves, self.moved_to) = (Vec::new(), None);
        self.lineage = Value::Null;
        self.successor = None;
        self.cluster_id = Some(cluster.clone());
        self.copy = Some(name.to_owned());
    }
}

impl IdentityStore {
    pub fn directory(&self) -> DirectoryId {
        self.state().directory
    }

    /// `Some` once this data directory is outdated.
    pub fn successor(&self) -> Option<Successor> {
        self.state().successor.clone()
    }

    pub fn set_successor(&self, successor: Successor) -> Result<(), IdentityError> {
        self.update(|state| state.successor = Some(successor))
    }

    pub fn moves(&self) -> Vec<Move> {
        self.state().moves.clone()
    }

    /// Records a move, unless one from that address is known.
    pub fn add_move(&self, new: Move) -> Result<(), IdentityError> {
        self.update(|state| {
            if state.moves.iter().all(|known| known.from != new.from) {
                state.moves.push(new);
                state
                    .moves
                    .drain(..state.moves.len().saturating_sub(MOVES_MAX));
            }
        })
    }

    pub fn forget_move(&self, from: &str) -> Result<(), IdentityError> {
        self.update(|state| state.moves.retain(|known| known.from != from))
    }

    /// Where a later copy of this data directory was found running.
    pub fn moved_to(&self) -> Option<String> {
        self.state().moved_to.clone()
    }

    pub fn set_moved_to(&self, address: String) -> Result<(), IdentityError> {
        self.update(|state| state.moved_to = Some(address))
    }

    /// The histories of this data directory and those of other nodes; null if none are stored. See `rpc/src/lineage.rs`.
    pub fn lineage(&self) -> Value {
        self.state().lineage.clone()
    }

    pub fn save_lineage(&self, lineage: Value) -> Result<(), IdentityError> {
        self.update(|state| state.lineage = lineage)
    }

    /// Turns a copied data directory into one of a cluster of its own, called `name`. It forgets all
    /// addresses, so that it contacts no node of the original. Returns the new cluster; `None` if there
    /// was nothing to do.
    pub fn become_copy(&self, name: &str) -> Result<Option<ClusterId>, IdentityError> {
        let Some(cluster) = self.state().cluster_of_copy(name) else {
            return Ok(None);
        };
        // with a new actor, or values of both clusters could not be told apart after a merge
        self.update_as_new_actor(|state| state.become_copy(name, &cluster))?;
        Ok(Some(cluster))
    }

    /// Turns an outdated data directory into an empty one with a new ID. The caller has set the store aside.
    ///
    /// A member keeps its ring, because all others may be outdated too, and no seed would be left to admit it. If it knows
    /// of a later ring, it joins again instead: that ring may list yet another data directory, and end this one too.
    pub fn become_empty(&self) -> Result<(), IdentityError> {
        let own = self.node_id().clone();
        self.update_as_new_actor(|state| {
            let latest_known = state
                .successor
                .take()
                .map_or(0, |successor| successor.epoch);
            state.directory = random_directory();
            state.acceptor = None;
            state.filled_epoch = 0;
            let is_kept = |ring: &Topology| ring.contains(&own) && ring.epoch >= latest_known;
            if state.topology.as_ref().is_some_and(is_kept) {
                state.needs_refill = true;
                state.abstain_through = EVERY_EPOCH;
                return;
            }
            if let Some(ring) = state.topology.take()
                && state.remembered.is_empty()
            {
                let others = ring.members.into_iter().filter(|m| m.id != own);
                state.remembered = others
                    .map(|m| RememberedMember::new(m.id, m.address))
                    .collect();
            }
            state.was_member = false;
            state.was_leaving = false;
        })
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::{
        id::{ClusterId, NodeId},
        topology::{RingMember, Topology},
    };
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn an_outdated_directory_becomes_empty_and_finds_its_cluster() {
        let dir = TempDir::new().expect("temp dir");
        let own = NodeId::new("a").expect("valid");
        let open = || IdentityStore::open(dir.path(), &own).expect("opens");
        let identity = open();
        let directory = identity.directory();
        let cluster = ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid");
        let member = |name: &str| RingMember {
            id: NodeId::new(name).expect("valid"),
            address: format!("{name}:1"),
            zone: "z".into(),
        };
        let mut ring = Topology::initial(cluster.clone(), member("a"), 3, 2);
        ring.members.push(member("b"));
        identity.set_cluster(cluster.clone()).expect("writes");
        identity.save_topology(&ring).expect("writes");
        let successor = Successor {
            directory: DirectoryId::new(7),
            address: "a:2".into(),
            epoch: 3,
        };
        identity.set_successor(successor.clone()).expect("writes");
        drop(identity);

        let identity = open();
        assert_eq!(identity.directory(), directory, "it stays the same");
        assert_eq!(identity.successor(), Some(successor));
        let actor = identity.actor();
        identity.become_empty().expect("writes");
        drop(identity);

        let identity = open();
        assert_ne!(identity.directory(), directory);
        assert_ne!(identity.actor(), actor);
        assert_eq!((identity.successor(), identity.topology()), (None, None));
        assert_eq!(identity.cluster_id(), Some(cluster.clone()));
        assert_eq!(identity.remembered()[0].address, "b:1");

        identity.save_topology(&ring).expect("writes");
        let set_back = Successor {
            directory: identity.directory(),
            address: "a:1".into(),
            epoch: ring.epoch,
        };
        identity.set_successor(set_back.clone()).expect("writes");
        identity.become_empty().expect("writes");
        assert_eq!(
            identity.topology(),
            Some(ring.clone()),
            "it knows no later one"
        );
        assert_ne!(identity.directory(), set_back.directory);
        assert!(identity.needs_refill() && identity.acceptor_state_lost());

        identity.save_lineage("known".into()).expect("writes");
        drop(identity);
        let identity = open();
        assert_eq!(identity.lineage(), "known");
        let copy = cluster.of_copy("trial");
        let made = |name| identity.become_copy(name).expect("writes");
        assert_eq!(made("trial"), Some(copy.clone()));
        assert_eq!(made("trial"), None, "once");
        let detached = identity.topology().expect("kept");
        assert_eq!((&detached.cluster_id, detached.epoch), (&copy, ring.epoch));
        assert!(detached.members.iter().all(|m| m.address.is_empty()));
        assert!(identity.remembered().is_empty() && identity.lineage().is_null());
    }
}
