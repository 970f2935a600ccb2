//! Decides whether a start may happen: in `--check`, at a cold start, and before every kind of restart. Pure.
//!
//! | function | asked by | decides from |
//! |---|---|---|
//! | [`start`] | the process that starts, or its `--check` | its settings and its data directory |
//! | [`restart`] | the running node, before it stops and again afterwards | the `--check` of the binary on disk |
//! | [`new_process`] | a node in a clean restart | what has changed since its start |
//!
//! [`judge`](super::judge) decides about the store.
//!
//! Guarantees:
//!
//! - An outdated data directory, a copy, or one of a removed node never serves.
//! - A restart changes the data directory only if the operator has named another, or the old one is gone. The new one has
//!   all acknowledged writes, or the other replicas can supply them.
//! - A restart never takes the node out of its cluster, and a procedure finds each node at its old address.

use ringd_base::{
    failpoints::broken,
    failure::Failure,
    identity::{Departure, Recorded, Successor},
};
use ringmaster_shared::settings::{SETTINGS, TakesEffect};

use self::RestartKind::{FromStandby, IntoStandby, Rolling, Single, StartCommand};
use super::{
    judge::{Occasion, Outcome, Verdict, outcome},
    start_report::{Inode, Start},
};
use crate::{
    config::{Config, IntendedDirectory},
    lifecycle::{
        exit_reasons,
        next_step::{Known, Step, next_step},
    },
};

/// Why a process does not start with its settings and its data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartRefusal {
    /// The node would begin a new data directory, although the operator probably means another.
    Misplaced(IntendedDirectory),
    AdoptWithoutSeed,
    /// The original runs at this address.
    Copy(String),
    Outdated(Successor),
    Departed(Departure),
    Founding(FoundingRefusal),
}

/// Why a node without a cluster must not found one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FoundingRefusal {
    WasMember,
    ExistingCluster,
}

/// The next step of a start. `--check` asks no other node, so it sees only the first.
pub fn start(known: &Known) -> Result<Step, StartRefusal> {
    if let Some(intended) = &known.intended_directory {
        return Err(StartRefusal::Misplaced(intended.clone()));
    }
    // a merge that is under way has its own seeds
    if known.adopt && !known.has_configured_seed && known.merge.is_none() {
        return Err(StartRefusal::AdoptWithoutSeed);
    }
    if let (Some(true), Some(original)) = (known.namesake, known.other_address()) {
        return Err(StartRefusal::Copy(original.clone()));
    }
    let step = next_step(known);
    // the steps before these may save what the data directory has, by a merge
    if !matches!(step, Step::Return | Step::Join(_) | Step::Found) {
        return Ok(step);
    }
    match (&known.departure, &known.successor) {
        (Some(departure), _) if known.wait_after_leave => Ok(Step::Wait(departure.clone())),
        (Some(departure), _) => Err(StartRefusal::Departed(departure.clone())),
        (None, Some(successor)) => Err(StartRefusal::Outdated(successor.clone())),
        (None, None) if step == Step::Found => {
            let allowed = founding(known.was_member, known.existing_cluster);
            allowed.map(|()| step).map_err(StartRefusal::Founding)
        }
        (None, None) => Ok(step),
    }
}

/// Whether a node may found a cluster, alone or together with its seeds.
pub fn founding(was_member: bool, existing_cluster: bool) -> Result<(), FoundingRefusal> {
    if was_member {
        Err(FoundingRefusal::WasMember)
    } else if existing_cluster {
        Err(FoundingRefusal::ExistingCluster)
    } else {
        Ok(())
    }
}

impl StartRefusal {
    pub fn failure(&self, config: &Config) -> Failure {
        let why = match self {
            Self::Misplaced(intended) => return exit_reasons::misplaced(config, intended),
            Self::Copy(original) => return exit_reasons::copied(config, original),
            Self::Outdated(successor) => return exit_reasons::outdated(&config.node_id, successor),
            Self::Departed(departure) => return exit_reasons::departed(&config.node_id, departure),
            Self::AdoptWithoutSeed => {
                "--adopt needs a node of the cluster to join: name it with --seed-node HOST:PORT"
            }
            Self::Founding(FoundingRefusal::WasMember) => {
                "the data directory is empty since the restart; check data_dir, or name a seed"
            }
            Self::Founding(FoundingRefusal::ExistingCluster) => {
                "existing_cluster is set, but the data directory has no cluster; name a seed"
            }
        };
        Failure::Usage(why.into())
    }
}

impl FoundingRefusal {
    /// What a node with seeds waits for instead.
    pub fn awaited(self) -> &'static str {
        match self {
            Self::WasMember => {
                "a seed of the cluster that it had before its restart; check its data_dir"
            }
            Self::ExistingCluster => {
                "a seed that belongs to a cluster, because existing_cluster is set; \
                 in Kubernetes, see \"Lost claims\" in docs/operations/kubernetes.md"
            }
        }
    }
}

/// What leads from one process to the next. An upgrade or a rollback is any of these with another binary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RestartKind {
    /// A restart of this node alone.
    Single,
    /// A standby of this node alone.
    IntoStandby,
    /// A restart in a standby, or the end of one. The store is closed, so a copy of it can be complete.
    FromStandby,
    /// The same, by an operator's `start`.
    StartCommand,
    Rolling,
    Clean,
    Merge,
    /// No command has approved the next start: the node restarts automatically, or was edited during its shutdown.
    Unapproved,
}

