//! Reads and writes many keys, through any node.
//!
//! - A request that fails is repeated, at the next node, until [`PATIENCE`] has passed. So the end of one node
//!   is not noticed.
//! - Few requests are in flight, none is hedged, and a busy node is left alone for a moment: clients come first.

mod adding;
mod clock;
mod comparing;
mod connecting;
mod deleting;
mod deploys;
mod observer;
mod reading;
mod restoring;

use std::{sync::Arc, time::Duration};

use ringmaster_client::{
    Client,
    admin::{PATIENT_TIMEOUT, Retry},
};
use ringmaster_shared::api::health::StatusResponse;

pub use clock::{Clock, cluster_time};
pub use comparing::Unreadable;
pub use connecting::Connected;
pub(crate) use deleting::delete_versions;
pub use deploys::Earlier;
pub use observer::{Meter, Observer};
pub use reading::{Extent, Found, Page};
pub use restoring::{Saved, Tally};

/// Requests in flight.
pub const AT_ONCE: usize = 4;
/// Bytes of the values of one request.
pub const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// How long a request is repeated, and after one has timed out, each further one.
const PATIENCE: Duration = Duration::from_secs(60);
const PATIENCE_AFTERWARDS: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A precondition of the work does not hold, so nothing was changed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refused(pub String);

/// A cluster whose keys are read or written. Clones share what they learn.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// For writes, which are repeated only after the key was read again.
    client: Client,
    /// For reads.
    patient: Client,
    retry: Retry,
    forecast: Arc<adding::Forecast>,
}

impl Cluster {
    /// `report` gets the reason for a long wait.
    pub(crate) fn new(client: &Client, report: fn(&str)) -> Self {
        // a restore reads a key again after an unknown outcome, so it saves the health checks
        let client = client
            .with_timeout(PATIENT_TIMEOUT)
            .checking_after(Duration::MAX);
        let retry = Retry::new(PATIENCE)
            .pausing(PAUSE_MIN, PAUSE_MAX)
            .once_exhausted(PATIENCE_AFTERWARDS)
            .reporting(report);
        Self {
            patient: client.without_hedging().with_retry(retry.clone()),
            client,
            retry,
            forecast: Arc::default(),
        }
    }

    /// For requests that can be repeated at any node.
    pub fn patient(&self) -> &Client {
        &self.patient
    }
}

/// The bytes that a value may have; `None` from nodes that do not report it.
pub fn value_limit(status: &StatusResponse) -> Option<usize> {
    status.node.uniform.get("limits.value_bytes")?.parse().ok()
}
