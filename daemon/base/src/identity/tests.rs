//! Durability, refused files and directories, and unique generations and dots.

use std::{collections::BTreeSet, fs};

use ringmaster_shared::{topology::RingMember, version::Dot};
use tempfile::TempDir;

use super::*;

fn id(name: &str) -> NodeId {
    NodeId::new(name).expect("valid")
}

fn cluster(digit: char) -> ClusterId {
    ClusterId::new(&"0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a11x".replace('x', &digit.to_string()))
        .expect("valid")
}

fn topology(epoch: u64) -> Topology {
    let founder = RingMember {
        id: id("node-1"),
        address: "localhost:8081".into(),
        zone: "default".into(),
    };
    let mut topology = Topology::initial(cluster('1'), founder, 3, 256);
    topology.epoch = epoch;
    topology
}

fn open(dir: &TempDir) -> IdentityStore {
    IdentityStore::open(dir.path(), &id("node-1")).expect("opens")
}

fn refusal(dir: &Path, node: &str) -> IdentityError {
    match IdentityStore::open(dir, &id(node)) {
        Ok(_) => panic!("must be refused"),
        Err(why) => why,
    }
}

fn ballot(round: u64) -> Ballot {
    Ballot {
        round,
        node: id("node-2"),
        generation: 1,
    }
}

#[test]
fn everything_survives_a_restart() {
    let dir = TempDir::new().expect("temp dir");
    let acceptor = AcceptorState {
        base_epoch: 4,
        promised: Some(ballot(7)),
        accepted: Some((ballot(6), topology(5))),
    };
    let members = vec![RememberedMember::new(id("node-2"), "localhost:8082".into())];
    let first = open(&dir);
    let (generation, actor) = (first.generation(), first.actor());
    assert!(first.cluster_id().is_none() && first.topology().is_none());
    first.set_cluster(cluster('1')).expect("writes");
    first.save_topology(&topology(4)).expect("writes");
    first.save_acceptor(&acceptor).expect("writes");
    first.remember(members.clone()).expect("writes");
    first.set_filled_epoch(3).expect("writes");
    first.set_filled_epoch(2).expect("writes");
    drop(first);

    let second = open(&dir);
    assert!(second.generation() > generation);
    assert_eq!(second.actor(), actor);
    assert_eq!(second.cluster_id(), Some(cluster('1')));
    assert_eq!(second.topology(), Some(topology(4)));
    assert_eq!(second.acceptor(), Some(acceptor));
    assert_eq!(second.remembered(), members);
    assert_eq!(second.filled_epoch(), 3);
    assert_eq!(second.clear_remembered(), 1);
    assert_eq!(second.clear_remembered(), 0);
}

#[test]
fn a_generation_grows_even_when_the_clock_was_ahead() {
    let dir = TempDir::new().expect("temp dir");
    let first = open(&dir);
    let ahead = unix_ms() + 1_000_000_000;
    let used = |s: &mut Persisted| s.leased_generation = ahead;
    first.update(used).expect("writes");
    drop(first);
    assert_eq!(open(&dir).generation(), ahead + 1);
}

/// A process may raise its generation within the lease without a write.
#[test]
fn a_generation_grows_above_the_lease_of_an_earlier_process() {
    let dir = TempDir::new().expect("temp dir");
    let at = |ms| IdentityStore::open_at(dir.path(), &id("node-1"), ms).expect("opens");
    let first = at(1_000_000).generation();
    assert_eq!(first, 1_000_000);
    let raised = first + 1;
    let second = at(999_000).generation();
    assert!(second > raised, "its clock is behind: {second}");
    assert!(
        second > first + crate::identity::GENERATIONS_LEASED,
        "{second}"
    );
    assert_eq!(at(2_000_000).generation(), 2_000_000, "by the clock again");
}

/// The process that used a lost data directory may have had its clock ahead.
#[test]
fn a_generation_grows_above_one_that_other_nodes_report() {
    let dir = TempDir::new().expect("temp dir");
    let at = |ms| IdentityStore::open_at(dir.path(), &id("node-1"), ms).expect("opens");
    let first = at(1_000_000);
    first.start_above(5_000_000).expect("writes");
    first.start_above(7).expect("writes");
    assert_eq!(first.generation(), 1_000_000, "a process keeps its own");
    drop(first);
    assert_eq!(
        at(1_000_001).generation(),
        5_000_000 + crate::identity::GENERATIONS_LEASED + 1
    );
}

