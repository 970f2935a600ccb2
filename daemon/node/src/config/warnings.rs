//! Settings with which a node starts, but which do not do what the operator probably meant.
//!
//! `--check`, the log and the status show the same sentences.

use std::net::IpAddr;

use super::Config;

/// Why other machines cannot reach this node at its advertised address.
pub fn address(config: &Config) -> Option<String> {
    let (advertise, bind) = (&config.advertise, config.bind);
    let host = advertise.rsplit_once(':')?.0.trim_matches(['[', ']']);
    let is_elsewhere = match host.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => {
            return Some(format!(
                "--advertise={advertise} is a wildcard address, so nodes on other machines connect to themselves; \
                 advertise the address of this machine"
            ));
        }
        Ok(ip) => (bind.is_loopback() && !ip.is_loopback()) || (bind.is_ipv4() && ip.is_ipv6()),
        Err(_) => bind.is_loopback() && host.rsplit('.').next() != Some("localhost"),
    };
    is_elsewhere.then(|| {
        format!(
            "the node advertises {advertise}, but listens only on {bind}; set --bind, unless that address is forwarded here"
        )
    })
}

/// `in_use` is the replication factor of the cluster.
pub fn replication_factor(config: &Config, in_use: u8) -> Option<String> {
    let wanted = config.replication_factor;
    (config.is_factor_given && wanted != in_use).then(|| {
        format!(
            "replication_factor is set to {wanted}, but the cluster was founded with {in_use}, which cannot \
             change; to get {wanted} replicas, restore a backup into a new cluster"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;

    #[test]
    fn an_address_at_which_the_node_does_not_listen_is_named() {
        for (bind, advertise, warns) in [
            ("0.0.0.0", "0.0.0.0:8081", true),
            ("::", "[::]:8081", true),
            ("127.0.0.1", "10.9.0.1:8081", true),
            ("127.0.0.1", "ring-1.example.net:8081", true),
            ("::1", "[fd00::1]:8081", true),
            ("0.0.0.0", "[fd00::1]:8081", true),
            ("127.0.0.1", "localhost:8081", false),
            ("127.0.0.1", "127.0.0.1:9000", false),
            ("0.0.0.0", "ring-1.example.net:8081", false),
            ("::", "10.9.0.1:8081", false),
            // behind NAT
            ("10.0.0.1", "192.0.2.1:8081", false),
        ] {
            let given = [("node_id", "a"), ("bind", bind), ("advertise", advertise)];
            let warning = address(&config(&given).expect("valid"));
            assert_eq!(warning.is_some(), warns, "{bind} as {advertise}");
            assert!(warning.is_none_or(|text| text.contains(advertise)));
        }
    }

    #[test]
    fn only_a_factor_that_the_operator_has_set_can_differ() {
        let unset = config(&[("node_id", "a")]).expect("valid");
        assert_eq!(replication_factor(&unset, 1), None);
        let three = config(&[("node_id", "a"), ("replication_factor", "3")]).expect("valid");
        assert_eq!(replication_factor(&three, 3), None);
        let warning = replication_factor(&three, 1).expect("it differs");
        assert!(warning.contains("set to 3") && warning.contains("with 1"));
    }
}
