//! What a write asks for: the record that it makes, and how many replicas must answer.

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    api::data::Consistency,
    clock::Hlc,
    id::NodeId,
    quorum::{QuorumRequirement, ReplicaGroup},
    version::{Dot, Record, Sibling, VersionVector},
};

use super::{super::WriteRequest, Condition};

/// The requirements of the current topology.
#[derive(Debug, Clone)]
pub struct Needs {
    pub read: QuorumRequirement,
    pub write: QuorumRequirement,
}

impl Needs {
    /// A read must hear this replica as well.
    #[must_use]
    pub fn including(mut self, replica: &NodeId) -> Self {
        let alone = ReplicaGroup::majority_of(vec![replica.clone()]);
        if !broken("watch-reporter") {
            self.read = self.read.groups.iter().cloned().chain([alone]).collect();
        }
        self
    }
}

impl WriteRequest {
    /// The record after this write, for a key that holds `base`.
    pub fn over(&self, base: &Record, dot: Dot, hlc: Hlc) -> Record {
        let covered = match &self.context {
            Some(context) if !broken("ignore-context") => context.limited_to(&base.clock),
            None if broken("keep-superseded") => VersionVector::default(),
            _ => base.clock.clone(),
        };
        let value = self.value.clone();
        Record::after_write(base, &covered, Sibling { dot, hlc, value })
    }

    /// Whether this write must keep versions that it has not seen, because it has a context or a
    /// condition.
    pub fn must_keep_unseen(&self) -> bool {
        self.context.is_some() || self.condition != Condition::Always
    }

    /// What to ask a replica for before the write.
    pub fn needs_values(&self) -> bool {
        // siblings that the context does not cover must be kept
        self.context.is_some() || broken("keep-superseded")
    }
}

pub(in super::super) fn needs_at(request: &WriteRequest, needs: Needs) -> Needs {
    match request.consistency {
        Consistency::Quorum if broken("early-ack") => Needs {
            write: needs.write.one(),
            ..needs
        },
        // its dot covers all earlier ones of the actor, so it must see those that were acknowledged
        Consistency::One if request.must_keep_unseen() && !broken("quorum-query") => Needs {
            write: needs.write.one(),
            ..needs
        },
        Consistency::One => Needs {
            read: needs.read.one(),
            write: needs.write.one(),
        },
        Consistency::Quorum => needs,
        Consistency::All => Needs {
            read: needs.read,
            write: needs.write.all(),
        },
    }
}
