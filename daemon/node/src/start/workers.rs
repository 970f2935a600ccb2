//! Spawns the background tasks of a member, and gives each the parts that it uses.

use std::sync::Arc;

use crate::{
    SharedNode,
    discovery::lookup::Lookup,
    lifecycle::state::Order,
    membership::{
        auto_merge, departure, duplicates, forks, former_address, missing, remembered,
        seed_contact, seed_refresh,
    },
    monitor::announce,
    queries::{figures, limits, scripts, stuck_disk, versions},
    stage::Running,
    status::{
        formed,
        paths::{prober, unlisted},
        reached,
    },
    usage::past,
};

pub fn refresh_seeds(node: &SharedNode, lookup: Arc<Lookup>, configured: Vec<String>) {
    let shared = node.clone();
    node.spawn_worker("discovery", async move {
        seed_refresh::poll(&shared, &lookup, &configured).await;
    });
}

pub fn contact_seeds(node: &SharedNode, running: &Arc<Running>, seeds: Vec<String>) {
    Workers(node, running).spawn_for_order("seed_contact", |node, running| async move {
        seed_contact::contact_seeds(&node, &running, seeds).await
    });
}

pub fn spawn_all(node: &SharedNode, running: &Arc<Running>) {
    let workers = Workers(node, running);
    workers.spawn("lifecycle_announcement", announce::lifecycle_in_gossip);
    workers.spawn("ring_announcement", announce::ring);
    workers.spawn_for_order("departure", |node, running| async move {
        departure::watch(&node, &running).await
    });
    // before the task runs: a later ring may list another address
    let was_at_home = duplicates::is_listed(node);
    workers.spawn_for_order("directory_check", |node, running| async move {
        duplicates::watch_directory(&node, &running.peers, was_at_home).await
    });
    workers.spawn("introduction", |node, running| async move {
        duplicates::keep_introducing(&node, &running).await;
    });
    workers.spawn_for_order("duplicate_names", |node, running| async move {
        duplicates::resolve_contests(&node, &running).await
    });
    workers.spawn("former_address", |node, _| async move {
        let has_all_quorums = || node.views().quorum.counts.unavailable == 0;
        former_address::watch(&node, &node.observed.duplicate, has_all_quorums).await;
    });
    workers.spawn("missing_members", |node, running| async move {
        missing::keep_calling(&node, &running).await;
    });
    workers.spawn("second_cluster", |node, running| async move {
        missing::watch_for_call(&node).await;
        missing::end_refusal(&node, &running).await;
    });
    workers.spawn("lineage", |node, running| async move {
        forks::keep_stored(&node, &running).await;
    });
    workers.spawn_for_order("forks", |node, running| async move {
        forks::watch(&node, &running).await
    });
    workers.spawn("remembered_members", |node, running| async move {
        remembered::persist(&node, &running).await;
    });
    workers.spawn("figures", figures::keep_current);
    workers.spawn("stuck_disk", stuck_disk::watch);
    workers.spawn("path_probes", |node, running| async move {
        prober::run(
            &node,
            &running,
            &node.observed.paths,
            &node.observed.processes,
        )
        .await;
    });
    workers.spawn("unlisted_probes", |node, running| async move {
        unlisted::run(&node, &running, &node.observed.paths).await;
    });
    workers.spawn("formation", |node, running| async move {
        formed::wait(&node, &running, &node.observed.is_forming).await;
    });
    workers.spawn("limits", limits::run);
    workers.spawn("history", versions::upkeep::run);
    workers.spawn("authors", versions::authors::share);
    workers.spawn("scripts", scripts::fetch_all);
    let (events, id) = (node.events.clone(), node.facts.id.clone());
    node.spawn_worker("past_load", past::run(node.recorder.clone(), events, id));
    workers.spawn("reachability", |node, running| async move {
        reached::wait(
            &node,
            &running,
            &node.observed.reached,
            &node.observed.paths,
        )
        .await;
    });
    workers.spawn("cluster_merge", watch_foreign);
}

/// Handles the nodes of other clusters that gossip finds.
fn watch_foreign(node: SharedNode, running: Arc<Running>) -> impl Future<Output = ()> {
    // before the task runs, so that it misses none
    let mut foreign = running.gossip.foreign();
    async move {
        while foreign.changed().await.is_ok() {
            let address = foreign.borrow_and_update().clone();
            if let Some(address) = address
                && let Some(order) = auto_merge::meet_by_gossip(&node, &running, &address).await
            {
                node.order(order);
            }
        }
    }
}

struct Workers<'a>(&'a SharedNode, &'a Arc<Running>);

impl Workers<'_> {
    fn spawn<F>(&self, name: &'static str, task: impl FnOnce(SharedNode, Arc<Running>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Self(node, running) = *self;
        node.spawn_worker(name, task(node.clone(), running.clone()));
    }

    /// For a task that may end with an order for the node.
    fn spawn_for_order<F>(
        &self,
        name: &'static str,
        task: impl FnOnce(SharedNode, Arc<Running>) -> F,
    ) where
        F: Future<Output = Option<Order>> + Send + 'static,
    {
        self.spawn(name, |node, running| {
            let task = task(node.clone(), running);
            async move {
                if let Some(order) = task.await {
                    node.order(order);
                }
            }
        });
    }
}
