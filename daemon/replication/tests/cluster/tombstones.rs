//! Tombstones are dropped once all members confirm, and deleted values are never resurrected.

use std::{collections::BTreeSet, time::Duration};

use ringd_base::jobs::Job;
use ringd_rpc::frames::{Request, Response};
use ringmaster_shared::{
    clock::Hlc,
    event::EventCode,
    member::MemberStatus,
    topology::{ChangeKind, Step, Topology, Transition},
    version::{Record, Sibling},
};

use crate::{
    settings::RepairSettings,
    testing::{
        alone, dot_of, head, id, key,
        lab::{TestCluster, Wire, settled, until},
    },
};

const THREE: [&str; 3] = ["a", "b", "c"];
const FOUR: [&str; 4] = ["a", "b", "c", "d"];

fn hasty() -> RepairSettings {
    RepairSettings {
        tombstone_grace: Duration::from_millis(800),
        ..RepairSettings::default()
    }
}

fn saw(lab: &TestCluster, at: &str, code: EventCode) -> bool {
    let events = lab.node(at).events.newest(1000);
    events.iter().any(|event| event.code == code)
}

/// No replica holds anything of the key.
fn is_forgotten(lab: &TestCluster, k: &str) -> bool {
    lab.stored(k).values().all(|fingerprint| *fingerprint == 0)
}

/// Anti-entropy that runs during a drop can return a tombstone to some replicas. It then stays until the next run,
/// so this starts runs more often than once a minute.
async fn until_collected(lab: &TestCluster, what: &str, condition: impl FnMut() -> bool) {
    let runs = async {
        loop {
            tokio::time::sleep(Duration::from_secs(10)).await;
            for node in lab.nodes.values() {
                node.coordinator.repair_now();
            }
        }
    };
    tokio::select! {
        () = until(what, condition) => {}
        () = runs => {}
    }
}

fn floor_at(lab: &TestCluster, at: &str, k: &str) -> Hlc {
    let replica = &lab.node(at).replica;
    let topology = replica.topology.current().expect("a topology");
    replica.store.gc_watermark(topology.partition_of(&key(k)))
}

/// Members that any node's collector waits for.
fn waited_for(lab: &TestCluster) -> Vec<String> {
    let nodes = lab.nodes.values();
    let looks = nodes.flat_map(|n| n.coordinator.repair_status().tombstones_wait_for);
    let mut names: Vec<String> = looks.map(|id| id.to_string()).collect();
    names.sort();
    names.dedup();
    names
}

async fn deliver(lab: &TestCluster, to: &str, request: Request) -> Response {
    let replica = &lab.node(to).replica;
    let epoch = replica.topology.current().map_or(0, |t| t.epoch);
    replica.serve(epoch, request).await
}

#[tokio::test]
async fn late_messages_are_refused_after_a_tombstone_is_dropped() {
    let lab = TestCluster::start_with(&settled(1, &THREE), &THREE, hasty());
    let old = Record::clone(&lab.put("a", "k", 1).await.expect("written").record);
    let began = lab.node("b").replica.clock.next(Hlc(0));
    lab.write("a", "k", None, None).await.expect("deleted");
    until_collected(&lab, "no replica holds the tombstone", || {
        is_forgotten(&lab, "k")
    })
    .await;
    for at in THREE {
        assert!(floor_at(&lab, at, "k") > old.max_hlc(), "{at}");
    }
    // a delayed write or read repair, a comparison, and a hint
    let write = Request::Write {
        key: key("k"),
        record: old.clone(),
        issued: began.max(old.max_hlc()),
    };
    let answer = deliver(&lab, "b", write).await;
    assert!(matches!(answer, Response::Stale { .. }), "{answer:?}");
    for (epoch, issued) in [(1, began), (0, Hlc(0))] {
        let merge = Request::Merge {
            entries: vec![(key("k"), old.clone())],
            issued,
        };
        let answer = lab.node("b").replica.serve(epoch, merge).await;
        assert_eq!(answer, Response::Merged { changed: 0 });
    }
    // a caller at an earlier epoch is always refused
    let next = settled(2, &THREE);
    lab.adopt_everywhere(&next, &["b"]).await;
    let merge = Request::Merge {
        entries: vec![(key("k"), old)],
        issued: Hlc(u64::MAX >> 1),
    };
    let answer = lab.node("b").replica.serve(1, merge).await;
    assert!(matches!(answer, Response::EpochBehind { .. }), "{answer:?}");
    assert!(is_forgotten(&lab, "k"));

    lab.adopt_everywhere(&next, &THREE).await;
    lab.put("c", "k", 2).await.expect("written again");
    let read = lab.get("a", "k").await.expect("read");
    assert_eq!(head(&read.record), 2);
    assert_eq!(read.record.siblings.len(), 1);
}

