//! The state of the connection, as the screens show it.

mod identity;

use ringmaster_client::admin::Access;

pub use self::identity::ClusterIds;
use crate::cluster::FailureCause;

/// The endpoints of the local cluster in the operations guide.
pub const ENDPOINTS_DEFAULT: &str = "localhost:8081,localhost:8082,localhost:8083";
/// Time limit for the first snapshot of a feed.
pub const WS_TRY_TIMEOUT_MS: u64 = 2_000;
/// Why a console that shows a bundle sends no request.
pub const IS_FILE: &str = "refused: this is a file, without a connection to the cluster";

/// The connection's state. The operations guide quotes the labels.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LinkState {
    /// The feed's handshake is done and a frame came within two heartbeats.
    Connected,
    /// REST polls succeed while the feed keeps being tried.
    Fallback,
    #[default]
    Disconnected,
}

impl LinkState {
    pub fn label(self) -> &'static str {
        match self {
            Self::Connected => "Connected",
            Self::Fallback => "Fallback Mode",
            Self::Disconnected => "Disconnected",
        }
    }
}

/// The state of the feed or of REST at one endpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Way {
    #[default]
    Untried,
    Trying,
    Up,
    Down,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndpointView {
    /// `host:port`.
    pub address: String,
    /// Learned from the members, not configured.
    pub learned: bool,
    pub ws: Way,
    pub rest: Way,
    pub last_error: Option<String>,
    /// Why its last request failed.
    pub failure: Option<FailureCause>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinkView {
    pub state: LinkState,
    /// Console clock when this state began.
    pub since_ms: u64,
    /// Where the data comes from; the last one when disconnected.
    pub endpoint: Option<String>,
    pub rtt_ms: Option<u64>,
    /// Console clock of the last frame or poll answer.
    pub last_data_ms: Option<u64>,
    /// Tries of the feed since it was last up.
    pub attempt: u32,
    /// Console clock of the next try of the feed; absent while one is under way or it is up.
    pub next_retry_ms: Option<u64>,
    /// Milliseconds between REST polls in Fallback Mode.
    pub poll_ms: u64,
    pub endpoints: Vec<EndpointView>,
    /// A node has refused the feed with 429 since it was last up.
    pub has_met_feed_limit: bool,
    /// For suggested commands.
    pub access: Access,
    /// The data comes from a bundle; there is no connection.
    pub is_file: bool,
    pub cluster_ids: ClusterIds,
}

impl LinkView {
    /// For commands and files. The rules of the doctor also judge the connection, which is fine here.
    pub fn without_feed(at: String, endpoints: &[String]) -> Self {
        let endpoint = |address: &String| EndpointView {
            address: address.clone(),
            ws: Way::Up,
            rest: Way::Up,
            ..EndpointView::default()
        };
        Self {
            state: LinkState::Connected,
            endpoint: Some(at),
            last_data_ms: Some(0),
            endpoints: endpoints.iter().map(endpoint).collect(),
            ..Self::default()
        }
    }

    /// The node to send a request to, or why there is none.
    pub fn target(&self) -> Result<String, &'static str> {
        if self.is_file {
            return Err(IS_FILE);
        }
        match &self.endpoint {
            Some(endpoint) if self.cluster_ids.others.contains_key(endpoint) => {
                Err("refused: the last endpoint answers for another cluster")
            }
            Some(endpoint) => Ok(endpoint.clone()),
            None => Err("no endpoint has answered yet; retrying"),
        }
    }

    /// What is wrong and what to do, if a node runs, but this console lacks the token or the CA.
    pub fn access_problem(&self) -> Option<(&'static str, &'static str)> {
        let mut endpoints = self.endpoints.iter();
        endpoints.find_map(|endpoint| endpoint.failure?.of_access())
    }

    /// Whether the operator named no endpoints.
    pub fn has_default_endpoints(&self) -> bool {
        let named = self.endpoints.iter().filter(|e| !e.learned);
        named
            .map(|e| e.address.as_str())
            .eq(ENDPOINTS_DEFAULT.split(','))
    }

    /// Whether the console has just started, and an endpoint has yet to answer or fail.
    pub fn is_connecting(&self) -> bool {
        let is_pending = |e: &EndpointView| e.last_error.is_none();
        self.state == LinkState::Disconnected
            && self.last_data_ms.is_none()
            && (self.endpoints.is_empty() || self.endpoints.iter().any(is_pending))
    }

    /// Age of the newest data, milliseconds.
    pub fn age_ms(&self, now_ms: u64) -> Option<u64> {
        self.last_data_ms.map(|t| now_ms.saturating_sub(t))
    }
}
