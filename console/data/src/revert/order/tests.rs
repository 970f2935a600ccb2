//! Tries all short sequences of deploys, reverts and clients' writes on two keys and two nested prefixes, with the real
//! head and the real comparison.

use std::collections::BTreeMap;

use jiff::Timestamp;
use ringmaster_client::admin::Content;
use ringmaster_shared::api::change_sets::KeyCounts;
use serde_json::json;

use super::*;
use crate::{
    archive::Value,
    pipeline::{Expected, Verdict, judge},
};

const KEYS: [&str; 2] = ["c/a", "c/w/b"];
const DEPTH: usize = 4;

type Keys = [u8; 2];
/// The old and the new value of each key.
type Plan = BTreeMap<usize, (u8, u8)>;

#[derive(Clone, Default)]
struct World {
    /// The latest first. The ID of each is its position in `plans`.
    sets: Vec<ChangeSet>,
    /// With all keys as the change set has found them.
    plans: Vec<(Plan, Keys)>,
    keys: Keys,
    /// A client has written the second key.
    is_touched: bool,
}

fn value(byte: u8) -> Value {
    Content::Raw(vec![byte]).into()
}

impl World {
    fn commit(&self, template: &ChangeSet, prefix: &str, plan: Plan) -> Self {
        let (mut world, keys) = (self.clone(), plan.len() as u64);
        let set = ChangeSet {
            id: self.plans.len().to_string(),
            prefix: prefix.to_owned(),
            keys,
            counts: KeyCounts {
                replaced: keys,
                ..KeyCounts::default()
            },
            ..template.clone()
        };
        world.sets.insert(0, set);
        for (key, (_, new)) in &plan {
            world.keys[*key] = *new;
        }
        world.plans.push((plan, self.keys));
        world
    }

    fn plan(&self, set: &ChangeSet) -> &(Plan, Keys) {
        &self.plans[set.id.parse::<usize>().expect("a number")]
    }

    fn edited(&self, by: u8) -> Self {
        let mut world = self.clone();
        (world.keys[1], world.is_touched) = ((self.keys[1] + by) % 3, true);
        world
    }

    /// `None` is a refusal.
    fn revert(&self, target: &ChangeSet, scope: Scope, overwrites: bool) -> Option<Self> {
        let mut folded = Plan::new();
        for set in undone(&self.sets, target, scope).ok()? {
            for (key, (old, new)) in &self.plan(set).0 {
                folded.entry(*key).or_insert((*old, 0)).1 = *new;
            }
        }
        let has_key_below = |prefix: &str| folded.keys().any(|key| KEYS[*key].starts_with(prefix));
        let is_done = is_done(&self.sets, target, scope, has_key_below).ok()?;
        let mut plan = Plan::new();
        for (&key, &(old, new)) in &folded {
            let expected = Expected::OneOf(Vec::from_iter((!is_done).then(|| Some(value(new)))));
            let found = (&[value(self.keys[key])][..], "");
            match judge(
                KEYS[key],
                &[value(old)],
                &expected,
                found,
                Timestamp::UNIX_EPOCH,
            ) {
                Verdict::Equal => {}
                Verdict::Unexpected if !overwrites => return None,
                _ => _ = plan.insert(key, (self.keys[key], old)),
            }
        }
        if is_done && plan.is_empty() {
            return Some(self.clone());
        }
        let id = Some(target.id.clone());
        let revert = ChangeSet {
            is_revert: true,
            reverts: id.clone().filter(|_| scope != Scope::After),
            returns_to: id.filter(|_| scope == Scope::After),
            ..target.clone()
        };
        Some(self.commit(&revert, &target.prefix, plan))
    }

    fn check(&self, target: &ChangeSet, scope: Scope, overwrites: bool, after: &Self) {
        let (plan, found) = self.plan(target);
        let left = |key: usize| plan.get(&key).map_or(found[key], |(_, new)| *new);
        let story = || {
            format!(
                "{scope:?} of {} in {:?}, {:?}",
                target.id, self.plans, self.sets
            )
        };
        let is_own = |key: &usize| KEYS[*key].starts_with(&target.prefix);
        let untouched = (0..2)
            .filter(is_own)
            .filter(|key| *key == 0 || !self.is_touched);
        for key in untouched {
            match scope {
                Scope::After => assert_eq!(after.keys[key], left(key), "{}", story()),
                // no later deploy is lost
                Scope::Latest if after.keys[key] != self.keys[key] => {
                    assert_eq!(self.keys[key], left(key), "{}", story());
                }
                _ => {}
            }
        }
        if scope != Scope::After {
            let is_back = |(key, (old, _)): (&usize, &(u8, u8))| after.keys[*key] == *old;
            assert!(plan.iter().all(is_back), "{}", story());
        }
        if scope == Scope::OutOfOrder && after.keys == self.keys {
            return;
        }
        let retried = after.revert(target, scope, overwrites);
        assert_eq!(
            retried.map(|world| world.keys),
            Some(after.keys),
            "{}",
            story()
        );
        for by in [1, 2] {
            let edited = after.edited(by);
            let retried = edited.revert(target, scope, false);
            assert!(
                retried.is_none_or(|world| world.keys == edited.keys),
                "{}",
                story()
            );
        }
    }

    /// Returns the number of worlds.
    fn walk(&self, deploy: &ChangeSet, depth: usize) -> usize {
        if depth == DEPTH {
            return 1;
        }
        let mut next = vec![self.edited(1), self.edited(2)];
        let changes = [
            ("c/", &[0][..]),
            ("c/", &[1]),
            ("c/", &[0, 1]),
            ("c/w/", &[1]),
        ];
        for ((prefix, keys), by) in changes.into_iter().flat_map(|one| [(one, 1), (one, 2)]) {
            let change = |key: &usize| (*key, (self.keys[*key], (self.keys[*key] + by) % 3));
            next.push(self.commit(deploy, prefix, keys.iter().map(change).collect()));
        }
        for target in self.sets.iter().filter(|set| set.keys > 0) {
            for scope in [Scope::Latest, Scope::OutOfOrder, Scope::After] {
                for overwrites in [false, true] {
                    let Some(after) = self.revert(target, scope, overwrites) else {
                        continue;
                    };
                    self.check(target, scope, overwrites, &after);
                    let is_new =
                        |world: &Self| world.sets != after.sets || world.keys != after.keys;
                    if after.sets.len() > self.sets.len() && next.iter().all(is_new) {
                        next.push(after);
                    }
                }
            }
        }
        1 + next
            .iter()
            .map(|world| world.walk(deploy, depth + 1))
            .sum::<usize>()
    }
}

#[test]
fn a_revert_restores_a_recorded_state_and_its_retry_changes_nothing() {
    let time = "2027-01-31T14:07:31Z";
    let deploy = json!({
        "id": "", "prefix": "", "state": "applied", "began_at": time, "ended_at": time, "keys": 0, "parts": 1,
        "client": {"token": "", "agent": "", "address": ""}, "has_plan": true, "is_revert": false,
        "added": 0, "replaced": 0, "deleted": 0, "skipped": 0,
    });
    let deploy = serde_json::from_value(deploy).expect("valid");
    assert!(World::default().walk(&deploy, 0) > 15_000);
}
