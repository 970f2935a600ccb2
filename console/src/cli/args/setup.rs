//! `init` and `install`: which nodes a cluster has, and where their files go.

use std::path::PathBuf;

use clap::{Args, value_parser};
use ringmaster_ops::{certificate::DAYS_DEFAULT, setup::cluster_file::Machine};
use ringmaster_shared::id::NodeId;

use super::{
    cert::node_hosts,
    values::{OutputArgs, node_id},
};

const PORT_DEFAULT: u16 = 8081;

/// Write the files of a cluster with TLS and login: a finished directory for each node
///
/// The first run creates the CA, the tokens and the gossip key. Later runs keep them, and add a node, give a node another
/// machine, or remove one. Each run prints what to copy where; it contacts no machine.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  \
    ringmaster init node-1=10.0.0.1 node-2=10.0.0.2 node-3=10.0.0.3\n  \
    ringmaster init node-4=db4.example.net:9000,ring.example.net@zone-a\n  \
    ringmaster init node-2=10.0.0.5\n  \
    ringmaster init --remove node-4")]
pub struct InitArgs {
    /// A node: NAME=HOST[:PORT][,ALIAS...][@ZONE]. The other nodes reach it at HOST, and clients also at each ALIAS.
    /// Without =HOST the name is also the host
    #[arg(value_name = "NAME=HOST", value_parser = node)]
    pub nodes: Vec<(NodeId, Machine)>,
    /// Directory of the cluster's secrets; its name is that of the cluster in the console
    #[arg(long, value_name = "DIR", default_value = "ring")]
    pub dir: PathBuf,
    /// Take a node out of all seed lists, after `leave` or `remove`. May be repeated
    #[arg(long, value_name = "NAME", value_parser = node_id)]
    pub remove: Vec<NodeId>,
    /// Issue new certificates to all nodes
    #[arg(long)]
    pub renew: bool,
    /// Lifetime of the certificates that this run issues, days; none is valid longer than the CA
    #[arg(long, value_name = "DAYS", default_value_t = DAYS_DEFAULT, value_parser = value_parser!(u32).range(1..))]
    pub days: u32,
    /// Replicas of each key in a new cluster; without it, 3
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u8).range(1..=9))]
    pub replication_factor: Option<u8>,
    /// Allow a new cluster of one node
    #[arg(long)]
    pub single: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Copy a directory of `init` to /etc of this machine; needs root
///
/// It starts and restarts nothing. A later run brings certificates, tokens, keyring and seeds up to date, and keeps all
/// other settings of this machine.
#[derive(Debug, Clone, Args)]
pub struct InstallArgs {
    /// The directory of this machine's node, or `console` for a machine without a node
    #[arg(value_name = "DIR")]
    pub source: PathBuf,
    /// Also replace files that were changed on this machine, or are of another node or cluster; each is saved as NAME.old
    #[arg(long)]
    pub overwrite: bool,
    /// Install below this directory, for example into the image of a machine
    #[arg(long, value_name = "DIR", default_value = "/")]
    pub root: PathBuf,
    #[command(flatten)]
    pub output: OutputArgs,
}

fn node(text: &str) -> Result<(NodeId, Machine), String> {
    let (text, zone) = match text.split_once('@') {
        Some((text, zone)) if NodeId::new(zone).is_ok() => (text, Some(zone.to_owned())),
        Some(_) => return Err("a zone is 1 to 64 letters, digits, '-', '_' or '.'".to_owned()),
        None => (text, None),
    };
    let (name, hosts) = text
        .split_once('=')
        .map_or((None, text), |(name, hosts)| (Some(name), hosts));
    let (first, aliases) = hosts.split_once(',').unwrap_or((hosts, ""));
    let (host, port) = without_port(first.trim())?;
    if host.is_empty() || host.starts_with('*') {
        return Err(
            "the first host is the address or name at which the other nodes reach this one"
                .to_owned(),
        );
    }
    let named = node_hosts(&format!("{}={host},{aliases}", name.unwrap_or(host)))?;
    let mut hosts = named.hosts.iter().map(ToString::to_string);
    let machine = Machine {
        host: hosts.next().unwrap_or_default(),
        port,
        aliases: hosts.collect(),
        zone,
    };
    Ok((named.node, machine))
}

/// An IPv6 address has a port only behind brackets.
fn without_port(text: &str) -> Result<(&str, u16), String> {
    match text.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => match port.parse() {
            Ok(port @ 1..) => Ok((host, port)),
            _ => Err(format!(
                "{text}: expected HOST or HOST:PORT, with a port from 1 to 65535"
            )),
        },
        _ => Ok((text, PORT_DEFAULT)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_parsed_or_refused_with_the_reason() {
        for (text, want) in [
            ("a=10.0.0.1", "a 10.0.0.1:8081 [] None"),
            (
                "db1.example.net:9",
                "db1.example.net db1.example.net:9 [] None",
            ),
            (
                "a=DB:9000,x.net,10.0.0.1@z",
                r#"a db:9000 ["x.net", "10.0.0.1"] Some("z")"#,
            ),
            ("a=fd00::1", "a [fd00::1]:8081 [] None"),
            ("a=[fd00::1]:9", "a [fd00::1]:9 [] None"),
        ] {
            let (id, on) = node(text).expect(text);
            assert_eq!(
                format!("{id} {} {:?} {:?}", on.address(), on.aliases, on.zone),
                want
            );
        }
        for (text, why) in [
            ("a=", "first host"),
            ("a=,b", "first host"),
            ("a=*.net", "first host"),
            ("a=b:0", "1 to 65535"),
            ("a=https://b", "HOST:PORT"),
            ("a=b,c:1", "leave out the port"),
            ("a=b@", "a zone"),
            ("a=root@b c", "a zone"),
            ("a=0.0.0.0", "all addresses"),
            ("..=a", "another name"),
        ] {
            let error = node(text).expect_err(text);
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
