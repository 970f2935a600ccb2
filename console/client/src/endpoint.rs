//! The addresses of the nodes, and which of them is asked first.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// Shared by the clones of a client, so that one request finds a node for all that follow.
#[derive(Debug)]
pub struct Endpoints {
    all: Vec<String>,
    first: Mutex<First>,
}

#[derive(Debug, Default, Clone, Copy)]
struct First {
    index: usize,
    responded: Option<Instant>,
}

impl Endpoints {
    pub fn new(all: &[String]) -> Self {
        Self {
            all: all.to_vec(),
            first: Mutex::default(),
        }
    }

    pub fn all(&self) -> &[String] {
        &self.all
    }

    /// All endpoints, beginning with the one that responded last.
    pub fn in_order(&self) -> Vec<&str> {
        let (before, rest) = self.all.split_at(self.first().index);
        rest.iter().chain(before).map(String::as_str).collect()
    }

    pub fn has_responded_within(&self, address: &str, time: Duration) -> bool {
        let first = *self.first();
        self.all[first.index] == address && first.responded.is_some_and(|at| at.elapsed() < time)
    }

    /// The next requests begin at this endpoint.
    pub fn responded(&self, address: &str) {
        if let Some(index) = self.all.iter().position(|other| other == address) {
            *self.first() = First {
                index,
                responded: Some(Instant::now()),
            };
        }
    }

    /// The next requests begin at another endpoint.
    pub fn failed(&self, address: &str) {
        let mut first = self.first();
        if self.all[first.index] == address {
            let index = (first.index + 1) % self.all.len();
            *first = First {
                index,
                responded: None,
            };
        }
    }

    fn first(&self) -> MutexGuard<'_, First> {
        self.first.lock().unwrap_or_else(PoisonError::into_inner)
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
