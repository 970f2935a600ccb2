//! Decides the target of every subcommand: [`Common::choose_target`].
//!
//! A flag overrides a variable, and that the default config files. Any other way of naming a cluster that has no effect
//! gets a warning.

use std::{
    io::{IsTerminal, stderr},
    path::PathBuf,
};

use clap::parser::ValueSource;
use ringmaster_ops::{
    doctor::fix::connection_flags,
    format::shell_word,
    setup::identity::{self, Named},
};

use super::{Common, Purpose, given};
use crate::cli::mistake::is_person;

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
    /// An error if the config file cannot be used.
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
        let is_flag = |id: &str| source(id) == Some(ValueSource::CommandLine);
        match (is_flag("endpoints"), is_flag("cluster")) {
            (true, true) => return Err("give either --endpoint or --cluster, not both".to_owned()),
            // a flag overrides RINGMASTER_CLUSTER
            (true, false) => self.cluster = None,
            (false, _) => {}
        }
        let (mut ways, unresolved) = (Ways::of(self, &source), self.clone());
        self.use_cluster(purpose, &source)?;
        self.check_spelling(purpose, &source)?;
        self.origin = match self.cluster {
            Some(_) => {
                let origins = [DEFAULT_FILE]
                    .into_iter()
                    .chain(ways.config)
                    .chain(ways.cluster);
                origins.max_by_key(|origin| origin.rank)
            }
            None => ways.endpoints,
        };
        ways.config.take_if(|_| reads_config);
        match purpose {
            Purpose::Dashboard | Purpose::Verb => self.warnings.extend(self.unused_config(&ways)),
            Purpose::Directory => self.naming = self.naming_of(unresolved, &ways, source),
            // a script may pass the same flags to all its commands, and cron would mail the warning
            Purpose::Local if !stderr().is_terminal() => {}
            Purpose::Files | Purpose::Local => {
                let all = [ways.endpoints, ways.cluster, ways.config];
                let flags = all
                    .into_iter()
                    .flatten()
                    .filter(|way| way.rank == Rank::Flag);
                self.warnings.extend(flags.map(|Origin { name, .. }| {
                    format!(
                        "warning: {name} is ignored, because this command connects to no cluster"
                    )
                }));
            }
        }
        Ok(())
    }

    /// The warning for a config file that was given, and whose cluster is not the target.
    fn unused_config(&self, ways: &Ways) -> Option<String> {
        let config = ways
            .config
            .filter(|_| rank(ways.config) >= rank(ways.endpoints))?;
        let is_meant = |name: &String| {
            self.default_cluster
                .as_ref()
                .is_none_or(|default| default == name)
        };
        let mut clusters = self.clusters.iter();
        let is_used = clusters.any(|(name, cluster)| is_meant(name) && self.is_within(cluster));
        if self.cluster.is_some() || self.clusters.is_empty() || is_used {
            return None;
        }
        let why = match ways.endpoints {
            Some(Origin {
                rank: Rank::Flag, ..
            }) => "--endpoint names other nodes".to_owned(),
            Some(Origin { name, .. }) => {
                format!("{name} names other nodes; --cluster NAME overrides that")
            }
            None => "the file has no default cluster; choose one with --cluster NAME".to_owned(),
        };
        Some(format!(
            "warning: {} is ignored, because {why}",
            config.name
        ))
    }

    /// The cluster that a subcommand with endpoints would use. `unresolved` has the options as they were given.
    fn naming_of(
        &mut self,
        mut unresolved: Self,
        ways: &Ways,
        source: impl Fn(&str) -> Option<ValueSource>,
    ) -> Option<Naming> {
        // a pipe can be read only once
        if self.cluster.is_some() {
            return Some(Naming {
                origin: self.origin?,
                cluster: Ok(self.named()),
            });
        }
        // unlike in other subcommands, --config overrides RINGMASTER_ENDPOINTS, or it could be ignored
        let endpoints = ways
            .endpoints
            .filter(|_| rank(ways.endpoints) >= rank(ways.config));
        let source = |id: &str| match id {
            "endpoints" => endpoints.and(source(id)),
            "cluster" => None,
            _ => source(id),
        };
        let mut origin = endpoints.or(ways.config).unwrap_or(DEFAULT_FILE);
        if let Err(why) = unresolved.use_cluster(Purpose::Verb, source) {
            return Some(Naming {
                origin,
                cluster: Err(why),
            });
        }
        if endpoints.is_some() && !self.has_dir_flag {
            self.warnings.extend(unresolved.unused_config(ways));
        }
        let mut names = unresolved.clusters.keys().cloned();
        match (names.next(), names.next()) {
            _ if endpoints.is_some() => {}
            (Some(only), None) if ways.config.is_some() && unresolved.cluster.is_none() => {
                unresolved.choose(&only, |_| false).ok()?;
            }
            _ if unresolved.cluster.is_none() => return None,
            // its default says little about this command
            (_, Some(_)) => origin.rank = Rank::Default,
            _ => {}
        }
        Some(Naming {
            origin,
            cluster: Ok(unresolved.named()),
        })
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

    /// The flags that a person has typed to name the target, for a command to paste. Each has a space before it.
    pub fn typed_flags(&self) -> String {
        let is_typed = rank(self.origin) == Some(Rank::Flag);
        let flags = match &self.cluster {
            _ if !is_typed || !is_person() => Vec::new(),
            Some(name) => {
                let config = given(self.config.as_ref());
                let config =
                    config.map(|file| format!("--config {}", shell_word(&file.to_string_lossy())));
                config
                    .into_iter()
                    .chain([format!("--cluster {}", shell_word(name))])
                    .collect()
            }
            None => connection_flags(Some(&shell_word(&self.endpoints.join(","))), &self.access),
        };
        flags.iter().flat_map(|flag| [" ", flag]).collect()
    }
}
