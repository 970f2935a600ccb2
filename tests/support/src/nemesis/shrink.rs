//! Shrinks the ring to one of the replicas that have missed writes.

use anyhow::{Context, ensure};
use rand::{
    Rng,
    seq::{IndexedRandom, SliceRandom},
};
use ringmaster_shared::api::ring::Change;
use serde_json::json;

use super::{NODES_MAX, NODES_MIN, Nemesis, apply, plan, start};
use crate::{
    cluster::{Cluster, id},
    crowd::Clients,
    wait::{GENEROUS, eventually},
};

/// A read repairs its key, so each change has keys of its own.
const KEYS_PER_CHANGE: usize = 10;

impl Nemesis {
    pub(super) async fn shrink(&mut self, cluster: &mut Cluster, clients: &Clients) -> bool {
        cluster.all_agree().await;
        // they go in this order
        let mut members = cluster.members();
        members.shuffle(&mut self.random);
        let (last, going) = members.split_last().expect("members");
        let keys = (0..going.len() * KEYS_PER_CHANGE).map(|n| format!("missed-{}-{n}", self.drawn));
        let keys: Vec<String> = keys.collect();
        self.write_to_bare_majority(cluster, &members, &keys).await;

        for (node, keys) in going.iter().zip(keys.chunks(KEYS_PER_CHANGE)) {
            let remaining = cluster.members().len() - 1;
            let is_dead = remaining >= 2 && self.random.random_bool(0.3);
            self.take_out(cluster, *node, is_dead, *last).await;
            clients.set_nodes(cluster.named_apis());
            let survives_a_loss = remaining > 2 || (remaining == 2 && !is_dead);
            if survives_a_loss && self.random.random_bool(0.3) {
                let victim = *cluster.members().choose(&mut self.random).expect("members");
                self.wipe(cluster, victim).await;
            }
            let api = cluster.api(*last);
            for key in keys {
                let found = eventually("a read", GENEROUS, async || api.value(key).await).await;
                assert_eq!(found, Some(json!(key)), "after {}", self.done);
            }
        }
        for _ in 1..self.random.random_range(NODES_MIN..=NODES_MAX) {
            cluster.add(&cluster.seed(*last)).await;
        }
        cluster.all_agree().await;
        clients.set_nodes(cluster.named_apis());
        true
    }

    /// The first of `members` get the keys.
    async fn write_to_bare_majority(
        &mut self,
        cluster: &mut Cluster,
        members: &[usize],
        keys: &[String],
    ) {
        let minority = &members[members.len() / 2 + 1..];
        for node in minority {
            self.kill(cluster, *node);
        }
        for key in keys {
            cluster.write(members[0], key, &json!(key), GENEROUS).await;
        }
        for node in minority {
            start(cluster, *node);
        }
        cluster.all_agree().await;
    }

    /// Removes a node or lets it leave, sometimes with a kill of `through` during the change.
    async fn take_out(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        is_dead: bool,
        through: usize,
    ) {
        let change = if is_dead {
            self.kill(cluster, node);
            Change::Remove { node: id(node) }
        } else {
            Change::Leave { node: id(node) }
        };
        eventually("the change starts", GENEROUS, async || {
            let plan = plan(cluster, through, change.clone())
                .await
                .context("no plan")?;
            ensure!(plan.obstacles.is_empty(), plan.obstacles.join("; "));
            apply(cluster, through, plan.plan_id).await
        })
        .await;
        if self.random.random_bool(0.3) {
            self.wait(0..500).await;
            self.kill(cluster, through);
            self.start_with_kills(cluster, &[through]).await;
        }
        self.wait_until_left(cluster, through, node).await;
        if !is_dead {
            cluster.nodes[node].exits_with(0).await;
        }
        cluster.retire(node);
        cluster.nodes[node].delete_data("");
        cluster.all_agree().await;
        self.done.ring_changes.push(format!("{change:?}"));
    }
}
