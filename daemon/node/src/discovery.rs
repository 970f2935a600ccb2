//! Finding the other nodes of a cluster through Consul, etcd or DNS.
//!
//! Discovered addresses are hints, like seeds. An unreachable registry causes errors, but never stops the
//! node. Every call has a deadline and a maximum response size. Data from a registry is validated before
//! use and escaped before it is logged. Credentials come from the environment and are never logged.
//!
//! Consul and etcd store two things under the cluster's name: a registration for each node, which expires,
//! and the founding record, which does not. If several nodes start at once, that record decides which one
//! founds the cluster. DNS is read-only.

mod consul;
mod dns;
mod etcd;
mod http;
pub mod lookup;
mod registration;
#[cfg(test)]
mod tests;
mod tls;

use std::{net::IpAddr, sync::Arc, time::Duration};

use ringd_base::{address::check_address, failure::Failure};
use ringmaster_shared::id::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use consul::Consul;
use dns::Dns;
use etcd::Etcd;

pub use crate::config::service::Service;

/// A registration expires after this time without a heartbeat. Tests wait for it.
const TTL: Duration = Duration::from_secs(if cfg!(test) { 9 } else { 15 });
/// The maximum number of configured seeds.
const FOUND_MAX: usize = 64;
/// Last part of the founding record's key.
const FOUNDING_KEY: &str = "founding";
/// For one operation, including all its requests.
const DEADLINE: Duration = Duration::from_secs(10);

/// Values of environment variables; empty ones count as not set.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Debug, Error)]
#[error("{service} {problem}")]
pub struct DiscoveryError {
    service: Service,
    problem: Problem,
}

#[derive(Debug, Error)]
enum Problem {
    #[error("is not reachable: {0}")]
    Unreachable(String),
    #[error("refused the request: {message} (HTTP {status})")]
    Refused { status: u16, message: String },
    #[error("sent an invalid response: {0}")]
    BadAnswer(String),
}

/// A node registered at the service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// `host:port`.
    pub address: String,
    /// `None` from DNS.
    pub node_id: Option<NodeId>,
}

/// What a node registers.
#[derive(Debug, Clone)]
pub struct Registration {
    pub node_id: NodeId,
    /// The advertised `host:port`.
    pub address: String,
}

/// Which cluster was founded under a name, and by which node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    pub cluster_id: ClusterId,
    pub founder: NodeId,
}

/// Cheap handle.
#[derive(Clone)]
pub struct Discovery {
    pub service: Service,
    registry: Arc<Registry>,
}

enum Registry {
    Consul(Consul),
    Etcd(Etcd),
    Dns(Dns),
}

impl Discovery {
    /// For a node that listens on `bind`. Reads credentials and certificates; does not connect.
    pub fn new(service: &Service, bind: IpAddr) -> Result<Self, Failure> {
        Self::with_variables(service, bind, &|name| {
            std::env::var(name).ok().filter(|text| !text.is_empty())
        })
    }

    fn with_variables(
        service: &Service,
        bind: IpAddr,
        variables: Variables<'_>,
    ) -> Result<Self, Failure> {
        let registry = match service {
            Service::Consul { agent, name } => {
                Registry::Consul(Consul::new(agent, name, variables)?)
            }
            Service::Etcd { endpoints, name } => {
                Registry::Etcd(Etcd::new(endpoints, name, variables)?)
            }
            Service::Dns { name, port } => Registry::Dns(Dns::new(name, *port, bind)?),
        };
        Ok(Self {
            service: service.clone(),
            registry: Arc::new(registry),
        })
    }

    /// The registered nodes, including this one; healthy ones first, 64 at most.
    pub async fn find(&self) -> Result<Vec<Found>, DiscoveryError> {
        let find = async {
            let candidates = match &*self.registry {
                Registry::Consul(consul) => consul.find().await,
                Registry::Etcd(etcd) => etcd.find().await,
                Registry::Dns(dns) => dns.find().await,
            };
            usable(candidates?)
        };
        self.in_time(find).await
    }

    /// Keeps this node registered until `stop`, then deregisters it. Logs only when the service fails and
    /// when it recovers. Does nothing with DNS.
    pub async fn keep_registered(self, me: Registration, stop: CancellationToken) {
        registration::keep(&self, &me, &stop).await;
    }

