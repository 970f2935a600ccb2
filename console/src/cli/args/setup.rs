//! `init` and `install`: which nodes a cluster has, and where their files go.

use std::path::PathBuf;

use clap::Args;
use ringmaster_ops::setup::cluster_file::NamedNode;
use ringmaster_shared::id::NodeId;

use super::{
    cert::node_hosts,
    ring::replication_factor,
    values::{OutputArgs, days},
};

/// Write the files of a cluster with TLS and tokens: a finished directory for each node
///
/// The first run creates the CA, the tokens and the gossip key. Later runs keep them, and add a node, give a node another
/// machine, or remove one. It contacts no machine: `deploy` brings the files there, or you copy them. The settings in
/// DIR/settings.toml apply to all nodes.
#[derive(Debug, Clone, Args)]
pub struct InitArgs {
    /// A node: `NAME=HOST[:PORT][,ALIAS...][@ZONE]`. The other nodes reach it at HOST, and clients also at each ALIAS.
    /// A node that exists keeps what is left out; a comma without an alias removes its aliases. The default port is 8081
    #[arg(value_name = "NAME=HOST", value_parser = node)]
    pub nodes: Vec<NamedNode>,
    /// Directory of the cluster's secrets; its name is that of the cluster in the console
    #[arg(long, value_name = "DIR", default_value = "ring")]
    pub dir: PathBuf,
    /// Take a node out of all seed lists, after `leave` or `remove`. May be repeated
    #[arg(long, value_name = "NAME")]
    pub remove: Vec<NodeId>,
    /// Issue new certificates to all nodes
    #[arg(long)]
    pub renew: bool,
    /// Lifetime of the certificates that this and later runs issue, days; none is valid longer than the CA [default: 3650]
    #[arg(long, value_name = "DAYS", value_parser = days)]
    pub days: Option<u32>,
    /// Replicas of each key when the nodes found their cluster; at first 3. `replicas` changes a running one
    #[arg(long, value_name = "NUMBER", value_parser = replication_factor())]
    pub replication_factor: Option<u8>,
    /// Port for Redis clients on every node, such as 6379. Later runs keep it; 0 turns it off
    #[arg(long, value_name = "PORT")]
    pub redis_port: Option<u16>,
    /// Allow to replace or remove several nodes in one run, because they have left the ring or their machines are lost
    #[arg(long)]
    pub at_once: bool,
    /// Allow a new cluster of one node
    #[arg(long)]
    pub single: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Copy a directory of `init` to /etc of this machine; needs root
///
/// It starts and restarts nothing. A later run brings what has changed in the directory, and keeps the files and settings
/// that were changed on this machine.
#[derive(Debug, Clone, Args)]
pub struct InstallArgs {
    /// The directory of this machine's node, or `console` for a machine without a node
    #[arg(value_name = "DIR")]
    pub source: PathBuf,
    /// Install also what conflicts with this machine, is older, or is of another node or cluster; each replaced file is
    /// saved as NAME.old
    #[arg(long)]
    pub overwrite: bool,
    /// Install below this directory, for example into the image of a machine
    #[arg(long, value_name = "DIR", default_value = "/")]
    pub root: PathBuf,
    #[command(flatten)]
    pub output: OutputArgs,
}

fn node(text: &str) -> Result<NamedNode, String> {
    let (name, hosts) = text
        .split_once('=')
        .ok_or("expected NAME=HOST, such as node-1=10.0.0.1")?;
    let (hosts, zone) = match hosts.split_once('@') {
        // with a dot it is rather USER@HOST
        Some((hosts, zone)) if NodeId::new(zone).is_ok() && !zone.contains('.') => {
            (hosts, Some(zone.to_owned()))
        }
        Some(_) => {
            return Err(
                "after @ comes a zone of letters, digits, '-' and '_'; a host has no user"
                    .to_owned(),
            );
        }
        None => (hosts, None),
    };
    let (first, aliases) = hosts
        .split_once(',')
        .map_or((hosts, None), |(first, rest)| (first, Some(rest)));
    let (host, port) = without_port(first.trim())?;
    if host.is_empty() || host.starts_with('*') {
        return Err(
            "the first host is the address or name at which the other nodes reach this one"
                .to_owned(),
        );
    }
    let named = node_hosts(&format!("{name}={host},{}", aliases.unwrap_or_default()))?;
    let mut hosts = named.hosts.iter().map(ToString::to_string);
    Ok(NamedNode {
        id: named.node,
        host: hosts.next().unwrap_or_default(),
        port,
        aliases: aliases.map(|_| hosts.collect()),
        zone,
    })
}

/// An IPv6 address has a port only behind brackets.
fn without_port(text: &str) -> Result<(&str, Option<u16>), String> {
    match text.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => match port.parse() {
            Ok(port @ 1..) => Ok((host, Some(port))),
            _ => Err(format!(
                "{text}: expected HOST or HOST:PORT, with a port from 1 to 65535"
            )),
        },
        _ => Ok((text, None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_parsed_or_refused_with_the_reason() {
        for (text, want) in [
            ("a=10.0.0.1", "a 10.0.0.1 None None None"),
            (
                "a=db1.example.net:9,",
                "a db1.example.net Some(9) Some([]) None",
            ),
            (
                "a=DB,x.net,10.0.0.1@z",
                r#"a db None Some(["x.net", "10.0.0.1"]) Some("z")"#,
            ),
            ("a=fd00::1", "a fd00::1 None None None"),
            ("a=[fd00::1]:9", "a fd00::1 Some(9) None None"),
        ] {
            let NamedNode {
                id,
                host,
                port,
                aliases,
                zone,
            } = node(text).expect(text);
            assert_eq!(format!("{id} {host} {port:?} {aliases:?} {zone:?}"), want);
        }
        for (text, why) in [
            ("a=", "first host"),
            ("a=,b", "first host"),
            ("a=*.net", "first host"),
            ("a=b:0", "1 to 65535"),
            ("a=https://b", "HOST:PORT"),
            ("a=b,c:1", "leave out the port"),
            ("a=b@", "a zone"),
            ("a=root@10.0.0.1", "no user"),
            ("10.0.0.1", "NAME=HOST"),
            ("a=0.0.0.0", "all addresses"),
            ("..=a", "another name"),
        ] {
            let error = node(text).expect_err(text);
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
