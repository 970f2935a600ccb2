//! Why a node does not get into a cluster: one list, with a stable code for each reason.
//!
//! The message ends with the code, in the log and status of the joining node as well as on the member that
//! refuses it. The table of the runbook is made from this list.

use std::time::{Duration, Instant};

use ringd_base::{failure::Failure, plural::plural};
use ringmaster_shared::id::NodeId;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefusal {
    /// The node that was asked has no cluster itself.
    #[error("this node has not joined a cluster yet [NO_CLUSTER]")]
    NoCluster,
    /// Both would acknowledge writes as the same replica.
    #[error(
        "{id} is considered alive at {address}; if its process has ended, it is marked dead within \
         seconds and this node is admitted; if it runs, choose another --node-id and an empty --data-dir [ID_IN_USE]"
    )]
    IdInUse { id: NodeId, address: String },
    /// It does not answer the members, and may be dead.
    #[error(
        "{id} at {address} is suspected; this node is admitted once that process is marked dead [SUSPECTED]"
    )]
    Suspected { id: NodeId, address: String },
    /// The node that was asked has just started, and does not know which members run.
    #[error(
        "this node has just started and has yet to find out whether the member {id} runs [NOT_FOUND_YET]"
    )]
    NotFoundYet { id: NodeId },
    /// It was stopped a moment ago, probably to restart.
    #[error(
        "{id} was stopped at {address} within the last minute and may be restarting; another data \
         directory takes its place only after that [MAY_RETURN]"
    )]
    MayReturn { id: NodeId, address: String },
    /// The joining node has the ID of the member that it asks, or of another new node.
    #[error("{id} is the ID of this node; the node at {address} needs another --node-id [SAME_ID]")]
    SameId { id: NodeId, address: String },
    #[error(
        "{by} cannot reach {id} at {address} over {how} ({why}); check --advertise of {id} [UNREACHABLE]"
    )]
    Unreachable {
        by: NodeId,
        id: NodeId,
        address: String,
        how: &'static str,
        why: String,
    },
    /// Another node answers at the advertised address.
    #[error(
        "{address}, the advertised address of {id}, belongs to {found}; check --advertise of {id} [WRONG_ADDRESS]"
    )]
    WrongAddress {
        id: NodeId,
        address: String,
        found: NodeId,
    },
    #[error(
        "the generation of {id} comes from a clock {} ahead of this node's, which no member \
         accepts: correct the clocks; if {id} was started once with a wrong clock, start it with an \
         empty --data-dir, and keep the old directory until the other members have re-replicated its \
         data [CLOCK_AHEAD]",
        plural(.days, "day")
    )]
    ClockAhead { id: NodeId, days: u64 },
    /// What it states of itself has an invalid form.
    #[error(
        "invalid member state of {id}: the address must be HOST:PORT, and the other texts short [INVALID_STATE]"
    )]
    InvalidState { id: NodeId },
    /// The reason from gossip encryption.
    #[error("{0} [GOSSIP_KEYS]")]
    Keys(String),
    /// A proof that an earlier process of the node made.
    #[error(
        "{id} at {address} sent a proof of an earlier process than the latest known here, which \
         started {} later: if the clock of that node was ahead then, start it with \
         another --node-id, or with another seed [EARLIER_PROCESS]",
        plural(.minutes, "minute")
    )]
    EarlierProcess {
        id: NodeId,
        address: String,
        minutes: u64,
    },
    /// Behind this address there is only the joining node itself.
    #[error(
        "{address}: this node itself answers there. If that is a load balancer, found the cluster \
         with exactly one node without seeds [ONLY_ITSELF]"
    )]
    OnlyItself { address: String },
    /// No seed list names the joining node, so it founds no cluster.
    #[error(
        "another node to found the cluster, because no seed list names this one. If the seed is a load \
         balancer, found the cluster with exactly one node without seeds [NOT_NAMED]"
    )]
    NotNamed,
    /// The node that was about to found the cluster does not answer.
    #[error(
        "{founder} to come back ({why}): it was about to found the cluster. If it is gone for good, \
         remove the data directory of this node, which holds no data yet [FOUNDER_GONE]"
    )]
    FounderGone { founder: NodeId, why: String },
}