    /// Atomically creates the founding record unless one exists. Returns the valid record, so an
    /// interrupted caller can retry. `None` with DNS.
    pub async fn record_founding(
        &self,
        founding: &Founding,
    ) -> Result<Option<Founding>, DiscoveryError> {
        let record = async {
            match &*self.registry {
                Registry::Consul(consul) => consul.record_founding(founding).await.map(Some),
                Registry::Etcd(etcd) => etcd.record_founding(founding).await.map(Some),
                Registry::Dns(_) => Ok(None),
            }
        };
        self.in_time(record).await
    }

    pub async fn founding(&self) -> Result<Option<Founding>, DiscoveryError> {
        let read = async {
            match &*self.registry {
                Registry::Consul(consul) => consul.founding().await,
                Registry::Etcd(etcd) => etcd.founding().await,
                Registry::Dns(_) => Ok(None),
            }
        };
        self.in_time(read).await
    }

    /// Shell command that deletes the founding record, for a cluster that is permanently gone.
    pub fn forget_founding_command(&self) -> Option<String> {
        match &*self.registry {
            Registry::Consul(consul) => Some(consul.forget_founding_command()),
            Registry::Etcd(etcd) => Some(etcd.forget_founding_command()),
            Registry::Dns(_) => None,
        }
    }

    async fn in_time<T>(
        &self,
        answer: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, DiscoveryError> {
        let answer = timeout(DEADLINE, answer).await.unwrap_or_else(|_| {
            let why = format!("no answer within {} s", DEADLINE.as_secs());
            Err(Problem::Unreachable(why))
        });
        answer.map_err(|problem| DiscoveryError {
            service: self.service.clone(),
            problem,
        })
    }
}

/// A node as returned by a service, not validated.
struct Candidate {
    address: String,
    node_id: Option<String>,
}

impl Candidate {
    fn at(address: String) -> Self {
        let node_id = None;
        Self { address, node_id }
    }

    fn check(self) -> Result<Found, Problem> {
        let Self { address, node_id } = self;
        let unusable = |what: &str, why: String| {
            let what = http::printable(what);
            Problem::BadAnswer(format!(
                "{what:?} is not a valid node: {}",
                http::printable(&why)
            ))
        };
        let checked = check_address(&address).map_err(|why| unusable(&address, why))?;
        let id = node_id.map(|id| NodeId::new(&id).map_err(|e| unusable(&id, e.to_string())));
        Ok(Found {
            address: checked,
            node_id: id.transpose()?,
        })
    }
}

/// Skips invalid entries; fails only if no entry is valid.
fn usable(candidates: Vec<Candidate>) -> Result<Vec<Found>, Problem> {
    let mut found = Vec::new();
    let mut invalid = None;
    for candidate in candidates {
        match candidate.check() {
            Ok(node) if found.len() < FOUND_MAX => found.push(node),
            Ok(_) => break,
            Err(problem) => invalid = Some(problem),
        }
    }
    match invalid {
        Some(problem) if found.is_empty() => Err(problem),
        _ => Ok(found),
    }
}

impl Registration {
    /// The host is without the brackets of an IPv6 address.
    fn host_and_port(&self) -> (&str, u16) {
        let (host, port) = self.address.rsplit_once(':').unwrap_or((&self.address, ""));
        let port = port.parse().unwrap_or_default(); // cannot fail: the advertised address was validated
        (host.trim_matches(['[', ']']), port)
    }
}

impl Founding {
    fn to_json(&self) -> String {
        serde_json::json!({"cluster_id": self.cluster_id, "founder": self.founder}).to_string()
    }

    fn from_json(text: &[u8]) -> Result<Self, Problem> {
        serde_json::from_slice(text).map_err(|e| {
            let why = http::printable(&e.to_string());
            Problem::BadAnswer(format!("its founding record is damaged: {why}"))
        })
    }
}

/// A variable of another program written in Go, with all spellings that Go accepts.
fn switch(variables: Variables<'_>, name: &str) -> Result<Option<bool>, Failure> {
    let Some(text) = variables(name) else {
        return Ok(None);
    };
    match text.as_str() {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Some(true)),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Some(false)),
        _ => Err(Failure::Usage(format!(
            "{name}: {:?} is neither true nor false",
            http::printable(&text)
        ))),
    }
}

/// Quotes one word for a shell.
fn quoted(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    if text.chars().all(plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
