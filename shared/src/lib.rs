//! Types and rules shared by the daemon and the console: IDs, hashing, partition placement,
//! versions, quorum arithmetic, REST and WebSocket types.
//!
//! All functions are pure: no I/O, clock or randomness, so that the simulator can use them too.

pub mod address;
pub mod api;
pub mod backoff;
pub mod clock;
pub mod collection;
pub mod context;
pub mod database;
pub mod error;
pub mod event;
pub mod export;
pub mod feed;
pub mod folder;
pub mod id;
pub mod json_text;
pub mod key;
pub mod list;
pub mod load_history;
pub mod lock;
pub mod member;
pub mod placement;
pub mod plural;
pub mod proposal;
pub mod quorum;
pub mod release;
pub mod rights;
pub mod settings;
pub mod signals;
#[cfg(feature = "tokens-file")]
pub mod summary;
pub mod text;
pub mod time;
#[cfg(feature = "tokens-file")]
pub mod tokens_file;
pub mod topology;
pub mod variables;
pub mod version;
pub mod zones;
