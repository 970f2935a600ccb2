//! Decides the target of every subcommand: [`Common::choose_target`].
//!
//! A flag overrides a variable, and a variable the default config files. Otherwise every way of naming a cluster is
//! obeyed, or the command is refused.

use std::path::PathBuf;

use clap::parser::ValueSource;
use ringmaster_client::admin::Access;
use ringmaster_ops::{
    doctor::fix::connection_flags,
    format::shell_word,
    setup::identity::{self, Named},
};
use ringmaster_shared::settings::{self, IN_IMAGE};

use super::{Common, Purpose, given};
use crate::config::{
    clusters::{self, NamedCluster},
    endpoint::take_https,
};

/// How deliberately a cluster was named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    Default,
    Variable,
    Flag,
}

/// What has named a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    pub rank: Rank,
    pub name: &'static str,
}

#[derive(Debug, Clone)]
pub struct Naming {
    pub origin: Origin,
    /// An error if other subcommands would be refused.
    pub cluster: Result<Named, String>,
}

const DEFAULT_FILE: Origin = Origin {
    rank: Rank::Default,
    name: "the default config file",
};

/// The options that name a cluster, each with its origin if it is given.
struct Ways {
    endpoints: Option<Origin>,
    cluster: Option<Origin>,
    config: Option<Origin>,
}

impl Ways {
    fn of(common: &Common, source: impl Fn(&str) -> Option<ValueSource>) -> Self {
        let origin = |id, flag, variable| {
            let (rank, name) = match source(id)? {
                ValueSource::CommandLine => (Rank::Flag, flag),
                ValueSource::EnvVariable => (Rank::Variable, variable),
                _ => return None,
            };
            Some(Origin { rank, name })
        };
        let has_name = common.cluster.as_ref().is_some_and(|name| !name.is_empty());
        Self {
            endpoints: origin("endpoints", "--endpoint", "RINGMASTER_ENDPOINTS"),
            cluster: origin("cluster", "--cluster", "RINGMASTER_CLUSTER").filter(|_| has_name),
            config: given(common.config.as_ref()).and(origin(
                "config",
                "--config",
                "RINGMASTER_CONFIG",
            )),
        }
    }
}

fn rank(origin: Option<Origin>) -> Option<Rank> {
    origin.map(|origin| origin.rank)
}

impl Common {
    /// `source` says how an option was given. `reads_config` if the subcommand also takes other things from that file.
    pub(in crate::cli::args) fn choose_target(
        &mut self,
        purpose: Purpose,
        reads_config: bool,
        source: impl Fn(&str) -> Option<ValueSource>,
    ) -> Result<(), String> {
        let mut ways = Ways::of(self, &source);
        match (rank(ways.endpoints), rank(ways.cluster)) {
            (Some(Rank::Flag), Some(Rank::Flag)) => {
                return Err("give either --endpoint or --cluster, not both".to_owned());
            }
            (Some(Rank::Flag), _) | (_, None) => (self.cluster, ways.cluster) = (None, None),
            _ => {}
        }
        self.access = Access {
            ca_file: given(self.ca_file.as_ref()),
            https: take_https(&mut self.endpoints),
            token_file: given(self.token_file.as_ref()),
            ..Access::default()
        };
        if let (None, Some(port)) = (ways.endpoints, port_in_image()) {
            self.endpoints = vec![format!("localhost:{port}")];
        }
        self.check_spelling(purpose, &source)?;
        match purpose {
            Purpose::Dashboard | Purpose::Verb => {
                self.resolve(&ways, purpose, reads_config, &source)?;
            }
            Purpose::Directory => self.naming = self.naming_of(&ways, &source),
            Purpose::Local => {
                let all = [
                    ways.endpoints,
                    ways.cluster,
                    ways.config.filter(|_| !reads_config),
                ];
                if let Some(flag) = all.into_iter().flatten().find(|way| way.rank == Rank::Flag) {
                    let name = flag.name;
                    return Err(format!("this command connects to no cluster; omit {name}"));
                }
            }
        }
        self.access.is_read_only = self.refuses_changes();
        Ok(())
    }

