//! Settings with which a node starts, but which do not do what the operator probably meant.
//!
//! `--check`, the log and the status show the same sentences.

use std::{
    net::{IpAddr, ToSocketAddrs},
    sync::mpsc,
    thread,
    time::Duration,
};

use super::{Config, cache_size::usable_memory, settings};

/// A start does not wait longer for DNS.
const LOOKUP_TIME: Duration = Duration::from_millis(300);

/// Those that do not depend on the cluster. The first call examines the machine, and blocks.
pub fn all(config: &Config) -> &[String] {
    config.warnings.get_or_init(|| {
        let address = address(config).or_else(|| address_family(config));
        address.into_iter().chain(sizes(config)).collect()
    })
}

/// The sizes that were set to more than this machine has.
fn sizes(config: &Config) -> Vec<String> {
    let (storage, limits) = (&config.storage, &config.limits);
    let dir = std::path::absolute(&config.data_dir).unwrap_or_default();
    let file_system = dir
        .ancestors()
        .find_map(|dir| rustix::fs::statvfs(dir).ok());
    let disk = (
        file_system.map(|fs| fs.f_blocks * fs.f_frsize),
        "on the disk of the data directory",
    );
    let memory = (usable_memory(), "of memory for this process");
    let sizes = [
        (
            "storage.cache_bytes",
            storage.cache_bytes.unwrap_or(0),
            memory,
        ),
        ("limits.watch_bytes", limits.watches.bytes as u64, memory),
        (
            "limits.body_bytes_total",
            limits.body_bytes_total as u64,
            memory,
        ),
        // a start reads a whole segment
        (
            "storage.segment_bytes",
            storage.segment_bytes,
            memory.min(disk),
        ),
        ("storage.reserve_bytes", storage.reserve_bytes, disk),
        ("storage.min_free_bytes", storage.min_free_bytes, disk),
    ];
    let too_large = sizes.into_iter().filter_map(|(key, bytes, (most, what))| {
        let is_default = settings::find(key)?.default == Some(&bytes.to_string());
        let most = most.filter(|most| (1..bytes).contains(most) && !is_default)?;
        Some(format!(
            "{key} is {} MiB, but there are only {} MiB {what}; lower it",
            bytes >> 20,
            most >> 20
        ))
    });
    too_large.collect()
}

/// Whether the advertised name has no address of the family on which the node listens.
fn address_family(config: &Config) -> Option<String> {
    let (advertise, bind) = (&config.advertise, config.bind);
    let (name, (found, answer)) = (advertise.clone(), mpsc::channel());
    thread::Builder::new()
        .spawn(move || drop(found.send(name.to_socket_addrs())))
        .ok()?;
    let mut addresses = answer.recv_timeout(LOOKUP_TIME).ok()?.ok()?;
    let takes_both = bind.is_ipv6() && bind.is_unspecified();
    let (family, wildcard) = if bind.is_ipv4() {
        ("IPv6", "::")
    } else {
        ("IPv4", "0.0.0.0")
    };
    (!takes_both && addresses.all(|at| at.is_ipv4() != bind.is_ipv4())).then(|| {
        format!("the node advertises {advertise}, which has only {family} addresses, but listens on {bind}; set bind to {wildcard}")
    })
}

/// Why other machines cannot reach this node at its advertised address.
fn address(config: &Config) -> Option<String> {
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

/// `in_use` is the replication factor of the cluster. No restart applies the setting, so an edit counts at once.
pub fn replication_factor(config: &Config, in_use: u8) -> Option<String> {
    let edited = config.file().filter(|file| file.has_changed());
    let edited = edited.and_then(|_| config.reloaded().ok());
    let config = edited.as_ref().unwrap_or(config);
    let wanted = config.replication_factor;
    (config.is_factor_given && wanted != in_use).then(|| {
        format!(
            "replication_factor is set to {wanted}, but the cluster has {in_use}; set it to {in_use}, which needs no \
             restart in a config file, or change the cluster with `ringmaster replicas {wanted}`"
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
        assert!(warning.contains("set to 3") && warning.contains("has 1"));
    }
}
