//! Applies the rule of [`Lineage`] to the handshakes of one process, and remembers the refused processes.

use std::{collections::BTreeMap, sync::Arc};

use ringmaster_shared::id::{Generation, NodeId};
use thiserror::Error;
use tokio::sync::watch;

use super::{HISTORIES_MAX, Lineage};

/// A refused process.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{node} at {address} belongs to another copy of this cluster: a data directory was copied or moved, and both copies were started"
)]
pub struct Forked {
    pub node: NodeId,
    pub address: String,
    pub generation: Generation,
}

/// What the handshakes of this process have shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    pub lineage: Lineage,
    /// The latest refused process of each node.
    pub refused: BTreeMap<NodeId, Forked>,
    /// The last entry in the log when this data directory was moved elsewhere, if a refused node knows of such a move.
    pub moved_away_at: Option<u64>,
    /// This process has connected to another, so it may have taken part in a quorum.
    has_met: bool,
    lsn_at_start: u64,
}

impl Standing {
    /// Whether the data directory is one that a move has left behind, and holds nothing that the moved copy lacks.
    pub fn is_left_behind(&self) -> bool {
        !self.has_met && self.moved_away_at >= Some(self.lsn_at_start)
    }

    fn refuses(&self, node: &NodeId, generation: Generation) -> bool {
        let refused = self.refused.get(node);
        refused.is_some_and(|refused| refused.generation == generation)
    }

    fn check(&mut self, node: &NodeId, theirs: &Lineage) -> Result<(), Forked> {
        if !self.lineage.has_forked_from(theirs) {
            return Ok(());
        }
        // a copy that has never been used has not diverged: it is a snapshot, which `written` judges
        let rebased = self.lineage.rebased_on(theirs);
        if let Some(rebased) = rebased.filter(|r| !self.has_met && !r.has_forked_from(theirs)) {
            self.lineage = rebased;
            return Ok(());
        }
        let moved = self.lineage.left_behind_by(theirs);
        self.moved_away_at = self.moved_away_at.or(moved.map(|timeline| timeline.lsn));
        let forked = Forked {
            node: node.clone(),
            address: theirs.address.clone(),
            generation: theirs.generation(),
        };
        // packets carry only the generation, which the accepted copy may share
        let accepted = self.lineage.history_of(theirs.directory).map(|h| h.current);
        let is_ambiguous =
            accepted.is_some_and(|t| t.last == forked.generation && t.id != theirs.own.current.id);
        if !is_ambiguous {
            if self.refused.len() > HISTORIES_MAX {
                self.refused.pop_first();
            }
            self.refused.insert(node.clone(), forked.clone());
        }
        Err(forked)
    }

    fn accept(&mut self, node: &NodeId, theirs: &Lineage) -> Result<(), Forked> {
        self.check(node, theirs)?;
        if self.refuses(node, theirs.generation()) {
            self.refused.remove(node);
        }
        // a seed may lead to this process itself
        self.has_met |= theirs.directory != self.lineage.directory;
        self.lineage.merge(theirs);
        Ok(())
    }
}

/// Cheap handle, shared by the server, the connection pool and gossip.
#[derive(Debug, Clone)]
pub struct ForkGuard(Arc<watch::Sender<Standing>>);

impl ForkGuard {
    /// `lineage` must be on disk, or the next process could contradict it. `lsn`: the last entry in the log.
    pub fn new(lineage: Lineage, lsn: u64) -> Self {
        Self(Arc::new(watch::Sender::new(Standing {
            lineage,
            refused: BTreeMap::new(),
            moved_away_at: None,
            has_met: false,
            lsn_at_start: lsn,
        })))
    }

    pub fn watch(&self) -> watch::Receiver<Standing> {
        self.0.subscribe()
    }

    pub fn lineage(&self) -> Lineage {
        self.0.borrow().lineage.clone()
    }

    /// As [`Self::accept`], but merges nothing: another check may still refuse the node.
    pub fn check(&self, node: &NodeId, theirs: &Lineage) -> Result<(), Forked> {
        self.update(|standing| standing.check(node, theirs))
    }

    /// Merges the lineage from a handshake, unless it has forked from this node's.
    pub fn accept(&self, node: &NodeId, theirs: &Lineage) -> Result<(), Forked> {
        self.update(|standing| standing.accept(node, theirs))
    }

    /// Whether the latest handshake with this process was refused.
    pub fn refuses(&self, node: &NodeId, generation: Generation) -> bool {
        self.0.borrow().refuses(node, generation)
    }

    /// Returns once a handshake with this process is refused.
    pub async fn until_refused(&self, node: &NodeId, generation: Generation) {
        // cannot fail: this handle keeps the sender alive
        let mut standing = self.watch();
        let _ = standing.wait_for(|s| s.refuses(node, generation)).await;
    }

    fn update(
        &self,
        change: impl FnOnce(&mut Standing) -> Result<(), Forked>,
    ) -> Result<(), Forked> {
        let mut result = Ok(());
        self.0.send_if_modified(|standing| {
            let before = standing.clone();
            result = change(standing);
            *standing != before
        });
        result
    }
}
