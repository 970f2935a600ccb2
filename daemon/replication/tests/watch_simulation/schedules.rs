//! Schedules that break a watch without one of its rules. The replicas are A, B and C, and nothing repairs them but
//! the reads of the watch.

use std::time::Duration;

use ringd_base::failpoints::while_broken;

use super::world::{Body, Message, World, Write};
use crate::{testing::key, watch::Scope};

pub const ALL: &[&str] = &["a", "b", "c"];
const MOMENT: Duration = Duration::from_millis(600);

/// The schedule keeps the promises, and breaks one without the rule.
pub fn needs(rule: &'static str, schedule: impl Fn() -> World) {
    assert_eq!(schedule().violation, None);
    assert!(
        while_broken(rule, schedule).violation.is_some(),
        "{rule} is not needed"
    );
}

/// One watcher of all keys, synced at node 0.
pub fn watching(has_state: bool) -> World {
    let mut world = World::new();
    world.add_watcher(Scope::Prefix(String::new()), has_state);
    world.connect(0, 0);
    world.settle();
    world
}

impl World {
    pub fn settle(&mut self) {
        self.run(MOMENT, |_| true);
    }

    fn write(&mut self, has_value: bool, on: &[&str]) -> Write {
        self.write_key("k", has_value, on)
    }

    pub fn write_key(&mut self, name: &str, has_value: bool, on: &[&str]) -> Write {
        let write = self.begin(name, has_value);
        for replica in on {
            self.store(&write, replica);
        }
        write
    }

    pub fn restart(&mut self, replicas: &[&str]) {
        for name in replicas {
            self.replicas.get(name).restart();
        }
    }

    pub fn finished(mut self, down: Option<&str>) -> Self {
        self.finish(down);
        self
    }
}

pub fn is_read(message: &Message) -> bool {
    matches!(message.body, Body::Ask(..) | Body::Answer(..))
}

fn is_request(message: &Message) -> bool {
    matches!(
        message.body,
        Body::Ask(..) | Body::Poll(..) | Body::Scan(..)
    )
}

#[test]
fn a_write_of_one_replica_is_sent_only_after_its_write_back() {
    needs("write-back", || {
        let mut world = watching(true);
        world.write(true, &["a"]);
        world.settle();
        assert!(world.violation.is_some() || world.watchers[0].has_value(&key("k")));
        world.finished(None)
    });
}

/// Other replicas would answer the read with nothing, and the one that completes the write stops.
#[test]
fn the_read_includes_the_reporter() {
    needs("watch-reporter", || {
        let mut world = watching(true);
        let write = world.write(true, &["a"]);
        world.deliver_all(|m| !is_read(m));
        world.deliver_all(|m| is_request(m) && m.replica.as_str() != "a");
        world.store(&write, "b");
        world.replicas.get("b").is_up = false;
        world.finished(Some("b"))
    });
}

#[test]
fn a_failed_read_is_repeated() {
    needs("watch-retry", || {
        let mut world = watching(true);
        world.write(true, &["a", "b"]);
        world.replicas.get("b").is_up = false;
        world.deliver_all(|m| !is_read(m));
        world.lose_all(is_read);
        world.finished(Some("b"))
    });
}

#[test]
fn a_lost_answer_is_asked_for_again() {
    let mut world = watching(true);
    world.write(true, &["a", "b"]);
    world.replicas.get("b").is_up = false;
    world.deliver_all(is_request);
    world.lose_all(|m| m.replica.as_str() == "a");
    assert_eq!(world.finished(Some("b")).violation, None);
}

#[test]
fn a_restart_or_an_overflow_causes_a_scan() {
    for restarts in [true, false] {
        needs("watch-gap", || {
            let mut world = watching(true);
            world.write(true, &["a", "b"]);
            world.replicas.get("a").overflow();
            world.restart(if restarts { &["a"] } else { &[] });
            world.finished(Some("b"))
        });
    }
}

/// Node 0 has a cache, and its polls are delayed, except that of C, which lacks the write.
#[test]
fn a_watcher_that_moves_keeps_what_it_has_seen() {
    for rule in ["watch-barrier", "watch-quorum"] {
        needs(rule, || {
            let mut world = watching(true);
            world.write(true, &["a", "b"]);
            world.connect(0, 1);
            world.run(MOMENT, |m| m.node == 1 && m.replica.as_str() != "c");
            assert!(world.watchers[0].has_value(&key("k")));
            world.connect(0, 0);
            world.run(MOMENT, |m| m.node == 0 && m.replica.as_str() == "c");
            world.finished(None)
        });
    }
}

