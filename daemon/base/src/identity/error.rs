//! Why the identity cannot be opened or stored.

use std::{io, path::PathBuf};

use ringmaster_shared::id::{ClusterId, Epoch, NodeId};
use thiserror::Error;

use crate::failure::Failure;

#[derive(Debug, Error)]
pub enum IdentityError {
    /// It cannot be created or written to.
    #[error(
        "cannot use the data directory {}: {why}; {}, or choose one that this user can write to with --data-dir",
        .dir.display(),
        match .why.kind() {
            io::ErrorKind::ReadOnlyFilesystem => "make it writable (under systemd, with ReadWritePaths)",
            _ => "correct its owner or mode",
        }
    )]
    Unusable { dir: PathBuf, why: io::Error },
    #[error(
        "cannot use the data directory {}: {} is a link to a missing directory",
        .dir.display(), .link.display()
    )]
    BrokenLink { dir: PathBuf, link: PathBuf },
    #[error(
        "the data directory {} is in use by another ringd{}; stop that one or choose another directory with --data-dir",
        .dir.display(), in_process(*.pid)
    )]
    Locked { dir: PathBuf, pid: Option<u32> },
    #[error(
        "the data directory {} belongs to node {found}, not to {wanted}; start with --node-id {found}, choose another directory with --data-dir, or move its contents away if {found} has left the ring",
        .dir.display()
    )]
    OtherNode {
        dir: PathBuf,
        found: NodeId,
        wanted: NodeId,
    },
    #[error(
        "{} is not a data directory of ringd: it contains {found:?}; choose an empty or new directory with --data-dir",
        .dir.display()
    )]
    NotADataDir { dir: PathBuf, found: String },
    #[error(
        "the identity file {} is invalid: {why}; restore it from a backup, or move the whole data directory away and let the node rejoin under its ID. If no other replica has its keys, import what `ringd --salvage {}` prints",
        .file.display(), .file.with_file_name("store").display()
    )]
    Damaged { file: PathBuf, why: String },
    #[error(
        "the identity file {} was written by a newer ringd (format {found}, this one supports {known}); start that version",
        .file.display()
    )]
    NewerFormat {
        file: PathBuf,
        found: u32,
        known: u32,
    },
    #[error("cannot read the identity file {}: {why}", .file.display())]
    Read { file: PathBuf, why: io::Error },
    #[error("cannot write the identity file {}: {why}", .file.display())]
    Write { file: PathBuf, why: io::Error },
    #[error(
        "cannot store the topology of cluster {theirs} at epoch {epoch}: {}",
        not_ours(.ours.as_ref(), .theirs)
    )]
    NotOurTopology {
        ours: Option<ClusterId>,
        theirs: ClusterId,
        epoch: Epoch,
    },
    #[error("this node is already merging into another cluster")]
    AlreadyMerging,
}

impl IdentityError {
    /// Whether only other flags can fix it: exit code 2.
    pub fn is_usage(&self) -> bool {
        match self {
            Self::Unusable { .. }
            | Self::BrokenLink { .. }
            | Self::OtherNode { .. }
            | Self::NotADataDir { .. } => true,
            // the other process may be about to end
            Self::Locked { .. }
            | Self::Damaged { .. }
            | Self::NewerFormat { .. }
            | Self::Read { .. }
            | Self::Write { .. }
            | Self::NotOurTopology { .. }
            | Self::AlreadyMerging => false,
        }
    }
}

impl From<IdentityError> for Failure {
    fn from(error: IdentityError) -> Self {
        if error.is_usage() {
            Self::Usage(error.to_string())
        } else {
            Self::Failed(error.to_string())
        }
    }
}

fn in_process(pid: Option<u32>) -> String {
    pid.map(|pid| format!(" (process {pid})"))
        .unwrap_or_default()
}

fn not_ours(ours: Option<&ClusterId>, theirs: &ClusterId) -> String {
    match ours {
        None => "this node has no cluster yet".into(),
        Some(ours) if ours != theirs => format!("this node belongs to cluster {ours}"),
        Some(_) => "it is malformed".into(),
    }
}
