//! The texts of `ringd.toml` and of the console's `config.toml`.
//!
//! Operators edit these files. So a file that exists gets only single values changed, and keeps all else.

use std::path::Path;

use anyhow::Context;
use ringmaster_shared::{id::NodeId, text};
use toml_edit::{Array, DocumentMut, Item, TableLike, Value};

use super::cluster_file::Machine;

const SEEDS: &str = "seed_nodes";
const ALLOWED_HOSTS: &str = "allowed_hosts";

const NODE: &str = r#"# Settings of this node; /usr/share/doc/ringd/ringd.example.toml has all of them.

node_id = ""
data_dir = "/var/lib/ringd"
tls_dir = "/etc/ringd/tls"
tokens_file = "/etc/ringd/tokens.toml"

[gossip]
keyring_file = "/etc/ringd/keyring"
"#;

const CONSOLE: &str =
    "# The clusters of `ringmaster`. Without --cluster or --endpoint it uses the default.\n\n";

pub struct Settings {
    document: DocumentMut,
    has_crlf: bool,
}

impl Settings {
    pub fn parse(content: &[u8], path: &Path) -> anyhow::Result<Self> {
        let parse = || {
            let text = text::decode(content)?;
            anyhow::Ok(Self {
                document: text.parse()?,
                has_crlf: text.contains("\r\n"),
            })
        };
        parse().with_context(|| format!("{} is not valid TOML", path.display()))
    }

    fn of(text: &str) -> Self {
        let document = text.parse().expect("the templates are valid");
        Self {
            document,
            has_crlf: false,
        }
    }

    pub fn bytes(&self) -> Vec<u8> {
        let text = self.document.to_string();
        if self.has_crlf {
            text.replace("\r\n", "\n")
                .replace('\n', "\r\n")
                .into_bytes()
        } else {
            text.into_bytes()
        }
    }

    pub fn new_node(id: &NodeId, replication_factor: Option<u8>) -> Self {
        let mut new = Self::of(NODE);
        new.set("node_id", id.as_str());
        if let Some(factor) = replication_factor {
            new.set("replication_factor", i64::from(factor));
        }
        new
    }

    /// `None` in the file that the package installs.
    pub fn node_id(&self) -> Option<&str> {
        self.document
            .get("node_id")?
            .as_str()
            .filter(|id| !id.is_empty())
    }

    /// Changes what differs between the two machines; `from` is `None` for a new file.
    pub fn move_node(&mut self, from: Option<&Machine>, to: &Machine) {
        if from.is_none_or(|from| from.address() != to.address()) {
            self.set("bind", to.bind().to_string());
            self.set("port", i64::from(to.port));
            if to.bind().is_unspecified() {
                self.set("advertise", to.address());
            } else {
                self.document.remove("advertise");
            }
        }
        if let Some(zone) = to
            .zone
            .as_ref()
            .filter(|_| from.is_none_or(|from| from.zone != to.zone))
        {
            self.set("zone", zone);
        }
        let before = strings(self.document.get(ALLOWED_HOSTS));
        let mut hosts = before.clone();
        hosts.retain(|host| {
            from.is_none_or(|from| !from.aliases.contains(host) || to.aliases.contains(host))
        });
        for host in to.allowed_hosts() {
            if !hosts.iter().any(|known| known == host) {
                hosts.push(host.to_owned());
            }
        }
        if hosts != before {
            self.set(ALLOWED_HOSTS, Array::from_iter(hosts));
        }
    }

    pub fn seeds(&self) -> Vec<String> {
        strings(self.document.get(SEEDS))
    }

    pub fn set_seeds(&mut self, seeds: &[String]) {
        if self.seeds() != seeds {
            self.set(SEEDS, Array::from_iter(seeds));
        }
    }

    /// Takes the settings of `other` that this file lacks or leaves blank.
    pub fn fill_in(&mut self, other: &Self) {
        if self.document.to_string().is_empty() {
            // with its comments
            self.document = other.document.clone();
        }
        fill_in(self.document.as_table_mut(), other.document.as_table());
    }

