//! The load that clients cause on this node: a bounded record of the requests that it coordinates, and their limits.
//!
//! `queries/` collects these records from all members.

pub mod limits;
mod load;
pub(crate) mod past;
mod request_log;
mod request_sample;
pub mod top;
mod watchers;

use std::sync::Arc;

use parking_lot::Mutex;
use ringmaster_shared::{
    api::{
        limits::Limit,
        top::{ClientId, LoggedRequest, WatchKind},
    },
    folder::{DELIMITERS, folder_of},
};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use request_log::RequestLog;
pub use request_sample::Access;
use request_sample::RequestSample;
pub use watchers::Watching;

pub use crate::client::Client;

/// The record of one node.
pub struct Recorder {
    sample: Mutex<RequestSample>,
    past: Mutex<past::Past>,
    pub limits: limits::Limits,
    log: Mutex<RequestLog>,
    watchers: watchers::Registry,
    /// One report of each kind is computed at a time, which bounds the CPU time and memory of reports.
    pub(crate) turns: [Arc<Semaphore>; 4],
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            sample: Mutex::new(RequestSample::new(rand::random())),
            past: Mutex::default(),
            limits: limits::Limits::default(),
            log: Mutex::default(),
            watchers: watchers::Registry::default(),
            turns: std::array::from_fn(|_| Arc::new(Semaphore::new(1))),
        }
    }
}

impl Recorder {
    /// Counts what one request did. `now_s` is in Unix seconds.
    pub fn count<'a>(
        &self,
        now_s: u64,
        client: Client<'_>,
        accesses: impl IntoIterator<Item = Access<'a>>,
    ) {
        let mut sample = self.sample.lock();
        for access in accesses {
            sample.add(now_s, client, &access);
        }
    }

    /// Keeps a slow or refused request.
    pub fn log(&self, request: LoggedRequest) {
        self.log.lock().add(request);
    }

    /// Counts a watcher until the result is dropped.
    pub fn watching(&self, key: &str, kind: WatchKind, client: ClientId) -> Watching {
        self.watchers.add(key, kind, client)
    }
}

/// The keys that a report is about, and those that it may name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Scope {
    pub prefix: String,
    /// The prefixes that the client may read; `None` for all keys.
    pub readable: Option<Vec<String>>,
}

/// How a report treats a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disclosure<'a> {
    Named(&'a str),
    /// It counts, without its name.
    Anonymous,
    Excluded,
}

impl Scope {
    pub(crate) fn is_readable(&self, key: &str) -> bool {
        let readable = self.readable.as_deref();
        readable.is_none_or(|prefixes| prefixes.iter().any(|p| key.starts_with(p)))
    }

    /// The limits in force that name no prefix which the client may not read.
    pub fn limits(&self, recorder: &Recorder) -> Vec<Limit> {
        let mut limits = recorder.limits.in_force(recorder.limits.now());
        limits.retain(|limit| {
            limit
                .selector
                .prefix
                .as_ref()
                .is_none_or(|p| self.is_readable(p))
        });
        limits
    }

    /// `None` stands for an unknown key.
    pub(crate) fn disclosure<'a>(&self, key: Option<&'a str>) -> Disclosure<'a> {
        match key {
            Some(key) if key.starts_with(&self.prefix) && self.is_readable(key) => {
                Disclosure::Named(key)
            }
            // with a prefix, the figures alone would let a client guess a name letter by letter
            _ if self.prefix.is_empty() => Disclosure::Anonymous,
            _ => Disclosure::Excluded,
        }
    }

    /// The folder directly below the prefix, or the prefix itself.
    pub(crate) fn folder<'a>(&self, key: &'a str) -> &'a str {
        folder_of(key, &self.prefix, &DELIMITERS).unwrap_or(&key[..self.prefix.len()])
    }
}
