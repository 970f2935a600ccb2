//! A sequence about one lock: the application acquires, enters, leaves and abandons it, beside a rival and an operator.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use rand::{Rng, seq::IndexedRandom};
use ringmaster_client::Claim;
use serde_json::{Value, json};
use test_support::wait::GENEROUS;
use tokio::time::{sleep, timeout};

use super::{Invariant, sequence::Sequence};
use crate::{
    driver::{Handle, Language, Reply},
    relay::{Action, Request},
};

/// A lock with this TTL is not lost by chance, and its claim does not expire during a check.
const LONG: u64 = 600;
const SHORT: u64 = 3;

pub struct LockSequence<'s, 'w> {
    sequence: &'s mut Sequence<'w>,
    ttl: u64,
    lock: Option<Handle>,
    block: Option<Block>,
    /// Whether `held()` must be false by now.
    has_ended: bool,
    was_deleted: bool,
}

#[derive(Default)]
struct Block {
    has_released: bool,
    had_rival: bool,
}

impl<'s, 'w> LockSequence<'s, 'w> {
    pub fn new(sequence: &'s mut Sequence<'w>) -> Self {
        Self {
            ttl: if sequence.random.random_bool(0.25) {
                SHORT
            } else {
                LONG
            },
            sequence,
            lock: None,
            block: None,
            has_ended: false,
            was_deleted: false,
        }
    }

    pub async fn play(mut self) {
        for _ in 0..self.sequence.random.random_range(2..9) {
            self.step().await;
            self.check_tenure().await;
        }
        self.exit().await;
        if self.sequence.is(&[Language::Rust]) {
            self.release().await;
        }
        self.sequence.close().await;
        self.check_no_claim().await;
    }

    async fn step(&mut self) {
        let sequence = &mut *self.sequence;
        let (has_lock, is_in_block) = (self.lock.is_some(), self.block.is_some());
        let may_acquire = !sequence.is_closed && (!has_lock || (self.has_ended && !is_in_block));
        let has_close = !sequence.is(&[Language::Rust]);
        let event = sequence.draw(&[
            ("lock", may_acquire),
            ("with_lock", may_acquire),
            (
                "cancel a claim",
                may_acquire && !sequence.is(&[Language::Python]),
            ),
            ("close at a claim", may_acquire && has_close),
            (
                "enter",
                has_lock && sequence.is(&[Language::Python, Language::Asyncio]),
            ),
            ("exit", is_in_block),
            ("release the lock", has_lock),
            ("stop", has_lock && has_close),
            ("delete", has_lock),
            ("lose renewals", has_lock && self.ttl == SHORT),
            ("work", has_lock),
            ("rival", has_lock || !may_acquire),
        ]);
        match event {
            "lock" | "with_lock" => {
                let pending = self.sequence.client.send(event, self.request());
                let lock = pending.handle.clone();
                self.acquired(lock, &pending.reply().await, event == "with_lock");
            }
            "cancel a claim" | "close at a claim" => {
                self.abandon(event == "close at a claim").await;
            }
            "enter" => {
                let entered = self.lock.as_ref().expect("a lock").call("enter", json!({}));
                if entered.await == Ok(Value::Null) {
                    self.block.get_or_insert_default();
                }
            }
            "exit" => self.exit().await,
            "release the lock" => self.release().await,
            "stop" => {
                sequence.close().await;
                self.has_ended = true;
            }
            "delete" => {
                self.was_deleted = true;
                drop(sequence.world.operator.delete(&sequence.key).await);
            }
            "lose renewals" => {
                sequence.relays.always(Request::is_renewal, Action::Silence);
                sequence.pause(1500 * SHORT).await;
                sequence.relays.always(|_| true, Action::Pass);
            }
            "work" => sequence.pause(1000).await,
            _ => self.rival().await,
        }
    }

    fn request(&self) -> Value {
        json!({"key": self.sequence.key, "ttl": self.ttl, "timeout": 0})
    }

