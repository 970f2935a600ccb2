//! `ringmaster cert`: the CA of a cluster, and the certificates of its nodes, as files.
//!
//! - An existing CA is used, and never overwritten.
//! - Private keys can be read by their owner only, from their first byte on.
//! - The files of a node are replaced together: an interruption leaves the old ones or the new ones.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use anyhow::Context;
use jiff::Timestamp;
use ringmaster_ops::{
    certificate::{Authority, Issued},
    staged::staged,
};
use ringmaster_shared::id::NodeId;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::Serialize;
use thiserror::Error;

use crate::{
    cli::{
        args::{CertArgs, CertVerb},
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::report,
};

const CA: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
/// The files that a node needs.
const OF_NODE: [&str; 3] = [CERTIFICATE, KEY, CA];
const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// A precondition does not hold; nothing was done.
#[derive(Debug, Error)]
#[error("{0}")]
struct Refused(String);

/// What was written.
#[derive(Debug, Serialize)]
struct Written {
    ca: WrittenCa,
    nodes: Vec<WrittenNode>,
}

#[derive(Debug, Serialize)]
struct WrittenCa {
    certificate: PathBuf,
    key: PathBuf,
    /// False if it existed.
    created: bool,
    expires: Timestamp,
}

#[derive(Debug, Serialize)]
struct WrittenNode {
    node_id: NodeId,
    directory: PathBuf,
    hosts: Vec<String>,
    expires: Timestamp,
}

pub fn run(verb: &CertVerb) -> Result<Exit> {
    let CertVerb::Create(args) = verb;
    let written = match create(args, Timestamp::now()) {
        Err(error) if error.is::<Refused>() => return Err(CliError::refused(error)),
        written => written?,
    };
    args.output.output.print(&written, written.lines())?;
    report!(
        "copy the files of each node to its tls_dir, and ca.crt to the clients. Keep {} offline: only `cert create` \
         needs it",
        written.ca.key.display()
    );
    Ok(exit::OK)
}

impl Written {
    fn lines(&self) -> Vec<String> {
        let day = |time: &Timestamp| time.strftime("%Y-%m-%d").to_string();
        let ca = &self.ca;
        let verb = if ca.created { "created" } else { "used" };
        let mut lines = vec![format!(
            "{verb} the CA {}, valid until {}",
            ca.certificate.display(),
            day(&ca.expires)
        )];
        lines.extend(self.nodes.iter().map(|node| {
            format!(
                "wrote {}/{{{}}} for {}, valid until {}",
                node.directory.display(),
                OF_NODE.join(","),
                node.hosts.join(", "),
                day(&node.expires)
            )
        }));
        lines
    }
}

fn create(args: &CertArgs, now: Timestamp) -> anyhow::Result<Written> {
    let dir = &args.dir;
    for (n, node) in args.nodes.iter().enumerate() {
        // some file systems ignore the case
        let same = |other: &NodeId| other.as_str().eq_ignore_ascii_case(node.node.as_str());
        if args.nodes[..n].iter().any(|other| same(&other.node)) {
            let why = format!("{} is named twice; separate its hosts by commas", node.node);
            return Err(Refused(why).into());
        }
    }
    let (authority, created) = authority(dir, now)?;
    let ca = fs::read(dir.join(CA)).with_context(|| cannot("read", &dir.join(CA)))?;
    let mut nodes = Vec::new();
    for node in &args.nodes {
        let issued = authority.issue(node, args.days, now)?;
        let directory = dir.join(node.node.as_str());
        replace(dir, &node.node, &issued, &ca).with_context(|| cannot("write", &directory))?;
        nodes.push(WrittenNode {
            node_id: node.node.clone(),
            directory,
            hosts: node.hosts.iter().map(ToString::to_string).collect(),
            expires: issued.expires,
        });
    }
    let ca = WrittenCa {
        certificate: dir.join(CA),
        key: dir.join(CA_KEY),
        created,
        expires: authority.expires,
    };
    Ok(Written { ca, nodes })
}

/// The CA in `dir`, and whether it was created.
fn authority(dir: &Path, now: Timestamp) -> anyhow::Result<(Authority, bool)> {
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
    Err(Refused(why).into())
}

fn read_authority(certificate: &Path, key: &Path) -> anyhow::Result<Authority> {
    let certificates = fs::read(certificate).with_context(|| cannot("read", certificate))?;
    let pem = fs::read_to_string(key).with_context(|| cannot("read", key))?;
    Authority::read(&certificates, &pem).with_context(|| {
        let name = certificate.display();
        format!("cannot use the CA {name}")
    })
}

fn new_authority(dir: &Path, now: Timestamp) -> anyhow::Result<Authority> {
    let (authority, files) = Authority::create(now, rand::random())?;
    let mut private = DirBuilder::new();
    let made = private.recursive(true).mode(0o700).create(dir);
    made.with_context(|| cannot("create", dir))?;
    let key = staged(dir, files.key.as_bytes(), PRIVATE)?;
    let certificate = staged(dir, files.certificate.as_bytes(), PUBLIC)?;
    // both fail if another process has just created a CA
    key.persist_noclobber(dir.join(CA_KEY))?;
    certificate.persist_noclobber(dir.join(CA))?;
    Ok(authority)
}

/// Writes the files of a node into a new directory, which changes places with the old one in one step. So a
/// certificate and its key always belong together.
fn replace(dir: &Path, node: &NodeId, issued: &Issued, ca: &[u8]) -> anyhow::Result<()> {
    let target = dir.join(node.as_str());
    // no node has this name, because a node ID has no tilde
    let other = dir.join(format!("{node}~"));
    // an interrupted run may have left it
    clear(&other, &target)?;
    DirBuilder::new().mode(0o700).create(&other)?;
    write(
        &other.join(CERTIFICATE),
        issued.certificate.as_bytes(),
        PUBLIC,
    )?;
    write(&other.join(KEY), issued.key.as_bytes(), PRIVATE)?;
    write(&other.join(CA), ca, PUBLIC)?;
    File::open(&other)?.sync_all()?;
    match fs::symlink_metadata(&target) {
        Err(error) if error.kind() == ErrorKind::NotFound => fs::rename(&other, &target)?,
        Err(error) => return Err(error.into()),
        Ok(found) if !found.is_dir() => anyhow::bail!("it is not a directory"),
        Ok(_) => {
            renameat_with(CWD, &other, CWD, &target, RenameFlags::EXCHANGE)
                .context("this file system cannot exchange two directories; remove the old one")?;
            clear(&other, &target)?;
        }
    }
    Ok(())
}

fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut new = OpenOptions::new();
    let mut file = new.write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(content)?;
    file.sync_all()
}

/// Removes a replaced directory, and keeps the operator's own files in it.
fn clear(old: &Path, new: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(old) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if OF_NODE.iter().any(|name| entry.file_name() == *name) {
            fs::remove_file(entry.path())?;
        } else {
            fs::rename(entry.path(), new.join(entry.file_name()))?;
        }
    }
    fs::remove_dir(old)
}

fn cannot(what: &str, path: &Path) -> String {
    format!("cannot {what} {}", path.display())
}

#[cfg(test)]
mod tests;