    /// The settings of `other` that have another value here, or none.
    pub fn differences(&self, other: &Self) -> Vec<String> {
        let table = |of: &Self| of.document.to_string().parse().unwrap_or_default();
        differences(&table(self), &table(other), "")
    }

    /// A config file of the console whose default is this cluster. The paths start at its directory.
    pub fn new_console(cluster: &str, ca_file: &str, token_file: &str) -> Self {
        let mut new = Self::of(&format!("{CONSOLE}default = ''\n"));
        new.set_default_cluster(cluster);
        let mut table = toml_edit::Table::new();
        set(&mut table, "endpoints", Array::new().into());
        set(&mut table, "ca_file", ca_file.into());
        set(&mut table, "token_file", token_file.into());
        let mut clusters = toml_edit::Table::new();
        clusters.set_implicit(true);
        clusters.insert(cluster, table.into());
        new.document.insert("clusters", clusters.into());
        new
    }

    pub fn default_cluster(&self) -> Option<&str> {
        self.document.get("default")?.as_str()
    }

    pub fn set_default_cluster(&mut self, cluster: &str) {
        self.set("default", cluster);
    }

    pub fn endpoints(&self, cluster: &str) -> Vec<String> {
        let of = || {
            self.document
                .get("clusters")?
                .get(cluster)?
                .get("endpoints")
        };
        strings(of())
    }

    /// False if the file does not have this cluster.
    pub fn set_endpoints(&mut self, cluster: &str, endpoints: &[String]) -> bool {
        let is_same = self.endpoints(cluster) == endpoints;
        let clusters = self
            .document
            .get_mut("clusters")
            .and_then(Item::as_table_like_mut);
        let table = clusters.and_then(|all| all.get_mut(cluster)?.as_table_like_mut());
        let Some(table) = table else { return false };
        if !is_same {
            set(table, "endpoints", Array::from_iter(endpoints).into());
        }
        true
    }

    fn set(&mut self, key: &str, value: impl Into<Value>) {
        set(self.document.as_table_mut(), key, value.into());
    }
}

/// The comments before and behind an old value stay.
fn set(table: &mut dyn TableLike, key: &str, mut value: Value) {
    if let Some(old) = table.get_mut(key).and_then(Item::as_value_mut) {
        *value.decor_mut() = old.decor().clone();
        *old = value;
    } else {
        table.insert(key, value.into());
    }
}

fn strings(item: Option<&Item>) -> Vec<String> {
    let values = item.and_then(Item::as_array).into_iter().flatten();
    values
        .filter_map(Value::as_str)
        .map(str::to_owned)
        .collect()
}

fn fill_in(table: &mut dyn TableLike, from: &dyn TableLike) {
    for (key, item) in from.iter() {
        let is_blank = |old: &Item| {
            old.as_str() == Some("") || old.is_array() && strings(Some(old)).concat().is_empty()
        };
        match (table.get_mut(key), item.as_table_like(), item.as_value()) {
            (None, ..) => drop(table.insert(key, item.clone())),
            (Some(old), Some(below), _) => {
                if let Some(old) = old.as_table_like_mut() {
                    fill_in(old, below);
                }
            }
            (Some(old), None, Some(value)) if is_blank(old) => set(table, key, value.clone()),
            _ => {}
        }
    }
}

fn differences(own: &toml::Table, other: &toml::Table, prefix: &str) -> Vec<String> {
    let of = |(key, value): (&String, &toml::Value)| match (own.get(key), value) {
        (Some(toml::Value::Table(own)), toml::Value::Table(other)) => {
            differences(own, other, &format!("{prefix}{key}."))
        }
        (Some(own), _) if own == value => Vec::new(),
        _ => vec![format!("{prefix}{key}")],
    };
    other.iter().flat_map(of).collect()
}
