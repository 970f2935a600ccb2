//! Decides whether a start may happen: in `--check`, at a cold start, and before every kind of restart. Pure.
//!
//! | function | asked by | decides from |
//! |---|---|---|
//! | [`start`] | the process that starts, or its `--check` | its settings and its data directory |
//! | [`restart`] | the running node, before it stops and again afterwards | the `--check` of the binary on disk |
//! | [`new_process`] | a node in a clean restart | what has changed since its start |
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
use ringmaster_shared::{
    id::ClusterId,
    settings::{SETTINGS, TakesEffect},
};

use self::RestartKind::{FromStandby, IntoStandby, Rolling, Single};
use super::start_report::{Inode, Start};
use crate::{
    config::Config,
    membership::{
        exit_reasons,
        next_step::{Known, Step, next_step},
    },
};

/// Why a process does not start with its settings and its data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartRefusal {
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
    /// The cluster of the node by now.
    pub cluster: Option<ClusterId>,
    /// The data directory to which the path of `own` leads by now.
    pub at_own_path: Option<Inode>,
    /// The data directory that the settings on disk name for this binary. An earlier one may resolve them to another.
    pub named: Option<Inode>,
    /// How the binary on disk would start, or why it would not.
    pub next: Result<Start, String>,
    /// The store of `next` is in another directory, and does not have the files with which a standby began.
    pub is_partial_copy: bool,
    /// From this machine, the new `advertise` of `next` does not lead to this node. From others it may, through NAT.
    pub is_misadvertised: bool,
    /// Other nodes store the keys of this one too, and all of them serve.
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
    let is_alone = matches!(kind, Single | IntoStandby | FromStandby);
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

fn data_directory(check: &Check, next: &Start, kind: RestartKind) -> Result<(), String> {
    let own = &check.own;
    if next.directory == own.directory {
        return Ok(());
    }
    let is_named = next.has_new_value("data_dir", own) && check.named != own.directory;
    if !is_named && next.directory != check.at_own_path && !broken("unnamed-directory") {
        return Err(format!(
            "it would leave its data directory for {}, although data_dir names no other; set data_dir to {}",
            next.data_dir, own.data_dir
        ));
    }
    // in the other kinds, the other replicas stop too, or belong to another cluster afterwards
    let can_recover =
        check.has_replicas && matches!(kind, Single | IntoStandby | FromStandby | Rolling);
    if next.cluster.is_none() {
        let finds_members = next.has_seeds || (next.takes_handover && !is_named);
        return match (can_recover && finds_members, is_named) {
            (true, _) => Ok(()),
            (false, true) => {
                Err("its data_dir would be empty; stop it and move its data there".into())
            }
            (false, false) => {
                let alone = ", or restart this node alone to re-replicate its data";
                let may_recover_alone = check.has_replicas && finds_members;
                Err(format!(
                    "its data_dir would be empty, because {} was moved or deleted; set data_dir to its new place{}",
                    own.data_dir,
                    if may_recover_alone { alone } else { "" }
                ))
            }
        };
    }
    if check.cluster.is_some() && next.cluster != check.cluster {
        let why = "its new data_dir belongs to another cluster; stop it first if you want that";
        return Err(why.to_owned());
    }
    let is_closed = kind == FromStandby || (kind == Single && broken("copy-after-standby"));
    let is_current_copy = is_closed && next.generation == own.generation && !check.is_partial_copy;
    if can_recover || is_current_copy {
        return Ok(());
    }
    let why = match (is_named, is_closed) {
        (false, true) if next.generation == own.generation => {
            "its data directory was replaced with a copy that lacks the latest writes or large values; wait until the copy has ended, or put the original back"
        }
        (false, _) => {
            "its data directory was replaced with one that lacks the latest writes; to restore a backup, stop the node and start it"
        }
        (true, true) => {
            "its new data_dir lacks the latest writes or differs from the old one; wait until the copy or move has ended, or copy the whole data directory to a new place"
        }
        (true, false) => {
            "its new data_dir lacks the latest writes; stop it and move its data there"
        }
    };
    Err(why.to_owned())
}

/// What has changed since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Changes {
    /// The last restart could not apply everything.
    pub has_failed_restart: bool,
    pub binary: bool,
    pub settings: bool,
    /// Its path leads to another directory, or to none.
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
