//! What the promises of a ballot have returned, and where a write over that ranks. Pure.

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    clock::Hlc,
    id::NodeId,
    proposal::Proposal,
    version::{Anchor, Record, Sibling},
};

use crate::coordinator::protocol::{messages::Promise, quorum::Nodes};

#[derive(Debug, Clone, Default)]
pub(super) struct Promised {
    /// The stored records, merged.
    pub base: Record,
    /// The replicas that store exactly `base`.
    pub holders: Nodes,
    /// The open proposal with the highest ballot.
    pub open: Option<Proposal>,
    /// The lowest one; `None` before the first promise.
    gc_watermark: Option<Hlc>,
}

impl Promised {
    pub fn add(&mut self, replica: &NodeId, promise: Promise) {
        let record = promise.record.unwrap_or_default();
        if self.gc_watermark.is_none() || record == self.base {
            self.base = record;
            self.holders.push(replica.clone());
        } else {
            let merged = self.base.merge(&record);
            if merged != self.base {
                self.holders.clear();
            }
            self.holders
                .extend((merged == record).then(|| replica.clone()));
            self.base = merged;
        }
        if broken("base-by-rank") {
            self.base.siblings.iter_mut().for_each(|s| s.anchor = None);
        }
        self.gc_watermark = Some(match self.gc_watermark {
            Some(other) if broken("lowest-watermark") => other.max(promise.gc_watermark),
            Some(other) => other.min(promise.gc_watermark),
            None => promise.gc_watermark,
        });
        let ballot = |proposal: &Option<Proposal>| proposal.as_ref().map(|p| p.ballot);
        let is_higher = ballot(&promise.proposal) > ballot(&self.open);
        if is_higher && (self.open.is_none() || !broken("highest-proposal")) {
            self.open = promise.proposal;
        }
    }

    /// The write, ranked after the base and the ballot's `cutoff`. Only failed writes come between it and the base.
    ///
    /// Without a base it ranks at the lowest tombstone GC watermark. That is above the collected tombstones, which
    /// may return. An acknowledged write that the promises missed has passed one of the watermarks, and ranks higher.
    pub fn anchored(&self, mut write: Sibling, cutoff: Hlc) -> Sibling {
        let mut anchor = match self.base.winner() {
            Some(_) if broken("base-anchor") => return write,
            Some(base) => base.anchor_for_next(),
            None if broken("watermark-anchor") => return write,
            None => Anchor {
                hlc: self
                    .gc_watermark
                    .filter(|_| !broken("any-watermark"))
                    .unwrap_or_default(),
                dot: None,
            },
        };
        if broken("anchor-dot") {
            // as high as every write with the same timestamp
            anchor.dot = NodeId::new("z")
                .ok()
                .zip(anchor.dot)
                .map(|(node, mut dot)| {
                    dot.actor.node = node;
                    dot
                });
        }
        if broken("own-timestamp") {
            write.hlc = anchor.hlc;
        }
        let cutoff = Anchor {
            hlc: cutoff,
            dot: None,
        };
        write.anchor = Some(anchor.max(cutoff));
        write
    }
}
