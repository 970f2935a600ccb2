//! Brings the files of one directory up to date, and keeps what the operator has changed there.
//!
//! The directory has a list of the checksums of the copies that it last got, as with the configuration files of dpkg:
//!
//! | changed in the directory | changed at the source | result |
//! |---|---|---|
//! | no | yes | replaced |
//! | yes | no | kept |
//! | yes | yes | a conflict: nothing is written |

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context;
use serde::Serialize;

use super::{read, sha256, unused_name};
use crate::staged::{self, Rights, cannot};

/// In the format of `sha256sum`.
const CHECKSUMS: &str = ".checksums";

/// What happened to a file, unless it was up to date.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Outcome {
    pub path: PathBuf,
    #[serde(flatten)]
    pub action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum Action {
    Created,
    Updated,
    /// It was changed in the directory, and not at the source.
    Kept,
    /// It was changed in the directory, and is saved under another name.
    Overwritten {
        saved_as: PathBuf,
    },
}

/// The planned writes to one directory.
pub(super) struct Update {
    dir: PathBuf,
    dir_rights: Rights,
    /// Replace changed files too, after saving them.
    overwrite: bool,
    /// By the name of the file.
    checksums: BTreeMap<String, String>,
    steps: Vec<(Outcome, Vec<u8>, Rights)>,
    pub conflicts: Vec<PathBuf>,
}

impl Update {
    pub fn of(dir: &Path, dir_rights: Rights, overwrite: bool) -> anyhow::Result<Self> {
        let list = read(&dir.join(CHECKSUMS))?.unwrap_or_default();
        let list = String::from_utf8_lossy(&list);
        let lines = list.lines().filter_map(|line| line.split_once("  "));
        Ok(Self {
            dir: dir.to_owned(),
            dir_rights,
            overwrite,
            checksums: lines
                .map(|(sum, name)| (name.to_owned(), sum.to_owned()))
                .collect(),
            steps: Vec::new(),
            conflicts: Vec::new(),
        })
    }

    /// Plans a file that is a copy of `content`.
    pub fn copy(&mut self, name: &str, content: &[u8], rights: Rights) -> anyhow::Result<()> {
        let path = self.dir.join(name);
        let checksum = sha256(content);
        let last = self.checksums.insert(name.to_owned(), checksum.clone());
        let action = match read(&path)? {
            None => Action::Created,
            Some(old) if old == content => return Ok(()),
            Some(old) if last == Some(sha256(&old)) => Action::Updated,
            Some(_) if self.overwrite => Action::Overwritten {
                saved_as: unused_name(&path),
            },
            Some(_) if last == Some(checksum) => Action::Kept,
            Some(_) => {
                self.conflicts.push(path);
                return Ok(());
            }
        };
        self.plan(path, action, content, rights)
    }

    /// Plans a file whose new `content` was made from its old one, so that nothing of it is lost.
    pub fn edit(&mut self, name: &str, content: &[u8], rights: Rights) -> anyhow::Result<()> {
        let path = self.dir.join(name);
        let action = match read(&path)? {
            None => Action::Created,
            Some(old) if ringmaster_shared::text::strip_bom(&old) == content => return Ok(()),
            Some(_) => Action::Updated,
        };
        self.plan(path, action, content, rights)
    }

    /// Plans a file that takes the place of another one, which is saved.
    pub fn overwrite(&mut self, name: &str, content: &[u8], rights: Rights) -> anyhow::Result<()> {
        let path = self.dir.join(name);
        let saved_as = unused_name(&path);
        self.plan(path, Action::Overwritten { saved_as }, content, rights)
    }

    fn plan(
        &mut self,
        path: PathBuf,
        action: Action,
        content: &[u8],
        rights: Rights,
    ) -> anyhow::Result<()> {
        // a link to a missing file stops the command before its first write
        staged::target_of(&path)?;
        self.steps
            .push((Outcome { path, action }, content.to_vec(), rights));
        Ok(())
    }

    /// An interrupted update can be run again: the list is written last, and a file that is up to date is no conflict.
    pub fn apply(self) -> anyhow::Result<Vec<Outcome>> {
        self.dir_rights.create_dir(&self.dir)?;
        let mut done = Vec::new();
        for (outcome, content, rights) in self.steps {
            let path = &outcome.path;
            if let Action::Overwritten { saved_as } = &outcome.action {
                let old = fs::read(path).with_context(|| cannot("read", path))?;
                staged::replace(saved_as, &old, Rights::AtMost(0o600))?;
            }
            if outcome.action != Action::Kept {
                self.dir_rights.create_dir(staged::parent(path))?;
                staged::replace(path, &content, rights)?;
            }
            done.push(outcome);
        }
        let lines = self
            .checksums
            .iter()
            .map(|(name, sum)| [sum, "  ", name, "\n"].concat());
        let (list, path) = (
            lines.collect::<String>().into_bytes(),
            self.dir.join(CHECKSUMS),
        );
        if !list.is_empty() && read(&path)?.as_ref() != Some(&list) {
            staged::replace(&path, &list, Rights::AtMost(0o600))?;
        }
        Ok(done)
    }
}

/// The conflicts of several updates, for a message; `None` if there are none.
pub(super) fn conflicts<'a>(updates: impl IntoIterator<Item = &'a Update>) -> Option<String> {
    let paths = updates.into_iter().flat_map(|update| &update.conflicts);
    let paths: Vec<String> = paths.map(|path| path.display().to_string()).collect();
    (!paths.is_empty()).then(|| paths.join(", "))
}