#[test]
fn later_topologies_drop_old_promises_only() {
    let dir = TempDir::new().expect("temp dir");
    let store = open(&dir);
    store.set_cluster(cluster('1')).expect("writes");
    let promise = |base_epoch| AcceptorState {
        base_epoch,
        promised: Some(ballot(1)),
        accepted: None,
    };
    store.save_acceptor(&promise(4)).expect("writes");
    store.save_topology(&topology(4)).expect("writes");
    assert_eq!(
        store.acceptor(),
        Some(promise(4)),
        "epoch 4 is still its base"
    );
    store.save_topology(&topology(5)).expect("writes");
    assert_eq!(store.acceptor(), None);
}

#[test]
fn topologies_of_others_and_malformed_ones_are_refused() {
    let dir = TempDir::new().expect("temp dir");
    let store = open(&dir);
    assert!(store.save_topology(&topology(1)).is_err(), "no cluster yet");
    store.set_cluster(cluster('2')).expect("writes");
    let why = store
        .save_topology(&topology(1))
        .expect_err("foreign")
        .to_string();
    assert!(
        why.contains(cluster('1').as_str()) && why.contains(cluster('2').as_str()),
        "{why}"
    );
    let mut malformed = topology(1);
    malformed.cluster_id = cluster('2');
    malformed.table[3] = vec![9];
    assert!(store.save_topology(&malformed).is_err());
    assert_eq!(store.topology(), None);
}

#[test]
fn another_cluster_starts_without_the_old_decisions() {
    let dir = TempDir::new().expect("temp dir");
    let store = open(&dir);
    store.set_cluster(cluster('1')).expect("writes");
    store.save_topology(&topology(4)).expect("writes");
    store.set_cluster(cluster('1')).expect("writes");
    assert!(store.topology().is_some());
    store.set_cluster(cluster('2')).expect("writes");
    assert!(store.topology().is_none());
}

#[test]
fn a_joining_node_stores_its_cluster_with_one_write() {
    let dir = TempDir::new().expect("temp dir");
    let store = open(&dir);
    let members = vec![RememberedMember::new(id("node-2"), "a:1".into())];
    let enter = |cluster_id, ring| store.enter_cluster(cluster_id, members.clone(), ring);
    enter(cluster('2'), Some(topology(1))).expect("writes");
    assert_eq!(store.topology(), None, "the ring of another cluster");
    enter(cluster('1'), Some(topology(4))).expect("writes");
    let file = dir.path().join("identity.json");
    fs::remove_file(&file).expect("there");
    store.save_topology(&topology(4)).expect("needs no write");
    store.remember(members.clone()).expect("needs no write");
    store.set_cluster(cluster('1')).expect("needs no write");
    assert!(!file.exists());
    assert_eq!(store.topology(), Some(topology(4)));
    enter(cluster('2'), None).expect("writes");
    assert_eq!(
        (store.topology(), store.cluster_id()),
        (None, Some(cluster('2')))
    );
}

#[test]
fn dots_never_repeat() {
    let dir = TempDir::new().expect("temp dir");
    let mut issued = BTreeSet::new();
    for process in 0..3 {
        let store = open(&dir);
        store.set_cluster(cluster('1')).expect("writes");
        store.save_topology(&topology(4)).expect("writes");
        for _ in 0..3 {
            assert!(
                issued.insert(store.next_dots(1).expect("a dot")),
                "process {process}"
            );
        }
        let last_leased = store.dots().leased_to;
        store.dots().next = last_leased;
        for _ in 0..3 {
            assert!(
                issued.insert(store.next_dots(1).expect("a dot")),
                "across the end of a lease"
            );
        }
        let old = store.actor();
        store.mark_data_lost().expect("writes");
        assert!(store.needs_refill() && store.actor().epoch > old.epoch);
        assert!(
            issued.insert(store.next_dots(1).expect("a dot")),
            "a new actor"
        );
        assert!(
            !store.mark_recovered(3).expect("no write"),
            "at an older epoch"
        );
        assert!(store.needs_refill());
        assert!(store.mark_recovered(4).expect("writes"));
        assert!(!store.needs_refill());
    }
    assert_eq!(issued.len(), 21);
}

