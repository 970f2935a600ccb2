//! Judges a new backup by the earlier ones, and removes old backups.
//!
//! - A backup that lacks most keys of an earlier one, or whose cluster reports a loss, removes nothing.
//! - Only the other backups count as kept, if their checksums match, and the new one is the first of them.
//! - Backups of other clusters are never removed.

use std::{collections::HashSet, path::Path};

use anyhow::ensure;
use jiff::Timestamp;
use ringmaster_shared::{id::ClusterId, key::Key};

use super::locks::is_lock;
use crate::{
    data::archive::{
        self, Backup, Entry, History, Input, Kind, Listed, Manifest, Origin, Writer, has_shrunk,
    },
    format,
};

/// A backup that is being written.
pub struct Draft {
    writer: Writer,
    manifest: Manifest,
    reference: Option<Reference>,
    /// Why an earlier backup cannot be read, if one would be needed for the comparison.
    unreadable: Option<String>,
}

/// The earlier backup with which a new one is compared.
struct Reference {
    backup: Backup,
    /// Of another cluster's backup: the number of its keys, and the hashes of those that the new one lacks so far.
    /// A count would not do, as clients may fill an empty cluster with other keys.
    lacking: Option<(usize, HashSet<u64>)>,
}

#[derive(Debug)]
pub struct Created {
    pub backup: Backup,
    pub suspicion: Option<Suspicion>,
}

/// Why a new backup must not displace the earlier ones.
#[derive(Debug, PartialEq, Eq)]
pub enum Suspicion {
    /// The same cluster had far more keys. Its clients have deleted them, so the backup is valid.
    Shrunk(String),
    /// A member reports a loss, or the cluster is new and may have replaced one that lost all its disks.
    Lost(String),
}

impl Draft {
    /// A `baseline` is compared with no earlier backup.
    pub fn begin(dir: &Path, origin: Origin, baseline: bool) -> anyhow::Result<Self> {
        let history = History::read(dir, origin.started)?;
        let cluster = &origin.cluster_id;
        let mut other_clusters: Vec<ClusterId> = Vec::new();
        for other in history.all.iter().map(Listed::cluster) {
            if other != cluster && !other_clusters.contains(other) {
                other_clusters.push(other.clone());
            }
        }
        let reference = (!baseline).then(|| Reference::of(&history, cluster));
        let unreadable = history
            .unreadable
            .last()
            .filter(|_| matches!(reference, Some(None)));
        Ok(Self {
            writer: Writer::create(dir, origin.started)?,
            unreadable: unreadable.map(|earlier| earlier.why.clone()),
            reference: reference.flatten(),
            manifest: Manifest {
                sequence: Some(history.next_sequence),
                baseline,
                other_clusters,
                ..Manifest::new(origin)
            },
        })
    }

    pub fn keys(&self) -> u64 {
        self.writer.keys()
    }

    pub fn add(&mut self, entry: &Entry) -> anyhow::Result<()> {
        if is_lock(&entry.key, &entry.values) {
            self.manifest.locks += 1;
        } else if entry.expires_at().is_some() {
            self.manifest.expiring += 1;
        }
        if let Some((_, lacking)) = self.reference.as_mut().and_then(|r| r.lacking.as_mut())
            && let Ok(key) = Key::new(&entry.key)
        {
            lacking.remove(&key.hash());
        }
        self.writer.add(entry)
    }

    /// `missing` has the reasons why keys could not be read, and `losses` what members report to have lost.
    pub fn finish(mut self, missing: Vec<String>, losses: Vec<String>) -> anyhow::Result<Created> {
        self.manifest.keys = self.keys();
        self.manifest.losses = losses;
        let keys = self.manifest.data_keys();
        let reference = self.reference.filter(|_| missing.is_empty());
        let suspicion = reference
            .and_then(|reference| reference.suspicion(&self.manifest))
            .or_else(|| {
                let why = self
                    .unreadable
                    .filter(|_| keys + self.manifest.expiring == 0 && missing.is_empty())?;
                Some(Suspicion::Lost(format!(
                    "it has no keys, and an earlier backup may have some ({why})"
                )))
            });
        let kind = match suspicion {
            Some(Suspicion::Lost(_)) => Kind::Suspect,
            _ if missing.is_empty() => Kind::Regular,
            _ => Kind::Incomplete,
        };
        self.manifest.missing = missing;
        let backup = self.writer.finish(kind, self.manifest)?;
        Ok(Created { backup, suspicion })
    }
}

