//! Resolves `host:port` to a socket address without blocking the gossip loop.
//!
//! Literal addresses are parsed directly. Names are looked up in the background and cached; packets
//! wait for the first lookup in a short queue. Of several addresses one of the socket's own family
//! is preferred, so `localhost` works whichever it resolves to first.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use ringd_base::backoff::Backoff;
use ringd_rpc::names;

/// After this time a cached name is looked up again. The old address is used until the result is
/// there.
const FRESH_MS: u64 = 30_000;
/// Delay after the first failed lookup. Retries never end.
const RETRY_MS: u64 = 1_000;
const BACKOFF: Backoff = Backoff::from_millis(RETRY_MS, FRESH_MS);
/// Packets queued for one name.
const WAITING_MAX: usize = 8;
/// Names cached.
const NAMES_MAX: usize = 20_000;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// What to do with a packet for an address.
#[derive(Debug, PartialEq, Eq)]
pub enum Route {
    Now(SocketAddr),
    /// The cached address is old: send, and look the name up again.
    NowAndLookUp(SocketAddr),
    /// Not known yet: the packet is queued; start a lookup.
    LookUp,
    /// The packet is queued for a running lookup, or was dropped.
    Wait,
}

#[derive(Default)]
struct Name {
    address: Option<SocketAddr>,
    looked_up_ms: u64,
    /// Consecutive failed lookups.
    failures: u32,
    looking_up: bool,
    waiting: Vec<Vec<u8>>,
}

impl Name {
    /// Delay from the last failed lookup to the next one.
    fn retry_ms(&self) -> u64 {
        BACKOFF.delay(self.failures.saturating_sub(1)).as_millis() as u64
    }
}

/// The cache of names.
pub struct Addresses {
    /// Whether the socket is an IPv6 one.
    v6: bool,
    names: HashMap<String, Name>,
}

impl Addresses {
    pub fn new(local: Option<SocketAddr>) -> Self {
        Self {
            v6: local.is_some_and(|a| a.is_ipv6()),
            names: HashMap::new(),
        }
    }

    /// Where to send `bytes`. Queues them if the address is not known yet.
    pub fn route(&mut self, address: &str, bytes: &[u8], now_ms: u64) -> Route {
        if let Ok(literal) = address.parse::<SocketAddr>() {
            return fit(literal, self.v6).map_or(Route::Wait, Route::Now);
        }
        if self.names.len() >= NAMES_MAX && !self.names.contains_key(address) {
            self.names.retain(|_, name| name.looking_up);
        }
        let name = self.names.entry(address.to_owned()).or_default();
        let age = now_ms.saturating_sub(name.looked_up_ms);
        let retry_ms = name.retry_ms();
        match name.address {
            Some(known) if age < FRESH_MS || name.looking_up => Route::Now(known),
            Some(known) => {
                name.looking_up = true;
                Route::NowAndLookUp(known)
            }
            None => {
                if name.waiting.len() < WAITING_MAX {
                    name.waiting.push(bytes.to_vec());
                }
                let failed_just_now = name.failures > 0 && age < retry_ms;
                if name.looking_up || failed_just_now {
                    Route::Wait
                } else {
                    name.looking_up = true;
                    Route::LookUp
                }
            }
        }
    }

    /// Takes the result of a lookup; returns the address and the queued packets. After a failed
    /// lookup the old address stays in use.
    pub fn resolved(
        &mut self,
        address: &str,
        found: &[SocketAddr],
        now_ms: u64,
    ) -> Option<(SocketAddr, Vec<Vec<u8>>)> {
        let chosen = choose(found, self.v6);
        let name = self.names.get_mut(address)?;
        name.looking_up = false;
        name.looked_up_ms = now_ms;
        name.failures = match chosen {
            Some(_) => 0,
            None => name.failures.saturating_add(1),
        };
        name.address = chosen.or(name.address);
        let waiting = std::mem::take(&mut name.waiting);
        name.address.map(|address| (address, waiting))
    }

    /// No lookup could be started; the next packet tries again.
    pub fn not_started(&mut self, address: &str) {
        if let Some(name) = self.names.get_mut(address) {
            name.looking_up = false;
        }
    }

    /// The node may have another IP address. Returns whether to start a lookup, however recent the last one is.
    pub fn refresh(&mut self, address: &str) -> bool {
        let name = self.names.get_mut(address);
        name.is_some_and(|name| !std::mem::replace(&mut name.looking_up, true))
    }

    /// Packets that are queued for a lookup.
    pub fn waiting(&self) -> usize {
        self.names.values().map(|n| n.waiting.len()).sum()
    }
}

/// Empty if the name was never resolved and cannot be resolved in time.
pub async fn look_up(address: &str) -> Vec<SocketAddr> {
    let found = names::lookup(address, LOOKUP_TIMEOUT).await;
    found.unwrap_or_default()
}

/// The first address of the socket's family, else the first that it can reach.
fn choose(found: &[SocketAddr], v6: bool) -> Option<SocketAddr> {
    found
        .iter()
        .find(|a| a.is_ipv6() == v6)
        .copied()
        .or_else(|| found.iter().find_map(|a| fit(*a, v6)))
}

