//! Advertised addresses, as `host:port`.

use std::{net::SocketAddr, time::Duration};

/// Longer than the DNS caches of Kubernetes keep an address.
pub const DNS_CACHE_MAX: Duration = Duration::from_secs(120);

/// Whether its host may lead to another IP address after a restart.
pub fn is_dns_name(address: &str) -> bool {
    address.parse::<SocketAddr>().is_err() && !address.starts_with("localhost:")
}
