//! Looks up `host:port`, and goes on with the last addresses while that fails: connections between nodes must
//! not depend on DNS once they have worked.

use std::{collections::HashMap, net::SocketAddr, sync::LazyLock, time::Duration};

use parking_lot::Mutex;
use tokio::time::timeout;

/// Addresses used of a name, which can stand for all nodes.
const ADDRESSES_MAX: usize = 64;
/// Far more names than a cluster has nodes and seeds. Beyond it, all are looked up anew.
const NAMES_MAX: usize = 4096;

/// Static, because names mean the same in the whole process.
static NAMES: LazyLock<Names> = LazyLock::new(Names::default);

#[derive(Default)]
struct Names {
    /// By host, because a node can move to another port while lookups fail.
    last: Mutex<HashMap<String, Vec<SocketAddr>>>,
}

impl Names {
    fn last(&self, address: &str) -> Option<Vec<SocketAddr>> {
        let (host, port) = address.rsplit_once(':')?;
        let (mut last, port) = (self.last.lock().get(host)?.clone(), port.parse().ok()?);
        for at in &mut last {
            at.set_port(port);
        }
        Some(last)
    }

    /// Remembers what a lookup found; otherwise returns what the last successful one did.
    fn settle(
        &self,
        address: &str,
        found: Result<Vec<SocketAddr>, String>,
    ) -> Result<Vec<SocketAddr>, String> {
        let why = match found {
            Ok(found) if !found.is_empty() => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                let mut last = self.last.lock();
                if last.len() >= NAMES_MAX && !last.contains_key(host) {
                    last.clear();
                }
                last.insert(host.to_owned(), found.clone());
                return Ok(found);
            }
            Ok(_) => "the name has no address".to_owned(),
            Err(why) => why,
        };
        let last = self.last(address).ok_or_else(|| why.clone())?;
        tracing::debug!("{address}: {why}; using its last addresses");
        Ok(last)
    }
}

/// What a name stood for when it was last looked up.
pub fn last(address: &str) -> Vec<SocketAddr> {
    let mut last = NAMES.last(address).unwrap_or_default();
    last.sort();
    last
}

/// Takes what an earlier process found, for as long as lookups fail.
pub fn restore(address: &str, found: Vec<SocketAddr>) {
    if !found.is_empty() && NAMES.last(address).is_none() {
        let _ = NAMES.settle(address, Ok(found));
    }
}

/// At least one address, or the reason why there is none. Takes at most `limit`, and half of it if the name was
/// found before.
pub async fn lookup(address: &str, limit: Duration) -> Result<Vec<SocketAddr>, String> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let limit = match NAMES.last(address) {
        Some(_) => limit / 2,
        None => limit,
    };
    NAMES.settle(address, lookup_anew(address, limit).await)
}

/// Ignores the last addresses, like a process that has never found the name.
pub async fn lookup_anew(address: &str, limit: Duration) -> Result<Vec<SocketAddr>, String> {
    match timeout(limit, tokio::net::lookup_host(address)).await {
        Ok(Ok(found)) => Ok(found.take(ADDRESSES_MAX).collect()),
        Ok(Err(error)) => Err(format!("cannot resolve the name: {error}")),
        Err(_) => Err("name resolution timed out".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_new_lookup_ignores_the_last_addresses() {
        // the zero byte fails the lookup before it reaches a resolver
        let (name, known) = ("gone\0:8081", vec![SocketAddr::from(([10, 0, 0, 1], 8081))]);
        restore(name, known.clone());
        assert_eq!(lookup(name, Duration::from_secs(60)).await, Ok(known));
        assert!(lookup_anew(name, Duration::from_secs(60)).await.is_err());
    }

    #[test]
    fn a_name_that_stops_resolving_keeps_its_last_addresses() {
        let names = Names::default();
        let at = |last: u8| SocketAddr::from(([10, 0, 0, last], 8081));
        let fails = || Err("SERVFAIL".to_owned());
        assert_eq!(names.settle("a:8081", fails()), fails());
        assert_eq!(names.settle("a:8081", Ok(vec![at(1)])), Ok(vec![at(1)]));
        assert_eq!(names.settle("a:8081", fails()), Ok(vec![at(1)]));
        assert_eq!(names.settle("a:8081", Ok(Vec::new())), Ok(vec![at(1)]));
        assert_eq!(names.settle("b:8081", fails()), fails());
        assert_eq!(names.settle("a:8081", Ok(vec![at(2)])), Ok(vec![at(2)]));
        assert_eq!(names.settle("a:8081", fails()), Ok(vec![at(2)]));
        let moved = SocketAddr::from(([10, 0, 0, 2], 8082));
        assert_eq!(names.settle("a:8082", fails()), Ok(vec![moved]));
        for n in 0..=NAMES_MAX {
            names
                .settle(&n.to_string(), Ok(vec![at(3)]))
                .expect("found");
        }
        assert!(names.last.lock().len() <= NAMES_MAX);
    }
}
