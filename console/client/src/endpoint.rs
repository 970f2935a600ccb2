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

/// Reads `host:port`, a URL, or a port on this machine. Returns `host:port`, and whether the URL asks for TLS.
pub fn parse(text: &str) -> Result<(String, bool), String> {
    let text = text.trim();
    let without = |schemes: [&str; 2]| schemes.iter().find_map(|s| text.strip_prefix(s));
    let secure = without(["https://", "wss://"]);
    let bare = secure.or(without(["http://", "ws://"])).unwrap_or(text);
    Ok((address(bare)?, secure.is_some()))
}

fn address(bare: &str) -> Result<String, String> {
    let bare = bare.trim_end_matches('/');
    if bare.contains([';', ' ']) {
        return Err("separate endpoints with commas".to_owned());
    }
    if bare.contains("://") {
        return Err("only http, https, ws and wss are supported; write host:port".to_owned());
    }
    let (host, port) = match bare.rsplit_once(':') {
        Some(parts) => parts,
        None => ("localhost", bare),
    };
    let host_ok = !host.is_empty()
        && !host.contains(['/', '@', '?', '#', ' '])
        && (!host.contains(':') || (host.starts_with('[') && host.ends_with(']')));
    match port.parse::<u16>() {
        Ok(port) if port > 0 && host_ok => Ok(format!("{host}:{port}")),
        _ => Err("an endpoint is host:port, for example localhost:8081".to_owned()),
    }
}
