//! Finds out whether requests reach a member, small and large, and why not.
//!
//! A probe opens a connection of its own. So it never waits behind requests, and leaves nothing open on an idle node.

use std::{collections::HashSet, time::Duration};

use ringmaster_shared::{api::health::PathFault, id::NodeId};
use tokio::time::timeout;

use super::{Class, Connection, Fault, PeerError, Peers, Pending, fault, millis};
use crate::frames::Request;

/// More than a jumbo frame, so that it needs full-sized packets at any MTU.
const LARGE_BYTES: usize = 10 * 1024;
/// A connection of the pool whose requests wait this long is a reason for a probe.
const OVERDUE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeFailure {
    pub cause: PathFault,
    pub why: String,
    pub pooled: Pooled,
}

/// The requests that open connections still carry while the probe fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pooled {
    None,
    Small,
    All,
}

impl From<PeerError> for ProbeFailure {
    fn from(error: PeerError) -> Self {
        Self {
            cause: error.cause(),
            why: error.to_string(),
            pooled: Pooled::None,
        }
    }
}

impl ProbeFailure {
    fn of_large_messages(address: &str) -> Self {
        let kib = LARGE_BYTES / 1024;
        Self {
            cause: PathFault::LargeMessages,
            why: format!("{address}: small messages pass, but one of {kib} KiB gets no answer"),
            pooled: Pooled::Small,
        }
    }
}

impl Peers {
    /// A handshake, and a large message in both directions.
    pub async fn probe(&self, node: &NodeId) -> Result<(), ProbeFailure> {
        let connection = self.open_for_probe(node).await?;
        let (address, patience) = (connection.address(), self.inner.limits.connect);
        let failure = |why| ProbeFailure::from(fault(why, address, patience));
        let mut echo = self.send_echo(&connection).map_err(failure)?;
        if let Ok(answer) = timeout(patience, &mut echo).await {
            return answer.map(drop).map_err(failure);
        }
        // The member may have paused after the handshake. Then it answers the echo along with the next handshake.
        self.introduce(node).await?;
        let is_late = timeout(patience / 4, echo)
            .await
            .is_ok_and(|echo| echo.is_ok());
        if is_late {
            return Err(failure(Fault::Timeout));
        }
        Err(ProbeFailure::of_large_messages(address))
    }

    async fn open_for_probe(&self, node: &NodeId) -> Result<Connection, ProbeFailure> {
        match self.open_unpooled(node).await {
            Ok(connection) => Ok(connection),
            Err(error) => Err(ProbeFailure {
                pooled: self.pooled(node).await,
                ..error.into()
            }),
        }
    }

    /// The members whose requests have met a problem since the last call, or are overdue.
    pub fn take_failing(&self) -> HashSet<NodeId> {
        let mut failing = std::mem::take(&mut *self.inner.not_connected.lock());
        for ((node, _), slot) in &*self.inner.slots.lock() {
            if slot.ready().is_some_and(|c| c.unanswered_for() >= OVERDUE) {
                failing.insert(node.clone());
            }
        }
        failing
    }

    async fn pooled(&self, node: &NodeId) -> Pooled {
        let echoes = |class| self.echoes_in_pool(node, class);
        match tokio::join!(echoes(Class::Data), echoes(Class::Large)) {
            (false, _) => Pooled::None,
            (true, false) => Pooled::Small,
            (true, true) => Pooled::All,
        }
    }

    async fn echoes_in_pool(&self, node: &NodeId, class: Class) -> bool {
        let pooled = self.slot(node, class).ready();
        let pooled = pooled.filter(|connection| connection.unanswered_for() < OVERDUE);
        let Some(Ok(echo)) = pooled.map(|connection| self.send_echo(&connection)) else {
            return false;
        };
        timeout(OVERDUE, echo).await.is_ok_and(|echo| echo.is_ok())
    }

    fn send_echo(&self, connection: &Connection) -> Result<Pending, Fault> {
        let padding = " ".repeat(LARGE_BYTES);
        let request = Request::Echo { padding };
        let patience = millis(self.inner.limits.connect);
        connection.send(self.next_id(), 0, patience, &request)
    }
}