/// A node that died is suspected within this time, and then marked dead. If it is still considered alive,
/// two nodes have one ID by mistake. If the new one went on waiting, it would replace the other when that one
/// restarts.
const ID_IN_USE_MAX: Duration = Duration::from_secs(30);

/// How long the ID of this node has been in use.
#[derive(Debug, Default)]
pub struct IdConflict {
    since: Option<Instant>,
}

impl IdConflict {
    /// Takes the result of one round: the reason, if a seed said that the ID is in use.
    pub fn observe(&mut self, in_use: Option<&str>) -> Result<(), Failure> {
        let Some(reason) = in_use else {
            self.since = None;
            return Ok(());
        };
        let since = *self.since.get_or_insert_with(Instant::now);
        if since.elapsed() < ID_IN_USE_MAX {
            return Ok(());
        }
        Err(Failure::Usage(reason.to_owned()))
    }
}

impl JoinRefusal {
    /// Parses a reason that a seed sent. The wire format has the code only at the end of the text.
    pub fn is_id_in_use(reason: &str) -> bool {
        reason.ends_with("[ID_IN_USE]")
    }

    /// The code of the last refusal among these reasons of seeds.
    pub fn code_in(reasons: &str) -> Option<&str> {
        let (code, _) = reasons.rsplit_once('[')?.1.split_once(']')?;
        let is_code = code.bytes().all(|b| b.is_ascii_uppercase() || b == b'_');
        is_code.then_some(code)
    }

    #[cfg(test)]
    fn code(&self) -> String {
        let text = self.to_string();
        Self::code_in(&text).expect("a code").to_owned()
    }

