#![doc = include_str!("../README.md")]

mod batch;
mod builder;
mod call;
mod client;
mod connection;
mod endpoint;
mod error;
mod expiry;
mod failover;
mod finite;
mod heartbeat;
pub mod history;
mod http;
mod items;
mod keys;
mod list;
mod lock;
mod node;
mod pool;
mod queue;
mod race;
mod read_ahead;
mod registration;
mod retry;
mod tls;
mod token;
mod value;
mod wait;
mod watch;

pub use builder::ClientBuilder;
pub use client::Client;
pub use error::{Error, ErrorKind, Outcome, Result};
pub use expiry::{Expiry, Renew, Renewed};
pub use items::Items;
pub use keys::Write;
pub use list::{Children, Keys, Listed};
pub use lock::{Claim, Lock, Lost};
pub use registration::Registration;
pub use ringmaster_shared::{api::data::Consistency, error::ErrorCode};
pub use value::{Context, Entry, Receipt, Siblings};
pub use watch::{Event, LiveMap, Put, Snapshot, Watch, WatchRequest};

/// What the console needs beyond keys and values: each route of each node, and the parts of failover.
///
/// This module and the hidden methods follow the console. They are not part of the crate's promise of compatibility.
#[doc(hidden)]
pub mod admin {
    pub use ringmaster_pki::NODE_NAME;

    pub use crate::{
        batch::KeyAnswer,
        connection::{ConnectError, Stream, innermost, reason},
        endpoint::parse as parse_endpoint,
        error::NO_ANSWER,
        expiry::time_left,
        http::{Access, Names},
        lock::{Attempt, LockKey, State as LockState, is_lock_value, is_outage, lock_backoff},
        node::{
            BULK_PAGE, Condition, EventMark, Identity, ListQuery, Mutation, Node, ObservationScope,
            Order, PAGE_MAX, PATIENT_TIMEOUT, REPORT_SILENCE_AFTER, Scope,
        },
        race::{HEDGE_MS, Race, RaceStep, TryId},
        retry::{Backoff, Retry},
        value::{Content, Versions},
        watch::ExactChanges,
    };
}
