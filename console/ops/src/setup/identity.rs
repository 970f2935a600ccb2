//! Decides whether a machine, or the cluster that an operator has named, is that of a directory of `init`.
//!
//! Names prove nothing, because most clusters are called `ring`. Neither does a CA, which a company may use for several.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use ringmaster_client::{
    Client,
    admin::{Access, Node},
};
use tokio::time::timeout;

use super::{
    certificates::CA,
    cluster_file::ClusterFile,
    install::share_a_ca,
    layout::{CLUSTER, CONFIG, CONSOLE_TOKEN, OF_CONSOLES, TOKENS},
    read,
    revoked::Revoked,
    tokens,
};
use crate::{cluster::same_address, collect::connect};

/// How long a cluster may take to report its ID.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster as flags, variables or a config file describe it.
#[derive(Debug, Clone)]
pub struct Named {
    pub endpoints: Vec<String>,
    pub access: Access,
    /// The directory of `init` whose config file describes it.
    pub home: Option<PathBuf>,
}

impl Named {
    /// `None` if no node responds in time.
    pub async fn cluster_id(&self) -> Option<String> {
        cluster_id(connect::client(&self.endpoints, &self.access).ok()).await
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    Same,
    Other,
    /// The files do not show it, and one of the two does not respond.
    Unknown,
}

/// Whether `init` has run in this directory.
pub fn is_cluster(dir: &Path) -> bool {
    dir.join(CLUSTER).exists()
}

/// The config file for the console in a directory of `init`, and the name that `init` has given the cluster in it.
pub fn config_of(dir: &Path) -> (PathBuf, String) {
    (dir.join(CONFIG), cluster_file(dir).name)
}

/// Empty for a damaged file, which the command itself refuses.
fn cluster_file(dir: &Path) -> ClusterFile {
    let file = read(&dir.join(CLUSTER)).ok().flatten();
    let parsed = file.and_then(|file| ClusterFile::parse(&file).ok());
    parsed.unwrap_or_default()
}

pub fn is_same_path(one: &Path, other: &Path) -> bool {
    let [one, other] = [one, other].map(|path| fs::canonicalize(path).ok());
    one.is_some() && one == other
}

/// Compares a named cluster with that of `dir`, whose config file has these `endpoints`.
/// Each side gets only its own token.
pub async fn relation(dir: &Path, endpoints: &[String], named: &Named) -> Relation {
    if let Some(home) = &named.home {
        // two directories may have equal addresses, such as those of a tunnel
        match (Identity::of(dir), Identity::of(home)) {
            _ if is_same_path(dir, home) => return Relation::Same,
            (Ok(own), Ok(other)) if !own.has_console_in(&other.all, &other.revoked) => {
                return Relation::Other;
            }
            _ => {}
        }
    }
    let endpoints = [endpoints, &cluster_file(dir).addresses()].concat();
    let is_own = |at: &String| endpoints.iter().any(|own| same_address(own, at));
    let ca = |path: &Path| read(path).ok().flatten().unwrap_or_default();
    let is_own_ca = |path: &Path| share_a_ca(&ca(path), &ca(&dir.join(CA)));
    if named.endpoints.iter().any(is_own) && named.access.ca_file.as_deref().is_none_or(is_own_ca) {
        return Relation::Same;
    }
    match tokio::join!(cluster_id(client(dir, &endpoints).ok()), named.cluster_id()) {
        (Some(own), Some(other)) if own == other => Relation::Same,
        (Some(_), Some(_)) => Relation::Other,
        _ if named.home.is_some() => Relation::Other,
        _ => Relation::Unknown,
    }
}

async fn cluster_id(client: Option<Client>) -> Option<String> {
    let status = timeout(ANSWER_TIMEOUT, client?.read(Node::status)).await;
    Some(status.ok()?.ok()?.cluster.cluster_id).filter(|id| !id.is_empty())
}

/// A client with the token of the machines' consoles. Every updated node accepts it, and it cannot be revoked.
pub fn client(dir: &Path, endpoints: &[String]) -> anyhow::Result<Client> {
    let with_token = |file: &Path| {
        let access = Access {
            ca_file: Some(dir.join(CA)),
            https: true,
            token_file: Some(file.to_owned()),
            ..Access::default()
        };
        connect::client(endpoints, &access)
    };
    let token = dir.join(CONSOLE_TOKEN);
    match with_token(&token) {
        // a client refuses a file that is not private, and Git keeps no modes
        Err(_) if has_any_mode(&token, 0o077) => {
            let copy = tempfile::NamedTempFile::new()?;
            fs::write(&copy, fs::read(&token)?)?;
            Ok(with_token(copy.path())?)
        }
        client => Ok(client?),
    }
}

/// Closes a directory of `init` whose secrets every user of this machine can read, as after `git clone`.
/// Returns whether it was open.
pub fn close_to_others(dir: &Path) -> anyhow::Result<bool> {
    if !(has_any_mode(dir, 0o001) && has_any_mode(&dir.join(CONSOLE_TOKEN), 0o004)) {
        return Ok(false);
    }
    let closed = fs::Permissions::from_mode(fs::metadata(dir)?.mode() & !0o007);
    fs::set_permissions(dir, closed).with_context(|| {
        format!(
            "other users can read the secrets in {0}; have its owner run: chmod o= {0}",
            dir.display()
        )
    })?;
    Ok(true)
}

fn has_any_mode(path: &Path, bits: u32) -> bool {
    fs::metadata(path).is_ok_and(|found| found.mode() & bits != 0)
}

/// The hashes of the tokens of a directory.
pub(super) struct Identity {
    /// Those that `init` has given to the consoles. Any other token may be valid in several clusters.
    consoles: Vec<String>,
    all: Vec<String>,
    revoked: Revoked,
}

impl Identity {
    pub fn of(dir: &Path) -> anyhow::Result<Self> {
        let mut consoles = Vec::new();
        for name in OF_CONSOLES {
            consoles.extend(read(&dir.join(name))?.as_deref().map(tokens::hash_of_token));
        }
        let file = read(&dir.join(TOKENS))?.unwrap_or_default();
        Ok(Self {
            consoles,
            all: tokens::hashes(&file).into_values().collect(),
            revoked: Revoked::read(dir)?,
        })
    }

    /// Whether the hashes in a tokens file, or the `revoked` ones beside it, include one of these consoles.
    pub fn has_console_in(&self, hashes: &[String], revoked: &Revoked) -> bool {
        let is_known = |hash: &String| hashes.contains(hash) || revoked.has_hash(hash);
        self.consoles.iter().any(is_known)
    }

    pub fn shares_a_token(&self, hashes: &[String]) -> bool {
        let is_own = |hash: &String| self.all.contains(hash) || self.revoked.has_hash(hash);
        hashes.iter().any(is_own)
    }
}
