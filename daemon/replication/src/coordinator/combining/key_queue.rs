//! The queue of a key, in which its writes and updates wait for its lock.
//!
//! Each of its [`places`] has a task. That waits for the lock, runs the writes that have joined the place until then,
//! and answers their callers. Expiries, renewals and repeated writes wait for the same lock, each alone.

pub mod places;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use ringmaster_shared::key::Key;
use tokio::time::Instant;

use self::places::{PlaceId, PlaceKind, Places};
use super::{
    Caller,
    chains::{self, Updated, WaitingUpdate},
    coalescing::{self, WaitingWrite},
};
use crate::coordinator::{Abandonment, Inner, Update, WriteOutcome, WriteRequest};

pub type KeyQueues = Mutex<Places<Waiter>>;

pub enum Waiter {
    Write(WaitingWrite),
    Update(WaitingUpdate),
}

impl Waiter {
    /// The deadline of its request, and the whole timeout.
    fn times(&self) -> (Instant, Duration) {
        match self {
            Self::Write(write) => (write.caller.deadline, write.caller.timeout),
            Self::Update(update) => (update.caller.deadline, update.caller.timeout),
        }
    }
}

pub fn write(inner: &Arc<Inner>, request: WriteRequest, caller: Caller<WriteOutcome>) {
    let (key, deadline) = (request.key.clone(), caller.deadline);
    let write = WaitingWrite { request, caller };
    if let Some(lock) = inner.ctx.replica.own_writes.try_lock(&key) {
        let run = coalescing::run(Arc::clone(inner), vec![write], lock, deadline);
        // boxed, because tokio copies the state of a task several times
        tokio::spawn(Box::pin(run));
    } else {
        let kind = PlaceKind::of(&write.request);
        enqueue(inner, key, kind, Waiter::Write(write));
    }
}

pub fn update(
    inner: &Arc<Inner>,
    key: Key,
    update: Arc<dyn Update>,
    abandonment: Abandonment,
    caller: Caller<Updated>,
) {
    let kind = PlaceKind::Updates(update.scope());
    let author = inner.author_of(&key).map(Box::new);
    let waiter = Waiter::Update(WaitingUpdate {
        update,
        author,
        abandonment,
        caller,
    });
    enqueue(inner, key, kind, waiter);
}

fn enqueue(inner: &Arc<Inner>, key: Key, kind: PlaceKind, waiter: Waiter) {
    let ((deadline, timeout), places) = (waiter.times(), &inner.queues.keys);
    let opened = places.lock().enter(&key, kind, deadline, timeout, waiter);
    if let Some(id) = opened {
        tokio::spawn(Box::pin(run_place(Arc::clone(inner), key, id, deadline)));
    }
}

async fn run_place(inner: Arc<Inner>, key: Key, id: PlaceId, deadline: Instant) {
    let lock = inner.lock_key(&key, deadline).await;
    let waiters = inner.queues.keys.lock().close(&key, id);
    let deadlines = waiters.iter().map(|waiter| waiter.times().0);
    let deadline = deadlines.fold(deadline, Ord::min);
    let (mut writes, mut updates) = (Vec::new(), Vec::new());
    for waiter in waiters {
        match (waiter, &lock) {
            (Waiter::Write(write), Ok(_)) => writes.push(write),
            (Waiter::Update(update), Ok(_)) => updates.push(update),
            (Waiter::Write(write), Err(error)) => write.caller.answer(Err(error.clone())),
            (Waiter::Update(update), Err(error)) => update.caller.answer(Err(error.clone())),
        }
    }
    match lock {
        Ok(lock) if updates.is_empty() => coalescing::run(inner, writes, lock, deadline).await,
        Ok(lock) => chains::run(&inner, key, updates, lock, deadline).await,
        Err(_) => {}
    }
}
