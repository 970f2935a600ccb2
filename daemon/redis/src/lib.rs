//! The Redis port without its I/O: the protocol, the table of commands, transactions and scripts.
//!
//! - A [`Decoder`] turns bytes into requests, and a [`Session`] turns each into an [`Action`] for the node.
//! - Whatever touches a key is a [`Program`]: a pure function of the key's value, its deadline and the time.
//! - Anything outside the table gets an error that names it, and changes nothing.
//! - Time and memory are bounded for every input.

mod command;
mod decoder;
mod entry;
mod environment;
mod error;
mod handshake;
mod keyspace;
mod number;
mod pipeline;
mod program;
mod reply;
mod scan;
mod script;
mod session;
mod table;
#[cfg(test)]
#[path = "../tests/session/mod.rs"]
mod tests;
mod tracking;
mod transaction;

pub use self::{
    decoder::Decoder,
    error::Refusal,
    handshake::{Identity, UNNAMED},
    keyspace::Abilities,
    pipeline::{Following, PIPELINE_BYTES_MAX, PIPELINE_COMMANDS_MAX, Pipeline, next_runs},
    program::{Access, Job, Program, Rename},
    reply::{Protocol, REPLY_BYTES_MAX, Reply},
    scan::Scan,
    script::Scripts,
    session::{Action, Login, Port, Session, Work},
};
