//! The configuration: flags beat environment beats file beats default.
//!
//! Every setting is defined once, in [`settings::SETTINGS`]; this file turns the winning texts into a
//! [`Config`] of checked types. Errors name the source of the invalid text. It writes no file.

pub(crate) mod cache_size;
mod data_dir;
mod environment;
mod file;
pub(crate) mod history;
mod hosts;
pub mod image;
pub mod layers;
mod path;
#[cfg(test)]
mod reference;
pub mod seeds;
pub mod service;
mod spelling;
mod start_flags;
pub mod warnings;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use ringd_base::{
    duration,
    failure::Failure,
    permissions::{self, Need},
};
use ringd_gossip::{GossipConfig, Lifeguard, encryption::Verify};
use ringd_replication::watch::WatchLimits;
use ringd_storage::journal::JournalConfig;
use ringmaster_shared::{
    api::health::ConfigFileStatus, id::NodeId, topology::REPLICATION_FACTOR_MAX,
};
use tracing::Level;

use service::Service;
use spelling::{boolean, bytes, whole};

pub use data_dir::{IntendedDirectory, Location};
pub use environment::{CONFIG as CONFIG_VARIABLE, Environment, STANDBY_VARIABLE};
pub use file::ConfigFile;
pub use layers::Layers;
pub use ringmaster_shared::settings;

/// The checked configuration of one node.
#[derive(Debug, Clone)]
pub struct Config {
    pub node_id: NodeId,
    pub port: u16,
    pub redis_port: Option<u16>,
    pub redis_overlap: bool,
    pub data_dir: PathBuf,
    pub location: Location,
    /// See [`warnings::all`].
    warnings: std::sync::OnceLock<Vec<String>>,
    pub bind: IpAddr,
    /// `host:port` at which others reach this node.
    pub advertise: String,
    pub zone: String,
    /// Further host names of this node; lower case, without a port.
    pub allowed_hosts: Vec<String>,
    /// As given, without repetitions; may name this node itself.
    pub seeds: Vec<String>,
    /// The service that lists further seeds.
    pub discovery: Option<Service>,
    /// Merge into the cluster of a seed, if it is another one.
    pub adopt: bool,
    /// The data directory is a copy, and starts as a node of the cluster of this name.
    pub copy: Option<String>,
    pub replication_factor: u8,
    /// The operator has set it, so it should equal that of the cluster.
    pub is_factor_given: bool,
    pub join: JoinMode,
    /// A start of a node that is out of the ring waits, and does not fail.
    pub wait_after_leave: bool,
    /// The node never founds a cluster.
    pub existing_cluster: bool,
    pub new_cluster: bool,
    pub gossip: GossipConfig,
    pub encryption: SecrecyConfig,
    pub access: AccessConfig,
    pub limits: Limits,
    pub storage: StorageConfig,
    pub history: JournalConfig,
    /// Flags that start this node with the same settings; see [`start_flags`].
    pub start_flags: Vec<String>,
    /// The process runs in the container image.
    pub is_in_image: bool,
    /// The sources of all these values.
    pub layers: Layers,
}

/// How a node that is not in the ring gets into it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinMode {
    /// The members admit it automatically.
    Auto,
    /// It waits as a candidate for an operator's plan.
    Manual,
}

/// The largest `limits.value_bytes`: a record can have several siblings by concurrent writers, and has
/// to fit into one message.
const VALUE_BYTES_MAX: u64 = 4 << 20;

/// Largest size where nothing smaller is the limit.
const BYTES_MAX: u64 = 1 << 40;

/// Limits on what clients can use.
#[derive(Debug, Clone)]
pub struct Limits {
    pub connections: usize,
    /// Data requests of clients in flight at once.
    pub requests: usize,
    pub value_bytes: usize,
    /// Bytes of request bodies in memory at once.
    pub body_bytes_total: usize,
    pub feeds: usize,
    pub watches: WatchLimits,
    /// Threads that serve requests; `None`: by the number of processors.
    pub threads: Option<usize>,
    /// Percent of the time for background jobs while clients keep the node busy.
    pub background_share: u8,
    /// For a request's head to arrive.
    pub header_timeout: Duration,
    pub body_timeout: Duration,
    /// For a quorum to answer.
    pub request_timeout: Duration,
    /// For requests in flight to finish when stopping.
    pub drain_timeout: Duration,
}

/// Gossip encryption; `verify` has no effect without keys.
#[derive(Debug, Clone)]
pub struct SecrecyConfig {
    pub keyring_file: Option<PathBuf>,
    pub verify: Verify,
}

