//! Live maps follow one writer. Its step `n` writes the keys `n` and `latest`, and deletes the key `n - WINDOW`.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    fmt::Display,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use ringmaster_client::Client;
use serde_json::{Map, Value, json};
use test_support::wait::{GENEROUS, eventually, same};
use tokio::time::sleep;

use super::{Broken, Run, Violations};
use crate::driver::Handle;

const WINDOW: u64 = 3;

pub struct Maps<'a> {
    run: &'a Run,
    prefix: String,
    followers: Vec<Handle>,
    steps: Cell<u64>,
    violations: RefCell<Violations>,
}

async fn values(map: &Handle) -> Map<String, Value> {
    serde_json::from_value(map.ask("state").await["values"].take()).expect("an object")
}

impl<'a> Maps<'a> {
    pub async fn open(run: &'a Run, clients: &[Handle]) -> Self {
        let prefix = format!("{}/map/", run.name);
        let open = |client: &'_ Handle| client.send("live_map", json!({"key": prefix})).created();
        let maps = join_all(clients.iter().map(open)).await;
        Self {
            run,
            prefix,
            followers: maps.into_iter().collect::<Result<_, _>>().expect("maps"),
            steps: Cell::new(0),
            violations: RefCell::default(),
        }
    }

    fn key(&self, name: impl Display) -> String {
        format!("{}{name}", self.prefix)
    }

    pub async fn work(&self, nodes: &[String]) {
        let followers = join_all(self.followers.iter().map(|map| self.follow(map)));
        tokio::join!(self.write(nodes), followers);
    }

    /// Repeats each write until it succeeds, which ends its failed attempts. So no key really goes back.
    async fn write(&self, nodes: &[String]) {
        let writer = Client::new(nodes).expect("a client");
        while !self.run.is_over.get() {
            let step = self.steps.get() + 1;
            let old = self.key(step.saturating_sub(WINDOW));
            for key in [self.key(step), old.clone(), self.key("latest")] {
                eventually(&key, 2 * GENEROUS, async || {
                    if key == old {
                        Ok(writer.delete(&key).await?)
                    } else {
                        Ok(writer.put(&key, &step).await?)
                    }
                })
                .await;
            }
            self.steps.set(step);
            self.run.pause(20..60).await;
        }
    }

    async fn follow(&self, map: &Handle) {
        let (mut before, mut gone) = (Map::new(), BTreeSet::new());
        while !self.run.is_over.get() {
            let now = values(map).await;
            let latest = |state: &Map<_, _>| state.get(&self.key("latest")).and_then(Value::as_u64);
            if latest(&now) < latest(&before) || now.keys().any(|key| gone.contains(key)) {
                let how = format!("{:?}: {now:?} after {before:?}", map.language);
                self.violations
                    .borrow_mut()
                    .push((Broken::Monotonicity, how));
            }
            if now != before {
                self.run.count(format!("{:?} map change", map.language));
            }
            gone.extend(before.keys().filter(|key| !now.contains_key(*key)).cloned());
            before = now;
            self.run.pause(10..40).await;
        }
    }

    /// Once a map has the last step, it must have the final state within `patience`.
    pub async fn check(self, patience: Duration) -> Violations {
        let (last, latest) = (self.steps.get(), self.key("latest"));
        let window = last.saturating_sub(WINDOW) + 1..=last;
        let mut expected: Map<_, _> = window.map(|n| (self.key(n), json!(n))).collect();
        expected.insert(latest.clone(), json!(last));
        let mut violations = self.violations.take();
        for map in &self.followers {
            eventually("the map has the last step", GENEROUS, async || {
                let found = values(map).await.remove(&latest);
                same("the step", &found, &Some(json!(last)))
            })
            .await;
            let began = Instant::now();
            while let found = values(map).await
                && found != expected
            {
                if began.elapsed() > patience {
                    let how = format!("{:?}: {found:?}, not {expected:?}", map.language);
                    violations.push((Broken::Convergence, how));
                    break;
                }
                sleep(Duration::from_millis(50)).await;
            }
        }
        violations
    }
}
