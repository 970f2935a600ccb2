//! Schedules that show a watcher half of a change set, or starve it, without one of the gate's rules.

use std::time::Duration;

use super::{
    schedules::{ALL, is_read, needs, watching},
    world::{Body, Message, World},
};
use crate::{testing::key, watch::Scope};

const MOMENT: Duration = Duration::from_millis(600);

fn is_reading(message: &Message) -> bool {
    matches!(message.body, Body::ReadRegister(_) | Body::RegisterRead(..))
}

impl World {
    fn deploying() -> Self {
        let mut world = watching(true);
        world.delays_register = true;
        world
    }

    /// Commits a change set, and writes its first key.
    fn begin_deploy(&mut self, prefix: &str, keys: &[&str]) -> usize {
        let set = self.commit(prefix, keys).expect("idle");
        self.apply_one(set, 0, true);
        set
    }

    fn expect(&mut self, promise: &str, holds: bool) {
        if !holds {
            self.violation.get_or_insert(promise.to_owned());
        }
    }

    fn has(&self, name: &str) -> bool {
        self.watchers[0].has_value(&key(name))
    }
}

#[test]
fn the_keys_of_a_change_set_are_held_until_its_end() {
    needs("gate-hold", || {
        let mut world = World::deploying();
        world.begin_deploy("p/", &["p/1", "p/2"]);
        world.settle();
        world.finished(None)
    });
}

#[test]
fn a_reading_from_before_a_result_does_not_let_it_pass() {
    needs("gate-read-after", || {
        let mut world = World::deploying();
        world.write_key("q", true, ALL);
        world.settle();
        world.begin_deploy("p/", &["p/1", "p/2"]);
        world.run(MOMENT, |m| !is_reading(m));
        world.finished(None)
    });
}

/// The watcher is notified of the pointer and of one key, and the reading finds the change set ended.
fn ended_unseen(pointer: bool) -> World {
    let mut world = World::deploying();
    let set = world.commit("p/", &["p/1", "p/2"]).expect("idle");
    if !pointer {
        world.apply_one(set, 0, true);
        world.run(MOMENT, |m| !is_reading(m));
    }
    world.complete(set);
    if pointer {
        world.write_key("q", true, ALL);
        world.run(MOMENT, |m| !is_read(m) || m.is_read_of(&key("q")));
        let is_early = world.has("q");
        world.expect("the pointer precedes its keys", !is_early);
    }
    world.run(MOMENT, is_reading);
    world.finished(None)
}

#[test]
fn a_change_set_that_has_ended_unseen_is_fetched_whole() {
    needs("gate-numbers", || ended_unseen(false));
    needs("gate-barrier", || ended_unseen(false));
    needs("gate-others-wait", || ended_unseen(true));
}

/// The second change set replaces a held key of the first, after the cache has fetched that one.
fn overtaken(inner: &str) -> World {
    let mut world = World::deploying();
    let first = world.begin_deploy("p/", &["p/1", "p/2", "p/11"]);
    world.settle();
    world.complete(first);
    world.run(MOMENT, |m| !is_reading(m));
    world.deliver_all(is_reading);
    world.begin_deploy(inner, &["p/1", "p/11"]);
    world.run(MOMENT, |m| !is_reading(m));
    world.settle();
    world.finished(None)
}

#[test]
fn a_further_commit_extends_the_hold() {
    needs("gate-missed", || overtaken("p/"));
    needs("gate-nested", || overtaken("p/1"));
}

#[test]
fn other_keys_and_synced_continue_during_a_stall() {
    needs("gate-only-plan", || {
        let mut world = World::deploying();
        let empty = world.commit("p/", &[]).expect("idle");
        world.end(empty);
        world.write_key("p/3", true, ALL);
        world.settle();
        world.begin_deploy("p/", &["p/1", "p/2"]);
        world.write_key("p/4", true, ALL);
        world.run(Duration::from_secs(60), |_| true);
        let is_served = world.has("p/4") && world.counts().nth(3) == Some(0);
        world.expect("a registry starves", is_served);
        world.finished(None)
    });
}

#[test]
fn a_new_watcher_waits_for_held_keys() {
    needs("gate-join-waits", || {
        let mut world = World::deploying();
        world.write_key("p/1", true, ALL);
        world.begin_deploy("p/", &["p/2", "p/1"]);
        world.add_watcher(Scope::Prefix("p/".into()), true);
        world.connect(1, 1);
        world.run(Duration::from_secs(30), |_| true);
        let counts: Vec<u64> = world.counts().collect();
        world.expect(
            "it gets `waiting`, and never `stale`",
            counts[3] == 0 && counts[5] > 0,
        );
        world.finished(None)
    });
}

#[test]
fn a_sweep_across_a_release_ends_without_synced() {
    needs("gate-sweep", || {
        let mut world = World::deploying();
        let keys = ["p/1", "p/2", "p/3", "p/4", "p/5"];
        let write_all = |world: &mut World| {
            let set = world.commit("p/", &keys).expect("idle");
            world.complete(set);
            for _ in 0..5 {
                world.deliver_all(|_| true);
                world.pass(Duration::from_millis(200));
            }
        };
        write_all(&mut world);
        world.read_events(0, 1);
        for _ in 0..40 {
            world.deliver_all(|_| true);
            world.pass(Duration::from_millis(200));
        }
        world.read_events(0, 2);
        write_all(&mut world);
        world.finished(None)
    });
}

/// The key is created and deleted again while it is held, and a ring change leaves only a scan to find that.
#[test]
fn a_scan_is_compared_with_held_results() {
    needs("gate-compare", || {
        let mut world = World::deploying();
        world.begin_deploy("p/", &["p/1", "p/2"]);
        world.settle();
        world.write_key("p/1", false, ALL);
        world.collect("p/1", ALL);
        world.restart(ALL);
        world.settle();
        world.finished(None)
    });
}
