//! The keys that changed last, in memory, for the long polls of watches.
//!
//! **Guarantee.** Take two polls, the second with the cursor of the first. Each record that a read could see when the
//! second began was in the table when the first ended, or its key is in the second answer. Otherwise that answer is
//! a gap.
//!
//! A store that is not polled keeps no changes.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use ringmaster_shared::key::Key;
use tokio::{sync::oneshot, time::timeout};

use crate::{StorageError, Store, commit_log::LogOp};

const ENTRIES_MAX: usize = 65_536;
const KEY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Changes are kept for so long after the last poll.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// The random ID of one opening of a store, and a position in its changes.
pub type ChangeCursor = (u64, u64);

/// Picks the keys that a poll asks for. It runs on the thread that applies batches.
pub type KeyPredicate = Arc<dyn Fn(&Key) -> bool + Send + Sync>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changes {
    pub cursor: ChangeCursor,
    /// Keys with the fingerprints of their new records, oldest first. `None` is a gap: changes may be missing.
    pub changed: Option<Vec<(Key, u64)>>,
}

pub(crate) struct ChangeBuffer {
    opening: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    entries: VecDeque<(Key, u64)>,
    key_bytes: usize,
    /// The position of the first entry.
    first: u64,
    last_polled: Option<Instant>,
    /// While a batch is being applied: the polls that wait for its end.
    applying: Option<Vec<oneshot::Sender<()>>>,
    /// By caller.
    held: HashMap<u64, HeldPoll>,
    is_closed: bool,
}

struct HeldPoll {
    wants: KeyPredicate,
    /// Takes the position up to which no key was wanted. So a held poll never falls behind the buffer.
    release: oneshot::Sender<u64>,
}

impl State {
    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    fn release(&mut self, caller: u64) {
        if let Some(poll) = self.held.remove(&caller) {
            let _ = poll.release.send(self.end());
        }
    }

    fn changed_since(&self, position: u64, wants: &KeyPredicate) -> Option<Vec<(Key, u64)>> {
        let skip = usize::try_from(position.checked_sub(self.first)?).ok()?;
        let later = (skip <= self.entries.len()).then(|| self.entries.range(skip..))?;
        Some(later.filter(|(key, _)| wants(key)).cloned().collect())
    }

    fn append(&mut self, ops: &[LogOp]) {
        let (before, old_len) = (self.end(), self.entries.len());
        for op in ops {
            if let LogOp::Put { key, record } | LogOp::Replace { key, record, .. } = op {
                self.key_bytes += key.as_str().len();
                self.entries.push_back((key.clone(), record.fingerprint()));
            }
        }
        let new = self.entries.range(old_len..);
        let has_news = |_: &u64, poll: &mut HeldPoll| {
            poll.release.is_closed() || new.clone().any(|(key, _)| (poll.wants)(key))
        };
        for (_, poll) in self.held.extract_if(has_news) {
            let _ = poll.release.send(before);
        }
        while (self.entries.len() > ENTRIES_MAX || self.key_bytes > KEY_BYTES_MAX)
            && let Some((key, _)) = self.entries.pop_front()
        {
            self.key_bytes -= key.as_str().len();
            self.first += 1;
        }
    }

    /// Turns every earlier cursor into a gap.
    fn stop_keeping(&mut self) {
        self.first = self.end() + 1;
        (self.entries, self.key_bytes, self.last_polled) = (VecDeque::new(), 0, None);
        self.held.clear();
    }
}

impl ChangeBuffer {
    pub fn new() -> Self {
        Self {
            opening: rand::random(),
            state: Mutex::default(),
        }
    }

    /// Before the table has any part of a batch.
    pub fn begin_batch(&self) {
        self.state.lock().applying = Some(Vec::new());
    }

    /// After the table has the whole batch.
    pub fn end_batch(&self, ops: &[LogOp]) {
        let mut state = self.state.lock();
        match state.last_polled {
            Some(at) if at.elapsed() < KEPT_FOR => state.append(ops),
            Some(_) => state.stop_keeping(),
            None => {}
        }
        for waiting in state.applying.take().into_iter().flatten() {
            let _ = waiting.send(());
        }
    }

    /// Ends the polls that wait with a gap.
    pub fn interrupt(&self) {
        self.state.lock().stop_keeping();
    }

    /// Ends all polls, which would keep the store open.
    pub fn close(&self) {
        let mut state = self.state.lock();
        (state.is_closed, state.applying) = (true, None);
        state.stop_keeping();
    }

    async fn poll(
        &self,
        caller: u64,
        cursor: Option<ChangeCursor>,
        wants: KeyPredicate,
        hold: Duration,
    ) -> Option<Changes> {
        self.batch_ended().await?;
        let position = cursor.and_then(|(opening, at)| (opening == self.opening).then_some(at));
        let mut released = {
            let mut state = self.state.lock();
            state.release(caller);
            let found = self.answer(&mut state, position, &wants)?;
            if hold.is_zero() || found.changed.as_ref().is_none_or(|keys| !keys.is_empty()) {
                return Some(found);
            }
            let (release, released) = oneshot::channel();
            let wants = wants.clone();
            state.held.insert(caller, HeldPoll { wants, release });
            released
        };
        let position = if let Ok(position) = timeout(hold, &mut released).await {
            position
        } else {
            self.state.lock().release(caller);
            released.await
        };
        self.answer(&mut self.state.lock(), position.ok(), &wants)
    }

    /// Reads may have seen a part of the batch that is being applied.
    async fn batch_ended(&self) -> Option<()> {
        let ended = self.state.lock().applying.as_mut().map(|waiting| {
            let (end, ended) = oneshot::channel();
            waiting.push(end);
            ended
        });
        match ended {
            Some(ended) => ended.await.ok(),
            None => Some(()),
        }
    }

    fn answer(
        &self,
        state: &mut State,
        position: Option<u64>,
        wants: &KeyPredicate,
    ) -> Option<Changes> {
        if state.is_closed {
            return None;
        }
        state.last_polled = Some(Instant::now());
        Some(Changes {
            cursor: (self.opening, state.end()),
            changed: position.and_then(|position| state.changed_since(position, wants)),
        })
    }
}

impl Store {
    /// The wanted keys that changed after `cursor`. Without any, it waits up to `hold` for one, or until the next poll
    /// of this `caller`.
    pub async fn changes(
        &self,
        caller: u64,
        cursor: Option<ChangeCursor>,
        wants: KeyPredicate,
        hold: Duration,
    ) -> Result<Changes, StorageError> {
        let core = self.core()?;
        if core.poisoned().is_some() {
            return Err(core.poison_error());
        }
        let found = core.changes.poll(caller, cursor, wants, hold).await;
        found.ok_or(StorageError::Closed)
    }
}

#[cfg(test)]
mod tests;
