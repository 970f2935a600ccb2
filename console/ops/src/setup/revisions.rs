//! The revisions that a directory of `init` has had. A machine with any other got its files from another copy.
//!
//! A serial alone cannot show that: an older copy gets the highest one with its next change.

use std::path::Path;

use anyhow::Context;
use ringmaster_shared::id::NodeId;

use super::{
    git,
    layout::{CONSOLE, MANIFEST, Manifest, NODES, files_of_node},
    read, read_with_conflicts, sha256, update,
};
use crate::staged::cannot;

/// One line for each revision, the oldest first: `SERIAL CHECKSUM`.
const LIST: &str = ".serials";
const CHECKSUM_DIGITS: usize = 16;

pub(super) struct Revisions(Vec<(i64, Option<String>)>);

impl Revisions {
    /// Includes the present revision, which an earlier release may have written.
    pub fn read(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join(LIST);
        let list = read_with_conflicts(&path)?.unwrap_or_default();
        let all = git::list_lines(&list).and_then(|lines| Self::parse(&lines));
        let mut all = all.with_context(|| cannot("read", &path))?;
        // `init` repairs a damaged manifest
        let present = read_with_conflicts(&dir.join(CONSOLE).join(MANIFEST))?;
        if let Some(Ok(present)) = present.as_deref().map(toml::from_slice) {
            all.add(&present);
        }
        Ok(all)
    }

    pub fn parse(lines: &[String]) -> anyhow::Result<Self> {
        let mut all = Vec::new();
        for line in lines {
            let mut words = line.split_whitespace();
            let Some(serial) = words.next() else { continue };
            all.push((serial.parse()?, words.next().map(str::to_owned)));
        }
        Ok(Self(all))
    }

    pub fn add(&mut self, manifest: &Manifest) {
        let revision = (manifest.serial, manifest.checksum.clone());
        if !self.0.contains(&revision) {
            self.0.push(revision);
        }
    }

    pub fn highest_serial(&self) -> i64 {
        self.0.iter().map(|(serial, _)| *serial).max().unwrap_or(0)
    }

    pub fn lines(&self) -> Vec<String> {
        let line = |(serial, checksum): &(i64, Option<String>)| match checksum {
            Some(checksum) => format!("{serial} {checksum}"),
            None => serial.to_string(),
        };
        self.0.iter().map(line).collect()
    }

    pub fn write(&self, dir: &Path) -> anyhow::Result<()> {
        update::remember(&dir.join(LIST), (self.lines().join("\n") + "\n").as_bytes())
    }

    /// Whether this directory wrote the files of a machine.
    pub fn include(&self, installed: &Manifest) -> bool {
        if installed.checksum.is_some() {
            let revision = (installed.serial, installed.checksum.clone());
            return self.0.contains(&revision);
        }
        // earlier releases kept no list, so whatever precedes ours counts as a part of it
        let mut serials = self.0.iter().map(|(serial, _)| *serial);
        serials
            .next()
            .is_some_and(|first| installed.serial <= first)
            || serials.any(|serial| serial == installed.serial)
    }
}

/// Of the files that these nodes have in `dir`.
pub(super) fn checksum<'a>(
    dir: &Path,
    nodes: impl Iterator<Item = &'a NodeId>,
) -> anyhow::Result<String> {
    let mut sums = String::new();
    for id in nodes {
        for name in files_of_node() {
            let content = read(&dir.join(NODES).join(id.as_str()).join(name))?;
            sums += &sha256(&git::with_lf(&content.unwrap_or_default()));
        }
    }
    Ok(sha256(sums.as_bytes())[..CHECKSUM_DIGITS].to_owned())
}
