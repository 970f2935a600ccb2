//! Brings the files of one directory up to date, and keeps what the operator has changed there.
//!
//! The directory remembers what it last got, as dpkg does for configuration files: the checksum of each copy, and the
//! source of each file of settings. This table holds for each copy, and for each single setting:
//!
//! | changed in the directory | changed at the source | result |
//! |---|---|---|
//! | no | yes | replaced |
//! | yes | no | kept |
//! | yes | yes | a conflict: nothing is written |

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::{
    git,
    layout::PRIVATE,
    read, read_with_conflicts,
    settings::{self, Settings, Values},
    sha256, unused_name,
};
use crate::staged::{self, Rights, cannot};

/// In the format of `sha256sum`.
const CHECKSUMS: &str = ".checksums";

/// What happened to a file, unless it was up to date.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub path: PathBuf,
    #[serde(flatten)]
    pub action: Action,
    /// In a file of settings, those that were changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed: Vec<String>,
    /// In a file of settings, those that differ from the source and stay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<String>,
}

impl Outcome {
    pub fn is_written(&self) -> bool {
        self.action != Action::Kept
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Names of files, with the checksums of what they last got. After a Git merge, a file has several.
    last: BTreeSet<(String, String)>,
    /// What is remembered after this update, by the name of the file.
    checksums: BTreeMap<String, String>,
    steps: Vec<(Outcome, Vec<u8>, Rights)>,
    /// The sources of the files of settings, by the names under which they are remembered.
    sources: Vec<(PathBuf, Vec<u8>)>,
    conflicts: Vec<String>,
}

impl Update {
    pub fn of(dir: &Path, dir_rights: Rights, overwrite: bool) -> anyhow::Result<Self> {
        let content = read_with_conflicts(&dir.join(CHECKSUMS))?.unwrap_or_default();
        let lines = git::list_lines(&content).unwrap_or_default();
        let last: BTreeSet<_> = lines
            .iter()
            .filter_map(|line| line.split_once("  "))
            .map(|(sum, name)| (name.to_owned(), sum.to_owned()))
            .collect();
        Ok(Self {
            dir: dir.to_owned(),
            dir_rights,
            overwrite,
            checksums: last.iter().cloned().collect(),
            last,
            steps: Vec::new(),
            sources: Vec::new(),
            conflicts: Vec::new(),
        })
    }

    /// Before [`Self::copy`]: a file with this content has no change of its own either.
    pub fn also_got(&mut self, name: &str, content: &[u8]) {
        self.last.insert((name.to_owned(), sha256(content)));
    }

    /// Whether a file last got this content, apart from its line ends.
    fn last_got(&self, name: &str, content: &[u8]) -> bool {
        let forms = [content, &git::with_lf(content), &git::with_crlf(content)];
        let entry = |form: &[u8]| (name.to_owned(), sha256(form));
        forms.iter().any(|form| self.last.contains(&entry(form)))
    }

    /// Plans a file that is a copy of `content`.
    pub fn copy(&mut self, name: &str, content: &[u8], rights: Rights) -> anyhow::Result<()> {
        let path = self.dir.join(name);
        self.checksums.insert(name.to_owned(), sha256(content));
        let action = match read_with_conflicts(&path)? {
            None => Action::Created,
            Some(old) if git::with_lf(&old) == git::with_lf(content) => {
                self.checksums.insert(name.to_owned(), sha256(&old));
                return Ok(());
            }
            Some(_) if self.overwrite => Action::Overwritten {
                saved_as: unused_name(&path),
            },
            Some(old)
                if self.last_got(name, &old)
                    || ringmaster_shared::text::conflict_line(&old).is_some() =>
            {
                Action::Updated
            }
            Some(_) if self.last_got(name, content) => Action::Kept,
            Some(_) => {
                self.conflicts.push(path.display().to_string());
                return Ok(());
            }
        };
        let outcome = Outcome {
            path,
            action,
            changed: Vec::new(),
            kept: Vec::new(),
        };
        self.plan(outcome, content.to_vec(), rights)
    }

    /// After [`Self::copy`], edits a file that would be kept. `edit` returns whether it has changed the content.
    pub fn edit_kept(
        &mut self,
        name: &str,
        edit: impl FnOnce(&mut Vec<u8>) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let path = self.dir.join(name);
        let mut kept = self
            .steps
            .iter_mut()
            .filter(|(file, ..)| !file.is_written());
        if let Some((file, content, _)) = kept.find(|(file, ..)| file.path == path) {
            *content = read(&path)?.unwrap_or_default();
            if edit(content)? {
                file.action = Action::Updated;
            }
        }
        Ok(())
    }

