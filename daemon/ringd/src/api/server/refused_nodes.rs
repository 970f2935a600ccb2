//! Logs nodes whose certificate was refused, once a minute for each address.

use std::{
    collections::HashMap,
    io,
    net::IpAddr,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

const EVERY: Duration = Duration::from_secs(60);
/// Addresses remembered; an attacker may have many.
const ADDRESSES_MAX: usize = 1000;

#[derive(Default)]
pub struct RefusedNodes(Mutex<HashMap<IpAddr, Instant>>);

impl RefusedNodes {
    pub fn report(&self, from: IpAddr, why: &io::Error) {
        if self.is_due(from, Instant::now()) {
            tracing::warn!("refused a node at {from}: {why}");
        }
    }

    fn is_due(&self, from: IpAddr, now: Instant) -> bool {
        let mut logged = self.0.lock();
        logged.retain(|_, at| now.duration_since(*at) < EVERY);
        if logged.contains_key(&from) || logged.len() >= ADDRESSES_MAX {
            return false;
        }
        logged.insert(from, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn an_address_is_logged_once_a_minute() {
        let (refused, start) = (RefusedNodes::default(), Instant::now());
        let due = |last, after| {
            let from = IpAddr::V4(Ipv4Addr::new(10, 0, 0, last));
            refused.is_due(from, start + Duration::from_secs(after))
        };
        assert!(due(1, 0));
        assert!(!due(1, 59));
        assert!(due(2, 59));
        assert!(due(1, 60));
        assert!(!due(2, 60));
    }
}
