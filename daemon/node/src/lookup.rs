//! The discovery service of a running node: what it finds becomes seeds, and this node is registered
//! there.
//!
//! Guarantees: the service is polled, and a node that knows its members never waits for it. While a
//! cluster forms, Consul and etcd decide which node founds it ([`Lookup::decide`]).

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use ringd_base::{failure::Failure, identity::FoundingClaim};
use ringd_gossip::GossipHandle;
use tokio::{task::JoinHandle, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    SharedNode,
    config::seeds::without_self,
    discovery::{Discovery, DiscoveryError, Founding, Registration},
};

/// Poll interval while this node has no cluster, and later.
const FORMING_EVERY: Duration = Duration::from_secs(1);
const RUNNING_EVERY: Duration = Duration::from_secs(10);
/// DNS lists nodes one by one while they start. A node that finds only itself waits for so long
/// before it founds a cluster alone.
const ALONE_AFTER: Duration = Duration::from_secs(5);
/// For the registration to be removed when the node stops.
const REMOVAL: Duration = Duration::from_secs(3);

/// The discovery service of this node.
pub struct Lookup {
    discovery: Discovery,
    /// Since when the service lists nodes; `None` while it fails or lists none.
    listed: Mutex<Option<Instant>>,
    stop: CancellationToken,
    registration: Mutex<Option<JoinHandle<()>>>,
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

    /// Whether the service records the founding. With DNS the nodes decide themselves.
    pub fn decides(&self) -> bool {
        self.discovery.forget_founding_command().is_some()
    }

    /// Takes the result of a lookup: whether the service answered and listed any node.
    fn lists(&self, any: bool) {
        let mut since = self.listed.lock();
        *since = since.filter(|_| any).or_else(|| any.then(Instant::now));
    }

    fn listed(&self) -> Option<Instant> {
        *self.listed.lock()
    }

    /// What a node waits for before it may found a cluster. A DNS name that lists no node, not even
    /// this one, is misspelled or not ready, or its server fails: others may be there, unseen.
    pub fn waits_for(&self, alone: bool) -> Option<String> {
        let service = &self.discovery.service;
        if self.listed().is_none() {
            Some(format!("{service} to list a node"))
        } else if alone && !self.has_waited() {
            Some(format!("{service} to list other nodes"))
        } else {
            None
        }
    }

    fn has_waited(&self) -> bool {
        let listed = self.listed();
        listed.is_some_and(|at| at.elapsed() >= ALONE_AFTER)
    }

    /// What is recorded already.
    pub async fn decided(&self, own: Option<&FoundingClaim>) -> Result<Decision, DiscoveryError> {
        let recorded = self.discovery.founding().await?;
        Ok(recorded.map_or(Decision::Open, |recorded| self.judge(&recorded, own)))
    }

    /// Records this claim unless another founding is recorded. The record has no end, so a node that
    /// lost its data directory does not found a second cluster.
    pub async fn decide(&self, own: &FoundingClaim) -> Result<Decision, DiscoveryError> {
        let ours = Founding {
            cluster_id: own.cluster_id.clone(),
            founder: own.founder.clone(),
        };
        let recorded = self.discovery.record_founding(&ours).await?;
        Ok(recorded.map_or(Decision::Open, |recorded| self.judge(&recorded, Some(own))))
    }

    fn judge(&self, recorded: &Founding, own: Option<&FoundingClaim>) -> Decision {
        if own.is_some_and(|own| own.cluster_id == recorded.cluster_id) {
            return Decision::Founds;
        }
        Decision::Wait(self.other(recorded))
    }

