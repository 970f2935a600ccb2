//! Finds out whether a node and its cluster work with this release.
//!
//! The previous release has the same handshake as the four before it, and does not say whether its cluster uses data
//! format 6. So a node whose handshake names no version is asked for its members and its topology.

use std::time::Duration;

use ringmaster_shared::{id::NodeId, release};

use super::{Connection, PeerError, Peers, Visit};
use crate::frames::{Request, Response};

impl Peers {
    /// Also closes the connections that were opened before the version of the member was known.
    pub(super) fn refuse_older_member(
        &self,
        node: &NodeId,
        opened: &Connection,
    ) -> Result<(), PeerError> {
        let book = self.inner.book.read().clone();
        let book = book.filter(|_| !opened.peer().names_version);
        let Some(why) = book.and_then(|book| book.too_old(node)) else {
            return Ok(());
        };
        for ((id, _), slot) in &*self.inner.slots.lock() {
            if let Some(pooled) = slot.ready().filter(|_| id == node) {
                pooled.close();
            }
        }
        let address = opened.address().to_owned();
        Err(PeerError::TooOld { address, why })
    }
}

impl Visit {
    /// Fails with [`PeerError::TooOld`] if the node knows an older member that runs, or has a topology of an older data
    /// format. A node that does not serve reports neither, and passes.
    pub async fn check_release(&self, timeout: Duration) -> Result<(), PeerError> {
        if self.peer().names_version {
            return Ok(());
        }
        if let Response::Members { members } = self.call(&Request::Members, timeout).await? {
            let mut running = members.iter().filter(|m| m.status.is_reachable());
            if let Some(older) = running.find(|m| release::is_too_old(&m.version)) {
                return Err(PeerError::TooOld {
                    address: self.connection.address().to_owned(),
                    why: release::refusal(&older.id, &older.version),
                });
            }
        }
        // the codec refuses the older formats
        self.call(&Request::FetchTopology, timeout).await.map(drop)
    }
}