/// What connections have to prove.
#[derive(Debug, Clone)]
pub struct AccessConfig {
    /// The certificates of this node.
    pub tls_dir: Option<PathBuf>,
    /// The tokens of clients.
    pub tokens_file: Option<PathBuf>,
    /// As given.
    pub enforce: Option<bool>,
}

#[derive(Debug, Clone)]
pub struct StorageConfig {
    /// `None`: a part of the memory.
    pub cache_bytes: Option<u64>,
    pub segment_bytes: u64,
    pub hint_bytes_max: u64,
    pub reserve_bytes: u64,
    pub min_free_bytes: u64,
    pub hint_max_age: Duration,
    pub tombstone_grace: Duration,
}

/// How logs look; needed before anything else.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    pub json: bool,
    pub level: Level,
}

impl Config {
    /// Seeds that are not this node.
    pub fn other_seeds(&self) -> Vec<String> {
        seeds::without_self(&self.seeds, &self.advertise, self.bind, self.port)
    }

    pub fn file(&self) -> Option<&ConfigFile> {
        self.layers.file.as_ref()
    }

    /// How the present content of the config file differs from these settings.
    pub fn file_status(&self) -> Option<ConfigFileStatus> {
        let mut status = self.layers.file_status()?;
        if !self.file()?.has_changed() {
            return Some(status);
        }
        match self.reloaded() {
            Err(failure) => {
                status.error = Some(failure.to_string());
                status.absent = matches!(self.file()?.path.try_exists(), Ok(false));
                status.needs_root = self.file_needs_root();
            }
            // by its place, because a relative path may lead to two
            Ok(next) => {
                status.changed.retain(|key| key != "data_dir");
                if !data_dir::is_same_place(&self.data_dir, &next.data_dir) {
                    status.changed.push("data_dir".to_owned());
                }
            }
        }
        Some(status)
    }

    /// Whether this process has read its config file as root, and may not read it as the user that it has become.
    pub fn file_needs_root(&self) -> bool {
        let is_denied = |file: &ConfigFile| permissions::check(&file.path, Need::Read).is_err();
        permissions::has_given_up_root() && self.file().is_some_and(is_denied)
    }

    pub fn absolute_data_dir(&self) -> String {
        start_flags::absolute(&self.data_dir)
    }

    /// What a new process of this version would read.
    pub fn reloaded(&self) -> Result<Self, Failure> {
        let layers = self.layers.reloaded()?;
        LogConfig::resolve(&layers)?;
        Self::resolve(&layers)
    }

    pub fn resolve(layers: &Layers) -> Result<Self, Failure> {
        let node_id: NodeId = layers
            .optional("node_id", |t| NodeId::new(t).map_err(|e| e.to_string()))?
            .ok_or_else(|| {
                Failure::Usage("--node-id is missing: name this node, e.g. --node-id=node-1".into())
            })?;
        let port = layers.required("port", port)?;
        let redis_port = layers.optional("redis_port", |text| match self::port(text)? {
            same if same == port => Err("it must differ from --port".to_owned()),
            other => Ok(other),
        })?;
        let bind = layers.required("bind", bind)?;
        let (data_dir, mut location) = data_dir::resolve(layers, &node_id, (bind, port).into())?;
        if layers.is_in_image
            && let Some(volume) = image::unused_volume(layers, image::DATA_DIR.as_ref())
        {
            location.intended = Some(IntendedDirectory::Volume(volume));
        }
        let advertise = advertise(layers, bind, port)?;
        let zone = layers.required("zone", zone)?;
        let seeds = seeds::collect(&layers.all(&["seed_node", "seed_nodes"]))?;
        let keyring_file = layers.optional("gossip.keyring_file", |t| layers.path(t))?;
        let tls_dir = layers.optional("tls_dir", |t| layers.path(t))?;
        let tokens_file = layers.optional("tokens_file", |t| layers.path(t))?;
        let discovery = discovery(layers)?;
        let copy = layers.optional("copy", self::zone)?;
        if copy.is_some() && discovery.is_some() {
            let why = "--copy does not go with --discovery-service: the copy would register beside the original; name the other copies with --seed-node";
            return Err(Failure::Usage(why.into()));
        }
        let mut config = Self {
            start_flags: Vec::new(),
            is_in_image: layers.is_in_image,
            layers: layers.clone(),
            port,
            redis_port,
            redis_overlap: layers.required("redis_overlap", boolean)?,
            data_dir,
            location,
            warnings: std::sync::OnceLock::new(),
            bind,
            advertise,
            zone,
            allowed_hosts: hosts::collect(&layers.all(&["allowed_hosts"]))?,
            seeds,
            discovery,
            copy,
            adopt: layers.required("adopt", boolean)?,
            existing_cluster: layers.required("existing_cluster", boolean)?,
            new_cluster: layers.required("new_cluster", boolean)?,
            wait_after_leave: layers.required("wait_after_leave", boolean)?,
            replication_factor: layers.required("replication_factor", |t| {
                whole(t, 1, REPLICATION_FACTOR_MAX.into())
            })? as u8,
            is_factor_given: !layers.all(&["replication_factor"]).is_empty(),
            join: layers.required("join", |t| match t.to_ascii_lowercase().as_str() {
                "auto" => Ok(JoinMode::Auto),
                "manual" => Ok(JoinMode::Manual),
                _ => Err(
                    "a way to join is auto or manual; the address of a node to join is --seed-node"
                        .into(),
                ),
            })?,
            gossip: gossip(layers)?,
            encryption: SecrecyConfig {
                keyring_file,
                verify: verify(layers)?,
            },
            access: AccessConfig {
                tls_dir,
                tokens_file,
                enforce: layers.optional("enforce_access", boolean)?,
            },
            limits: limits(layers)?,
            storage: storage(layers)?,
            history: history::resolve(layers)?,
            node_id,
        };
        config.start_flags = start_flags::of(layers, &config);
        Ok(config)
    }
}