    /// Reads the config file, and takes the endpoints and files of the cluster that the options name.
    fn resolve(
        &mut self,
        ways: &Ways,
        purpose: Purpose,
        reads_config: bool,
        source: &impl Fn(&str) -> Option<ValueSource>,
    ) -> Result<(), String> {
        let is_flag = |id: &str| source(id) == Some(ValueSource::CommandLine);
        let is_given = |id: &str| is_flag(id) || source(id) == Some(ValueSource::EnvVariable);
        let file = ways.config.unwrap_or(DEFAULT_FILE);
        self.origin = ways.endpoints;
        let config = match clusters::load(self.config.as_deref()) {
            Ok(config) => config,
            Err(error) if ways.cluster.is_none() && rank(ways.endpoints) > Some(file.rank) => {
                let is_missed = purpose == Purpose::Dashboard;
                self.warnings
                    .extend(is_missed.then(|| format!("{error:#}")));
                return Ok(());
            }
            // the file may name another cluster than the endpoints, or protect it
            Err(error) => return Err(format!("{error:#}")),
        };
        self.take_clusters(config.clusters);
        self.default_cluster.clone_from(&config.default);
        if let (Some(name), Some(origin)) = (self.cluster.clone(), ways.cluster) {
            let named = clusters::find(&self.clusters, &name)?;
            if rank(ways.endpoints) == Some(origin.rank) && !self.is_within(named) {
                return Err(format!(
                    "RINGMASTER_CLUSTER names {name}, but RINGMASTER_ENDPOINTS has other nodes; unset one, or choose \
                     with --cluster NAME or --endpoint HOST:PORT"
                ));
            }
            self.origin = Some(std::cmp::max_by_key(file, origin, |way| way.rank));
            // the environment may be meant for another cluster than the named one
            return self.choose(&name, is_flag);
        }
        let is_in_file = self.clusters.values().any(|own| self.is_within(own));
        let is_overridden = rank(ways.endpoints) > Some(file.rank);
        let has_other_use = reads_config || purpose == Purpose::Dashboard;
        match (config.default, ways.endpoints) {
            (Some(name), None) => {
                self.origin = Some(file);
                self.choose(&name, is_given)
            }
            // some nodes of the default cluster, as in `ringmaster -e 10.0.0.2:8081 status`
            (Some(name), Some(_)) if self.is_within(clusters::find(&self.clusters, &name)?) => {
                let own = self.access_to(&self.clusters[&name], is_given);
                (self.access.ca_file, self.access.token_file) = (own.ca_file, own.token_file);
                self.access.https |= own.https;
                Ok(())
            }
            _ if is_in_file
                || is_overridden
                || file == DEFAULT_FILE
                || self.clusters.is_empty() =>
            {
                Ok(())
            }
            (Some(name), Some(endpoints)) if file.rank > endpoints.rank && !reads_config => {
                self.origin = Some(file);
                self.choose(&name, is_flag)
            }
            (None, _) if has_other_use => Ok(()),
            (_, Some(endpoints)) if has_other_use && endpoints.rank == Rank::Flag => Ok(()),
            (_, Some(Origin { name, .. })) => Err(format!(
                "{} and {name} name different clusters; omit one, or choose with --cluster NAME",
                file.name
            )),
            (None, None) => Err(format!(
                "the file of {} has no default cluster; choose one with --cluster NAME",
                file.name
            )),
        }
    }

    /// Gives each cluster the flags that name it in a printed command.
    fn take_clusters(&mut self, all: clusters::Clusters) {
        self.clusters = all;
        let file = given(self.config.as_ref()).map(|file| path_flag("config", &file) + " ");
        let file = file.unwrap_or_default();
        for (name, cluster) in &mut self.clusters {
            cluster.access.named_by = Some(format!("{file}--cluster {}", shell_word(name)));
            cluster.access.is_read_only = cluster.read_only || self.read_only;
        }
    }

