//! The names of the checks, and the result of one.

use std::fmt;

/// Violations described per check.
const EXAMPLES_MAX: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Check {
    /// K1: an acknowledged write is present or was superseded.
    NothingLost,
    /// K2: a version disappears only because a write superseded it.
    NoFalseDominance,
    /// K3: dots and writes correspond one to one, and reads return only written values.
    DotsAreUnique,
    /// K4: a superseded value is never read again.
    NoResurrection,
    /// K5: without writes, all replicas and nodes converge.
    Convergence,
    /// K6: siblings are concurrent writes.
    SiblingsAreConcurrent,
    /// K7: read-your-writes and monotonic reads.
    Sessions,
    /// K8: acknowledged writes survive a kill of all nodes.
    Durability,
    /// K9: a write with an outdated context does not supersede versions that it had not read.
    StaleContexts,
    /// K10: `If-Match` fails for a version that was superseded.
    Conditions,
    /// K11: a watcher never gets an older state of a key after a newer one, also at another node.
    WatchOrder,
    /// K12: a watcher gets only values that were written.
    WatchedValues,
    /// K13: a read that begins after an event returns that state or a newer one.
    WatchedOnQuorum,
    /// K14: at `synced`, a watcher has each write acknowledged before its request or more than `age_ms` ago.
    WatchSynced,
    /// K15: without writes, a watcher has exactly what reads return.
    WatchConverges,
    /// K16: a value stays until `ttl` has passed since its write or any acknowledged renewal was sent.
    NeverEarly,
    /// K17: no request that begins over a second after the deadline finds the value.
    NeverLate,
    /// K18: after one client has seen that a value is gone, no client finds or renews it.
    GoneForGood,
    /// K19: no two holders have one fencing number, and the numbers grow.
    Fences,
    /// K20: a watcher gets a delete for each expiry, and nothing for a renewal.
    WatchedExpiries,
    /// K21: all kinds of requests on one key are linearizable as one register with expiry.
    MixedRequests,
    /// A part of that check: failed writes that may not take effect after a later write.
    OutlivedWrites,
    /// Its exception: reads that returned a failed write while an election was hiding it.
    ExcusedReads,
    /// K22: the fencing tokens of its writes grow in that order.
    MixedFences,
    /// K23: the events of each watcher are reads in that order, and `synced` misses no write.
    MixedWatches,
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NothingLost => "K1 nothing lost",
            Self::NoFalseDominance => "K2 no false dominance",
            Self::DotsAreUnique => "K3 dots are unique",
            Self::NoResurrection => "K4 no resurrection",
            Self::Convergence => "K5 convergence",
            Self::SiblingsAreConcurrent => "K6 siblings are concurrent",
            Self::Sessions => "K7 sessions",
            Self::Durability => "K8 durability",
            Self::StaleContexts => "K9 stale contexts",
            Self::Conditions => "K10 conditions",
            Self::WatchOrder => "K11 watchers never go back",
            Self::WatchedValues => "K12 watched values written",
            Self::WatchedOnQuorum => "K13 watched values stay",
            Self::WatchSynced => "K14 synced misses nothing",
            Self::WatchConverges => "K15 watchers converge",
            Self::NeverEarly => "K16 nothing expires early",
            Self::NeverLate => "K17 nothing is found late",
            Self::GoneForGood => "K18 nothing returns",
            Self::Fences => "K19 fencing numbers grow",
            Self::WatchedExpiries => "K20 watchers see expiries",
            Self::MixedRequests => "K21 mixed keys linearizable",
            Self::OutlivedWrites => "K21 failed writes outlived",
            Self::ExcusedReads => "K21 reads excused",
            Self::MixedFences => "K22 fencing tokens in order",
            Self::MixedWatches => "K23 watchers in order",
        })
    }
}

/// Result of a check.
#[derive(Debug, Clone)]
pub struct Verdict {
    pub check: Check,
    /// Number of facts that could have violated the property.
    pub examined: usize,
    pub violations: usize,
    /// Descriptions of the first violations.
    pub examples: Vec<String>,
}

impl Verdict {
    pub fn new(check: Check) -> Self {
        Self {
            check,
            examined: 0,
            violations: 0,
            examples: Vec::new(),
        }
    }

    /// Counts an examined fact. `violation` describes what is wrong with it, if anything.
    pub fn examine(&mut self, violation: Option<String>) {
        self.examine_together(1, violation);
    }

    /// The same for facts that are right or wrong as a whole.
    pub fn examine_together(&mut self, facts: usize, violation: Option<String>) {
        self.examined += facts;
        if let Some(example) = violation {
            self.violations += 1;
            if self.examples.len() < EXAMPLES_MAX {
                self.examples.push(example);
            }
        }
    }
}