#[tokio::test]
async fn tombstones_stay_while_another_cluster_pushes_its_data() {
    let [kept, control] =
        [(); 2].map(|()| TestCluster::start_with(&settled(1, &THREE), &THREE, hasty()));
    let delete = async |lab: &TestCluster, k| {
        lab.put("a", k, 1).await.expect("written");
        lab.write("a", k, None, None).await.expect("deleted");
    };
    // the collector need not hear of it
    let topology = settled(1, &THREE);
    let replicas = topology.replicas(topology.partition_of(&key("k")));
    let announce = async || {
        let request = Request::PromiseAll { round: 0 };
        assert_eq!(
            deliver(&kept, replicas[2].as_str(), request).await,
            Response::Done
        );
    };
    let push = async || loop {
        announce().await;
        tokio::time::sleep(hasty().tombstone_grace).await;
    };
    announce().await;
    delete(&kept, "k").await;
    for k in ["one", "two", "three"] {
        delete(&control, k).await;
        tokio::select! {
            () = until_collected(&control, "a cluster without a merge collects", || is_forgotten(&control, k)) => {}
            () = push() => {}
        }
    }
    assert!(!is_forgotten(&kept, "k"));
    assert!(waited_for(&kept).is_empty());
    assert!(
        !THREE
            .iter()
            .any(|at| saw(&kept, at, EventCode::TombstonesBlocked))
    );
    until_collected(&kept, "collection resumes", || is_forgotten(&kept, "k")).await;
}

#[tokio::test]
async fn one_cycle_drops_many_pages_of_a_partition() {
    const TOMBSTONES: usize = 3000;
    let topology = settled(1, &THREE);
    // no check of this test may take a quarter of it
    let settings = RepairSettings {
        tombstone_grace: Duration::from_secs(2),
        ..RepairSettings::default()
    };
    let lab = TestCluster::start_with(&topology, &THREE, settings);
    let tombstone = alone(Sibling::new(
        dot_of("a", 1, 1),
        Hlc::from_parts(ringd_base::time::unix_ms() - 60_000, 0),
        None,
    ));
    let keys = (0..).map(|n| key(&format!("k{n}")));
    let keys = keys
        .filter(|k| topology.partition_of(k) == 0)
        .take(TOMBSTONES);
    let entries: Vec<_> = keys.map(|k| (k, tombstone.clone())).collect();
    // the collector last, so that it finds them on all replicas
    let stores = topology.replicas(0).into_iter().rev();
    let stores: Vec<_> = stores
        .map(|id| &lab.node(id.as_str()).replica.store)
        .collect();
    for store in &stores {
        let merged = store.merge_many_issued(entries.clone(), Hlc(0)).await;
        merged.expect("stored");
    }
    // each cycle has a watermark of its own, for a grace period
    let mut watermarks = BTreeSet::from([Hlc(0)]);
    until_collected(&lab, "all tombstones are dropped", || {
        let is_done = stores.iter().all(|store| store.tombstones_in(0) == 0);
        watermarks.insert(stores[0].gc_watermark(0));
        is_done
    })
    .await;
    // the first cycle may begin while they are stored, and anti-entropy may return a page
    let cycles = watermarks.len() - 1;
    assert!((1..=4).contains(&cycles), "{cycles} cycles for 12 pages");
}