#[test]
fn a_lease_that_is_renewed_when_due_never_runs_out() {
    let dir = TempDir::new().expect("a temporary directory");
    let (identity, count, mut last) = (open(&dir), DOT_LEASE / 7, 0);
    identity.lease_dots_ahead().expect("written");
    for _ in 0..30 {
        let dot = identity.leased_dots(count).expect("needs no write");
        if IdentityStore::is_lease_due(&dot, count) {
            identity.lease_dots_ahead().expect("written");
        }
        last = dot.counter;
    }
    drop(identity);
    let identity = open(&dir);
    assert!(identity.unresolved_actor().is_some());
    assert!(identity.next_dots(1).expect("a dot").counter > last);
}

#[test]
fn an_older_copy_of_the_directory_repeats_no_dot() {
    let dir = TempDir::new().expect("temp dir");
    let at = |ms| IdentityStore::open_at(dir.path(), &id("node-1"), ms).expect("opens");
    let began = unix_ms();
    drop(at(began));
    let files = ["identity.json", "identity.json.tmp"].map(|name| dir.path().join(name));
    let copy = files.clone().map(|file| fs::read(file).ok());
    let used = at(began + 1_000).next_dots(50_000).expect("dots");
    for (file, bytes) in files.iter().zip(copy) {
        bytes
            .map_or_else(|| fs::remove_file(file), |bytes| fs::write(file, bytes))
            .expect("restored");
    }
    let next = at(began + 2_000).next_dots(1).expect("a dot");
    assert!(
        next.actor == used.actor && next.counter > used.counter,
        "{next:?} after {used:?}"
    );
}

#[test]
fn dots_stay_unique_while_the_actor_is_renewed() {
    let dir = TempDir::new().expect("temp dir");
    let mut issued = BTreeSet::new();
    let store = open(&dir);
    let takers: Vec<_> = (0..4)
        .map(|taker| {
            let store = store.clone();
            std::thread::spawn(move || {
                let mut dots = Vec::new();
                for n in 0..200 {
                    if n % 20 == taker {
                        let before = store.actor();
                        store.renew_actor().expect("writes");
                        assert!(store.actor().epoch > before.epoch);
                    }
                    dots.push(store.next_dots(1).expect("a dot"));
                }
                dots
            })
        })
        .collect();
    for taker in takers {
        let dots = taker.join().expect("no panic");
        assert!(
            dots.is_sorted_by_key(|d| d.actor.epoch),
            "no return to an old actor"
        );
        issued.extend(dots);
    }
    let last = store.actor();
    assert!(issued.iter().all(|d| d.actor.epoch <= last.epoch));
    drop(store);
    // after a crash the last actor continues
    let store = open(&dir);
    assert_eq!(store.actor(), last);
    for _ in 0..3 {
        issued.insert(store.next_dots(1).expect("a dot"));
    }
    // a lease ends while the actor is switched
    let leased = store.dots().leased_to;
    store.update(|s| s.actor_epoch += 1).expect("writes");
    store.dots().next = leased + 1;
    issued.insert(store.next_dots(1).expect("a dot"));
    let promised = store.state().dots_leased_to;
    assert!(promised > leased, "the lease never shrinks");
    store.mark_data_lost().expect("writes");
    assert!(store.actor().epoch > last.epoch + 1, "that epoch is taken");
    issued.insert(store.next_dots(1).expect("a dot"));
    assert_eq!(issued.len(), 805);
}

#[test]
fn dots_are_distinct_across_threads() {
    let dir = TempDir::new().expect("temp dir");
    let store = open(&dir);
    let takers: Vec<_> = (0..4)
        .map(|_| {
            let store = store.clone();
            std::thread::spawn(move || {
                (0..500)
                    .map(|_| store.next_dots(1).expect("a dot"))
                    .collect::<Vec<_>>()
            })
        })
        .collect();
    let all: Vec<Dot> = takers
        .into_iter()
        .flat_map(|t| t.join().expect("no panic"))
        .collect();
    assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 2000);
}