/// The address in the form that a socket of that family needs; `None` if it cannot reach it.
fn fit(address: SocketAddr, v6: bool) -> Option<SocketAddr> {
    match (address.ip(), v6) {
        (IpAddr::V4(ip), true) => Some((ip.to_ipv6_mapped(), address.port()).into()),
        (IpAddr::V6(ip), false) => Some((ip.to_ipv4_mapped()?, address.port()).into()),
        _ => Some(address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn addresses_of_the_sockets_family_are_preferred() {
        let both = [addr("[::1]:8081"), addr("127.0.0.1:8081")];
        assert_eq!(choose(&both, false), Some(both[1]));
        assert_eq!(choose(&both, true), Some(both[0]));
        assert_eq!(
            choose(&both[1..], true),
            Some(addr("[::ffff:127.0.0.1]:8081"))
        );
        assert_eq!(choose(&both[..1], false), None);
        assert_eq!(choose(&[], false), None);
    }

    #[test]
    fn a_name_is_looked_up_once_and_packets_wait_for_it() {
        let mut addresses = Addresses::new(Some(addr("127.0.0.1:1")));
        assert_eq!(
            addresses.route("127.0.0.1:5", b"x", 0),
            Route::Now(addr("127.0.0.1:5"))
        );
        assert_eq!(addresses.route("n:5", b"one", 10), Route::LookUp);
        for _ in 0..20 {
            assert_eq!(addresses.route("n:5", b"more", 11), Route::Wait);
        }
        assert_eq!(addresses.waiting(), WAITING_MAX, "the queue is bounded");
        let (to, packets) = addresses
            .resolved("n:5", &[addr("10.0.0.1:5")], 12)
            .expect("resolved");
        assert_eq!((to, packets.len()), (addr("10.0.0.1:5"), WAITING_MAX));
        assert_eq!(packets[0], b"one");
        assert_eq!(addresses.route("n:5", b"x", 13), Route::Now(to));
        let later = 13 + FRESH_MS;
        assert_eq!(addresses.route("n:5", b"x", later), Route::NowAndLookUp(to));
        assert_eq!(addresses.route("n:5", b"x", later), Route::Now(to), "once");
        addresses.resolved("n:5", &[], later);
        assert_eq!(
            addresses.route("n:5", b"x", later + 1),
            Route::Now(to),
            "kept"
        );
        assert_eq!(
            addresses.route("n:5", b"x", later + 1 + FRESH_MS),
            Route::NowAndLookUp(to)
        );
    }

    #[test]
    fn a_refresh_waits_neither_for_the_cache_nor_for_the_backoff() {
        let (old, new) = (addr("10.0.0.1:5"), addr("10.0.0.2:5"));
        for found in [&[old][..], &[]] {
            let mut addresses = Addresses::new(None);
            addresses.route("n:5", b"x", 0);
            addresses.resolved("n:5", found, 1);
            assert!(addresses.refresh("n:5"));
            assert!(!addresses.refresh("n:5"), "one lookup at a time");
            addresses.resolved("n:5", &[new], 2);
            assert_eq!(addresses.route("n:5", b"x", 3), Route::Now(new));
            assert!(!addresses.refresh("10.0.0.1:5"), "not a name");
        }
    }

    #[test]
    fn a_failed_lookup_is_not_repeated_at_once() {
        let mut addresses = Addresses::new(None);
        assert_eq!(addresses.route("gone:5", b"x", 100), Route::LookUp);
        assert_eq!(addresses.resolved("gone:5", &[], 100), None);
        assert_eq!(addresses.waiting(), 0, "the queue is dropped");
        assert_eq!(addresses.route("gone:5", b"x", 101), Route::Wait);
        assert_eq!(
            addresses.route("gone:5", b"x", 100 + RETRY_MS),
            Route::LookUp
        );
    }

    #[test]
    fn a_name_that_never_resolves_is_retried_for_ever_with_backoff() {
        let mut addresses = Addresses::new(None);
        let mut lookups = Vec::new();
        for now in (0..3_600_000).step_by(100) {
            if addresses.route("gone:5", b"x", now) == Route::LookUp {
                lookups.push(now);
                addresses.resolved("gone:5", &[], now);
            }
        }
        let gaps: Vec<u64> = lookups.windows(2).map(|w| w[1] - w[0]).collect();
        assert_eq!(gaps[..6], [1_000, 2_000, 4_000, 8_000, 16_000, 30_000]);
        assert!(gaps[5..].iter().all(|gap| *gap == FRESH_MS), "{gaps:?}");
        assert!(lookups.len() > 100, "for ever");
        let there = [addr("10.0.0.1:5")];
        addresses.resolved("gone:5", &there, 3_600_000);
        assert_eq!(
            addresses.route("gone:5", b"x", 3_600_001),
            Route::Now(there[0])
        );
    }

    #[tokio::test]
    async fn localhost_resolves() {
        let found = look_up("localhost:8081").await;
        assert!(choose(&found, false).is_some(), "{found:?}");
        assert!(look_up("no port here").await.is_empty());
    }
}