    fn other(&self, recorded: &Founding) -> String {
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

/// Registers this node at the configured service, and looks for others until it stops.
pub fn spawn(node: &SharedNode, configured: Vec<String>) -> Result<(), Failure> {
    let Some(service) = &node.config.discovery else {
        return Ok(());
    };
    let discovery = Discovery::new(service, node.config.bind)?;
    let lookup = node.lookup.get_or_init(|| Lookup::new(discovery));
    let me = Registration {
        node_id: node.facts.id.clone(),
        address: node.facts.address.clone(),
    };
    let kept = lookup
        .discovery
        .clone()
        .keep_registered(me, lookup.stop.clone());
    *lookup.registration.lock() = Some(tokio::spawn(kept));
    let node = node.clone();
    tokio::spawn(async move {
        let mut report = Report::default();
        loop {
            look(&node, &configured, &mut report).await;
            record(&node, &mut report).await;
            let every = if node.gossip.get().is_some() {
                RUNNING_EVERY
            } else {
                FORMING_EVERY
            };
            tokio::select! {
                () = node.stop.cancelled() => return,
                () = tokio::time::sleep(every.mul_f64(rand::random_range(0.8..1.2))) => {}
            }
        }
    });
    Ok(())
}

/// Reports a failing service once, and once that it works again.
#[derive(Default)]
struct Report {
    failing: bool,
    /// Another cluster has the founding record.
    foreign: bool,
}

impl Report {
    fn take<T>(&mut self, result: Result<T, DiscoveryError>) -> Option<T> {
        match result {
            Ok(value) => {
                if std::mem::take(&mut self.failing) {
                    tracing::info!("the discovery service answers again");
                }
                Some(value)
            }
            Err(error) => {
                if !std::mem::replace(&mut self.failing, true) {
                    tracing::warn!("{error}; retrying, the seeds stay as they are");
                }
                None
            }
        }
    }
}

async fn look(node: &SharedNode, configured: &[String], report: &mut Report) {
    let Some(lookup) = node.lookup.get() else {
        return;
    };
    let found = report.take(lookup.discovery.find().await);
    let found = found.filter(|found| !found.is_empty());
    lookup.lists(found.is_some());
    // a registry that has just lost its data lists no node, as does a DNS server that is not ready
    let Some(found) = found else {
        return;
    };
    let found: Vec<String> = found
        .into_iter()
        .filter(|other| other.node_id.as_ref() != Some(&node.facts.id))
        .map(|other| other.address)
        .collect();
    let config = &node.config;
    let found = without_self(&found, &config.advertise, config.bind, config.port);
    let all: BTreeSet<String> = configured.iter().cloned().chain(found).collect();
    let all: Vec<String> = all.into_iter().collect();
    node.seeds.send_if_modified(|seeds| {
        let changed = *seeds != all;
        seeds.clone_from(&all);
        changed
    });
    if let Some(gossip) = node.gossip.get() {
        contact_new(gossip, &all).await;
    }
}

/// Contacts seeds at which no member is known: a new node, or another cluster.
async fn contact_new(gossip: &GossipHandle, seeds: &[String]) {
    let members = gossip.members();
    let is_known = |seed: &String| members.iter().any(|m| m.state.address == *seed);
    for seed in seeds.iter().filter(|seed| !is_known(seed)) {
        if let Err(error) = gossip.contact(seed).await {
            tracing::debug!("{seed}, found by the discovery service: {error:#}");
        }
    }
}

/// Keeps the founding record of this node's cluster: the cluster may have been founded without the
/// service, and the service may have lost its data.
async fn record(node: &SharedNode, report: &mut Report) {
    let (Some(lookup), Some(cluster_id), true) = (
        node.lookup.get(),
        node.identity.cluster_id(),
        node.gossip.get().is_some(),
    ) else {
        return;
    };
    if !lookup.decides() {
        return;
    }
    let Some(mut recorded) = report.take(lookup.discovery.founding().await) else {
        return;
    };
    if recorded.is_none() {
        let ours = Founding {
            cluster_id: cluster_id.clone(),
            founder: node.facts.id.clone(),
        };
        let written = lookup.discovery.record_founding(&ours).await;
        recorded = report.take(written).flatten();
    }
    let other = recorded.filter(|recorded| recorded.cluster_id != cluster_id);
    let is_new = !std::mem::replace(&mut report.foreign, other.is_some());
    if let Some(other) = other.filter(|_| is_new) {
        tracing::warn!(
            "the discovery service has cluster {} under this name, and this node belongs to {cluster_id}; {}",
            other.cluster_id,
            lookup.other(&other)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