#[test]
fn setters_that_change_nothing_write_nothing() {
    let dir = TempDir::new().expect("temp dir");
    let store = open(&dir);
    let members = vec![RememberedMember::new(id("node-2"), "a:1".into())];
    store.remember(members.clone()).expect("writes");
    fs::remove_file(dir.path().join("identity.json")).expect("there");
    store.remember(members).expect("needs no write");
    assert!(!dir.path().join("identity.json").exists());
}

/// Beyond the limit each node remembers a different, stable subset.
#[test]
fn beyond_the_limit_nodes_remember_different_members() {
    let member = |n: usize| RememberedMember::new(id(&format!("node-{n:04}")), "a:1".into());
    let all: Vec<_> = (0..3 * REMEMBERED_MAX).map(member).collect();
    let mut remembered_by = std::collections::BTreeMap::<NodeId, usize>::new();
    for own in 0..40 {
        let own = id(&format!("node-{own:04}"));
        let some = choose_remembered(all.clone(), &own);
        assert_eq!(some.len(), REMEMBERED_MAX);
        assert!(some.is_sorted_by(|a, b| a.id < b.id));
        let backwards = all.iter().rev().cloned().collect();
        assert!(
            choose_remembered(backwards, &own) == some,
            "the order does not matter"
        );
        for member in some {
            *remembered_by.entry(member.id).or_default() += 1;
        }
    }
    assert_eq!(
        remembered_by.len(),
        all.len(),
        "each is remembered by some node"
    );
    let most = remembered_by.values().max().expect("members");
    assert!(*most < 40, "none is remembered by all nodes: {most}");
    let few = vec![member(2), member(1)];
    assert_eq!(choose_remembered(few.clone(), &id("node-1")), few);
    let dir = TempDir::new().expect("temp dir");
    let store = open(&dir);
    store.remember(all.clone()).expect("writes");
    assert!(store.remembered() == choose_remembered(all, &id("node-1")));
}

#[test]
fn a_second_process_is_refused_with_the_pid_of_the_first() {
    let dir = TempDir::new().expect("temp dir");
    let first = open(&dir);
    let why = refusal(dir.path(), "node-1");
    assert!(
        matches!(why, IdentityError::Locked { pid: Some(pid), .. } if pid == std::process::id())
    );
    assert!(!why.is_usage());
    assert!(why.to_string().contains(&dir.path().display().to_string()));
    drop(first);
    open(&dir);
}

#[test]
fn foreign_directories_are_refused_and_left_unchanged() {
    let dir = TempDir::new().expect("temp dir");
    drop(open(&dir));
    let why = refusal(dir.path(), "node-9");
    assert!(matches!(why, IdentityError::OtherNode { .. }) && why.is_usage());
    assert!(why.to_string().contains("node-1") && why.to_string().contains("node-9"));

    let photos = TempDir::new().expect("temp dir");
    fs::write(photos.path().join("cat.jpg"), b"meow").expect("writes");
    let why = refusal(photos.path(), "node-1");
    assert!(matches!(why, IdentityError::NotADataDir { .. }) && why.is_usage());
    assert_eq!(
        fs::read_dir(photos.path()).expect("lists").count(),
        1,
        "nothing was added"
    );

    let own = TempDir::new().expect("temp dir");
    for name in ["store", "lost+found", ".snapshot", ".zfs"] {
        fs::create_dir_all(own.path().join(name)).expect("makes");
    }
    fs::write(own.path().join(".gitkeep"), "").expect("writes");
    open(&own);
}

#[test]
fn a_missing_directory_is_created_and_an_unusable_one_refused() {
    let dir = TempDir::new().expect("temp dir");
    let deep = dir.path().join("a/b");
    IdentityStore::open(&deep, &id("node-1")).expect("made");
    let file = dir.path().join("file");
    fs::write(&file, b"").expect("writes");
    let why = refusal(&file, "node-1");
    assert!(
        matches!(why, IdentityError::Unusable { .. }) && why.is_usage(),
        "{why}"
    );
}

