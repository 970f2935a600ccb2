//! One sequence: what all kinds share, and the short ones about updates, turns, a registration and a watch.

use std::{
    cell::RefCell,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use test_support::wait::{GENEROUS, eventually};
use tokio::time::{sleep, timeout};

use super::{Invariant, World, lock::LockSequence};
use crate::{
    cases::open,
    driver::{Handle, Language},
    relay::{Action, Relays, Request},
};

pub struct Sequence<'a> {
    pub world: &'a World,
    pub client: Handle,
    pub relays: Relays,
    pub key: String,
    pub random: StdRng,
    pub is_closed: bool,
    /// Whether the relays retry writes, and answer some with 502.
    pub has_proxy: bool,
    faults_before: u64,
    events: Vec<&'static str>,
}

impl<'a> Sequence<'a> {
    pub async fn new(world: &'a World, driver: &Handle, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let relays = Relays::start(&world.nodes).await;
        let mut endpoints = relays.endpoints.clone();
        endpoints.rotate_left(random.random_range(0..world.nodes.len()));
        let has_proxy = seed.is_multiple_of(3);
        if has_proxy {
            world.count("behind a retrying proxy");
            let mut deaths = StdRng::seed_from_u64(seed);
            relays.background(move |request| {
                if request.is_write() && deaths.random_bool(0.3) {
                    return Action::FailOver;
                }
                Action::Pass
            });
        }
        Self {
            world,
            client: open(driver, &endpoints, json!({"retry_for": 20})).await,
            relays,
            key: format!("sequence-{seed}"),
            random,
            is_closed: false,
            has_proxy,
            faults_before: world.faults.get(),
            events: Vec::new(),
        }
    }

    pub async fn play(mut self) {
        match self.random.random_range(0..24) {
            0 => self.burst().await,
            1..4 => self.watch().await,
            4..7 => self.register().await,
            7..9 => self.update().await,
            9..11 => self.take_turns().await,
            _ => LockSequence::new(&mut self).play().await,
        }
        self.close().await;
        let weather = if self.is_calm() { "calm" } else { "disturbed" };
        self.world
            .count(format!("{} {weather}", self.client.name()));
    }

    pub fn is_calm(&self) -> bool {
        self.faults_before.is_multiple_of(2) && self.world.faults.get() == self.faults_before
    }

    pub fn is(&self, languages: &[Language]) -> bool {
        languages.contains(&self.client.language)
    }

