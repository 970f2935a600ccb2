//! The nodes of a cluster as `init` remembers them, and the rules for changing that list.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use ringmaster_shared::id::NodeId;
use serde::{Deserialize, Serialize};

use super::{
    certificate::{Host, NodeHosts},
    certificates::ensure_distinct,
    refuse,
};
use crate::format::names;

const PORT_DEFAULT: u16 = 8081;
const HEAD: &str = "# The nodes of this cluster. `ringmaster init` writes this file; change it through that command.\n";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterFile {
    /// In the config file of the console.
    pub name: String,
    pub replication_factor: Option<u8>,
    pub redis_port: Option<u16>,
    /// Of the last run that changed a file.
    pub serial: i64,
    #[serde(default)]
    pub nodes: BTreeMap<NodeId, Machine>,
}

/// Where a node runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Machine {
    /// The IP address or DNS name at which the other nodes reach it.
    pub host: String,
    pub port: u16,
    /// Further names and addresses that clients use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    pub zone: Option<String>,
}

impl Machine {
    /// `host:port`.
    pub fn address(&self) -> String {
        match self.host.parse() {
            Ok(ip) => SocketAddr::new(ip, self.port).to_string(),
            Err(_) => format!("{}:{}", self.host, self.port),
        }
    }

    /// A DNS name may stand for any address of the machine.
    pub(super) fn bind(&self) -> IpAddr {
        self.host.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into())
    }

    fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.bind().is_loopback()
    }

    /// The aliases that the node has to allow: it accepts every IP address, and knows no wildcards.
    pub(super) fn allowed_hosts(&self) -> impl Iterator<Item = &str> {
        let aliases = self.aliases.iter().map(String::as_str);
        aliases.filter(|alias| alias.parse::<IpAddr>().is_err() && !alias.starts_with('*'))
    }

    /// The names of its certificate.
    pub(super) fn hosts(&self, node: &NodeId) -> NodeHosts {
        let host = |text: &String| {
            text.parse()
                .map_or_else(|_| Host::Name(text.clone()), Host::Address)
        };
        NodeHosts {
            node: node.clone(),
            hosts: [&self.host]
                .into_iter()
                .chain(&self.aliases)
                .map(host)
                .collect(),
        }
    }
}

/// A node as the operator names it. What is left out stays as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedNode {
    pub id: NodeId,
    pub host: String,
    pub port: Option<u16>,
    pub aliases: Option<Vec<String>>,
    pub zone: Option<String>,
}

impl NamedNode {
    fn machine(&self, before: Option<&Machine>) -> Machine {
        let aliases = self
            .aliases
            .as_ref()
            .or(before.map(|before| &before.aliases));
        Machine {
            host: self.host.clone(),
            port: self
                .port
                .or(before.map(|before| before.port))
                .unwrap_or(PORT_DEFAULT),
            aliases: aliases.cloned().unwrap_or_default(),
            zone: self.zone.clone().or_else(|| before?.zone.clone()),
        }
    }
}

/// What the operator asks of `init`.
#[derive(Debug, Clone, Default)]
pub struct Change {
    /// Nodes that are new, or on another machine.
    pub nodes: Vec<NamedNode>,
    pub remove: Vec<NodeId>,
    pub replication_factor: Option<u8>,
    /// 0 turns the port off.
    pub redis_port: Option<u16>,
    /// Several nodes may lose their machines in one run.
    pub at_once: bool,
}

impl ClusterFile {
    pub fn parse(file: &[u8]) -> anyhow::Result<Self> {
        Ok(toml::from_str(ringmaster_shared::text::decode(file)?)?)
    }

    pub fn text(&self) -> anyhow::Result<String> {
        Ok(format!("{HEAD}{}", toml::to_string(self)?))
    }

    pub fn addresses(&self) -> Vec<String> {
        self.nodes.values().map(Machine::address).collect()
    }

    pub fn changed(&self, change: &Change) -> anyhow::Result<Self> {
        ensure_distinct(change.nodes.iter().map(|node| &node.id))?;
        let mut new = self.clone();
        new.replication_factor = change.replication_factor.or(self.replication_factor);
        new.redis_port = change
            .redis_port
            .or(self.redis_port)
            .filter(|port| *port != 0);
        for id in &change.remove {
            if change.nodes.iter().any(|node| node.id == *id) {
                return refuse(format!(
                    "{id} is both named and removed; to move it, only name it"
                ));
            }
            if !self.nodes.contains_key(id) {
                let known: Vec<&NodeId> = self.nodes.keys().collect();
                return refuse(format!(
                    "{id} is not a node of this cluster, which has {}",
                    names(&known)
                ));
            }
            new.nodes.remove(id);
        }
        for node in &change.nodes {
            new.nodes
                .insert(node.id.clone(), node.machine(self.nodes.get(&node.id)));
        }
        new.check()?;
        new.check_redis_port()?;
        let stays = |id: &NodeId| {
            new.nodes.get(id).map(Machine::address) == self.nodes.get(id).map(Machine::address)
        };
        let gone: Vec<&NodeId> = self.nodes.keys().filter(|id| !stays(id)).collect();
        if gone.len() > 1 && !change.at_once {
            return refuse(format!(
                "{} would be removed or moved together. If they are members, the cluster could lose keys, or a second \
                 one could form; change one node, and the next when `ringmaster check` passes. If they have left the \
                 ring already, or their machines are lost, add --at-once",
                names(&gone)
            ));
        }
        Ok(new)
    }

    fn check_redis_port(&self) -> anyhow::Result<()> {
        let Some(port) = self.redis_port else {
            return Ok(());
        };
        let mut hosts = BTreeMap::new();
        for (id, machine) in &self.nodes {
            if machine.port == port {
                return refuse(format!(
                    "{port} is the main port of {id}; choose another --redis-port"
                ));
            }
            if let Some(other) = hosts.insert(&machine.host, id) {
                return refuse(format!(
                    "{other} and {id} share a machine, and cannot both have the Redis port {port}; use --redis-port 0, \
                     and set redis_port in the ringd.toml of each node"
                ));
            }
        }
        Ok(())
    }

    fn check(&self) -> anyhow::Result<()> {
        if self.nodes.is_empty() {
            return refuse("a cluster needs a node; name one as NAME=HOST".to_owned());
        }
        let has_zones = self.nodes.values().any(|machine| machine.zone.is_some());
        let remote = self
            .nodes
            .iter()
            .find(|(_, machine)| !machine.is_loopback());
        let (mut addresses, mut directories) = (BTreeMap::new(), BTreeMap::new());
        for (id, machine) in &self.nodes {
            if matches!(id.as_str(), "." | "..") {
                return refuse(format!("{id} cannot be the name of a node's directory"));
            }
            // some file systems ignore the case
            if let Some(other) = directories.insert(id.as_str().to_ascii_lowercase(), id) {
                return refuse(format!(
                    "{id} and {other} differ only in case; choose another name"
                ));
            }
            let address = machine.address();
            if let Some(other) = addresses.insert(address.clone(), id) {
                return refuse(format!(
                    "{other} and {id} would both be at {address}; correct the address, or take one out with --remove"
                ));
            }
            if let Some((other, _)) = remote.filter(|_| machine.is_loopback()) {
                return refuse(format!(
                    "{other} could not reach {id} at {address}; name the address of its machine"
                ));
            }
            if has_zones && machine.zone.is_none() {
                return refuse(format!(
                    "other nodes have a zone, and {id} has none; give it one: {id}={address}@ZONE"
                ));
            }
        }
        Ok(())
    }
}
