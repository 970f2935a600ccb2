use ringmaster_shared::id::NodeId;
use test_base::ids::id;

use super::*;

const A: u64 = 1;
const B: u64 = 2;
const C: u64 = 3;

/// The fork guard of a process.
#[derive(Clone)]
struct Process(ForkGuard);

fn start(stored: Option<Lineage>, directory: u64, address: &str, at: (u64, u64)) -> Process {
    let (generation, lsn) = at;
    let start = Start {
        directory: DirectoryId::new(directory),
        address,
        generation,
        lsn,
        random: rand::random(),
    };
    Process(ForkGuard::new(Lineage::at_start(stored, start), lsn))
}

impl Process {
    fn first(directory: u64, address: &str, generation: Generation) -> Self {
        start(None, directory, address, (generation, 0))
    }

    /// A later process on this data directory or on a copy of it.
    fn then(&self, address: &str, generation: Generation) -> Self {
        self.then_with_log(address, generation, 0)
    }

    fn then_with_log(&self, address: &str, generation: Generation, lsn: u64) -> Self {
        let json = serde_json::to_string(&self.0.lineage()).expect("JSON");
        let stored = serde_json::from_str(&json).expect("a lineage");
        start(Some(stored), self.number(), address, (generation, lsn))
    }

    fn number(&self) -> u64 {
        let directory = self.0.lineage().directory.to_string();
        u64::from_str_radix(&directory, 16).expect("hex")
    }

    fn id(&self) -> NodeId {
        id(&format!("n{}", self.number()))
    }

    fn connects(&self, server: &Self) -> bool {
        let is_accepted = server.0.accept(&self.id(), &self.0.lineage()).is_ok();
        self.0.accept(&server.id(), &server.0.lineage()).is_ok() && is_accepted
    }

    fn is_left_behind(&self) -> bool {
        self.0.watch().borrow().is_left_behind()
    }
}

/// Three connected nodes of generation 1.
fn three() -> [Process; 3] {
    let [a, b, c] = [(A, "a"), (B, "b"), (C, "c")].map(|(n, at)| Process::first(n, at, 1));
    assert!(a.connects(&b) && b.connects(&c) && c.connects(&a));
    [a, b, c]
}

#[test]
fn the_original_of_a_moved_directory_is_refused_whenever_it_started() {
    for generation in [1, 2, 5, 9] {
        let [a, b, c] = three();
        let moved = a.then("a2", 5);
        assert!(moved.connects(&b) && b.connects(&c));
        let original = a.then("a", generation);
        assert!(
            !original.connects(&c),
            "{generation}: `b` has passed the move on"
        );
        assert!(!b.connects(&original) && !original.connects(&moved));
        assert!(original.is_left_behind() && !moved.is_left_behind());
        assert!(c.0.refuses(&a.id(), generation) != (generation == 5));
        assert!(!c.0.refuses(&a.id(), 5) && moved.then("a2", 10).connects(&c));
    }
}

#[test]
fn a_node_stays_with_the_copy_that_it_met_first() {
    let [a, b, c] = three();
    let (new_a, new_b, old_a) = (a.then("a2", 2), b.then("b2", 2), a.then("a", 3));
    let c = c.then("c", 4);
    assert!(new_a.connects(&new_b) && old_a.connects(&c));
    let c = c.then("c", 5);
    assert!(!c.connects(&new_b) && !new_a.then("a2", 6).connects(&c));
}

#[test]
fn a_directory_with_later_writes_or_peers_is_not_stopped() {
    let [a, b, c] = three();
    assert!(a.then_with_log("a2", 2, 10).connects(&b));
    for (lsn, meets_another, stops) in [(10, false, true), (11, false, false), (10, true, false)] {
        let original = a.then_with_log("a", 3, lsn);
        assert!(
            original.connects(&original),
            "a seed may be the node itself"
        );
        assert!(!meets_another || original.connects(&c.then("c", 3)));
        assert!(!original.connects(&b));
        assert_eq!(original.is_left_behind(), stops, "{lsn} {meets_another}");
    }
}

#[test]
fn of_two_moved_copies_the_later_one_is_left_behind() {
    let [a, b, c] = three();
    let (first, second) = (a.then("a2", 2), a.then("a3", 3));
    assert!(first.connects(&b) && second.connects(&c));
    let (first, second) = (first.then("a4", 4), second.then("a5", 5));
    assert!(!first.connects(&c) && !second.connects(&b));
    assert!(!first.is_left_behind() && second.is_left_behind());
}

#[test]
fn an_outdated_copy_counts_as_a_snapshot_only_until_it_is_used() {
    let [a, b, c] = three();
    assert!(a.then("a", 3).connects(&b));
    assert!(!a.then("a2", 2).connects(&b), "the original started later");
    let used = a.then("a2", 4);
    assert!(used.connects(&c) && !used.connects(&b));
    assert!(!used.then("a2", 5).connects(&b));

    let unused = a.then("a2", 4);
    assert!(!unused.connects(&b), "it learns of the later process");
    assert!(unused.connects(&b) && !b.0.refuses(&a.id(), 4));
}

#[test]
fn a_history_may_begin_again_after_a_rollback() {
    let [a, b, _] = three();
    assert!(a.then("a2", 2).connects(&b));
    assert!(Process::first(A, "a2", 9).connects(&b));
    assert!(!a.then("a", 10).connects(&b));
}

#[test]
fn forgotten_moves_refuse_no_member_and_admit_no_original() {
    let [a, b, c] = three();
    let moved = (2..20).fold(a.clone(), |last, n| last.then(&format!("a{n}"), n));
    assert!(moved.connects(&b) && b.connects(&c));
    assert!(!a.connects(&c) && !a.then("a", 30).connects(&c));
}

#[test]
fn the_largest_lineage_fits_a_header() {
    let late = 9_000_000_000_000;
    let moved = |n: u64| {
        let first = Process::first(n, "first", late);
        (1..6).fold(first, |last, k| {
            last.then_with_log(&format!("{k:0>262}"), late + 10 * n + k, late)
        })
    };
    let node = moved(0);
    assert!((1..100).all(|n| moved(n).connects(&node)));
    let lineage = node.0.lineage();
    assert!(lineage.others.contains_key(&DirectoryId::new(99)));
    let bytes = serde_json::to_vec(&lineage).expect("JSON").len();
    assert!(bytes <= 24 * 1024, "{bytes}");
}