impl LogConfig {
    pub fn resolve(layers: &Layers) -> Result<Self, Failure> {
        Ok(Self {
            json: layers.required("log_format", |t| match t.to_ascii_lowercase().as_str() {
                "text" => Ok(false),
                "json" => Ok(true),
                _ => Err("a log format is text or json".into()),
            })?,
            level: layers.required("log_level", |t| match t.to_ascii_lowercase().as_str() {
                "error" => Ok(Level::ERROR),
                "warn" => Ok(Level::WARN),
                "info" => Ok(Level::INFO),
                "debug" => Ok(Level::DEBUG),
                "trace" => Ok(Level::TRACE),
                _ => Err("a log level is error, warn, info, debug or trace".into()),
            })?,
        })
    }
}

/// The bind address and the port, whatever other settings are missing.
pub fn listens_at(layers: &Layers) -> Result<SocketAddr, Failure> {
    let ip = layers.required("bind", bind)?;
    Ok(SocketAddr::new(ip, layers.required("port", port)?))
}

/// A refused URL is not repeated in the message: it may hold a password.
fn discovery(layers: &Layers) -> Result<Option<Service>, Failure> {
    let Some(given) = layers.all(&["discovery_service"]).pop() else {
        return Ok(None);
    };
    let service = given.text.trim().parse();
    let service = service.map_err(|why| Failure::Usage(format!("{}: {why}", given.origin)));
    service.map(Some)
}

/// All members must have answered within a quarter of it.
fn grace(text: &str) -> Result<Duration, String> {
    let grace = duration::parse(text)?;
    if grace < Duration::from_millis(200) {
        return Err("tombstones are kept for at least 200ms".into());
    }
    Ok(grace)
}

fn gossip(layers: &Layers) -> Result<GossipConfig, Failure> {
    let time = |key| layers.required(key, duration::parse);
    let count = |key, most| layers.required(key, |t| whole(t, 1, most));
    Ok(GossipConfig {
        probe_interval: time("gossip.probe_interval")?,
        probe_timeout: time("gossip.probe_timeout")?,
        indirect_probes: count("gossip.indirect_probes", 16)? as usize,
        gossip_interval: time("gossip.interval")?,
        gossip_fanout: count("gossip.fanout", 16)? as usize,
        suspicion_mult: count("gossip.suspicion_mult", 100)? as u32,
        suspicion_max_mult: count("gossip.suspicion_max_mult", 100)? as u32,
        awareness_max: count("gossip.awareness_max", 64)? as u32,
        retransmit_mult: count("gossip.retransmit_mult", 100)? as u32,
        push_pull_interval: time("gossip.push_pull_interval")?,
        reconnect_interval: time("gossip.reconnect_interval")?,
        packet_bytes_max: layers.required("gossip.packet_bytes", |t| bytes(t, 512, 60_000))?
            as usize,
        lifeguard: Lifeguard::default(),
    })
}

