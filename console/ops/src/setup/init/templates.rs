//! The texts of `ringd.toml` and of the console's `config.toml`, as `init` proposes them.

use ringmaster_shared::id::NodeId;
use toml::Value;

use crate::setup::{
    certificates::CA,
    cluster_file::{ClusterFile, Machine},
};

const NODE_HEAD: &str =
    "# Settings of this node; /usr/share/doc/ringd/ringd.example.toml has all of them.\n\n";
const NODE_PATHS: &str = r#"
data_dir = "/var/lib/ringd"
tls_dir = "/etc/ringd/tls"
tokens_file = "/etc/ringd/tokens.toml"

# Settings without a section, such as log_level, belong above this line.
[gossip]
keyring_file = "/etc/ringd/keyring"
"#;

/// All that [`node`] may write.
pub const NODE_KEYS: [&str; 13] = [
    "node_id",
    "bind",
    "port",
    "redis_port",
    "advertise",
    "allowed_hosts",
    "zone",
    "replication_factor",
    "seed_nodes",
    "data_dir",
    "tls_dir",
    "tokens_file",
    "gossip.keyring_file",
];

pub fn node(cluster: &ClusterFile, id: &NodeId, machine: &Machine) -> String {
    let advertise = machine.bind().is_unspecified().then(|| machine.address());
    let hosts: Vec<&str> = machine.allowed_hosts().collect();
    let settings: [(&str, Option<Value>); 9] = [
        ("node_id", Some(id.as_str().into())),
        ("bind", Some(machine.bind().to_string().into())),
        ("port", Some(i64::from(machine.port).into())),
        (
            "redis_port",
            cluster.redis_port.map(|p| i64::from(p).into()),
        ),
        ("advertise", advertise.map(Into::into)),
        ("allowed_hosts", (!hosts.is_empty()).then(|| hosts.into())),
        ("zone", machine.zone.as_deref().map(Into::into)),
        (
            "replication_factor",
            cluster.replication_factor.map(Into::into),
        ),
        ("seed_nodes", Some(cluster.addresses().into())),
    ];
    let line = |(name, value): (&str, Option<Value>)| Some(format!("{name} = {}\n", value?));
    let lines: String = settings.into_iter().filter_map(line).collect();
    format!("{NODE_HEAD}{lines}{NODE_PATHS}")
}

/// The console of a node asks that node first. Paths start at the directory of the file.
pub fn console(cluster: &ClusterFile, token_file: &str, own: Option<&Machine>) -> String {
    let mut endpoints = cluster.addresses();
    endpoints.sort_by_key(|address| Some(address) != own.map(Machine::address).as_ref());
    format!(
        "# The clusters of `ringmaster`. Without --cluster or --endpoint it uses the default.\n\n\
         default = {name}\n\n\
         [clusters.{key}]\n\
         endpoints = {endpoints}\n\
         ca_file = \"{CA}\"\n\
         token_file = \"{token_file}\"\n",
        name = Value::from(cluster.name.as_str()),
        key = toml_edit::Key::new(&cluster.name),
        endpoints = Value::from(endpoints),
    )
}
