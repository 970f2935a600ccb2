//! The nodes of a cluster as `init` remembers them, and the rules for changing that list.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use ringmaster_shared::id::NodeId;
use serde::{Deserialize, Serialize};

use super::{certificates::ensure_distinct, refuse};
use crate::{
    certificate::{Host, NodeHosts},
    format::names,
};

const HEAD: &str = "# The nodes of this cluster. `ringmaster init` writes this file; change it through that command.\n";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterFile {
    /// In the config file of the console.
    pub name: String,
    pub replication_factor: Option<u8>,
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

/// What the operator asks of `init`.
#[derive(Debug, Clone, Default)]
pub struct Change {
    /// Nodes that are new, or on another machine. One without a zone keeps the zone that it has.
    pub nodes: Vec<(NodeId, Machine)>,
    pub remove: Vec<NodeId>,
    pub replication_factor: Option<u8>,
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
        ensure_distinct(change.nodes.iter().map(|(id, _)| id))?;
        let mut new = self.clone();
        if let Some(factor) = change.replication_factor {
            if !self.nodes.is_empty() && self.replication_factor != Some(factor) {
                let why = "the replication factor of a cluster cannot be changed; leave out --replication-factor";
                return refuse(why.to_owned());
            }
            new.replication_factor = Some(factor);
        }
        for id in &change.remove {
            if change.nodes.iter().any(|(named, _)| named == id) {
                return refuse(format!(
                    "{id} is both named and removed; to move it, only name it"
                ));
            }
            if !self.nodes.contains_key(id) {
                let known: Vec<&NodeId> = self.nodes.keys().collect();
                return refuse(format!(
                    "{id} is no node of this cluster, which has {}",
                    names(&known)
                ));
            }
            new.nodes.remove(id);
        }
        for (id, machine) in &change.nodes {
            let mut machine = machine.clone();
            machine.zone = machine.zone.or_else(|| self.nodes.get(id)?.zone.clone());
            new.nodes.insert(id.clone(), machine);
        }
        new.check()?;
        Ok(new)
    }

    fn check(&self) -> anyhow::Result<()> {
        if self.nodes.is_empty() {
            return refuse("a cluster needs a node; name one as NAME=HOST".to_owned());
        }
        let has_zones = self.nodes.values().any(|machine| machine.zone.is_some());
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
            if has_zones && machine.zone.is_none() {
                return refuse(format!(
                    "other nodes have a zone, and {id} has none; give it one: {id}={address}@ZONE"
                ));
            }
        }
        Ok(())
    }
}