    /// What the operator does about it, for the runbook.
    #[cfg(test)]
    fn remedy(&self) -> &'static str {
        match self {
            Self::NoCluster => {
                "nothing: that seed is starting too. If this persists, check what it waits for"
            }
            Self::IdInUse { .. } => {
                "after a crash, wait 10 s; if another node has this ID, choose another `--node-id` and an empty `--data-dir`. The new node exits after 30 s"
            }
            Self::Suspected { .. } => {
                "nothing: the members mark the other process dead within seconds"
            }
            Self::NotFoundYet { .. } => "nothing: the new node asks again",
            Self::MayReturn { .. } => "wait a minute, if that node will not come back",
            Self::SameId { .. } => "choose another `--node-id`",
            Self::Unreachable { .. } => {
                "correct `--advertise` of the new node; open the port for TCP **and** UDP"
            }
            Self::WrongAddress { .. } => "correct `--advertise` of the new node",
            Self::ClockAhead { .. } => {
                "[correct the clocks](#a-clock-that-was-more-than-a-year-ahead)"
            }
            Self::InvalidState { .. } => "correct `--advertise` and `--zone` of the new node",
            Self::Keys(_) => "start it with the `--gossip-keyring-file` of the cluster",
            Self::EarlierProcess { .. } => {
                "start it with another `--node-id`, or with another seed"
            }
            Self::OnlyItself { .. } => {
                "name a node instead of a load balancer; found the cluster with exactly one node without seeds"
            }
            Self::NotNamed => {
                "nothing, if other nodes are starting; behind a load balancer, found the cluster with exactly one node without seeds"
            }
            Self::FounderGone { .. } => {
                "start that node; if it is gone for good, empty the data directory of this one"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use test_base::ids::id;

    use super::*;

    const BEGIN: &str =
        "  <!-- From the list of refusals in the source; UPDATE_DOCS=1 writes it again -->\n";
    const END: &str = "  <!-- End of the generated part -->\n";

    /// One of each. The match makes the compiler ask for new ones.
    fn all() -> Vec<JoinRefusal> {
        let (id, address) = (id("node-4"), "HOST:PORT".to_owned());
        let why = "REASON".to_owned();
        let next = |last: &JoinRefusal| match last {
            JoinRefusal::NoCluster => Some(JoinRefusal::IdInUse {
                id: id.clone(),
                address: address.clone(),
            }),
            JoinRefusal::IdInUse { .. } => Some(JoinRefusal::Suspected {
                id: id.clone(),
                address: address.clone(),
            }),
            JoinRefusal::Suspected { .. } => Some(JoinRefusal::NotFoundYet { id: id.clone() }),
            JoinRefusal::NotFoundYet { .. } => Some(JoinRefusal::MayReturn {
                id: id.clone(),
                address: address.clone(),
            }),
            JoinRefusal::MayReturn { .. } => Some(JoinRefusal::SameId {
                id: id.clone(),
                address: address.clone(),
            }),
            JoinRefusal::SameId { .. } => Some(JoinRefusal::Unreachable {
                by: id.clone(),
                id: id.clone(),
                address: address.clone(),
                how: "UDP",
                why: why.clone(),
            }),
            JoinRefusal::Unreachable { .. } => Some(JoinRefusal::WrongAddress {
                id: id.clone(),
                address: address.clone(),
                found: id.clone(),
            }),
            JoinRefusal::WrongAddress { .. } => Some(JoinRefusal::Keys(why.clone())),
            JoinRefusal::Keys(_) => Some(JoinRefusal::OnlyItself {
                address: address.clone(),
            }),
            JoinRefusal::OnlyItself { .. } => Some(JoinRefusal::NotNamed),
            JoinRefusal::NotNamed => Some(JoinRefusal::FounderGone {
                founder: id.clone(),
                why: why.clone(),
            }),
            JoinRefusal::FounderGone { .. } => Some(JoinRefusal::ClockAhead {
                id: id.clone(),
                days: 400,
            }),
            JoinRefusal::ClockAhead { .. } => Some(JoinRefusal::EarlierProcess {
                id: id.clone(),
                address: address.clone(),
                minutes: 5,
            }),
            JoinRefusal::EarlierProcess { .. } => {
                Some(JoinRefusal::InvalidState { id: id.clone() })
            }
            JoinRefusal::InvalidState { .. } => None,
        };
        std::iter::successors(Some(JoinRefusal::NoCluster), next).collect()
    }

    #[test]
    fn each_reason_has_a_code_of_its_own() {
        let all = all();
        let codes: BTreeSet<String> = all.iter().map(JoinRefusal::code).collect();
        assert_eq!(codes.len(), all.len());
        for refusal in all {
            let text = refusal.to_string();
            assert!(text.ends_with(&format!("[{}]", refusal.code())), "{text}");
        }
    }

    #[test]
    fn a_node_does_not_wait_for_an_id_in_use_to_become_free() {
        let in_use = JoinRefusal::IdInUse {
            id: id("node-3"),
            address: "h:1".into(),
        };
        let in_use = format!("seed:1: {in_use}");
        let mut conflict = IdConflict::default();
        let mut observe = |reason: &str, ago: u64| {
            let since = conflict.since.as_mut();
            if let Some(since) = since {
                *since = Instant::now()
                    .checked_sub(Duration::from_secs(ago))
                    .expect("time");
            }
            let in_use = JoinRefusal::is_id_in_use(reason).then_some(reason);
            conflict.observe(in_use).is_ok()
        };
        assert!(observe(&in_use, 0) && observe(&in_use, 20));
        assert!(observe("seed:1: connection refused", 40) && observe(&in_use, 0));
        assert!(!observe(&in_use, 31));
    }

    #[test]
    fn runbook_page() {
        let row =
            |refusal: &JoinRefusal| format!("  | `{}` | {} |\n", refusal.code(), refusal.remedy());
        let rows: String = all().iter().map(row).collect();
        let text = format!("\n  | code | do |\n  |---|---|\n{rows}");
        test_base::pages::check_generated("operations/runbook.md", BEGIN, END, &text);
    }
}
