//! Runs the updates of one [place](super::key_queue::places) as one [`Chain`], which needs one election.

use std::{sync::Arc, time::Duration};

use ringmaster_shared::clock::Now;
use ringmaster_shared::{api::top::ClientId, key::Key, version::Value};
use tokio::time::Instant;

use super::{Caller, due_values};
use crate::{
    coordinator::{
        Abandonment, Inner, ReplicationError, WriteRequest,
        driver::writing::{Locked, Purpose},
        interrupted,
        protocol::update::{Chain, Evaluation, Update},
    },
    key_locks::KeyGuard,
};

/// The arguments with which an update has taken effect.
#[derive(Debug, Clone)]
pub struct Updated {
    pub found: Option<Value>,
    pub now: Now,
    /// It had no effect, because its watched revision had passed.
    pub is_skipped: bool,
    /// Time spent waiting for other writes of the same key, also through other nodes.
    pub waited: Duration,
}

pub struct WaitingUpdate {
    pub update: Arc<dyn Update>,
    pub author: Option<Box<ClientId>>,
    pub abandonment: Abandonment,
    pub caller: Caller<Updated>,
}

/// Stores the result of the last update, and answers each with the value that it has found.
pub async fn run(
    inner: &Arc<Inner>,
    key: Key,
    mut waiting: Vec<WaitingUpdate>,
    lock: KeyGuard,
    until: Instant,
) {
    let started = Instant::now();
    let authors = waiting
        .iter_mut()
        .filter_map(|w| Some(*w.author.take()?))
        .collect();
    let each = waiting
        .iter_mut()
        .map(|w| std::mem::take(&mut w.abandonment));
    let clients = (authors, Abandonment::of_any(each.collect()));
    let (updates, callers): (Vec<_>, Vec<_>) =
        waiting.into_iter().map(|w| (w.update, w.caller)).unzip();
    match store(inner, key, updates, clients, lock, until).await {
        Ok((evaluation, waited)) => {
            for (at, caller) in callers.into_iter().enumerate() {
                let answer = Updated {
                    found: evaluation.values[at].clone(),
                    is_skipped: evaluation.skipped.contains(&at),
                    now: evaluation.now,
                    waited: started - caller.began + waited,
                };
                caller.answer(Ok(answer));
            }
        }
        Err(error) => {
            for caller in callers {
                caller.answer(Err(error.clone()));
            }
        }
    }
}

async fn store(
    inner: &Arc<Inner>,
    key: Key,
    updates: Vec<Arc<dyn Update>>,
    (authors, abandonment): (Vec<ClientId>, Abandonment),
    lock: KeyGuard,
    until: Instant,
) -> Result<(Arc<Evaluation>, Duration), ReplicationError> {
    let (now, since) = (inner.time_to_show(), Instant::now());
    let chain = Chain::new(updates, move || now + since.elapsed().as_millis() as u64);
    let locked = Locked {
        request: WriteRequest {
            authors,
            abandonment,
            ..WriteRequest::update(key, chain)
        },
        purpose: Purpose::Write { dots: 1 },
        lock,
    };
    let outcome = due_values::write(inner, locked, until).await?;
    Ok((outcome.found.ok_or_else(interrupted)?, outcome.waited))
}
