//! This node at its discovery service: its registration, and which node founds the cluster.
//!
//! While a cluster forms, Consul and etcd decide that ([`Lookup::decide`]). With DNS the nodes decide themselves.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ringd_base::identity::FoundingClaim;
use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{Discovery, DiscoveryError, Founding, Registration};

/// DNS lists nodes one by one while they start. A node that finds only itself waits for so long
/// before it founds a cluster alone.
const ALONE_AFTER: Duration = Duration::from_secs(5);
/// For the registration to be removed when the node stops.
const REMOVAL: Duration = Duration::from_secs(3);

/// The discovery service of this node.
pub struct Lookup {
    pub(crate) discovery: Discovery,
    /// Since when the service lists nodes; `None` while it fails or lists none.
    listed: Mutex<Option<Instant>>,
    stop: CancellationToken,
    registration: Mutex<Option<AbortOnDropHandle<()>>>,
}

/// Which node founds a cluster, by the record of the service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// This one, by its claim.
    Founds,
    /// Another one did or will; what to wait for.
    Wait(String),
    /// There is no record yet.
    Open,
}

impl Lookup {
    pub fn new(discovery: Discovery) -> Self {
        Self {
            discovery,
            listed: Mutex::default(),
            stop: CancellationToken::new(),
            registration: Mutex::default(),
        }
    }

    /// Keeps this node registered until [`Self::remove`]. A drop only ends the renewals, for a restart.
    pub fn register(&self, me: Registration) {
        let kept = self
            .discovery
            .clone()
            .keep_registered(me, self.stop.clone());
        *self.registration.lock() = Some(AbortOnDropHandle::new(tokio::spawn(kept)));
    }

    /// Whether the service records the founding.
    pub fn decides(&self) -> bool {
        self.discovery.forget_founding_command().is_some()
    }

    /// Takes the result of a lookup: whether the service answered and listed any node.
    pub(crate) fn lists(&self, any: bool) {
        let mut since = self.listed.lock();
        *since = since.filter(|_| any).or_else(|| any.then(Instant::now));
    }

    /// What a node waits for before it may found a cluster. A DNS name that lists no node, not even
    /// this one, is misspelled or not ready, or its server fails: others may be there, unseen.
    pub fn waits_for(&self, alone: bool) -> Option<String> {
        let service = &self.discovery.service;
        if self.listed.lock().is_none() {
            Some(format!("{service} to list a node"))
        } else if alone && !self.has_waited() {
            Some(format!("{service} to list other nodes"))
        } else {
            None
        }
    }

    fn has_waited(&self) -> bool {
        let listed = *self.listed.lock();
        listed.is_some_and(|at| at.elapsed() >= ALONE_AFTER)
    }

    /// What is recorded already.
    pub async fn decided(&self, own: Option<&FoundingClaim>) -> Result<Decision, DiscoveryError> {
        let recorded = self.discovery.founding().await?;
        Ok(self.decision(recorded, own))
    }

    /// Records this claim unless another founding is recorded. The record has no end, so a node that
    /// lost its data directory does not found a second cluster.
    pub async fn decide(&self, own: &FoundingClaim) -> Result<Decision, DiscoveryError> {
        let ours = Founding {
            cluster_id: own.cluster_id.clone(),
            founder: own.founder.clone(),
        };
        let recorded = self.discovery.record_founding(&ours).await?;
        Ok(self.decision(recorded, Some(own)))
    }

    fn decision(&self, recorded: Option<Founding>, own: Option<&FoundingClaim>) -> Decision {
        match (recorded, own) {
            (None, _) => Decision::Open,
            (Some(recorded), Some(own)) if recorded.cluster_id == own.cluster_id => {
                Decision::Founds
            }
            (Some(recorded), _) => Decision::Wait(self.wait_message(&recorded)),
        }
    }

    pub(crate) fn wait_message(&self, recorded: &Founding) -> String {
        let what = format!(
            "a member of cluster {}, which {} founded",
            recorded.cluster_id, recorded.founder
        );
        match self.discovery.forget_founding_command() {
            // while nodes start together, the founder is about to answer
            Some(forget) if self.has_waited() => {
                format!("{what}. If that cluster is gone for good: {forget}")
            }
            _ => what,
        }
    }

    /// Removes the registration of a node that stops.
    pub async fn remove(&self) {
        self.stop.cancel();
        let task = self.registration.lock().take();
        if let Some(task) = task
            && timeout(REMOVAL, task).await.is_err()
        {
            tracing::warn!(
                "the discovery service did not remove this node in time; its entry expires"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn renewals_end_with_their_generation() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let at = silent.local_addr().expect("bound");
        let service = format!("etcd://{at}/ring").parse().expect("valid");
        let lookup = Lookup::new(Discovery::new(&service, at.ip()).expect("a client"));
        lookup.register(Registration {
            node_id: test_base::ids::id("a"),
            address: "a:1".to_owned(),
        });
        drop(lookup);
        tokio::task::yield_now().await;
        assert_eq!(
            tokio::runtime::Handle::current()
                .metrics()
                .num_alive_tasks(),
            0
        );
    }

    #[test]
    fn a_node_is_alone_only_while_the_service_lists_no_other() {
        let service = "dns://ring.test".parse().expect("valid");
        let local = std::net::Ipv4Addr::LOCALHOST.into();
        let lookup = Lookup::new(Discovery::new(&service, local).expect("a resolver"));
        let waits = |lookup: &Lookup| lookup.waits_for(true).unwrap_or_default();
        assert!(waits(&lookup).ends_with("to list a node"));
        lookup.lists(true);
        assert!(waits(&lookup).ends_with("to list other nodes"));
        *lookup.listed.lock() = Instant::now().checked_sub(ALONE_AFTER);
        lookup.lists(true);
        assert_eq!(lookup.waits_for(true), None);
        // it fails, or lists no node any more: another one may have started in the meantime
        lookup.lists(false);
        assert!(waits(&lookup).ends_with("to list a node"));
        lookup.lists(true);
        assert!(waits(&lookup).ends_with("to list other nodes"));
    }
}