    /// One of the events that are possible.
    pub fn draw(&mut self, events: &[(&'static str, bool)]) -> &'static str {
        let possible: Vec<_> = events
            .iter()
            .filter(|(_, is_possible)| *is_possible)
            .collect();
        let event = possible.choose(&mut self.random).expect("an event").0;
        self.events.push(event);
        self.world.count(event);
        event
    }

    pub fn check(&self, invariant: Invariant, holds: bool) {
        self.world.count(format!("checks of {invariant:?}"));
        if !holds {
            let how = format!("{}, {}: {:?}", self.client.name(), self.key, self.events);
            self.world.report(invariant, how);
        }
    }

    /// Rust has no `close`, so its client is dropped.
    pub async fn close(&mut self) {
        if !std::mem::replace(&mut self.is_closed, true) {
            let has_close = !self.is(&[Language::Rust]);
            let op = self.draw(&[
                ("close", has_close),
                ("signal", has_close),
                ("release", !has_close),
            ]);
            self.client.ask(op).await;
        }
    }

    pub async fn pause(&mut self, longest_ms: u64) {
        sleep(Duration::from_millis(
            self.random.random_range(0..longest_ms),
        ))
        .await;
    }

    async fn burst(&mut self) {
        self.relays
            .always(Request::is_read, Action::Delay(Duration::from_millis(200)));
        let burst = json!({"count": 200, "command": {"op": "get", "key": self.key}});
        let outcomes = self.client.ok("burst", burst).await;
        if self.is_calm() {
            let is_bounded = self.relays.most_connections() <= 128;
            self.check(Invariant::Connections, is_bounded && outcomes["ok"] == 200);
        }
    }

    async fn update(&mut self) {
        let append = |value| json!({"key": self.key, "value": value});
        let replies = join_all((0..5).map(|value| self.client.call("append", append(value)))).await;
        let read = async || Ok(self.world.operator.get::<Vec<usize>>(&self.key).await?);
        let stored = eventually("a read succeeds", GENEROUS, read).await;
        let stored = stored.map(|entry| entry.value).unwrap_or_default();
        for (value, reply) in replies.iter().enumerate() {
            let allowed = match reply {
                Ok(_) => 1..=1,
                Err(failure) => 0..=usize::from(failure.outcome != "none"),
            };
            let count = stored.iter().filter(|item| **item == value).count();
            self.check(Invariant::Once, allowed.contains(&count));
        }
    }

    async fn take_turns(&mut self) {
        let fences = RefCell::new(Vec::new());
        let request = json!({"key": self.key, "ttl": 30, "timeout": 20});
        let callers = (0..4).map(async |_| {
            let pending = self.client.send("lock", request.clone());
            let lock = pending.handle.clone();
            if pending.reply().await == Ok(Value::Null) {
                let fence = lock.ask("state").await["fence"].as_u64();
                // an overlap with the next holder would put its token between these two
                fences.borrow_mut().push(fence);
                let is_held = lock.ask("state").await["held"] == true;
                fences.borrow_mut().extend(is_held.then_some(fence));
                lock.ask("release").await;
            }
        });
        join_all(callers).await;
        let fences = fences.take();
        if self.is_calm() {
            self.check(Invariant::Turns, fences.is_sorted() && fences.len() == 8);
        }
    }

    async fn register(&mut self) {
        let register = json!({"key": self.key, "value": "own", "ttl": 3});
        let Ok(registration) = self.client.send("register", register).created().await else {
            return;
        };
        let (operator, mut foreign) = (&self.world.operator, Vec::new());
        for _ in 0..self.random.random_range(1..5) {
            let events = ["successor", "other value", "delete", "heartbeat"];
            match self.draw(&events.map(|event| (event, true))) {
                "delete" => drop(operator.delete(&self.key).await),
                "heartbeat" => self.pause(2000).await,
                event => {
                    let value = if event == "successor" { "own" } else { "other" };
                    foreign.extend(operator.put(&self.key, value).ttl(GENEROUS).await);
                }
            }
        }
        if self.is(&[Language::Rust]) || self.random.random() {
            registration.ask("release").await;
        }
        self.close().await;
        for delete in self.relays.seen(Request::is_delete) {
            let is_own = |tag: &str| foreign.iter().all(|other| !tag.contains(other.as_str()));
            self.check(
                Invariant::Ownership,
                delete.header("if-match").is_some_and(is_own),
            );
        }
    }

    async fn watch(&mut self) {
        let Ok(watch) = self
            .client
            .send("watch_key", json!({"key": self.key}))
            .created()
            .await
        else {
            return;
        };
        for value in 0..self.random.random_range(1..4) {
            let can_cancel = self.is(&[Language::Asyncio]);
            match self.draw(&[("timeout", can_cancel), ("disconnect", true), ("put", true)]) {
                "timeout" => {
                    let next = watch.send("next", json!({}));
                    self.pause(50).await;
                    next.handle.ask("cancel").await;
                    if next.reply().await.is_err() {
                        return;
                    }
                }
                "disconnect" => self.relays.disconnect(),
                _ => {}
            }
            let put = async || Ok(self.world.operator.put(&self.key, &value).await?);
            eventually("a write succeeds", GENEROUS, put).await;
            let began = Instant::now();
            let is_seen = loop {
                match watch.call("next", json!({})).await {
                    Err(_) => return,
                    Ok(event) if event[2] == value => break true,
                    Ok(event) if event[0] == "ended" || began.elapsed() > GENEROUS => break false,
                    Ok(_) => {}
                }
            };
            self.check(Invariant::Watch, is_seen);
        }
        if self.is(&[Language::Rust]) {
            watch.ask("release").await;
            return;
        }
        self.close().await;
        let fails = async {
            while let Ok(event) = watch.call("next", json!({})).await {
                if event[0] == "ended" {
                    return false;
                }
            }
            true
        };
        self.check(Invariant::Watch, timeout(GENEROUS, fails).await == Ok(true));
    }
}