    fn acquired(&mut self, lock: Handle, reply: &Reply, is_in_block: bool) {
        if *reply == Ok(Value::Null) {
            (self.lock, self.has_ended) = (Some(lock), self.sequence.is_closed);
            self.block = is_in_block.then(Block::default);
        }
    }

    /// The application stops waiting while its claim, or the response, is late.
    async fn abandon(&mut self, closes: bool) {
        let request = self.request();
        let sequence = &mut *self.sequence;
        let is_claim: fn(&Request) -> bool =
            |request| request.body.windows(8).any(|w| w == b"\"holder\"");
        let is_request_late = sequence.random.random();
        let late = if is_request_late {
            Action::Silence
        } else {
            Action::Swallow
        };
        sequence.relays.script(is_claim, [late]);
        let pending = sequence.client.send("lock", request);
        let (lock, mut reply) = (pending.handle.clone(), pin!(pending.reply()));
        let claims = tokio::select! {
            reply = &mut reply => {
                sequence.relays.always(|_| true, Action::Pass);
                return self.acquired(lock, &reply, false);
            }
            claims = sequence.relays.sees(1, is_claim) => claims,
        };
        if closes {
            sequence.close().await;
        } else {
            lock.ask("cancel").await;
        }
        let reply = reply.await;
        if is_request_late {
            sequence.pause(100).await;
            let _ = timeout(Duration::from_secs(30), sequence.relays.deliver(&claims[0])).await;
        }
        self.acquired(lock, &reply, false);
    }

    async fn rival(&mut self) {
        let rivals = &self.sequence.world.rivals;
        let rival = rivals.choose(&mut self.sequence.random).expect("a rival");
        let pending = rival.send("lock", self.request());
        let lock = pending.handle.clone();
        if pending.reply().await == Ok(Value::Null) {
            if let Some(block) = &mut self.block {
                block.had_rival |= !block.has_released;
            }
            lock.ask("release").await;
        }
    }

    async fn release(&mut self) {
        let Some(lock) = self.lock.clone() else {
            return;
        };
        lock.ask("release").await;
        self.has_ended = true;
        if let Some(block) = &mut self.block {
            block.has_released = true;
        }
        // there, a release takes the lock
        if self.sequence.is(&[Language::Rust]) {
            (self.lock, self.block) = (None, None);
        }
    }

    async fn exit(&mut self) {
        let Some((lock, block)) = self.lock.clone().zip(self.block.take()) else {
            return;
        };
        let has_succeeded = lock.ask("exit").await != "lost";
        let sequence = &*self.sequence;
        // a release that fails cannot notice a delete
        if !self.was_deleted || (sequence.is_calm() && !sequence.has_proxy && self.ttl == LONG) {
            sequence.check(Invariant::Exclusion, !(has_succeeded && block.had_rival));
        }
        if self.cannot_be_lost() {
            sequence.check(Invariant::Tenure, has_succeeded);
        }
        self.has_ended = true;
        if sequence.is(&[Language::Rust]) {
            self.lock = None;
        }
    }

    fn cannot_be_lost(&self) -> bool {
        self.sequence.is_calm() && self.ttl == LONG && !self.was_deleted
    }

    async fn check_tenure(&mut self) {
        let Some(lock) = &self.lock else { return };
        let is_held = lock.ask("state").await["held"] == true;
        if self.has_ended || self.cannot_be_lost() {
            self.sequence
                .check(Invariant::Tenure, is_held != self.has_ended);
        }
        self.has_ended |= !is_held;
    }

    async fn check_no_claim(&self) {
        let (sequence, began) = (&*self.sequence, Instant::now());
        while sequence.is_calm() && self.ttl == LONG {
            let is_free = sequence.world.operator.get::<Claim>(&sequence.key).await == Ok(None);
            if is_free || began.elapsed() > GENEROUS {
                return sequence.check(Invariant::NoClaimLeft, is_free);
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
}