/// An encrypted answer cannot be bound to a plain request, so an old answer could be replayed. Requiring
/// encryption without encrypting is not needed at any step of introducing or removing keys.
fn verify(layers: &Layers) -> Result<Verify, Failure> {
    let verify = Verify {
        incoming: layers.required("gossip.verify_incoming", boolean)?,
        outgoing: layers.required("gossip.verify_outgoing", boolean)?,
    };
    if verify.incoming && !verify.outgoing {
        return Err(Failure::Usage(
            "--gossip-verify-outgoing=false needs --gossip-verify-incoming=false as well: a node that accepts only encrypted gossip has to encrypt its own (docs/operations/gossip-encryption.md)".into(),
        ));
    }
    Ok(verify)
}

fn limits(layers: &Layers) -> Result<Limits, Failure> {
    let time = |key| layers.required(key, duration::parse);
    let count = |key| layers.required(key, |t| whole(t, 1, 1_000_000));
    let size = |key, least, most| layers.required(key, |t| bytes(t, least, most));
    Ok(Limits {
        connections: count("limits.connections")? as usize,
        requests: count("limits.requests")? as usize,
        feeds: count("limits.feeds")? as usize,
        watches: WatchLimits {
            watchers: count("limits.watchers")? as usize,
            bytes: size("limits.watch_bytes", 1 << 20, BYTES_MAX)? as usize,
            read_timeout: time("limits.request_timeout")?,
        },
        threads: layers
            .optional("limits.threads", |t| whole(t, 1, 512))?
            .map(|n| n as usize),
        background_share: layers.required("limits.background_share", |t| whole(t, 1, 100))? as u8,
        value_bytes: size("limits.value_bytes", 1, VALUE_BYTES_MAX)? as usize,
        body_bytes_total: size("limits.body_bytes_total", 32 << 20, BYTES_MAX)? as usize,
        header_timeout: time("limits.header_timeout")?,
        body_timeout: time("limits.body_timeout")?,
        request_timeout: time("limits.request_timeout")?,
        drain_timeout: time("limits.drain_timeout")?,
    })
}

fn storage(layers: &Layers) -> Result<StorageConfig, Failure> {
    let size = |key, least| layers.required(key, |t| bytes(t, least, BYTES_MAX));
    Ok(StorageConfig {
        cache_bytes: layers.optional("storage.cache_bytes", |t| bytes(t, 1 << 20, BYTES_MAX))?,
        segment_bytes: size("storage.segment_bytes", 1 << 16)?,
        hint_bytes_max: size("storage.hint_bytes", 0)?,
        reserve_bytes: size("storage.reserve_bytes", 0)?,
        min_free_bytes: size("storage.min_free_bytes", 0)?,
        hint_max_age: layers.required("storage.hint_max_age", duration::parse)?,
        tombstone_grace: layers.required("storage.tombstone_grace", grace)?,
    })
}

fn port(text: &str) -> Result<u16, String> {
    match text.parse::<u16>() {
        Ok(port) if port > 0 => Ok(port),
        _ => Err("a port is a number from 1 to 65535".into()),
    }
}

fn bind(text: &str) -> Result<IpAddr, String> {
    if text == "localhost" {
        return Ok(IpAddr::V4(Ipv4Addr::LOCALHOST));
    }
    text.trim_matches(['[', ']'])
        .parse()
        .map_err(|_| "the address to bind is an IP address, e.g. 127.0.0.1 or 0.0.0.0".into())
}

fn zone(text: &str) -> Result<String, String> {
    let fits = !text.is_empty()
        && text.len() <= 64
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    if fits {
        Ok(text.to_owned())
    } else {
        Err("a zone is 1 to 64 letters, digits, '-', '_' or '.'".into())
    }
}

