//! The part of the identity that decides how a node starts. A check reads it from the file, and a start from memory.

use std::{collections::BTreeSet, path::Path};

use ringmaster_shared::{
    id::{ClusterId, DirectoryId, Generation, NodeId},
    release,
};

use super::{
    ClusterMerge, Departure, IdentityError, IdentityStore, Successor, data_dir,
    file::{IdentityFile, Persisted},
    read_own,
};

/// The default is that of an empty data directory.
#[derive(Debug, Clone, Default)]
pub struct Recorded {
    pub cluster: Option<ClusterId>,
    pub has_ring: bool,
    /// The address of this node in its ring.
    pub listed_at: Option<String>,
    /// Where a later copy of this data directory was found running.
    pub moved_to: Option<String>,
    /// Another directory has taken the place of this one.
    pub successor: Option<Successor>,
    pub merge: Option<ClusterMerge>,
    pub departure: Option<Departure>,
    /// The addresses of the remembered members.
    pub remembered: Vec<String>,
    /// The address of another node whose founding claim this one supports.
    pub founder: Option<String>,
    pub access_enforced: bool,
    /// Every start raises it.
    pub leased_generation: Generation,
    /// A store was opened in this data directory before.
    pub had_store: bool,
    /// The ID of that store; data formats 1 and 2 have none.
    pub store: Option<String>,
    /// The IDs of the stores that it had before, in this cluster.
    pub earlier_stores: Vec<String>,
    /// The last process has kept the store's file `last-entry` current.
    pub keeps_last_entry: bool,
    /// The node is in a ring in which other members store its keys too.
    pub is_replicated: bool,
    /// `None` if this version has opened the directory last.
    pub upgrade: Option<Upgrade>,
}

/// What the first start of this version needs to ask the members for theirs.
#[derive(Debug, Clone)]
pub struct Upgrade {
    pub directory: DirectoryId,
    /// The addresses in its ring, this node's among them, and those of the remembered members.
    pub members: BTreeSet<String>,
}

impl Upgrade {
    fn of(state: &Persisted) -> Self {
        let listed = state.topology.iter().flat_map(|ring| &ring.members);
        let remembered = state.remembered.iter().map(|member| &member.address);
        let addresses = listed.map(|member| &member.address).chain(remembered);
        Self {
            directory: state.directory,
            members: addresses.filter(|at| !at.is_empty()).cloned().collect(),
        }
    }
}

impl Recorded {
    fn of(state: &Persisted) -> Self {
        let ring = state.topology.as_ref();
        let listed = ring.and_then(|ring| ring.member(&state.node_id));
        let remembered = state.remembered.iter().map(|member| member.address.clone());
        let claim = state.founding.as_ref();
        let claim = claim.filter(|claim| claim.founder != state.node_id);
        Self {
            cluster: state.cluster_id.clone(),
            has_ring: ring.is_some(),
            listed_at: listed.map(|member| member.address.clone()),
            moved_to: state.moved_to.clone(),
            successor: state.successor.clone(),
            merge: state.adopting.clone(),
            departure: state.departure(),
            remembered: remembered.filter(|address| !address.is_empty()).collect(),
            founder: claim.map(|claim| claim.address.clone()),
            access_enforced: state.access_enforced,
            leased_generation: state.leased_generation,
            had_store: state.had_store,
            store: state.store.map(|id| id.to_string()),
            earlier_stores: (state.earlier_stores.iter().map(ToString::to_string)).collect(),
            keeps_last_entry: state.keeps_last_entry,
            is_replicated: listed
                .and(ring)
                .is_some_and(|ring| ring.table.iter().all(|row| row.len() > 1)),
            upgrade: (state.opened_by != release::CURRENT).then(|| Upgrade::of(state)),
        }
    }
}

impl IdentityStore {
    pub fn recorded(&self) -> Recorded {
        Recorded::of(&self.state())
    }

    /// What a start with this setting of `copy` would find. Checks what [`Self::open`] needs, and changes nothing.
    /// Another process may be using the directory.
    pub fn check(
        data_dir: &Path,
        node_id: &NodeId,
        copy: Option<&str>,
    ) -> Result<Recorded, IdentityError> {
        data_dir::check(data_dir)?;
        let Some(mut found) = read_own(&IdentityFile::in_dir(data_dir), data_dir, node_id)? else {
            return Ok(Recorded::default());
        };
        if let Some(name) = copy
            && let Some(cluster) = found.cluster_of_copy(name)
        {
            found.become_copy(name, &cluster);
        }
        Ok(Recorded::of(&found))
    }
}
