use ringmaster_shared::{
    key::Key,
    topology::{RingMember, Transition},
    version::Value,
};

use super::data_recovery::BlockedRecovery;
use super::*;
use crate::{
    passive_cluster::PassiveCluster,
    testing::{
        alone, dot, id, key,
        lab::{PARTITIONS, settled},
        sibling,
    },
};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

fn set(names: &[&str]) -> BTreeSet<NodeId> {
    names.iter().map(|n| id(n)).collect()
}

/// One partition on the first `rf` of five nodes, one on the last two.
fn topology(rf: u16, transition: Option<Transition>) -> Topology {
    Topology {
        epoch: 9,
        replication_factor: 5,
        members: NAMES
            .map(|n| RingMember {
                id: id(n),
                address: format!("{n}:1"),
                zone: "default".into(),
            })
            .to_vec(),
        table: vec![(0..rf).collect(), vec![3, 4]],
        transition,
        ..settled(1, &["a"])
    }
}

fn change(step: Step) -> Transition {
    Transition {
        step,
        kind: ringmaster_shared::topology::ChangeKind::Join,
        leaving: vec![],
        joining: vec![],
        target: vec![vec![0, 1, 4], vec![3, 4]],
    }
}

#[test]
fn lost_data_is_recovered_at_a_later_epoch() {
    use Step::{Dual, Filling};
    for step in [None, Some(Filling), Some(Dual)] {
        let ring = topology(3, step.map(change));
        assert_eq!(ring.epoch, 9);
        for (lost_through, possible) in [(0, true), (8, true), (9, false), (Epoch::MAX, false)] {
            assert!(require_later_epoch(&ring, lost_through, false).is_err());
            let checked = require_later_epoch(&ring, lost_through, true);
            assert_eq!(
                checked.is_ok(),
                possible,
                "{step:?} {lost_through} {checked:?}"
            );
        }
    }
}

#[test]
fn each_state_has_its_task() {
    let cases = [
        (None, "a", false, 0, Task::Drop(vec![1])),
        (None, "a", true, 0, Task::Recover(vec![0])),
        (
            Some(change(Step::Filling)),
            "e",
            false,
            8,
            Task::Bootstrap(9, vec![0]),
        ),
        (Some(change(Step::Filling)), "e", false, 9, Task::Nothing),
        (
            Some(change(Step::Filling)),
            "a",
            false,
            8,
            Task::Bootstrap(9, vec![]),
        ),
        (
            Some(change(Step::Filling)),
            "e",
            true,
            8,
            Task::Recover(vec![0, 1]),
        ),
        (Some(change(Step::Dual)), "e", false, 9, Task::Nothing),
        (None, "stranger", false, 0, Task::Nothing),
    ];
    for (n, (transition, me, needs_refill, filled, want)) in cases.into_iter().enumerate() {
        let topology = topology(3, transition);
        assert_eq!(
            task(&topology, &id(me), needs_refill, filled),
            want,
            "case {n}"
        );
    }
}

#[test]
fn a_new_replica_scans_a_quorum_of_the_old_ones() {
    let sources = Sources::of(
        &topology(3, Some(change(Step::Filling))),
        0,
        &id("e"),
        false,
    );
    assert_eq!(sources.candidates(), ["a", "b", "c"].map(id));
    assert!(!sources.suffice(&set(&["a"])));
    assert!(sources.suffice(&set(&["a", "c"])));
}

#[test]
fn a_wiped_replica_scans_enough_to_find_every_acknowledged_write() {
    // (replicas, scanned by a, enough)
    let cases: [(u16, &[&str], bool); 7] = [
        (3, &["b"], false),
        (3, &["b", "c"], true),
        (2, &["b"], true),
        (4, &["b"], false),
        (4, &["b", "c"], true),
        (5, &["b", "c"], false),
        (5, &["b", "c", "d"], true),
    ];
    for (rf, scanned, enough) in cases {
        let sources = Sources::of(&topology(rf, None), 0, &id("a"), true);
        assert!(sources.possible());
        assert_eq!(sources.suffice(&set(scanned)), enough, "{rf} {scanned:?}");
    }
    let alone = Sources::of(&topology(1, None), 0, &id("a"), true);
    assert!(!alone.possible() && alone.candidates().is_empty());
}

