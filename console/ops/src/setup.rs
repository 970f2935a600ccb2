//! What nodes and consoles run with: certificates, tokens, the files of `init`, `install` and `deploy`, and Kubernetes pods.
//!
//! Only [`deploy`] and [`kubernetes`] ask a cluster. No command replaces a secret that exists, or a file that the operator has changed.

pub mod certificate;
pub mod certificates;
pub mod cluster_file;
pub mod deploy;
mod git;
pub mod identity;
pub mod init;
pub mod install;
pub mod kubernetes;
mod layout;
mod revisions;
mod revoked;
mod scratch;
mod settings;
#[cfg(test)]
mod tests;
pub mod tokens;
mod trial;
pub mod update;

use std::{
    fs::File,
    io::{ErrorKind, Read},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use ring::digest::{SHA256, digest};
use thiserror::Error;

use crate::{format::hex, staged::cannot};

/// Longest file that is read, bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A precondition does not hold; nothing was done.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct Refused(pub String);

fn refuse<T>(why: String) -> anyhow::Result<T> {
    Err(Refused(why).into())
}

/// `None` if there is no file.
fn read(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    let content = read_with_conflicts(path)?;
    if let Some(line) = content
        .as_deref()
        .and_then(ringmaster_shared::text::conflict_line)
    {
        return refuse(format!(
            "{} has a conflict of a Git merge in line {line}; resolve it",
            path.display()
        ));
    }
    Ok(content)
}

/// For a file that the commands can use or replace while it has both sides of a merge.
fn read_with_conflicts(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    let read = || {
        let file = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut content = Vec::new();
        let length = file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)?;
        ensure!(length as u64 <= FILE_BYTES_MAX, "it is larger than 16 MiB");
        Ok(Some(content))
    };
    read().with_context(|| cannot("read", path))
}

fn sha256(content: &[u8]) -> String {
    hex(digest(&SHA256, content).as_ref())
}

/// The first of `PATH.old`, `PATH.old-2`, .. that does not exist.
fn unused_name(path: &Path) -> PathBuf {
    let mut first = path.as_os_str().to_owned();
    first.push(".old");
    let (mut name, mut n) = (PathBuf::from(first), 1);
    while name.symlink_metadata().is_ok() {
        n += 1;
        name.set_extension(format!("old-{n}"));
    }
    name
}