/// The node hears nothing of the delete: the replicas have collected it when they answer again.
#[test]
fn a_key_that_only_the_cache_has_is_deleted() {
    let deleted_unseen = || {
        let mut world = watching(true);
        world.write(true, ALL);
        world.settle();
        world.write(false, ALL);
        world.collect("k", ALL);
        world
    };
    needs("watch-missing-keys", || {
        let mut world = deleted_unseen();
        world.restart(ALL);
        world.finished(None)
    });
    needs("watch-epoch-scan", || {
        let mut world = deleted_unseen();
        (0..6).for_each(|step| world.change_ring(step / 3));
        world.finished(None)
    });
}

/// The read has the value on its way back when the scans find nothing.
#[test]
fn a_scan_is_compared_with_the_result_of_a_running_read() {
    needs("watch-compare", || {
        let mut world = watching(true);
        world.write(true, ALL);
        world.deliver_all(|m| !is_read(m) && m.replica.as_str() == "b");
        world.deliver_all(|m| is_read(m) && is_request(m));
        world.write(false, ALL);
        world.collect("k", ALL);
        world.restart(ALL);
        world.run(MOMENT, |m| !is_read(m));
        world.finished(None)
    });
}

#[test]
fn a_key_is_created_again_after_its_tombstone_was_collected() {
    let mut world = watching(true);
    world.write(true, ALL);
    world.settle();
    let delete = world.write(false, ALL);
    world.settle();
    world.collect("k", ALL);
    let again = world.write(true, ALL);
    assert!(!again.record.clock.dominates(&delete.record.clock));
    let world = world.finished(None);
    assert_eq!(world.violation, None);
    assert!(world.watchers[0].has_value(&key("k")));
}

/// After the delete, the digest from before the value fits again. The client has forgotten it at the change.
#[test]
fn a_watcher_with_another_digest_or_none_gets_a_reset() {
    let value_then_delete = |events| {
        let mut world = watching(true);
        world.write(true, ALL);
        world.deliver_all(|_| true);
        world.read_events(0, events);
        world.disconnect(0);
        world.write(false, ALL);
        world.finished(None)
    };
    assert_eq!(value_then_delete(1).violation, None);
    needs("watch-reset", || value_then_delete(2));
}

#[test]
fn a_watcher_behind_an_evicted_delete_gets_a_reset() {
    needs("watch-eviction", || {
        let mut world = watching(true);
        for has_value in [true, false] {
            world.settle();
            world.write_key("k", has_value, ALL);
            world.write_key("l", has_value, ALL);
        }
        world.finished(None)
    });
}

#[test]
fn without_state_a_gap_gives_a_reset() {
    needs("watch-gap-reset", || {
        let mut world = watching(false);
        world.write(true, &["a", "b"]);
        world.restart(&["a", "b"]);
        world.finished(Some("c"))
    });
}

/// Each step, all replicas report a newer write than the running read returns.
#[test]
fn a_key_that_never_rests_does_not_starve_a_new_watcher() {
    let mut world = watching(true);
    world.add_watcher(Scope::Prefix(String::new()), true);
    for step in 0..20 {
        world.deliver_all(|m| is_read(m) && is_request(m));
        world.write(true, ALL);
        world.run(Duration::from_millis(1), |m| !is_read(m));
        world.deliver_all(|m| is_read(m) && !is_request(m));
        if step == 5 {
            world.connect(1, 0);
        }
    }
    assert_eq!(world.violation, None);
    assert!(!world.watchers[1].synced_up_to.is_zero());
}

/// Three keys change for each event that the watcher takes.
#[test]
fn a_watcher_that_is_slower_than_the_writers_gets_every_key_and_synced() {
    let is_synced_again = || {
        let mut world = watching(true);
        let before = world.watchers[0].synced_up_to;
        for step in 0..40 {
            for name in [
                "hot".to_owned(),
                format!("k{}", step % 4),
                format!("l{}", step % 4),
            ] {
                world.write_key(&name, true, ALL);
            }
            world.pass(MOMENT);
            world.deliver_all(|_| true);
            world.write_key("hot", true, ALL);
            world.pass(MOMENT);
            world.deliver_all(|_| true);
            world.read_events(0, 1);
        }
        assert_eq!(world.violation, None);
        let watcher = &world.watchers[0];
        (
            watcher.synced_up_to > before,
            watcher.has_value(&key("hot")),
        )
    };
    assert_eq!(is_synced_again(), (true, true));
    assert_eq!(while_broken("watch-sweep", is_synced_again), (false, false));
}

#[test]
fn only_a_cache_with_state_outlasts_its_watchers_for_a_while() {
    for has_state in [true, false] {
        let mut world = watching(has_state);
        world.disconnect(0);
        assert_eq!(world.caches(0), usize::from(has_state));
        world.pass(Duration::from_secs(31));
        assert_eq!(world.caches(0), 0);
    }
}