fn advertise(layers: &Layers, bind: IpAddr, port: u16) -> Result<String, Failure> {
    if let Some(given) = layers.optional("advertise", ringd_base::address::check_address)? {
        return Ok(given);
    }
    // on many machines `localhost` is only the IPv4 address
    if bind == std::net::Ipv4Addr::LOCALHOST {
        return Ok(format!("localhost:{port}"));
    }
    if bind.is_unspecified() {
        return Err(Failure::Usage(format!(
            "--bind {bind} needs --advertise HOST:PORT, because others cannot reach {bind}"
        )));
    }
    Ok(SocketAddr::new(bind, port).to_string())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub fn config(pairs: &[(&str, &str)]) -> Result<Config, Failure> {
        let args = pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), vec![(*v).to_owned()]))
            .collect();
        Config::resolve(&Layers::of_flags(args))
    }

    #[test]
    fn defaults_are_those_of_the_manual() {
        let c = config(&[("node_id", "node-1"), ("port", "8081")]).expect("valid");
        assert_eq!(c.advertise, "localhost:8081");
        assert_eq!(c.bind.to_string(), "127.0.0.1");
        assert_eq!(c.zone, "default");
        assert_eq!(c.join, JoinMode::Auto);
        assert_eq!(c.data_dir, PathBuf::from("data/node-1"));
        assert_eq!(c.limits.connections, 16_384);
        assert_eq!(c.gossip.gossip_interval, Duration::from_millis(200));
    }

    #[test]
    fn a_node_advertises_where_it_listens() {
        for (bind, advertises) in [
            ("127.0.0.1", "localhost:8081"),
            ("::1", "[::1]:8081"),
            ("127.0.0.3", "127.0.0.3:8081"),
            ("10.0.0.3", "10.0.0.3:8081"),
            ("fd00::3", "[fd00::3]:8081"),
        ] {
            let c = config(&[("node_id", "a"), ("bind", bind)]).expect("valid");
            assert_eq!(c.advertise, advertises);
        }
    }

    #[test]
    fn misuse_is_one_sentence_that_names_the_flag() {
        let cases: [(&[(&str, &str)], &str); 14] = [
            (&[], "--node-id is missing"),
            (&[("node_id", "a b")], "--node-id"),
            (&[("node_id", "a"), ("port", "0")], "--port"),
            (&[("node_id", "a"), ("redis_port", "8081")], "--redis-port"),
            (&[("node_id", "a"), ("join", "later")], "--join"),
            (&[("node_id", "a"), ("port", "70000")], "--port"),
            (&[("node_id", "a"), ("bind", "0.0.0.0")], "--advertise"),
            (
                &[("node_id", "a"), ("limits.value_bytes", "4194305")],
                "--limits-value-bytes",
            ),
            (&[("node_id", "a"), ("advertise", "nohost")], "--advertise"),
            (
                &[("node_id", "a"), ("allowed_hosts", "https://a.b")],
                "--allowed-hosts",
            ),
            (
                &[("node_id", "a"), ("seed_node", "localhost")],
                "--seed-node",
            ),
            (
                &[("node_id", "a"), ("seed_nodes", "h:1,h:0")],
                "--seed-nodes",
            ),
            (
                &[("node_id", "a"), ("gossip.interval", "fast")],
                "--gossip-interval",
            ),
            // answers to plain requests could be replayed
            (
                &[
                    ("node_id", "a"),
                    ("port", "1"),
                    ("gossip.verify_outgoing", "false"),
                ],
                "--gossip-verify-outgoing",
            ),
        ];
        for (pairs, names) in cases {
            let error = config(pairs).expect_err("must be refused");
            assert!(matches!(error, Failure::Usage(_)), "{pairs:?}");
            let text = error.to_string();
            assert!(text.contains(names), "{text:?} must name {names}");
            assert!(!text.contains('\n'));
        }
    }

    #[test]
    fn other_separators_of_lists_are_named() {
        for key in ["seed_nodes", "allowed_hosts"] {
            for list in ["a:1;b:2", "a:1 b:2", "a:1\nb:2"] {
                let error = config(&[("node_id", "a"), (key, list)]).expect_err(list);
                let text = error.to_string();
                assert!(text.contains("commas") && !text.contains('\n'), "{text}");
            }
        }
    }

    #[test]
    fn a_refused_discovery_service_is_not_repeated() {
        let url = "etcd://root:secret@localhost:2379/ring";
        let error = config(&[("node_id", "a"), ("discovery_service", url)]).expect_err("refused");
        let text = error.to_string();
        assert!(text.starts_with("--discovery-service: "), "{text}");
        assert!(!text.contains("secret"), "{text}");
    }

    #[test]
    fn log_settings_are_checked() {
        let layers = Layers::of_flags([("log_level".to_owned(), vec!["loud".to_owned()])].into());
        assert!(LogConfig::resolve(&layers).is_err());
        for (level, wants) in [
            ("WARN", tracing::Level::WARN),
            ("Trace", tracing::Level::TRACE),
        ] {
            let given = [("log_level", level), ("log_format", "JSON")];
            let given = given.map(|(key, text)| (key.to_owned(), vec![text.to_owned()]));
            let log = LogConfig::resolve(&Layers::of_flags(given.into()));
            assert_eq!(
                log,
                Ok(LogConfig {
                    json: true,
                    level: wants
                }),
                "{level}"
            );
        }
        let log = LogConfig::resolve(&Layers::default()).expect("defaults");
        assert_eq!((log.json, log.level), (false, tracing::Level::INFO));
    }
}