/// Checks the rule against its definition: every write quorum contains a scanned replica.
#[test]
fn scans_suffice_if_they_intersect_every_write_quorum() {
    for rf in 1..=5_u16 {
        let sources = Sources::of(&topology(rf, None), 0, &id("a"), true);
        let others = sources.candidates();
        for mask in 0_u32..1 << others.len() {
            let pick = |mask: u32| -> BTreeSet<NodeId> {
                let chosen = others
                    .iter()
                    .enumerate()
                    .filter(|(i, _)| mask & 1 << i != 0);
                chosen.map(|(_, id)| id.clone()).collect()
            };
            let scanned = pick(mask);
            let all_seen = (0_u32..1 << others.len()).all(|quorum| {
                let mut members = pick(quorum);
                members.insert(id("a"));
                !sources.group.is_met(&members) || !members.is_disjoint(&scanned)
            });
            assert_eq!(sources.suffice(&scanned), all_seen, "{rf} {mask:b}");
        }
    }
}

#[test]
fn replicas_that_lost_data_together_wait_for_a_decision() {
    let me = id("a");
    // partition 0 is on a to e or fewer, partition 1 on d and e
    let stuck = |rf, lost: &[&str]| {
        let topology = topology(rf, None);
        let held: Vec<PartitionId> = vec![0];
        data_recovery::stuck(&topology, &me, &held, &set(lost))
    };
    let found = |with: &[&str], empty| {
        Some(BlockedRecovery {
            has_fallback: false,
            with: set(with),
            partitions: 1,
            empty,
        })
    };
    assert_eq!(stuck(3, &[]), None);
    assert_eq!(stuck(3, &["d"]), None, "d is no replica of it");
    assert_eq!(stuck(3, &["b"]), found(&["b"], 0));
    assert_eq!(stuck(3, &["b", "c", "e"]), found(&["b", "c"], 1));
    // three of the four others suffice
    assert_eq!(stuck(5, &["b"]), None);
    assert_eq!(stuck(5, &["b", "c"]), found(&["b", "c"], 0));
    assert_eq!(stuck(2, &["b"]), found(&["b"], 1));
    assert_eq!(stuck(1, &["b"]), None, "there never was another replica");

    let sources = Sources::of(&topology(3, None), 0, &me, true).without(&set(&["b"]));
    assert_eq!(
        sources.candidates(),
        [id("c")],
        "only the intact replica is scanned"
    );
    assert!(!sources.possible());
}

#[test]
fn loss_is_accepted_only_for_what_was_shown() {
    let recovery = data_recovery::DataRecovery::default();
    let stuck = |with: &[&str]| {
        Some(BlockedRecovery {
            has_fallback: false,
            with: set(with),
            partitions: 1,
            empty: 0,
        })
    };
    assert_eq!(recovery.accept_loss(), None, "nothing waits");
    assert!(!recovery.observe(stuck(&["b"])));
    assert_eq!(recovery.accept_loss(), stuck(&["b"]));
    assert!(recovery.observe(stuck(&["b"])));
    assert!(!recovery.observe(stuck(&["b", "c"])), "more was lost since");
    assert!(recovery.accept_loss().is_some());
    assert!(!recovery.observe(None));
    assert!(!recovery.observe(stuck(&["b", "c"])));
    let sentence = stuck(&["b"]).map(|s| s.sentence(&id("a")));
    assert!(sentence.is_some_and(|s| s.contains("ringmaster refill --accept-loss")));
}

#[test]
fn a_voter_without_acceptor_state_votes_early_only_if_needed() {
    // five voters, a majority of three
    let ring = topology(3, None);
    let needed = |lost: &[&str]| data_recovery::needs_my_vote(&ring, &id("a"), &set(lost));
    assert!(!needed(&[]) && !needed(&["b"]));
    assert!(needed(&["b", "c"]));
    assert!(!data_recovery::needs_my_vote(
        &ring,
        &id("x"),
        &set(&["b", "c"])
    ));
}

