//! Which backup a path means, and why.

use std::path::Path;

use anyhow::bail;
use jiff::Timestamp;
use ringmaster_ops::format;
use ringmaster_shared::id::ClusterId;

use super::{
    catalog::Backup,
    history::{History, Listed},
    layout::MANIFEST,
};

/// Backups that a message names.
const NAMED: usize = 20;

#[derive(Debug)]
pub struct Choice {
    pub backup: Backup,
    /// The operator named the backup itself, and not its directory.
    pub is_named: bool,
    /// Describes the newer backups that were passed over as suspect, if there are any.
    pub suspects: Option<String>,
    /// Describes an earlier backup with far more keys, unless the operator has named this one.
    pub larger: Option<String>,
    /// What else was passed over.
    pub warnings: Vec<String>,
    /// The names of the older backups that are not suspect, the latest first.
    pub older: Option<String>,
}

impl Choice {
    /// The backup at `path`, or the latest trusted one in it. For a `cluster` to restore into, its own backups come
    /// first, and then those of the cluster that it has replaced.
    pub fn of(path: &Path, cluster: Option<&ClusterId>, now: Timestamp) -> anyhow::Result<Self> {
        if path.is_file() {
            bail!(
                "{} is a file, but a backup is a directory; `ringmaster import` reads an export",
                path.display()
            );
        }
        let named = path.join(MANIFEST).exists().then(|| Backup::open(path));
        let unusable = match named {
            Some(Ok(backup)) => return Ok(Self::named(backup, now)),
            Some(Err(why)) => Some(why),
            None => None,
        };
        let history = History::read(path, now)?;
        // beside backups, that manifest belongs to another job
        if let Some(why) = unusable.filter(|_| history.all.is_empty()) {
            return Err(why);
        }
        let preferred = cluster.and_then(|cluster| {
            let own = history.trusted().find(|own| own.cluster() == cluster);
            own.or_else(|| history.predecessor(cluster))
        });
        let chosen = preferred.or_else(|| history.trusted().next());
        let at = chosen.and_then(|chosen| position(&history, &chosen.backup));
        if let Some(damaged) = history.unreadable.last()
            && at.is_none_or(|at| damaged.position > at)
        {
            match names(history.trusted()) {
                Some(older) => bail!("use an older backup ({older}): {}", damaged.why),
                None => bail!("{}", damaged.why),
            }
        }
        let Some(at) = at else {
            let dir = path.display();
            match names(history.all.iter().rev()) {
                Some(all) => bail!("{dir} has only suspect backups; to use one, name it: {all}"),
                None => bail!("there is no complete backup in {dir}"),
            }
        };
        let mut warnings = warnings(&history, at);
        if cluster.is_some() {
            warnings.extend(alternatives(&history, at));
        }
        Ok(Self {
            backup: history.all[at].backup.clone(),
            is_named: false,
            suspects: suspects(&history.all[at + 1..]),
            larger: history.shrunk_from(at).map(larger),
            warnings,
            older: older(&history, at),
        })
    }

    /// Whether `path` has backups of several clusters.
    pub fn is_shared(path: &Path, now: Timestamp) -> bool {
        History::read(path, now).is_ok_and(|history| history.latest_of_each().len() > 1)
    }

    fn named(backup: Backup, now: Timestamp) -> Self {
        // the operator may have access to this backup only
        let history = History::read(&backup.parent(), now).unwrap_or_default();
        Self {
            older: position(&history, &backup).and_then(|at| older(&history, at)),
            backup,
            is_named: true,
            suspects: None,
            larger: None,
            warnings: Vec::new(),
        }
    }
}

fn position(history: &History, backup: &Backup) -> Option<usize> {
    let name = backup.name();
    let mut all = history.all.iter();
    all.position(|listed| listed.backup.path.ends_with(&name))
}

fn older(history: &History, at: usize) -> Option<String> {
    names(history.all[..at].iter().rev().filter(|b| !b.is_suspect))
}

fn suspects(newer: &[Listed]) -> Option<String> {
    let suspects: Vec<&Listed> = newer.iter().filter(|newer| newer.is_suspect).collect();
    let latest = &suspects.last()?.backup;
    let (one, several) = if latest.manifest.losses.is_empty() {
        (
            "newer backup lacks most keys",
            "newer backups lack most keys",
        )
    } else {
        (
            "newer backup follows a loss of data",
            "newer backups follow a loss of data",
        )
    };
    Some(format!(
        "{}; the latest, {}, has {}",
        format::plural_of(suspects.len(), one, several),
        latest.name(),
        format::plural(latest.manifest.keys as usize, "key")
    ))
}

fn larger(backup: &Backup) -> String {
    format!(
        "an earlier backup has more than twice as many keys ({}); to restore those, name {}",
        format::count(backup.manifest.keys),
        format::shell_word(&backup.path.to_string_lossy())
    )
}

fn warnings(history: &History, at: usize) -> Vec<String> {
    let misdated = names(history.all[..at].iter().filter(|b| b.is_misdated));
    let others = names(history.all[at + 1..].iter().rev().filter(|b| !b.is_suspect));
    let misdated = misdated.map(|all| format!("skipped backups dated in the future: {all}"));
    let others = others.map(|all| format!("skipped newer backups of other clusters: {all}"));
    let unreadable = history.unreadable.iter().map(|old| old.why.clone());
    unreadable.chain(misdated).chain(others).collect()
}

/// The backups of other clusters that may be the ones that the operator wants. After a loss, the new cluster's own
/// backup may have only a part of the keys.
fn alternatives(history: &History, at: usize) -> impl Iterator<Item = String> {
    let chosen = history.all[at].cluster();
    let others = history.latest_of_each().into_iter();
    let others = others.filter(move |other| {
        other.cluster() != chosen && other.backup.manifest.keys > other.backup.manifest.locks
    });
    others.take(NAMED).map(|Listed { backup, .. }| {
        format!(
            "the directory also has {} of cluster {}; to restore those, name {}",
            format::plural(backup.manifest.keys as usize, "key"),
            backup.manifest.origin.cluster_id,
            format::shell_word(&backup.path.to_string_lossy())
        )
    })
}

/// `None` if there is no backup.
fn names<'a>(mut backups: impl Iterator<Item = &'a Listed>) -> Option<String> {
    let first = backups.by_ref().take(NAMED);
    let mut names: Vec<String> = first.map(|listed| listed.backup.name()).collect();
    let more = backups.count();
    names.extend((more > 0).then(|| format!("and {more} more")));
    (!names.is_empty()).then(|| names.join(", "))
}
