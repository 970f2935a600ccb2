//! The client against scripted nodes on real sockets. `tests/process/client.rs` of the workspace runs it against real ones.

mod batches;
mod errors;
mod expiry;
mod failover;
mod features;
mod keys;
mod locks;
mod proxies;
mod watch;

use std::time::Duration;

use fake_node::{Reply, ok};
use ringmaster_client::Client;
use serde_json::{Value, json};

/// A client that asks each node at most once.
fn client(endpoints: &[&str]) -> Client {
    let builder = Client::builder(endpoints).retry_for(Duration::ZERO);
    builder.build().expect("a client")
}

/// A client that repeats for longer than any test runs.
fn patient(endpoints: &[&str]) -> Client {
    let hour = Duration::from_secs(3600);
    let builder = Client::builder(endpoints).retry_for(hour).timeout(hour);
    let client = builder.build().expect("a client");
    // a second request to a slow node would take one of its prepared replies
    match endpoints {
        [_] => client.without_hedging(),
        _ => client,
    }
}

fn read(value: &Value) -> Reply {
    ok(&json!({"value": value, "context": "read"}))
}

fn written() -> Reply {
    ok(&json!({"context": "written"}))
}