#[test]
fn a_damaged_file_is_refused() {
    let dir = TempDir::new().expect("temp dir");
    let store = open(&dir);
    store.set_cluster(cluster('1')).expect("writes");
    store.save_topology(&topology(4)).expect("writes");
    drop(store);
    let path = dir.path().join("identity.json");
    let good = fs::read_to_string(&path).expect("reads");
    assert!(good.lines().count() < 40, "tables are on one line:\n{good}");
    let cases = [
        ("empty", String::new()),
        ("cut", good[..good.len() / 2].to_owned()),
        (
            "edited",
            good.replace("\"needs_refill\": false", "\"needs_refill\": true"),
        ),
        ("another node's table", good.replace("node-1", "node-7")),
        ("not json", "hello".into()),
    ];
    for (what, text) in cases {
        fs::write(&path, text).expect("writes");
        let why = refusal(dir.path(), "node-1");
        assert!(
            matches!(why, IdentityError::Damaged { .. }) && !why.is_usage(),
            "{what}: {why}"
        );
    }
    fs::write(&path, good.replacen("\"format\": 6", "\"format\": 7", 1)).expect("writes");
    assert!(matches!(
        refusal(dir.path(), "node-1"),
        IdentityError::NewerFormat { found: 7, .. }
    ));
    fs::write(&path, &good).expect("writes");
    assert_eq!(open(&dir).topology(), Some(topology(4)));
}

#[test]
fn the_ring_and_the_vote_of_an_older_format_are_migrated_by_the_first_start() {
    let dir = TempDir::new().expect("temp dir");
    let path = dir.path().join(file::FILE_NAME);
    let ballot = Ballot {
        round: 1,
        node: id("node-1"),
        generation: 1,
    };
    let vote = AcceptorState {
        accepted: Some((ballot, topology(5))),
        ..AcceptorState::fresh(4)
    };
    let store = open(&dir);
    store.set_cluster(cluster('1')).expect("writes");
    store.save_topology(&topology(4)).expect("writes");
    store.save_acceptor(&vote).expect("writes");
    assert!(!store.is_migrated_epoch(4) && store.recorded().upgrade.is_none());
    let mut older = store.state().clone();
    drop(store);
    older
        .topologies_mut()
        .for_each(|ring| ring.accepts_format_6 = false);
    older.opened_by = String::new();
    let file = IdentityFile::in_dir(dir.path());
    file.write(&older).expect("writes");

    let before = fs::read(&path).expect("reads");
    let checked = IdentityStore::check(dir.path(), &id("node-1"), None);
    assert!(checked.expect("reads").upgrade.is_some());
    assert_eq!(fs::read(&path).expect("reads"), before);

    for _ in 0..2 {
        let store = open(&dir);
        assert_eq!(store.topology(), Some(topology(4)));
        assert_eq!(store.acceptor().as_ref(), Some(&vote));
        assert_eq!([5, 6].map(|e| store.is_migrated_epoch(e)), [true, false]);
        assert!(store.recorded().upgrade.is_none());
        let text = fs::read_to_string(&path).expect("reads");
        assert!(!text.contains("\"accepts_format_6\":false"), "{text}");
    }
    let store = open(&dir);
    store.save_topology(&topology(6)).expect("writes");
    assert_eq!(store.state().migrated_epoch, None);
}

#[test]
fn inconsistent_fields_are_refused_despite_a_valid_checksum() {
    let dir = TempDir::new().expect("temp dir");
    let store = open(&dir);
    store
        .update(|s| s.topology = Some(topology(4)))
        .expect("writes");
    drop(store);
    let why = refusal(dir.path(), "node-1");
    assert!(why.to_string().contains("another cluster"), "{why}");
}

#[test]
fn a_temporary_file_left_by_a_crash_is_ignored() {
    let dir = TempDir::new().expect("temp dir");
    let actor = open(&dir).actor();
    fs::write(dir.path().join("identity.json.tmp"), b"half").expect("writes");
    assert_eq!(open(&dir).actor(), actor);
}

#[test]
fn an_older_copy_of_the_file_leads_to_no_reused_dot() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (own, path) = (
        NodeId::new("a").expect("valid"),
        dir.path().join(file::FILE_NAME),
    );
    let first_dot = || {
        let identity = IdentityStore::open(dir.path(), &own).expect("opens");
        let dot = identity.next_dots(1).expect("leased");
        // the spare is one write behind, and a node writes the file several times at each start
        identity.mark_writes_resolved().expect("writes");
        dot
    };
    let first = first_dot();
    let older = std::fs::read(&path).expect("readable");
    let second = first_dot();
    assert_eq!(first.actor, second.actor);
    std::fs::write(&path, older).expect("written");
    assert_ne!(first_dot().actor, second.actor);
}
