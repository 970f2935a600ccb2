//! What a write asks for: the record that it makes, and how many replicas must answer.

mod condition;

use std::{sync::Arc, time::Duration};

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    api::{data::Consistency, top::ClientId},
    clock::Hlc,
    id::NodeId,
    key::{Key, is_bookkeeping},
    quorum::{QuorumRequirement, ReplicaGroup},
    version::{Dot, Record, Sibling, Value, VersionVector},
};

use super::{
    readings::Time,
    update::{Chain, Evaluation, Scope},
};

pub use self::condition::{Condition, SIBLING_BYTES_MAX, SIBLINGS_MAX, SIBLINGS_WARN};

#[derive(Debug, Clone)]
pub struct WriteRequest {
    pub key: Key,
    /// `None` deletes.
    pub value: Option<Value>,
    /// The versions that the client has read; `None` supersedes all existing ones.
    pub context: Option<VersionVector>,
    pub condition: Condition,
    /// The value takes the deadline of the one that it replaces. That needs a condition, for its election.
    pub keeps_deadline: bool,
    /// In milliseconds. It becomes the value's deadline when the coordinator has asked for the time.
    pub ttl: Option<u64>,
    pub consistency: Consistency,
    pub timeout: Duration,
    /// The cluster's time, if the coordinator knows it. The condition holds or fails only for a value that is not due.
    pub time: Option<u64>,
    /// Its clients, if key history covers the key. The coordinator fills it in.
    pub authors: Vec<ClientId>,
    pub abandonment: Abandonment,
}

/// Tells whether the client of a write has left during a pause of this node. It may have written the key through another
/// node since, so the write must get no timestamp. The default is a client that stays.
#[derive(Clone, Default)]
pub struct Abandonment(Option<Arc<dyn Fn() -> bool + Send + Sync>>);

impl Abandonment {
    pub fn when(check: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(check)))
    }

    /// For writes that succeed or fail together.
    pub(crate) fn of_any(all: Vec<Self>) -> Self {
        Self::when(move || all.iter().any(Self::has_happened))
    }

    pub(crate) fn has_happened(&self) -> bool {
        self.0.as_ref().is_some_and(|check| check())
    }
}

impl std::fmt::Debug for Abandonment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Abandonment")
    }
}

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
    /// A quorum write without a context or a condition.
    pub fn plain(key: Key, value: Option<Value>, timeout: Duration) -> Self {
        Self {
            key,
            value,
            context: None,
            condition: Condition::Always,
            keeps_deadline: false,
            ttl: None,
            consistency: Consistency::Quorum,
            timeout,
            time: None,
            authors: Vec::new(),
            abandonment: Abandonment::default(),
        }
    }

    /// The write that stores the result of these updates. Their place in the key's queue has its deadline.
    pub(crate) fn update(key: Key, chain: Arc<Chain>) -> Self {
        Self {
            condition: Condition::ChangedBy(chain),
            ..Self::plain(key, None, Duration::ZERO)
        }
    }

    /// The request under which an expiry, or the record of another write, is stored.
    pub(crate) fn without_client(key: Key) -> Self {
        Self::plain(key, None, Duration::ZERO)
    }

    pub fn is_update(&self) -> bool {
        matches!(self.condition, Condition::ChangedBy(_))
    }

    /// Whether it may set a deadline that counts from now, which needs fresh readings of the clocks.
    pub fn needs_time(&self) -> bool {
        match &self.condition {
            Condition::ChangedBy(chain) => chain.may_set_deadline(),
            _ => self.ttl.is_some(),
        }
    }

    pub fn set_time(&mut self, time: Time) {
        self.time = Some(time.earlier);
        if let Condition::ChangedBy(chain) = &self.condition {
            chain.set_time(time);
        } else if let (Some(value), Some(ttl)) = (&mut self.value, self.ttl) {
            *value = value.until(time.later + ttl);
        }
    }

    pub fn may_store_value(&self) -> bool {
        match &self.condition {
            Condition::ChangedBy(chain) => chain.scope == Scope::Store,
            _ => self.value.is_some(),
        }
    }

    /// Whether a full disk refuses it.
    pub fn needs_space(&self) -> bool {
        let is_update = matches!(self.condition, Condition::ChangedBy(_));
        self.may_store_value() && !(is_update && is_bookkeeping(self.key.as_str()))
    }

    /// Whether this is a delete whose client learns only that `base` had a value. That stays true if it follows a put
    /// which it has missed. So it needs no anchor, and hides failed writes of any age.
    pub fn ranks_as_plain_delete(&self, base: &Record) -> bool {
        let is_bare = match &self.condition {
            Condition::ChangedBy(chain) => {
                chain.scope == Scope::BareDelete
                    || (broken("only-bare-delete") && chain.scope == Scope::Delete)
            }
            Condition::Present => self.value.is_none() && self.context.is_none(),
            _ => false,
        };
        let has_value = base.presence().has_value() || broken("empty-delete");
        is_bare && has_value && !broken("bare-delete")
    }

    /// What an update does with `held`; `None` for other writes.
    pub fn evaluation(&self, held: &Record) -> Option<Arc<Evaluation>> {
        match &self.condition {
            Condition::ChangedBy(chain) => Some(chain.evaluate(held)),
            _ => None,
        }
    }

    /// The sibling that this write adds to a key that holds `base`.
    pub fn sibling(&self, base: &Record, dot: Dot, hlc: Hlc) -> Sibling {
        let mut value = match &self.condition {
            Condition::ChangedBy(chain) => chain.value_after(base),
            _ => self.value.clone(),
        };
        if self.keeps_deadline
            && let Some(deadline) = base.presence().deadline()
        {
            value = value.map(|value| value.until(deadline));
        }
        Sibling::new(dot, hlc, value)
    }

    /// The record after this write.
    pub fn over(&self, base: &Record, write: Sibling) -> Record {
        let covered = match &self.context {
            Some(context) if !broken("ignore-context") => context.limited_to(&base.clock),
            None if broken("keep-superseded") => VersionVector::default(),
            _ => base.clock.clone(),
        };
        Record::after_write(base, &covered, write)
    }

    /// Whether this write must keep versions that it has not seen, because it has a context or depends on the value.
    /// Such a write queries whole records.
    pub fn must_keep_unseen(&self) -> bool {
        self.context.is_some() || self.depends_on_value()
    }
}

pub fn needs_at(request: &WriteRequest, needs: Needs) -> Needs {
    match request.consistency {
        Consistency::Quorum if broken("early-ack") => Needs {
            write: needs.write.one(),
            ..needs
        },
        // its dot covers all earlier ones of the actor, so it must see those that were acknowledged, or take a new actor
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