/// The damage is reported, and tombstones of other partitions are still dropped.
#[tokio::test]
async fn a_damaged_record_blocks_collection_only_in_its_partition() {
    let topology = settled(1, &THREE);
    let lab = TestCluster::start_with(&topology, &THREE, hasty());
    let names: Vec<String> = (0..40).map(|n| format!("k{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for k in &names {
        lab.put("a", k, 1).await.expect("written");
    }
    lab.converge(&names).await;
    let partition = |k: &str| topology.partition_of(&key(k));
    let first = topology.replicas(partition("k0"))[0].clone();
    lab.node(first.as_str()).replica.store.spoil(&key("k0"));
    // another tombstone in the partition of k0 makes the collector scan it
    let others: Vec<&str> = names.iter().copied().skip(1).collect();
    let beside = others.iter().filter(|k| partition(k) == partition("k0"));
    assert!(beside.count() > 0, "more keys than partitions");
    for k in &others {
        lab.write("a", k, None, None).await.expect("deleted");
    }
    let elsewhere = |k: &&&str| partition(k) != partition("k0");
    until_collected(&lab, "the other partitions drop their tombstones", || {
        others
            .iter()
            .filter(elsewhere)
            .all(|k| is_forgotten(&lab, k))
    })
    .await;
    let damaged = || saw(&lab, first.as_str(), EventCode::TableDamaged);
    until("it is reported", damaged).await;
}

#[tokio::test]
async fn a_tombstone_waits_for_an_unreachable_replica() {
    let lab = TestCluster::start_with(&settled(1, &THREE), &THREE, hasty());
    for k in ["gone", "again"] {
        lab.put("a", k, 1).await.expect("written");
        lab.converge(&[k]).await;
    }
    lab.wire("c", Wire::Cut);
    lab.gossip("c", MemberStatus::Dead);
    for k in ["gone", "again"] {
        lab.write("a", k, None, None).await.expect("deleted");
    }
    lab.put("a", "again", 2).await.expect("recreated");
    until("c blocks the collector", || waited_for(&lab) == ["c"]).await;
    until("the blockage is reported", || {
        THREE
            .iter()
            .any(|at| saw(&lab, at, EventCode::TombstonesBlocked))
    })
    .await;
    let held = lab.stored("gone");
    assert!(held[&id("a")] != 0 && held[&id("a")] == held[&id("b")]);
    lab.wire("c", Wire::Up);
    lab.gossip("c", MemberStatus::Alive);
    until_collected(&lab, "the tombstone is dropped after c returned", || {
        is_forgotten(&lab, "gone")
    })
    .await;
    until_collected(&lab, "no member blocks the collector", || {
        waited_for(&lab).is_empty()
    })
    .await;
    for at in THREE {
        let read = lab.get(at, "gone").await.expect("read");
        assert!(read.record.is_deleted());
        let read = lab.get(at, "again").await.expect("read");
        assert_eq!(head(&read.record), 2, "through {at}");
    }
}

#[tokio::test]
async fn a_pending_hint_on_any_member_blocks_a_tombstone() {
    let topology = settled(1, &FOUR);
    let lab = TestCluster::start_with(&topology, &FOUR, hasty());
    let stranger = |k: &str| {
        let replicas = topology.replicas(topology.partition_of(&key(k)));
        FOUR.iter().find(|n| !replicas.contains(&id(n)))
    };
    let k = (0..100).map(|n| format!("k{n}"));
    let k = k.into_iter().find(|k| stranger(k) == Some(&"d"));
    let k = k.expect("one of many");
    let target = topology.replicas(topology.partition_of(&key(&k)))[2].clone();
    let old = Record::clone(&lab.put("d", &k, 1).await.expect("written").record);
    let store = &lab.node("d").replica.store;
    lab.wire("d", Wire::Cut);
    lab.gossip("d", MemberStatus::Dead);
    lab.write("a", &k, None, None).await.expect("deleted");
    until("d blocks the collector", || waited_for(&lab) == ["d"]).await;
    // d has a pending hint for the key, and says so in a check
    let outsider = id("outsider");
    let kept = store.hint_add(&outsider, key(&k), old.clone()).await;
    assert!(kept.expect("kept"));
    let topology_epoch = 1;
    let check = Request::TombstoneCheck {
        partition: topology.partition_of(&key(&k)),
        keys: vec![(key(&k), 1)],
    };
    let answer = lab.node("d").replica.serve(topology_epoch, check).await;
    let Response::Tombstones { states, .. } = answer else {
        panic!("{answer:?}");
    };
    assert_eq!(states, [ringd_rpc::frames::TombstoneState::Hinted]);
    lab.wire("d", Wire::Up);
    lab.gossip("d", MemberStatus::Alive);
    // d drops hints for nodes outside the ring, so the tombstone is unblocked
    until_collected(&lab, "the tombstone is dropped", || is_forgotten(&lab, &k)).await;
    assert!(floor_at(&lab, target.as_str(), &k) > old.max_hlc());
}

#[tokio::test]
async fn old_copies_are_dropped_before_an_epoch_that_gains_the_partition() {
    let before = settled(1, &THREE);
    let lab = TestCluster::with_jobs(&before, &FOUR, Job::ALL);
    let old = Record::clone(&lab.put("a", "k", 1).await.expect("written").record);
    let partition = before.partition_of(&key("k"));
    let store = &lab.node("d").replica.store;
    store.merge(key("k"), old).await.expect("left behind");
    // d missed several epochs, and learns only of the one in which it gains everything
    let members = settled(1, &FOUR).members;
    let late = Topology {
        epoch: 9,
        members,
        transition: Some(Transition {
            kind: ChangeKind::Join,
            step: Step::Filling,
            joining: vec![id("d")],
            leaving: vec![],
            target: vec![vec![0, 1, 3]; before.table.len()],
        }),
        ..before
    };
    lab.adopt_everywhere(&late, &["d"]).await;
    assert_eq!(store.get(&key("k")), Ok(None));
    assert!(
        store.gc_watermark(partition) > Hlc(0),
        "late values are not refused"
    );
}

#[tokio::test]
async fn expired_hints_make_partitions_dirty_until_they_are_compared() {
    let settings = RepairSettings {
        hint_max_age: Duration::from_millis(300),
        ..RepairSettings::default()
    };
    let lab = TestCluster::start_with(&settled(1, &THREE), &THREE, settings);
    lab.wire("c", Wire::Cut);
    lab.gossip("c", MemberStatus::Dead);
    for n in 0..20 {
        lab.put("a", &format!("k{n}"), n + 1)
            .await
            .expect("written");
    }
    let store = &lab.node("a").replica.store;
    let dirty = || lab.node("a").coordinator.repair_status().dirty;
    until("the hints are dropped", || {
        store.pending_hints().is_empty() && dirty().contains_key(&id("c"))
    })
    .await;
    until("it is reported", || {
        saw(&lab, "a", EventCode::PartitionsDirty)
    })
    .await;
    lab.wire("c", Wire::Up);
    lab.gossip("c", MemberStatus::Alive);
    until("all partitions are clean", || dirty().is_empty()).await;
    let keys: Vec<String> = (0..20).map(|n| format!("k{n}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    lab.converge(&keys).await;
}

#[tokio::test]
async fn a_write_below_the_watermarks_is_retried_above_them() {
    let topology = settled(1, &FOUR);
    let lab = TestCluster::with_jobs(&topology, &FOUR, Job::ALL);
    // through a node whose clock is behind, and that holds none of the keys
    let foreign = |n: &u64| {
        let replicas = topology.replicas(topology.partition_of(&key(&format!("k{n}"))));
        !replicas.contains(&id("d"))
    };
    let mut keys = (0..1000).filter(foreign).map(|n| format!("k{n}"));
    let (k, other) = (keys.next().expect("many"), keys.next().expect("many"));
    lab.put("a", &other, 7).await.expect("written");
    let ahead = Hlc::from_parts(ringd_base::time::unix_ms() + 3_600_000, 0);
    let partition = topology.partition_of(&key(&k));
    for replica in topology.replicas(partition) {
        let store = &lab.node(replica.as_str()).replica.store;
        let raised = store.raise_gc_watermarks(vec![(partition, ahead)]).await;
        raised.expect("raised");
    }
    let written = lab.put("d", &k, 5).await.expect("written at last");
    assert!(written.record.max_hlc() > ahead);
    let read = lab.get("a", &k).await.expect("read");
    assert_eq!(head(&read.record), 5);
}
