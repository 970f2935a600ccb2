//! Addresses of other nodes as an operator writes them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use ringd_base::{address::check_address, failure::Failure};

use super::layers::{Given, checked_parts};

/// Seeds that a node accepts at most.
const SEEDS_MAX: usize = 64;

/// All seeds in the order given, each once.
pub fn collect(given: &[Given]) -> Result<Vec<String>, Failure> {
    let seeds = checked_parts(given, check_address)?;
    if seeds.len() > SEEDS_MAX {
        return Err(Failure::Usage(format!(
            "{} seeds are too many; {SEEDS_MAX} are enough for any cluster",
            seeds.len()
        )));
    }
    Ok(seeds)
}

/// Seeds that are not this node under one of its names.
pub fn without_self(seeds: &[String], advertise: &str, bind: IpAddr, port: u16) -> Vec<String> {
    seeds
        .iter()
        .filter(|s| !is_self(s, advertise, bind, port))
        .cloned()
        .collect()
}

/// The addresses that `localhost` stands for.
fn is_localhost(ip: IpAddr) -> bool {
    ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST
}

/// Other addresses of this machine belong to other nodes, also under the same port.
fn is_self(seed: &str, advertise: &str, bind: IpAddr, port: u16) -> bool {
    seed.eq_ignore_ascii_case(advertise) || is_listened_at(seed, bind, port)
}

/// Whether `HOST:PORT` leads to a listener at `bind` and `port`, as far as that is certain without DNS or routes.
pub fn is_listened_at(address: &str, bind: IpAddr, port: u16) -> bool {
    let Some((host, seed_port)) = address.rsplit_once(':') else {
        return false;
    };
    if seed_port.parse() != Ok(port) {
        return false;
    }
    if host.eq_ignore_ascii_case("localhost") {
        return is_localhost(bind) || bind.is_unspecified();
    }
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    ip.is_ok_and(|ip| listens_at(ip, bind))
}

/// `ringd/src/run/bind.rs` listens on both addresses of `localhost`; `::` takes IPv4 as well.
fn listens_at(ip: IpAddr, bind: IpAddr) -> bool {
    ip == bind
        || bind == Ipv4Addr::LOCALHOST && ip == Ipv6Addr::LOCALHOST
        || bind == Ipv4Addr::UNSPECIFIED && ip.is_ipv4() && ip.is_loopback()
        || bind == Ipv6Addr::UNSPECIFIED && ip.is_loopback()
}

/// Whether a connection from here to this address always leads to this node.
pub fn leads_here(at: SocketAddr, bind: IpAddr, port: u16) -> bool {
    at.port() == port
        && (listens_at(at.ip(), bind) || bind.is_unspecified() && is_on_this_machine(at.ip()))
}

fn is_on_this_machine(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::layers::Origin;

    #[test]
    fn lists_are_split_and_deduplicated() {
        let given = |text: &str| Given {
            text: text.into(),
            origin: Origin::Flag("seed-nodes".into()),
        };
        let seeds = collect(&[given("a:1, b:2"), given("a:1")]).expect("valid");
        assert_eq!(seeds, ["a:1", "b:2"]);
        let error = collect(&[given("a:1,,b:2")]).expect_err("an empty one");
        assert!(error.to_string().starts_with("--seed-nodes"));
    }

    #[test]
    fn a_seed_is_this_node_only_where_it_listens() {
        // the seed's host, under this node's port; the addresses to bind of which it is the node itself
        let cases: [(&str, &[&str]); 6] = [
            ("localhost", &["127.0.0.1", "::1", "0.0.0.0", "::"]),
            ("127.0.0.1", &["127.0.0.1", "0.0.0.0", "::"]),
            ("[::1]", &["127.0.0.1", "::1", "::"]),
            ("127.0.0.2", &["127.0.0.2", "0.0.0.0", "::"]),
            ("10.0.0.1", &["10.0.0.1"]),
            ("node-1.example.net", &[]),
        ];
        let binds = ["127.0.0.1", "::1", "127.0.0.2", "0.0.0.0", "::", "10.0.0.1"];
        for (host, own) in cases {
            for bind in binds {
                let ip = bind.parse().expect("an address");
                let same_port = is_self(&format!("{host}:1"), "me:9", ip, 1);
                assert_eq!(same_port, own.contains(&bind), "{host} from {bind}");
                assert!(!is_self(&format!("{host}:2"), "me:9", ip, 1), "{host}");
                assert!(is_self("me:9", "me:9", ip, 1));
            }
        }
        let leads = |at: &str, bind: &str| {
            let parse = |text: &str| text.parse().expect("an address");
            leads_here(at.parse().expect("an address"), parse(bind), 1)
        };
        assert!(leads("127.0.0.2:1", "0.0.0.0") && leads("127.0.0.2:1", "127.0.0.2"));
        // a load balancer on the same machine
        assert!(!leads("127.0.0.3:1", "127.0.0.2") && !leads("127.0.0.2:2", "0.0.0.0"));
        assert!(!leads("192.0.2.1:1", "0.0.0.0"), "another machine");
        let seeds = ["localhost:1", "localhost:2"].map(String::from);
        let bind = "127.0.0.1".parse().expect("an address");
        assert_eq!(without_self(&seeds, "me:9", bind, 1), ["localhost:2"]);
    }
}
