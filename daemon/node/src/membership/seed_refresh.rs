//! Turns what the discovery service lists into seeds. A node that knows its members never waits for the service.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ringd_base::failure::Failure;
use ringd_gossip::GossipHandle;

use crate::{
    config::seeds::without_self,
    discovery::{Discovery, DiscoveryError, Founding, Registration, lookup::Lookup},
    membership::LocalMember,
};

/// Poll interval while this node has no cluster, and later.
const FORMING_EVERY: Duration = Duration::from_secs(1);
const RUNNING_EVERY: Duration = Duration::from_secs(10);

/// Registers this node at the configured service.
pub fn register(node: &LocalMember) -> Result<Option<Arc<Lookup>>, Failure> {
    let Some(service) = &node.config.discovery else {
        return Ok(None);
    };
    let lookup = Arc::new(Lookup::new(Discovery::new(service, node.config.bind)?));
    lookup.register(Registration {
        node_id: node.facts.id.clone(),
        address: node.facts.address.clone(),
    });
    Ok(Some(lookup))
}

/// Looks for other nodes until this one stops.
pub async fn poll(node: &LocalMember, lookup: &Lookup, configured: &[String]) {
    let mut report = Report::default();
    loop {
        refresh_seeds(node, lookup, configured, &mut report).await;
        let every = if node.running().is_some() {
            record_founding(node, lookup, &mut report).await;
            RUNNING_EVERY
        } else {
            FORMING_EVERY
        };
        tokio::time::sleep(every.mul_f64(rand::random_range(0.8..1.2))).await;
    }
}

/// Reports a failing service once, and once that it works again.
#[derive(Default)]
struct Report {
    failing: bool,
    /// Another cluster has the founding record.
    foreign: bool,
}

impl Report {
    fn observe<T>(&mut self, result: Result<T, DiscoveryError>) -> Option<T> {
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

async fn refresh_seeds(
    node: &LocalMember,
    lookup: &Lookup,
    configured: &[String],
    report: &mut Report,
) {
    let found = report.observe(lookup.discovery.find().await);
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
    if let Some(running) = node.running() {
        contact_new(&running.gossip, &all).await;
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
async fn record_founding(node: &LocalMember, lookup: &Lookup, report: &mut Report) {
    let Some(cluster_id) = node.identity.cluster_id().filter(|_| lookup.decides()) else {
        return;
    };
    let Some(mut recorded) = report.observe(lookup.discovery.founding().await) else {
        return;
    };
    if recorded.is_none() {
        let ours = Founding {
            cluster_id: cluster_id.clone(),
            founder: node.facts.id.clone(),
        };
        let written = lookup.discovery.record_founding(&ours).await;
        recorded = report.observe(written).flatten();
    }
    let other = recorded.filter(|recorded| recorded.cluster_id != cluster_id);
    let is_new = !std::mem::replace(&mut report.foreign, other.is_some());
    if let Some(other) = other.filter(|_| is_new) {
        tracing::warn!(
            "the discovery service has cluster {} under this name, and this node belongs to {cluster_id}; {}",
            other.cluster_id,
            lookup.wait_message(&other)
        );
    }
}