impl Reference {
    fn of(history: &History, cluster: &ClusterId) -> Option<Self> {
        if let Some(own) = history.largest(cluster) {
            let (backup, lacking) = (own.clone(), None);
            return Some(Self { backup, lacking });
        }
        let backup = history.predecessor(cluster)?.backup.clone();
        // of a damaged backup, the manifest still has the count
        let keys = data_keys(backup.clone()).ok();
        let keys = keys.filter(|keys| !keys.is_empty());
        let lacking = keys.map(|keys| (keys.len(), keys));
        Some(Self { backup, lacking })
    }

    fn suspicion(&self, new: &Manifest) -> Option<Suspicion> {
        if !new.losses.is_empty() {
            let why = format!("it may lack keys of {}", self.backup.name());
            return Some(Suspicion::Lost(why));
        }
        let keys = new.data_keys();
        let counted = match new.expiring + self.backup.manifest.expiring {
            0 => "",
            _ => " (without the keys that expire)",
        };
        let (name, before) = (self.backup.name(), self.backup.manifest.data_keys());
        match &self.lacking {
            Some((all, lacking)) => (lacking.len() * 2 >= *all).then(|| {
                Suspicion::Lost(format!(
                    "the cluster has a new ID, and lacks {} of the {} in {name}{counted}",
                    format::count(lacking.len() as u64),
                    format::plural(*all, "key"),
                ))
            }),
            None => has_shrunk(keys, before).then(|| {
                let keys = format::plural(keys as usize, "key");
                let before = format::count(before);
                let why = format!("it has {keys}, and {name} has {before}{counted}");
                if self.backup.manifest.origin.cluster_id == new.origin.cluster_id {
                    Suspicion::Shrunk(why)
                } else {
                    Suspicion::Lost(why)
                }
            }),
        }
    }
}

fn data_keys(backup: Backup) -> anyhow::Result<HashSet<u64>> {
    let mut keys = HashSet::new();
    for entry in Input::Backup(backup.into()).entries()? {
        let entry = entry?;
        if !is_lock(&entry.key, &entry.values) && entry.expires_at().is_none() {
            keys.extend(Key::new(&entry.key).map(|key| key.hash()));
        }
    }
    Ok(keys)
}

/// Removes the backups of the cluster that are older than its latest `keep` good ones. `new` is the regular backup that
/// was just made in `dir`. `notice` gets what stays although the operator may expect it to go.
pub fn prune(
    dir: &Path,
    new: &Backup,
    keep: usize,
    now: Timestamp,
    notice: impl Fn(&str),
) -> anyhow::Result<()> {
    ensure!(
        archive::is_intact(new),
        "{} does not match its checksums; kept all old backups. Check the disk",
        new.path.display()
    );
    let history = History::read(dir, now)?;
    let cluster = &new.manifest.origin.cluster_id;
    let own = history.all.iter().enumerate().rev();
    let older = own.filter(|(_, own)| own.cluster() == cluster && own.backup.path != new.path);
    let mut kept = 1;
    for (at, old) in older {
        let path = old.backup.path.display();
        if kept >= keep {
            if !old.backup.remove()? {
                notice(&format!(
                    "removed the backup in {path}, and left the other files there"
                ));
            }
        } else if !old.is_suspect && history.shrunk_from(at).is_none() {
            if archive::is_intact(&old.backup) {
                kept += 1;
            } else {
                notice(&format!("{path} is damaged, and does not count as kept"));
            }
        }
    }
    for unreadable in &history.unreadable {
        notice(&format!("{}; left that backup alone", unreadable.why));
    }
    let former = history.of_former_clusters(cluster);
    // no command to remove them: such a cluster may still run, or have keys that were not restored
    if let Some(Listed { backup: latest, .. }) = former.last() {
        let bytes = former.iter().map(|old| old.backup.manifest.bytes()).sum();
        notice(&format!(
            "--keep leaves {} of former clusters alone ({}); the latest is {}, with {}. Remove them when you need none \
             of their keys",
            format::plural(former.len(), "backup"),
            format::bytes(bytes),
            latest.name(),
            format::plural(latest.manifest.keys as usize, "key")
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
