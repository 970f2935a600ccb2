//! The founding claim on disk: at most one for each node that belongs to no cluster.
//!
//! A claim is written before it is announced, and a withdrawal before it is reported. The rules
//! that need this are in `node/membership/formation/rules.rs`.

use ringmaster_shared::id::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use super::{IdentityError, IdentityStore};

/// The right of one node to found one cluster, as long as the nodes that it knows support it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FoundingClaim {
    /// Generated for this claim alone, so it also identifies the claim.
    pub cluster_id: ClusterId,
    pub founder: NodeId,
    /// Address of the founder, to check whether the claim still stands.
    pub address: String,
}

impl IdentityStore {
    pub fn founding_claim(&self) -> Option<FoundingClaim> {
        self.state().founding.clone()
    }

    /// Supports `claim` unless the node supports another one or belongs to a cluster. Returns the
    /// claim in force afterwards.
    pub fn support(&self, claim: FoundingClaim) -> Result<Option<FoundingClaim>, IdentityError> {
        self.update(|state| {
            if state.cluster_id.is_none() && state.founding.is_none() {
                state.founding = Some(claim);
            }
            state.founding.clone()
        })
    }

    /// Ends the support of `claim`; another claim stays.
    pub fn withdraw(&self, claim: &FoundingClaim) -> Result<(), IdentityError> {
        self.update(|state| {
            if state.founding.as_ref() == Some(claim) {
                state.founding = None;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn claim(founder: &str, digit: char) -> FoundingClaim {
        let cluster = "0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a11x".replace('x', &digit.to_string());
        FoundingClaim {
            cluster_id: ClusterId::new(&cluster).expect("valid"),
            founder: NodeId::new(founder).expect("valid"),
            address: format!("{founder}:1"),
        }
    }

    #[test]
    fn one_claim_at_a_time_and_it_survives_a_restart() {
        let dir = TempDir::new().expect("a directory");
        let node = NodeId::new("n1").expect("valid");
        let open = || IdentityStore::open(dir.path(), &node).expect("opens");
        let (first, second) = (claim("a", '1'), claim("b", '2'));
        let store = open();
        assert_eq!(
            store.support(first.clone()).expect("writes"),
            Some(first.clone())
        );
        drop(store);

        let store = open();
        assert_eq!(store.founding_claim(), Some(first.clone()));
        assert_eq!(
            store.support(second.clone()).expect("writes"),
            Some(first.clone())
        );
        store.withdraw(&second).expect("writes");
        assert_eq!(
            store.founding_claim(),
            Some(first.clone()),
            "another claim stays"
        );
        store.withdraw(&first).expect("writes");
        assert_eq!(
            store.support(second.clone()).expect("writes"),
            Some(second.clone())
        );

        store
            .set_cluster(second.cluster_id.clone())
            .expect("writes");
        assert_eq!(store.founding_claim(), None, "a member supports nothing");
        assert_eq!(store.support(first).expect("writes"), None);
    }
}