/// What a node has found out about its next start.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Check {
    /// How the current generation has started.
    pub own: Start,
    /// The data directory to which the path of `own` leads by now.
    pub at_own_path: Option<Inode>,
    /// How the binary on disk would start, or why it would not.
    pub next: Result<Start, String>,
    /// About the data directory of `next`.
    pub verdict: Verdict,
    /// From this machine, the new `advertise` of `next` does not lead to this node. From others it may, through NAT.
    pub is_misadvertised: bool,
    /// Other nodes store the keys of this one too.
    pub is_replicated: bool,
    /// And all of them serve.
    pub has_replicas: bool,
    /// Why the other members would refuse the certificates on disk.
    pub untrusted: Option<String>,
}

/// The start that a restart leads to, or why the node must not stop for it.
pub fn restart(check: &Check, kind: RestartKind) -> Result<&Start, String> {
    let next = check.next.as_ref();
    let next = next.map_err(|why| format!("it would not be able to start: {why}"))?;
    let mut cold = SETTINGS.iter();
    let cold = cold.find(|s| {
        s.takes_effect == TakesEffect::ColdStart && next.has_new_value(s.key, &check.own)
    });
    if let Some(setting) = cold {
        return Err(format!(
            "its new setting `{}` would take it out of its cluster; stop it first if you want that",
            setting.key
        ));
    }
    data_directory(check, next, kind)?;
    if next.advertise == check.own.advertise
        && check.own.listens_as_advertised()
        && !next.listens_as_advertised()
    {
        return Err(format!(
            "it would not listen at {}, which it advertises; change advertise too",
            next.advertise
        ));
    }
    let is_alone = matches!(kind, Single | IntoStandby | FromStandby | StartCommand);
    if check.own.moves_to(next).is_some() && !is_alone {
        let why =
            "its address would change; restart it alone first, with `ringmaster restart NODE`";
        return Err(why.to_owned());
    }
    if check.is_misadvertised && !is_alone {
        return Err(format!(
            "it does not answer at {}, which it would advertise; correct advertise, or restart it alone first, with `ringmaster restart NODE`",
            next.advertise
        ));
    }
    // through standby, all nodes can change their certificates together; a merge leads to other members
    match &check.untrusted {
        Some(why) if matches!(kind, Single | Rolling) => Err(why.clone()),
        _ => Ok(next),
    }
}

/// What the next process would do with its data directory, or why it must not get that one.
pub fn data_directory(check: &Check, next: &Start, kind: RestartKind) -> Result<Outcome, String> {
    let own = &check.own;
    let leaves = next.directory != own.directory;
    let is_named = leaves && next.has_new_value("data_dir", own);
    if leaves && !is_named && next.directory != check.at_own_path && !broken("unnamed-directory") {
        return Err(format!(
            "it would leave its data directory for {}, although data_dir names no other; set data_dir to {}",
            next.data_dir, own.data_dir
        ));
    }
    let is_closed = matches!(kind, FromStandby | StartCommand)
        || (kind == Single && broken("copy-after-standby"));
    let verdict = match check.verdict {
        // an open store takes writes after the check
        Verdict::Current if leaves && !is_closed => Verdict::Behind,
        verdict => verdict,
    };
    let can_recover = check.has_replicas;
    let occasion = match kind {
        // in the other kinds, the other replicas stop too, or belong to another cluster afterwards
        Single | IntoStandby | FromStandby | StartCommand | Rolling if can_recover => {
            Occasion::RestartWithReplicas
        }
        StartCommand if !is_named => Occasion::StartInPlace,
        _ => Occasion::Restart,
    };
    let cure = match (outcome(verdict, occasion, check.is_replicated), verdict) {
        (Outcome::Refuse, Verdict::Empty) if !is_named => {
            "it was moved or deleted, so set data_dir to its new place"
        }
        (Outcome::Refuse, _) if is_closed => {
            "finish copying it, or copy the whole data directory again"
        }
        (Outcome::Refuse, _) => "move its data only while the node is stopped or in standby",
        (allowed, _) => return Ok(allowed),
    };
    let otherwise = if can_recover && verdict != Verdict::OtherCluster {
        "To re-replicate its data, restart this node alone"
    } else if check.is_replicated && !check.has_replicas && verdict != Verdict::OtherCluster {
        "To re-replicate its data, start all other members first; to use the directory as it is, stop the node and start it"
    } else {
        "To use the directory as it is, stop the node and start it"
    };
    Err(format!(
        "its data_dir {verdict} ({}); {cure}. {otherwise}",
        next.data_dir
    ))
}

/// What has changed since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Changes {
    /// The last restart could not apply everything.
    pub has_failed_restart: bool,
    pub binary: bool,
    pub settings: bool,
    /// Its path leads to another directory, to none, or to a store that is not current.
    pub directory: bool,
    /// Why the open store cannot pass to another generation.
    pub store: Option<&'static str>,
}

/// Why a clean restart has to replace the process, if so.
pub fn new_process(changes: Changes) -> Option<&'static str> {
    if changes.has_failed_restart {
        Some("the last restart was incomplete")
    } else if changes.binary {
        Some("the binary has changed")
    } else if changes.settings {
        Some("the settings have changed")
    } else {
        let moved = changes
            .directory
            .then_some("the data directory has changed");
        changes.store.or(moved)
    }
}

/// Whether a generation may begin with the open store of the last one. Any start but a return to the ring may wipe the
/// store, or set it aside.
pub fn keeps_store(recorded: &Recorded) -> bool {
    recorded.has_ring && recorded.merge.is_none() && recorded.successor.is_none()
}

#[cfg(test)]
mod tests;