/// Stores records whose bodies are files of their own.
async fn put_in_each(ctx: &ReplicationContext, keys: &[Key]) {
    let mut sibling = sibling(dot("w", 1), 1000, 1);
    sibling.value = Some(Value::Raw(vec![b'x'; 70_000].into()));
    let entries = keys.iter().map(|k| (k.clone(), alone(sibling.clone())));
    let stored = ctx.replica.store.merge_many(entries.collect()).await;
    stored.expect("stored");
}

/// `a` has to scan both other replicas, and one of them lost a body in each partition.
#[tokio::test]
async fn one_attempt_finds_all_damage_and_complete_scans_are_not_repeated() {
    let ring = Arc::new(settled(1, &["a", "b", "c"]));
    let lab = PassiveCluster::start(&ring, &["a", "b", "c"]);
    let all: Vec<PartitionId> = (0..PARTITIONS).collect();
    let in_partition = |p: &PartitionId| {
        let keys = (0..).map(|n| key(&format!("k{n}")));
        let mut keys = keys.filter(|k| ring.partition_of(k) == *p);
        keys.next().expect("one of many")
    };
    let keys: Vec<Key> = all.iter().map(in_partition).collect();
    let held = |at: &str| lab.node(at).replica.store.clone();
    for at in ["b", "c"] {
        put_in_each(lab.node(at), &keys).await;
    }
    for key in &keys {
        held("c").delete_body(key);
    }
    let (scans, none) = (Scans::default(), BTreeSet::new());
    let attempt = || {
        let (ctx, lost) = (lab.node("a"), Some(&none));
        scan_all(ctx, &ring, all.clone(), lost, &scans)
    };
    let why = attempt()
        .await
        .map(|done| done.keys)
        .expect_err("c cannot be read");
    assert!(why.starts_with("partition 0 cannot"), "{why}");
    assert_eq!(held("c").damaged(), keys.len());
    let copied = || scans.progress().map(|p| (p.copied, p.partitions));
    assert_eq!(copied(), Some((0, all.len())));

    put_in_each(lab.node("c"), &keys).await;
    assert_eq!(held("c").damaged(), 0);
    for key in &keys {
        held("b").delete_body(key);
    }
    assert_eq!(
        attempt().await.map(|done| done.keys),
        Ok(keys.len()),
        "b had been scanned before"
    );
    assert_eq!(copied(), None, "complete");
    for key in &keys {
        assert!(held("a").get(key).is_ok_and(|r| r.is_some()), "{key}");
    }
    assert!(
        attempt().await.is_err(),
        "a completed transfer keeps no scans"
    );
}

#[test]
fn scans_count_only_for_their_epoch_and_purpose() {
    let scans = Scans::default();
    let ring = |epoch, step: Option<Step>| {
        Arc::new(Topology {
            epoch,
            ..topology(3, step.map(change))
        })
    };
    let filling = Some(Step::Filling);
    // epoch, step, whether this recovers lost data, whether earlier scans still count
    let cases = [
        (3, None, true, false),
        (4, None, true, false),
        (4, None, false, false),
        (5, filling, false, false),
        (6, filling, false, true),
        (7, filling, true, false),
        (8, filling, true, false),
        (9, filling, false, false),
        (11, filling, false, false),
    ];
    for (epoch, step, recovery, kept) in cases {
        let ring = ring(epoch, step);
        scans.begin(&ring, recovery, 8);
        assert_eq!(!scans.of(7).is_empty(), kept, "epoch {epoch}");
        scans.add(7, &id("b"), scanned(5 * usize::from(!kept), 9));
        scans.begin(&ring, recovery, 8);
        assert_eq!(scans.of(7), set(&["b"]), "epoch {epoch}");
    }
    scans.add(7, &id("c"), scanned(6, 4));
    assert_eq!(scans.of(7), set(&["b", "c"]));
    let complete = scans.end();
    assert_eq!(complete.keys, 11);
    let without = |names| complete.gc_watermark(7, &set(names)).0;
    assert_eq!(
        [without(&[]), without(&["b"]), without(&["b", "c"])],
        [9, 4, 0]
    );
    assert_eq!(scans.of(7), BTreeSet::new());
}

fn scanned(keys: usize, gc_watermark: u64) -> copying::Scanned {
    let gc_watermark = ringmaster_shared::clock::Hlc(gc_watermark);
    copying::Scanned { keys, gc_watermark }
}
