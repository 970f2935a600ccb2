//! The client: the nodes of one cluster, the connections to them, and the settings of its requests.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ringmaster_shared::api::membership::MembersResponse;
use tokio_rustls::rustls::crypto::CryptoProvider;

use crate::{
    Consistency, Result,
    endpoint::Endpoints,
    http::{Access, Names, Transport},
    node::{Identity, Node, PATIENT_TIMEOUT},
    queue::{Kind, Queues},
    race::HEDGE_MS,
    retry::Retry,
};

/// A node that has been silent for longer gets a health check before a write.
const CHECK_AFTER: Duration = Duration::from_secs(1);

/// Reads and writes the keys of one cluster, through whichever node responds.
///
/// Clones are cheap, and share their connections. Requests need a tokio runtime.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) transport: Arc<Transport>,
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) timeout: Duration,
    pub(crate) outlasts_waits: bool,
    pub(crate) hedge_ms: u64,
    pub(crate) check_after: Duration,
    pub(crate) retry: Retry,
    /// `None` in the console, whose jobs limit and pace their requests themselves.
    pub(crate) queues: Option<Arc<Queues>>,
    /// The queue of all its calls, in place of that for their kind.
    pub(crate) background: Option<Kind>,
    asks_again: bool,
    consistency: Consistency,
    procedure: Option<Arc<str>>,
    learned: Arc<Learned>,
    on_silence: Option<fn(&str)>,
}

/// Endpoints that come from the member list of a cluster. Only a node of that cluster may serve them.
#[derive(Debug, Default)]
struct Learned {
    cluster: String,
    addresses: Vec<String>,
}

impl Client {
    pub(crate) fn of(transport: Transport, endpoints: &[String], timeout: Duration) -> Self {
        Self {
            transport: Arc::new(transport),
            endpoints: Arc::new(Endpoints::new(endpoints)),
            timeout,
            outlasts_waits: false,
            hedge_ms: HEDGE_MS,
            check_after: CHECK_AFTER,
            retry: Retry::new(Duration::ZERO),
            queues: None,
            background: None,
            asks_again: false,
            consistency: Consistency::Quorum,
            procedure: None,
            learned: Arc::default(),
            on_silence: None,
        }
    }

    /// A clone whose calls do not queue behind those of the application.
    pub(crate) fn in_background(&self, kind: Kind) -> Self {
        Self {
            background: Some(kind),
            ..self.clone()
        }
    }

    /// Whether this is the only address that was given, which may be a balancer with other nodes behind it.
    pub(crate) fn may_ask_again(&self, address: &str) -> bool {
        let all = self.endpoints();
        self.asks_again && all.len() == 1 + self.learned.addresses.len() && all[0] == address
    }

    /// A clone whose reads and writes wait for this many replicas; by default a quorum.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        Self {
            consistency,
            ..self.clone()
        }
    }

    /// A clone with another [timeout](crate::ClientBuilder::timeout).
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout,
            // a shorter one is that of a probe, which is meant to end before the node does
            outlasts_waits: self.outlasts_waits && timeout >= PATIENT_TIMEOUT,
            ..self.clone()
        }
    }

    /// The endpoints as `host:port`, in the order in which they were given.
    pub fn endpoints(&self) -> &[String] {
        self.endpoints.all()
    }
}

/// See [`crate::admin`].
#[doc(hidden)]
impl Client {
    /// A client that repeats nothing, for endpoints that are `host:port` already.
    pub fn with_access(
        endpoints: &[String],
        access: &Access,
        names: Names,
        provider: Arc<CryptoProvider>,
        timeout: Duration,
    ) -> Result<Self> {
        let transport = Transport::new(access.clone(), None, names, provider)?;
        Ok(Self::of(transport, endpoints, timeout))
    }

    pub fn access(&self) -> &Access {
        self.transport.access()
    }

    /// The routes of the node at `host:port`, which need not be an endpoint.
    pub fn node<'a>(&'a self, address: &'a str) -> Node<'a> {
        let Learned { cluster, addresses } = &*self.learned;
        let is_learned = addresses.iter().any(|learned| learned == address);
        Node {
            expected: Identity::of_cluster(if is_learned { cluster } else { "" }),
            transport: &self.transport,
            address,
            timeout: self.timeout,
            outlasts_waits: self.outlasts_waits,
            consistency: self.consistency,
            procedure: self.procedure.as_deref(),
            on_silence: self.on_silence,
        }
    }

    /// A clone for other nodes with the same certificates and tokens.
    #[must_use]
    pub fn with_endpoints(&self, endpoints: &[String]) -> Self {
        let endpoints = Arc::new(Endpoints::new(endpoints));
        Self {
            endpoints,
            ..self.clone()
        }
    }

    /// A clone that fails over to these members too.
    #[must_use]
    pub fn with_members(&self, members: MembersResponse) -> Self {
        let addresses = members.cluster_members.into_values().map(|m| m.address);
        let addresses: BTreeSet<String> = addresses
            .filter(|at| !self.endpoints().contains(at))
            .collect();
        let (cluster, addresses) = (members.cluster_id, Vec::from_iter(addresses));
        Self {
            endpoints: Arc::new(Endpoints::new(&[self.endpoints(), &addresses].concat())),
            learned: Arc::new(Learned { cluster, addresses }),
            ..self.clone()
        }
    }

    #[must_use]
    pub fn with_retry(&self, retry: Retry) -> Self {
        Self {
            retry,
            ..self.clone()
        }
    }

    /// A clone that calls `report` with the address of a node for each request that it leaves unanswered for a while.
    #[must_use]
    pub fn reporting_silence(&self, report: fn(&str)) -> Self {
        Self {
            on_silence: Some(report),
            ..self.clone()
        }
    }

    /// A clone whose requests take longer than its timeout where the node waits for other nodes.
    #[must_use]
    pub fn outlasting_waits(&self) -> Self {
        Self {
            outlasts_waits: true,
            ..self.clone()
        }
    }

    /// A clone whose reads ask the next node only after the one before has failed.
    #[must_use]
    pub fn without_hedging(&self) -> Self {
        Self {
            hedge_ms: u64::MAX,
            asks_again: false,
            ..self.clone()
        }
    }

    /// A clone that sends a read again, on a new connection, if its only endpoint is silent for a second.
    #[must_use]
    pub fn asking_again(&self) -> Self {
        Self {
            asks_again: true,
            ..self.clone()
        }
    }

    /// A clone that sends a health check before a write to a node that has been silent for this time.
    #[must_use]
    pub fn checking_after(&self, check_after: Duration) -> Self {
        Self {
            check_after,
            ..self.clone()
        }
    }

    /// A clone whose orders carry the ID of a procedure.
    #[must_use]
    pub fn in_procedure(&self, id: &str) -> Self {
        Self {
            procedure: Some(id.into()),
            ..self.clone()
        }
    }
}
