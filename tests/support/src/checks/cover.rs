//! Determines which writes supersede which others.
//!
//! A write with a context supersedes what the context covers. A write without context supersedes
//! what its version query found. The context of its response tells; without a response, these are
//! at least the writes visible before it began, and at most those that began before it ended. Hence
//! two relations: writes that *must* have been superseded (a violation if still present), and
//! writes that
//! *may* have been (no violation if missing).

use std::collections::{BTreeMap, HashMap};

use ringmaster_shared::version::Dot;

use super::{
    ended::FinalState,
    record::{History, Op, Outcome, Seen, Write},
};

/// A write that may have taken effect.
#[derive(Debug, Clone, Copy)]
pub struct Written<'a> {
    pub op: &'a Op,
    pub write: &'a Write,
    /// Time after which every read must see it: it was acknowledged, or returned by a read.
    pub visible_from: Option<u64>,
}

impl Written<'_> {
    pub fn dot(&self) -> Option<&Dot> {
        self.write.returned.as_ref().map(|r| &r.dot)
    }

    pub fn is_acknowledged(&self) -> bool {
        self.op.ended().is_some()
    }

    /// Time after which it can supersede nothing more.
    fn end(&self) -> u64 {
        self.op.ended().unwrap_or(u64::MAX)
    }

    /// Whether this write, once visible, must have superseded `other`.
    pub fn must_cover(&self, other: &Written) -> bool {
        if self.write.id == other.write.id {
            return false;
        }
        // its version query had to find everything visible
        let was_visible = other.visible_from.is_some_and(|at| at < self.op.called);
        match (&self.write.sent, &self.write.returned, other.dot()) {
            (Some(sent), _, Some(dot)) => sent.clock.covers(dot),
            (Some(sent), _, None) => sent.shown.contains(&other.write.id),
            (None, Some(returned), Some(dot)) => was_visible || returned.clock.covers(dot),
            (None, _, _) => was_visible,
        }
    }

    /// Whether this write can have superseded `other`.
    pub fn may_cover(&self, other: &Written) -> bool {
        if self.write.id == other.write.id || self.end() < other.op.called {
            return false;
        }
        match (&self.write.sent, &self.write.returned, other.dot()) {
            // a tombstone that has lost to a concurrent value fails no `If-Match`; K10 checks the other deletes
            (Some(sent), _, _) if sent.is_condition && other.write.deletes => true,
            (Some(sent), _, Some(dot)) => sent.clock.covers(dot),
            (Some(sent), _, None) => {
                sent.shown.contains(&other.write.id) || other.op.called < sent.at
            }
            (None, Some(returned), Some(dot)) => returned.clock.covers(dot),
            (None, _, _) => true,
        }
    }

    /// Whether the read returned this write. A delete appears as a tombstone, or not at all.
    pub fn is_shown_by(&self, seen: &Seen) -> bool {
        if !self.write.deletes {
            return seen.values.contains(&self.write.id);
        }
        let known = self.dot().is_none_or(|dot| seen.clock.covers(dot));
        (seen.tombstones > 0 && known) || seen.clock.is_empty()
    }
}

/// The operations on one key.
#[derive(Debug, Default)]
pub struct KeyOps<'a> {
    /// In the order of their calls, without rejected ones.
    pub writes: Vec<Written<'a>>,
    /// In the order of their calls.
    pub reads: Vec<(&'a Op, &'a Seen)>,
    /// Values of rejected writes.
    pub refused: Vec<u64>,
    by_id: HashMap<u64, usize>,
}

impl<'a> KeyOps<'a> {
    pub fn by_id(&self, id: u64) -> Option<&Written<'a>> {
        self.by_id.get(&id).map(|at| &self.writes[*at])
    }

    /// The first write, except `but`, that can have superseded `gone`.
    pub fn first_successor(&self, gone: &Written, but: Option<u64>) -> Option<&Written<'a>> {
        let others = self.writes.iter();
        let mut others = others.filter(|w| Some(w.write.id) != but);
        others.find(|w| w.may_cover(gone))
    }

    /// Reads that began after `since`.
    pub fn reads_after(&self, since: u64) -> &[(&'a Op, &'a Seen)] {
        let from = self.reads.partition_point(|(op, _)| op.called <= since);
        &self.reads[from..]
    }
}

/// A history by key.
#[derive(Debug, Default)]
pub struct Cover<'a> {
    pub keys: BTreeMap<&'a str, KeyOps<'a>>,
}

impl<'a> Cover<'a> {
    /// All recorded reads of each key, including the final one.
    pub fn shown(
        &self,
        end: &'a FinalState,
    ) -> impl Iterator<Item = (&'a str, &KeyOps<'a>, &'a Seen)> {
        self.keys.iter().flat_map(|(key, key_ops)| {
            let reads = key_ops.reads.iter().map(|(_, seen)| *seen);
            reads
                .chain(end.seen(key))
                .map(move |seen| (*key, key_ops, seen))
        })
    }

    pub fn of(history: &'a History) -> Self {
        let mut keys: BTreeMap<&str, KeyOps> = BTreeMap::new();
        for op in &history.ops {
            let key_ops = keys.entry(&op.key).or_default();
            if let Some(seen) = op.read() {
                key_ops.reads.push((op, seen));
            }
            let Some(write) = op.write() else { continue };
            if op.outcome == Outcome::Refused {
                key_ops.refused.push(write.id);
                continue;
            }
            key_ops.writes.push(Written {
                op,
                write,
                visible_from: op.ended(),
            });
        }
        for key_ops in keys.values_mut() {
            key_ops.reads.sort_by_key(|(op, _)| op.called);
            key_ops.writes.sort_by_key(|w| w.op.called);
            let ids = key_ops.writes.iter().enumerate();
            key_ops.by_id = ids.map(|(at, w)| (w.write.id, at)).collect();
            for (op, seen) in &key_ops.reads {
                for value in &seen.values {
                    if let (Some(at), Some(end)) = (key_ops.by_id.get(value), op.ended()) {
                        let visible_from = &mut key_ops.writes[*at].visible_from;
                        *visible_from = Some(visible_from.map_or(end, |s| s.min(end)));
                    }
                }
            }
        }
        Self { keys }
    }
}
