//! The CA of a cluster, and the certificates of its nodes, as files.
//!
//! - An existing CA is used, and never overwritten.
//! - A new private key can be read by its owner only, from its first byte on.
//! - The files of a node are replaced together: an interruption leaves the old ones or the new ones.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use anyhow::{Context, ensure};
use jiff::Timestamp;
pub use ringmaster_pki::{CA, CERTIFICATE, KEY};
use ringmaster_shared::id::NodeId;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    certificate::{Authority, Issued},
    refuse,
};
use crate::staged::{Rights, cannot, copy_rights, parent, staged};

pub const CA_KEY: &str = "ca.key";
/// The files that a node needs.
pub const OF_NODE: [&str; 3] = [CERTIFICATE, KEY, CA];
pub const PRIVATE_DIR: Rights = Rights::AtMost(0o700);
const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// Each node gets a directory of its name, and some file systems ignore the case.
pub fn ensure_distinct<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> anyhow::Result<()> {
    let mut seen = std::collections::BTreeSet::new();
    for node in nodes {
        if !seen.insert(node.as_str().to_ascii_lowercase()) {
            return refuse(format!(
                "{node} is named twice; separate its hosts by commas"
            ));
        }
    }
    Ok(())
}

/// The CA in `dir`, and whether it was created.
pub fn authority(dir: &Path, now: Timestamp) -> anyhow::Result<(Authority, bool)> {
    let (certificate, key) = (dir.join(CA), dir.join(CA_KEY));
    let exists = |path: &Path| match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true).with_context(|| cannot("read", path)),
    };
    let why = match (exists(&certificate)?, exists(&key)?) {
        (false, false) => return Ok((new_authority(dir, now)?, true)),
        (true, false) => format!(
            "{} is missing, and only it can issue certificates of this CA. Copy it back from where it is kept offline",
            key.display()
        ),
        (false, true) => format!(
            "{} is missing. Copy it back from any node, where it has the same name",
            certificate.display()
        ),
        (true, true) => {
            let authority = read_authority(&certificate, &key)?;
            if authority.expires > now {
                return Ok((authority, false));
            }
            format!(
                "the CA {} expired on {}; create another one with another --dir",
                certificate.display(),
                authority.expires.strftime("%Y-%m-%d")
            )
        }
    };
    refuse(why)
}

fn read_authority(certificate: &Path, key: &Path) -> anyhow::Result<Authority> {
    let certificates = fs::read(certificate).with_context(|| cannot("read", certificate))?;
    let pem = fs::read(key).with_context(|| cannot("read", key))?;
    Authority::read(&certificates, &pem).with_context(|| {
        let name = certificate.display();
        format!("cannot use the CA {name}")
    })
}

fn new_authority(dir: &Path, now: Timestamp) -> anyhow::Result<Authority> {
    let (authority, files) = Authority::create(now, rand::random())?;
    let key = staged(dir, files.key.as_bytes(), PRIVATE)?;
    let certificate = staged(dir, files.certificate.as_bytes(), PUBLIC)?;
    key.persist_noclobber(dir.join(CA_KEY))?;
    certificate.persist_noclobber(dir.join(CA))?;
    Ok(authority)
}

/// Writes the files of a node into a new directory, which changes places with `target` in one step. So a certificate
/// and its key always belong together. The directory and the files keep their owners and modes.
pub fn replace(target: &Path, issued: &Issued, ca: &[u8]) -> anyhow::Result<()> {
    exchange(target, issued, ca).with_context(|| cannot("write", target))
}

fn exchange(target: &Path, issued: &Issued, ca: &[u8]) -> anyhow::Result<()> {
    let exists = match fs::symlink_metadata(target) {
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        found => {
            ensure!(found?.is_dir(), "it is not a directory");
            true
        }
    };
    let name = target.file_name().unwrap_or_default().display();
    // no node has this name, because a node ID has no tilde
    let other = parent(target).join(format!(".{name}~ringmaster"));
    // an interrupted run may have left it
    clear(&other, target)?;
    PRIVATE_DIR.create_dir(&other)?;
    let files = [
        (CERTIFICATE, issued.certificate.as_bytes(), PUBLIC),
        (KEY, issued.key.as_bytes(), PRIVATE),
        (CA, ca, PUBLIC),
    ];
    for (name, content, mode) in files {
        let mut options = OpenOptions::new();
        let options = options.write(true).create_new(true).mode(mode);
        let mut file = options.open(other.join(name))?;
        file.write_all(content)?;
        if target.join(name).exists() {
            copy_rights(&target.join(name), &file)?;
        }
        file.sync_all()?;
    }
    let dir = File::open(&other)?;
    if exists {
        copy_rights(target, &dir)?;
    }
    dir.sync_all()?;
    if exists {
        renameat_with(CWD, &other, CWD, target, RenameFlags::EXCHANGE)
            .context("this file system cannot exchange two directories; remove the old one")?;
        clear(&other, target)?;
    } else {
        fs::rename(&other, target)?;
    }
    Ok(File::open(parent(target))?.sync_all()?)
}

/// Removes a replaced directory, and moves the operator's own files in it to the new one.
fn clear(old: &Path, new: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(old) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let moved = new.join(entry.file_name());
        if OF_NODE.iter().any(|name| entry.file_name() == *name) {
            fs::remove_file(entry.path())?;
        } else if moved.symlink_metadata().is_ok() {
            fs::rename(entry.path(), super::unused_name(&moved))?;
        } else {
            fs::rename(entry.path(), moved)?;
        }
    }
    fs::remove_dir(old)
}
