//! Faults of the store: full disks and compactions.

use rand::seq::IteratorRandom;
use reqwest::Method;
use serde_json::{Value, json};

use super::{Nemesis, serves_or_exits, start};
use crate::{
    client::Api,
    cluster::Cluster,
    disk::{MIB, SmallDisk},
    node::Node,
    wait::{GENEROUS, eventually, holds, same},
};

/// Far above the default of `storage.min_free_bytes`. Only what is stored takes memory.
const DISK_MIB: u64 = 2048;
/// Somewhat more than the least waste that a node compacts.
const WASTE_BYTES: u64 = 20 * MIB;
/// Small enough to be stored in the table's file.
const FILLER_BYTES: usize = 50_000;
const FILLERS_PER_BATCH: usize = 16;
const REPLICATION_FACTOR: u64 = 3;
/// A compaction has no event code.
const COMPACTION_BEGINS: &str = "compacting the table";
const COMPACTION_ENDS: &str = "compacted the table from";

impl Nemesis {
    /// The nodes move to disks of their own for this time, because other faults rename and delete data directories.
    pub(super) async fn full_disk(&mut self, cluster: &mut Cluster, victim: usize) -> bool {
        cluster.all_agree().await;
        let others = cluster.members().into_iter().filter(|m| *m != victim);
        let victims = [
            victim,
            others.choose(&mut self.random).expect("another member"),
        ];
        let disks = victims.map(|node| {
            let dir = cluster.nodes[node].data_dir();
            let disk = SmallDisk::mount(dir.with_extension("disk"), DISK_MIB);
            self.kill(cluster, node);
            disk.take_over(&dir);
            start(cluster, node);
            (node, disk)
        });
        cluster.all_agree().await;

        for (node, disk) in &disks {
            disk.exhaust();
            cluster.api(*node).becomes_read_only(true).await;
            self.wait(1000..2500).await;
        }
        for (node, disk) in &disks {
            disk.resize(DISK_MIB);
            cluster.api(*node).becomes_read_only(false).await;
        }
        self.wait(0..1000).await;

        for (node, disk) in disks {
            self.kill(cluster, node);
            disk.hand_back(&cluster.nodes[node].data_dir());
            start(cluster, node);
        }
        cluster.all_agree().await;
        true
    }

    pub(super) async fn compaction(&mut self, cluster: &mut Cluster, victim: usize) -> bool {
        cluster.all_agree().await;
        let members = cluster.members();
        let ended = |cluster: &Cluster| -> usize {
            let nodes = members.iter().map(|m| &cluster.nodes[*m]);
            nodes.map(|node| times_logged(node, COMPACTION_ENDS)).sum()
        };
        let ended_before = ended(cluster);
        let begun_before = times_logged(&cluster.nodes[victim], COMPACTION_BEGINS);

        // the waste must also outweigh the live data
        let table = cluster.nodes[victim].data_dir().join("store/table/db");
        let per_node = WASTE_BYTES + table.metadata().expect("the table's file").len();
        let bytes = per_node * members.len() as u64 / REPLICATION_FACTOR;
        waste_space(&cluster.api(victim), bytes).await;

        eventually("a compaction begins", GENEROUS, async || {
            let begun = times_logged(&cluster.nodes[victim], COMPACTION_BEGINS);
            holds(begun > begun_before, "not in the log")
        })
        .await;
        self.kill(cluster, victim);
        start(cluster, victim);
        eventually("a compaction ends", GENEROUS, async || {
            holds(ended(cluster) > ended_before, "not in any log")
        })
        .await;
        serves_or_exits(cluster, victim).await
    }
}

fn times_logged(node: &Node, text: &str) -> usize {
    node.log().matches(text).count()
}

/// Writes values of this total size, and deletes them.
async fn waste_space(api: &Api, bytes: u64) {
    let keys = (0..bytes.div_ceil(FILLER_BYTES as u64)).map(|n| format!("filler.{n}"));
    let (keys, value): (Vec<String>, _) = (keys.collect(), "x".repeat(FILLER_BYTES));
    for keys in keys.chunks(FILLERS_PER_BATCH) {
        let entries = keys.iter().map(|key| json!({"key": key, "value": value}));
        send_batch(api, "put", entries.collect()).await;
    }
    for keys in keys.chunks(FILLERS_PER_BATCH) {
        let entries = keys.iter().map(|key| json!({"key": key}));
        send_batch(api, "delete", entries.collect()).await;
    }
}

async fn send_batch(api: &Api, route: &str, entries: Vec<Value>) {
    let (path, body) = (
        format!("/api/v1/batch/{route}"),
        json!({"entries": entries}),
    );
    eventually(&path, GENEROUS, async || {
        let response: Value = api.send(Method::POST, &path, Some(&body)).await?.json()?;
        same("failed keys", &response["failed"], &json!(0))
    })
    .await;
}
