//! The column of failed write-backs: a part of the data directory is on a thin volume whose pool runs full.

use std::path::Path;

use test_support::{
    binaries::binaries,
    disk::{SmallDisk, ThinVolume},
    node::Node,
};

use super::site::{Outcome, Scope, Site, relocate};

/// The part of the data directory on the volume, and the parts of that which are not.
type Part = (&'static str, &'static [&'static str]);

const WHOLE: Part = ("", &[]);
const PARTS: [Part; 5] = [
    WHOLE,
    ("store/log", &[]),
    ("store/table", &["bodies"]),
    ("store/table/bodies", &[]),
    ("", &["store/log", "store/table"]),
];

const POOL_MIB: u64 = 400;
const VOLUME_MIB: u64 = 100;
/// They take several times the space that the pool has left.
const BULK_WRITES: usize = 60;

async fn run(scope: Scope, (part, elsewhere): Part, while_running: bool, ringd: &Path) -> Outcome {
    let root = tempfile::tempdir().expect("a directory");
    let pool = SmallDisk::mount(root.path().join("pool"), POOL_MIB);
    let mut site = Site::new(scope, ringd).await;
    let mut volumes = Vec::new();
    for node in &site.cluster.nodes[site.victims()] {
        let volume = ThinVolume::create(&pool, root.path().join(&node.id), VOLUME_MIB);
        let dir = node
            .data_dir()
            .join(part)
            .components()
            .collect::<std::path::PathBuf>();
        for (n, inner) in elsewhere.iter().enumerate() {
            relocate(
                &dir.join(inner),
                &root.path().join(format!("{}-{n}", node.id)),
            );
        }
        relocate(&dir, &volume.path.join("part"));
        volume.remount();
        volumes.push((node.id.clone(), volume));
    }
    site.start().await;
    site.write_round().await;
    if while_running {
        pool.exhaust();
        for _ in 0..BULK_WRITES {
            if !site.try_bulk_write().await {
                break;
            }
        }
        pool.fill(0);
        site.try_large_write().await;
        site.stop_victims().await;
    } else {
        site.try_large_write().await;
        site.kill_victims();
        pool.fill(0);
    }
    for (_, volume) in &volumes {
        volume.write_back();
    }
    pool.clear();
    pool.resize(POOL_MIB);
    let remount = |node: &Node| {
        let own = volumes.iter().filter(|(id, _)| *id == node.id);
        own.for_each(|(_, volume)| volume.remount());
    };
    let outcome = site.restart_write_and_reboot(remount).await;
    println!("{scope:?} {part:?} without {elsewhere:?}, running: {while_running}: {outcome:?}");
    if outcome != Outcome::Whole {
        println!("{}", site.complaints());
    }
    outcome
}

#[tokio::test]
#[ignore = "needs root and mkfs.ext4"]
async fn a_failed_write_back_loses_no_key() {
    let outcome = run(Scope::Lone, WHOLE, true, &binaries().ringd).await;
    assert_eq!(outcome, Outcome::Whole);
}

#[tokio::test]
#[ignore = "needs root and mkfs.ext4, and takes minutes"]
async fn long_run_no_failed_write_back_loses_a_key() {
    let mut failed = 0;
    for scope in [Scope::Lone, Scope::OneOfThree, Scope::AllThree] {
        for (part, while_running) in PARTS.into_iter().flat_map(|p| [(p, true), (p, false)]) {
            let outcome = run(scope, part, while_running, &binaries().ringd).await;
            failed += usize::from(outcome != Outcome::Whole);
        }
    }
    assert_eq!(failed, 0, "cells");
}