    /// Plans a file of settings. For a file that this directory did not get from a source, `first_base` says from
    /// its values and those of `source` which values count as unchanged.
    pub fn merge(
        &mut self,
        name: &str,
        source: &[u8],
        rights: Rights,
        first_base: impl FnOnce(&Values, &Values) -> Values,
    ) -> anyhow::Result<()> {
        let (path, last) = (
            self.dir.join(name),
            self.dir.join(format!(".{name}.source")),
        );
        let wanted =
            Settings::parse(source).with_context(|| format!("cannot read the new {name}"))?;
        let base = read_settings(&last)?.map(|base| base.values);
        self.sources.push((last, source.to_vec()));
        let Some(own) = read_settings(&path)? else {
            let outcome = Outcome {
                path,
                action: Action::Created,
                changed: Vec::new(),
                kept: Vec::new(),
            };
            return self.plan(outcome, source.to_vec(), rights);
        };
        let base = base.unwrap_or_else(|| first_base(&own.values, &wanted.values));
        let merged = own
            .merge(&base, &wanted.values)
            .with_context(|| cannot("change", &path))?;
        let action = if merged.changed.is_empty() {
            if merged.kept.is_empty() {
                return Ok(());
            }
            Action::Kept
        } else if self.overwrite {
            Action::Overwritten {
                saved_as: unused_name(&path),
            }
        } else if merged.conflicts.is_empty() {
            Action::Updated
        } else {
            self.conflicts.push(format!(
                "{} in {}",
                merged.conflicts.join(", "),
                path.display()
            ));
            return Ok(());
        };
        let outcome = Outcome {
            path,
            action,
            changed: merged.changed,
            kept: merged.kept,
        };
        self.plan(outcome, merged.content, rights)
    }

    /// After [`Self::merge`], adds the values that this file shares with other directories.
    ///
    /// They are remembered apart from its source, because earlier releases delete the values that only the source has.
    pub fn inherit(&mut self, name: &str, shared: &Values, rights: Rights) -> anyhow::Result<()> {
        let (path, last) = (
            self.dir.join(name),
            self.dir.join(format!(".{name}.shared")),
        );
        let base = read_settings(&last)?.map(|base| base.values);
        if base.is_none() && shared.is_empty() {
            return Ok(());
        }
        self.sources.push((last, settings::text_of(shared)?.into()));
        let merged = Settings::parse(&self.planned(name)?)?
            .inherit(&base.unwrap_or_default(), shared)
            .with_context(|| cannot("change", &path))?;
        let planned = self.steps.iter().position(|(file, ..)| file.path == path);
        let mut outcome = match planned {
            Some(at) => self.steps.remove(at).0,
            None if merged.changed.is_empty() && merged.kept.is_empty() => return Ok(()),
            None => Outcome {
                path,
                action: Action::Kept,
                changed: Vec::new(),
                kept: Vec::new(),
            },
        };
        if outcome.action == Action::Kept && !merged.changed.is_empty() {
            outcome.action = Action::Updated;
        }
        outcome.changed.extend(merged.changed);
        outcome.kept.extend(merged.kept);
        self.plan(outcome, merged.content, rights)
    }

    fn plan(&mut self, outcome: Outcome, content: Vec<u8>, rights: Rights) -> anyhow::Result<()> {
        // a link to a missing file stops the command before its first write
        staged::target_of(&outcome.path)?;
        self.steps.push((outcome, content, rights));
        Ok(())
    }

    /// The content of a file after this update; empty if there is none.
    pub fn planned(&self, name: &str) -> anyhow::Result<Vec<u8>> {
        let path = self.dir.join(name);
        let mut written = self.steps.iter().filter(|(file, ..)| file.is_written());
        match written.find(|(file, ..)| file.path == path) {
            Some((_, content, _)) => Ok(content.clone()),
            None => Ok(read(&path)?.unwrap_or_default()),
        }
    }

    /// What [`Self::apply`] returns.
    pub fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        self.steps.iter().map(|(outcome, ..)| outcome)
    }

    pub fn writes(&self) -> bool {
        self.outcomes().any(Outcome::is_written)
    }

    /// An interrupted update can be run again: what it got is remembered last, and a file that is up to date is no
    /// conflict.
    pub fn apply(self) -> anyhow::Result<Vec<Outcome>> {
        self.dir_rights.create_dir(&self.dir)?;
        let mut done = Vec::new();
        for (outcome, content, rights) in self.steps {
            let path = &outcome.path;
            if let Action::Overwritten { saved_as } = &outcome.action {
                let old = fs::read(path).with_context(|| cannot("read", path))?;
                staged::replace(saved_as, &old, PRIVATE)?;
            }
            if outcome.is_written() {
                self.dir_rights.create_dir(staged::parent(path))?;
                staged::replace(path, &content, rights)?;
            }
            done.push(outcome);
        }
        let lines = self
            .checksums
            .iter()
            .map(|(name, sum)| [sum, "  ", name, "\n"].concat());
        let list: String = lines.collect();
        if !list.is_empty() {
            remember(&self.dir.join(CHECKSUMS), list.as_bytes())?;
        }
        for (path, source) in &self.sources {
            remember(path, source)?;
        }
        Ok(done)
    }
}

/// Writes a file that only the commands read, unless it has this content.
pub(super) fn remember(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    if read_with_conflicts(path)?.as_deref() == Some(content) {
        return Ok(());
    }
    staged::replace(path, content, PRIVATE)
}

/// `None` if there is no file.
pub(super) fn read_settings(path: &Path) -> anyhow::Result<Option<Settings>> {
    let parsed = read(path)?.map(|content| Settings::parse(&content));
    parsed.transpose().with_context(|| cannot("read", path))
}

/// The conflicts of several updates, for a message; `None` if there are none.
pub(super) fn conflicts<'a>(updates: impl IntoIterator<Item = &'a Update>) -> Option<String> {
    let all = updates.into_iter().flat_map(|update| &update.conflicts);
    let all: Vec<&str> = all.map(String::as_str).collect();
    (!all.is_empty()).then(|| all.join("; "))
}
