//! The addresses of the nodes, which of them is asked first, and since when each has been silent.
//!
//! Silence is a fact about a node. It begins with the first request after the node's last response, and continues when
//! the future of that request is dropped.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

/// After this time without a response, calls and watches leave a node.
pub const SILENCE: Duration = Duration::from_secs(1);

/// Shared by the clones of a client, so that one request finds a node for all that follow.
#[derive(Debug)]
pub struct Endpoints {
    all: Vec<String>,
    state: Mutex<State>,
    /// Wakes the watches when calls have left a silent node.
    deserted: Notify,
}

#[derive(Debug)]
struct State {
    first: usize,
    /// When the first endpoint last responded.
    responded: Option<Instant>,
    /// For each endpoint.
    silences: Vec<Silence>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Silence {
    /// When the oldest request without a response was sent.
    since: Option<Instant>,
    /// The value of `since` when another node last served a call in its place.
    when_deserted: Option<Instant>,
}

impl State {
    fn advance(&mut self) {
        (self.first, self.responded) = ((self.first + 1) % self.silences.len(), None);
    }
}

impl Endpoints {
    pub fn new(all: &[String]) -> Self {
        Self {
            all: all.to_vec(),
            state: Mutex::new(State {
                first: 0,
                responded: None,
                silences: vec![Silence::default(); all.len()],
            }),
            deserted: Notify::new(),
        }
    }

    pub fn all(&self) -> &[String] {
        &self.all
    }

    /// All endpoints, beginning with the one that responded last, unless that has become silent.
    pub fn in_order(&self) -> Vec<&str> {
        let mut state = self.state();
        let since = state.silences.get(state.first).and_then(|node| node.since);
        if since.is_some_and(|since| since.elapsed() >= SILENCE) {
            state.advance();
        }
        let (before, rest) = self.all.split_at(state.first);
        rest.iter().chain(before).map(String::as_str).collect()
    }

    pub fn has_responded_within(&self, address: &str, time: Duration) -> bool {
        let state = self.state();
        self.all[state.first] == address && state.responded.is_some_and(|at| at.elapsed() < time)
    }

    /// Its silence begins, unless it has begun already.
    pub fn asked(&self, address: &str) {
        if let Some(index) = self.index(address) {
            let since = &mut self.state().silences[index].since;
            since.get_or_insert_with(Instant::now);
        }
    }

    /// Its silence ends, even if the response is an error.
    pub fn heard(&self, address: &str) {
        if let Some(index) = self.index(address) {
            self.state().silences[index] = Silence::default();
        }
    }

    /// The next requests begin at this endpoint.
    pub fn responded(&self, address: &str) {
        let Some(index) = self.index(address) else {
            return;
        };
        let mut state = self.state();
        (state.first, state.responded) = (index, Some(Instant::now()));
        state.silences[index] = Silence::default();
        for other in state.silences.iter_mut().filter(|s| s.since.is_some()) {
            other.when_deserted = other.since.take();
            self.deserted.notify_waiters();
        }
    }

    /// The next requests begin at another endpoint.
    pub fn failed(&self, address: &str) {
        let mut state = self.state();
        if self.all[state.first] == address {
            state.advance();
        }
    }

    /// Returns when calls have left this endpoint for a silence that began after `heard`, and has lasted [`SILENCE`].
    pub async fn until_deserted(&self, address: &str, heard: Instant) {
        loop {
            let change = self.deserted.notified();
            let index = self.index(address);
            let since = index.and_then(|index| self.state().silences[index].when_deserted);
            match since.filter(|since| *since > heard) {
                Some(since) if since.elapsed() >= SILENCE => return,
                Some(since) => sleep_until(since + SILENCE).await,
                None => change.await,
            }
        }
    }

    fn index(&self, address: &str) -> Option<usize> {
        self.all.iter().position(|other| other == address)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads `host:port`, a URL, or a port on this machine. Returns `host:port` with the path prefix of a proxy, if any,
/// and whether the URL asks for TLS.
pub fn parse(text: &str) -> Result<(String, bool), String> {
    let text = text.trim();
    let without = |schemes: [&str; 2]| schemes.iter().find_map(|s| text.strip_prefix(s));
    let secure = without(["https://", "wss://"]);
    let plain = without(["http://", "ws://"]);
    let default_port = secure.map(|_| "443").or(plain.map(|_| "80"));
    let bare = secure.or(plain).unwrap_or(text);
    Ok((address(bare, default_port)?, secure.is_some()))
}

/// `host:port`, and the path prefix with its leading slash.
pub fn split_path(endpoint: &str) -> (&str, &str) {
    endpoint.split_at(endpoint.find('/').unwrap_or(endpoint.len()))
}

fn address(bare: &str, default_port: Option<&str>) -> Result<String, String> {
    let bare = bare.trim_end_matches('/');
    if bare.contains([';', ' ']) {
        return Err("separate endpoints with commas".to_owned());
    }
    if bare.contains("://") {
        return Err("only http, https, ws and wss are supported; write host:port".to_owned());
    }
    let (bare, path) = split_path(bare);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-._~".contains(c);
    if !path.chars().all(is_plain) || path.contains("/api/v1") || path == "/ws" {
        return Err(format!(
            "{path} is no path prefix of a proxy; an endpoint is host:port"
        ));
    }
    let (host, port) = match bare.rsplit_once(':') {
        Some(parts) if !bare.ends_with(']') => parts,
        _ if bare.bytes().all(|byte| byte.is_ascii_digit()) => ("localhost", bare),
        _ => (bare, default_port.unwrap_or_default()),
    };
    let host_ok = !host.is_empty()
        && !host.contains(['@', '?', '#'])
        && (!host.contains(':') || (host.starts_with('[') && host.ends_with(']')));
    match port.parse::<u16>() {
        Ok(port) if port > 0 && host_ok => Ok(format!("{host}:{port}{path}")),
        _ => Err("an endpoint is host:port, for example localhost:8081".to_owned()),
    }
}
