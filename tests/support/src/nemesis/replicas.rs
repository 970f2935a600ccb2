//! Changes the replication factor and changes it back, with faults during the changes.

use anyhow::{Context, ensure};
use rand::{Rng, seq::IndexedRandom};
use ringmaster_shared::{api::ring::Change, quorum::spare_replicas};
use serde_json::json;

use super::{Nemesis, RECOVERY_TIMEOUT, apply, plan, start};
use crate::{
    cluster::Cluster,
    crowd::Clients,
    wait::{GENEROUS, eventually},
};

/// Enough that each member misses some, and that each is the last replica of some.
const MISSED_KEYS: usize = 30;

/// What happens while the ring changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Upset {
    None,
    Kill,
    KillAll,
    Pause,
    Wipe,
    Cancel,
}

impl Nemesis {
    pub(super) async fn replicas(&mut self, cluster: &mut Cluster, clients: &Clients) -> bool {
        while self.join(cluster, clients).await {}
        cluster.all_agree().await;
        let usual = factor(cluster).await;
        let mut counts = vec![5, 5, 5, 1, 1, 2, 4];
        counts.retain(|count| usize::from(*count) <= cluster.members().len());
        let other = *counts.choose(&mut self.random).expect("counts");
        for count in [other, usual] {
            // again after a cancel or an abort
            while factor(cluster).await != count {
                self.change_factor(cluster, count).await;
            }
        }
        true
    }

    async fn change_factor(&mut self, cluster: &mut Cluster, count: u8) {
        let (before, members) = (factor(cluster).await, cluster.members());
        let keys = self.write_without_a_minority(cluster, before).await;
        let through = *members.choose(&mut self.random).expect("members");
        eventually("the change starts", GENEROUS, async || {
            let plan = plan(cluster, through, Change::Replicas { count }).await;
            let plan = plan.context("no plan")?;
            // an attempt without an answer may have begun it
            if plan.replication_factor == Some(count) {
                return Ok(());
            }
            ensure!(plan.obstacles.is_empty(), plan.obstacles.join("; "));
            apply(cluster, through, plan.plan_id).await
        })
        .await;

        let mut upsets = vec![
            Upset::None,
            Upset::Kill,
            Upset::Kill,
            Upset::KillAll,
            Upset::Pause,
            Upset::Cancel,
        ];
        upsets.extend((before.min(count) >= 3).then_some(Upset::Wipe));
        let upset = *upsets.choose(&mut self.random).expect("upsets");
        self.wait(0..400).await;
        let ring = cluster.api(through).ring().await;
        let step = ring
            .ok()
            .and_then(|ring| ring.transition)
            .map(|change| change.step);
        self.upset(cluster, upset, through).await;
        cluster.all_agree().await;
        self.done.ring_changes.push(format!(
            "{before} to {count} replicas ({upset:?} in {step:?})"
        ));

        let api = cluster.api(through);
        for key in &keys {
            let found = eventually("a read", GENEROUS, async || api.value(key).await).await;
            assert_eq!(found, Some(json!(key)), "after {}", self.done);
        }
    }

    /// Returns keys that are on as few replicas as a write needs, unless repair spreads them.
    async fn write_without_a_minority(&mut self, cluster: &mut Cluster, factor: u8) -> Vec<String> {
        let members = cluster.members();
        let spare = spare_replicas(factor.into());
        let chosen: Vec<usize> = members
            .choose_multiple(&mut self.random, spare + 1)
            .copied()
            .collect();
        let (through, minority) = chosen.split_first().expect("members");
        for node in minority {
            self.kill(cluster, *node);
        }
        let change = self.done.ring_changes.len();
        let keys: Vec<String> = (0..MISSED_KEYS)
            .map(|n| format!("missed-{change}-{n}"))
            .collect();
        for key in &keys {
            cluster.write(*through, key, &json!(key), GENEROUS).await;
        }
        for node in minority {
            start(cluster, *node);
        }
        cluster.all_agree().await;
        keys
    }

    async fn upset(&mut self, cluster: &mut Cluster, upset: Upset, through: usize) {
        let members = cluster.members();
        let victim = members[self.random.random_range(0..members.len())];
        match upset {
            Upset::None => {}
            Upset::Kill | Upset::KillAll => {
                let victims = if upset == Upset::Kill {
                    vec![victim]
                } else {
                    members
                };
                for node in &victims {
                    self.kill(cluster, *node);
                }
                self.wait(0..3000).await;
                self.start_with_kills(cluster, &victims).await;
            }
            Upset::Pause => {
                cluster.nodes[victim].pause();
                self.wait(500..6000).await;
                cluster.nodes[victim].resume();
            }
            Upset::Wipe => {
                self.kill(cluster, victim);
                cluster.nodes[victim].delete_data(["", "store"][self.random.random_range(0..2)]);
                start(cluster, victim);
                cluster.all_agree().await;
                cluster.api(victim).votes(RECOVERY_TIMEOUT).await;
            }
            Upset::Cancel => {
                if let Some(plan) = plan(cluster, through, Change::Cancel {}).await {
                    // the change may have taken its next step
                    let _ = apply(cluster, through, plan.plan_id).await;
                }
            }
        }
    }
}

async fn factor(cluster: &Cluster) -> u8 {
    let api = cluster.api(cluster.members()[0]);
    let ring = eventually("the ring", GENEROUS, async || api.ring().await).await;
    ring.replication_factor()
}
