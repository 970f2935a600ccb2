//! The console with real nodes: interactive in a pseudo terminal, and as a command in scripts.

mod abandoned_lock;
mod backup;
pub mod bundle;
mod changes;
mod connection;
mod data;
mod demo;
mod feed_proxy;
mod import;
mod incidents;
mod keys;
pub mod load;
mod lock;
mod refilled;
mod remedies;
pub mod restart;
mod rolling;
pub mod run;
mod screens;
mod sees;
mod split;
mod suspend;
mod values;
mod vanish;
mod verbs;
mod wait;

use std::time::Duration;

use test_support::{binaries::binaries, cluster::Cluster, node::Node, pty::Terminal};

/// Timeout for procedures that wait for several nodes in turn.
const LONG: Duration = Duration::from_secs(150);
pub const ROWS: u16 = 40;
pub const COLUMNS: u16 = 120;
const STATES: [&str; 3] = ["Connected", "Fallback Mode", "Disconnected"];

pub fn endpoints(cluster: &Cluster) -> Vec<String> {
    cluster.nodes.iter().map(Node::address).collect()
}

pub fn flags(endpoints: &[String]) -> Vec<&str> {
    let pair = |e| ["--endpoint", e];
    endpoints
        .iter()
        .map(String::as_str)
        .flat_map(pair)
        .collect()
}

/// Opens the dashboard.
fn open(endpoints: &[String]) -> Terminal {
    Terminal::spawn(&binaries().ringmaster, &flags(endpoints), ROWS, COLUMNS)
}

/// The connection state in the header.
fn state(screen: &str) -> Option<&'static str> {
    let header = screen.lines().next().unwrap_or_default();
    let mut shown = STATES.into_iter().filter(|state| header.contains(state));
    let state = shown.next();
    assert_eq!(shown.next(), None, "two states at once: {header}");
    state
}

/// The endpoint in the header, if connected.
fn connected_to(screen: &str) -> Option<String> {
    let header = screen.lines().next().unwrap_or_default();
    let mut words = header.split_whitespace();
    let endpoint = words.find(|word| word.starts_with("localhost:"));
    (state(screen) == Some("Connected")).then_some(endpoint?.to_owned())
}

/// Connected, with all of `count` nodes serving.
fn is_well(screen: &str, count: usize) -> bool {
    let health = match count {
        1 | 2 => format!("▲ {count} of 3 copies"),
        _ => "● healthy".to_owned(),
    };
    state(screen) == Some("Connected")
        && screen.contains(&health)
        && screen.contains(&format!("{count} of {count} serving"))
}