    fn choose(&mut self, name: &str, overrides: impl Fn(&str) -> bool) -> Result<(), String> {
        let mut cluster = clusters::find(&self.clusters, name)?.clone();
        cluster.access = self.access_to(&cluster, overrides);
        self.access = cluster.access.clone();
        self.endpoints.clone_from(&cluster.endpoints);
        self.is_cluster_read_only = cluster.read_only;
        self.clusters.insert(name.to_owned(), cluster);
        self.cluster = Some(name.to_owned());
        Ok(())
    }

    /// The CA and the token of a cluster, but for the options that override them.
    fn access_to(&self, cluster: &NamedCluster, overrides: impl Fn(&str) -> bool) -> Access {
        let mut access = cluster.access.clone();
        for (id, file, own) in [
            ("ca_file", &self.ca_file, &mut access.ca_file),
            ("token_file", &self.token_file, &mut access.token_file),
        ] {
            if overrides(id) && *own != given(file.as_ref()) {
                *own = given(file.as_ref());
                let flag = path_flag(&id.replace('_', "-"), &file.clone().unwrap_or_default());
                access.named_by = access.named_by.map(|flags| format!("{flags} {flag}"));
            }
        }
        access
    }

    /// The cluster that a subcommand with endpoints would use.
    fn naming_of(
        &self,
        ways: &Ways,
        source: &impl Fn(&str) -> Option<ValueSource>,
    ) -> Option<Naming> {
        let mut other = self.clone();
        let cluster = other.resolve(ways, Purpose::Verb, false, source);
        let given = [ways.endpoints, ways.cluster, ways.config]
            .into_iter()
            .flatten();
        let origin = match cluster {
            Ok(()) => other.origin?,
            Err(_) => given.max_by_key(|way| way.rank).unwrap_or(DEFAULT_FILE),
        };
        let cluster = cluster.map(|()| other.named());
        Some(Naming { origin, cluster })
    }

    fn named(&self) -> Named {
        let mut endpoints = self.endpoints.clone();
        endpoints.retain(|at| !at.is_empty());
        Named {
            endpoints,
            access: self.access.clone(),
            home: self.home(),
        }
    }

    /// The directory of `init` whose config file describes the target.
    pub fn home(&self) -> Option<PathBuf> {
        let name = self.cluster.as_ref().or(self.default_cluster.as_ref())?;
        let cluster = self.clusters.get(name).filter(|own| self.is_within(own))?;
        cluster.home.clone().filter(|dir| identity::is_cluster(dir))
    }

    /// The line with which a change or a plan begins.
    pub fn target_line(&self) -> String {
        let name = self
            .cluster
            .as_ref()
            .map_or(String::new(), |name| format!(" {name}"));
        let origin = self
            .origin
            .map_or("the built-in endpoints", |origin| origin.name);
        format!("cluster{name} at {}, from {origin}", self.endpoints[0])
    }

    /// The flags that name the target in a command to paste. Each has a space before it.
    pub fn typed_flags(&self) -> String {
        let endpoints = shell_word(&self.endpoints.join(","));
        if self.cluster.is_none() && rank(self.origin) != Some(Rank::Flag) {
            return String::new();
        }
        let flags = connection_flags(Some(&endpoints), &self.access);
        flags.iter().flat_map(|flag| [" ", flag]).collect()
    }
}

fn path_flag(flag: &str, file: &std::path::Path) -> String {
    format!("--{flag} {}", shell_word(&file.to_string_lossy()))
}

/// In the container image, the console runs beside one node, and shares its variables.
fn port_in_image() -> Option<u16> {
    std::env::var(IN_IMAGE).ok().filter(|value| value == "1")?;
    let port = std::env::var(settings::find("port")?.variable());
    port.ok()?.parse().ok()
}
