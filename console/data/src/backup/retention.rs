//! Judges a new backup by the earlier ones, and removes old backups.
//!
//! - A backup removes nothing if it lacks most keys of an earlier one, or its cluster reports a loss, or cannot be asked.
//! - After any other backup, [`policy`] decides what stays.
//! - Backups of other clusters are never removed.

use std::{
    collections::{BTreeSet, HashMap},
    path::Path,
};

use anyhow::ensure;
use jiff::Timestamp;
use ringmaster_ops::format;
use ringmaster_shared::{id::ClusterId, key::Key};

use super::policy::{self, Candidate, Fate, Keep};
use crate::{
    archive::{self, Backup, Entry, History, Input, Kind, Listed, Manifest, Origin, Writer},
    pipeline::is_lock,
};

/// A backup that is being written.
pub struct Draft {
    writer: Writer,
    manifest: Manifest,
    history: History,
    /// Of a cluster without a trusted backup.
    former: Option<Former>,
}

/// The latest backup of the cluster that a new one may have replaced.
struct Former {
    backup: Backup,
    /// The hashes of its keys that the new backup lacks so far, each with whether it never expires. A count would not do, as
    /// clients may fill an empty cluster with other keys. `None` if its files are damaged.
    lacking: Option<HashMap<u64, bool>>,
    /// [`counts`] of all its keys.
    keys: [usize; 2],
}

/// What the members report about lost data.
#[derive(Debug, Clone, Default)]
pub struct Losses {
    /// A clause for each member that serves despite a loss.
    pub current: Vec<String>,
    /// The latest loss of each member that has had one, accepted or not.
    pub past: BTreeSet<String>,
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
    /// Why the members could not be asked for their losses.
    Unknown(String),
}

impl Draft {
    /// A `baseline` is compared with no earlier backup.
    pub fn begin(dir: &Path, origin: Origin, baseline: bool) -> anyhow::Result<Self> {
        let mut history = History::read(dir, origin.started)?;
        let mut own = history.all.iter_mut();
        if let Some(latest) = own.rfind(|own| *own.cluster() == origin.cluster_id) {
            count_lifetimes(&mut latest.backup);
        }
        let cluster = &origin.cluster_id;
        let mut other_clusters: Vec<ClusterId> = Vec::new();
        for other in history.all.iter().map(Listed::cluster) {
            if other != cluster && !other_clusters.contains(other) {
                other_clusters.push(other.clone());
            }
        }
        let is_new = history.of(cluster).all(|own| own.is_suspect);
        let former = history.predecessor(cluster).filter(|_| is_new && !baseline);
        Ok(Self {
            writer: Writer::create(dir, origin.started)?,
            former: former.map(|former| Former::read(&former.backup, origin.time())),
            manifest: Manifest {
                sequence: Some(history.next_sequence),
                baseline,
                other_clusters,
                ..Manifest::new(origin)
            },
            history,
        })
    }

    pub fn keys(&self) -> u64 {
        self.writer.keys()
    }

    pub fn add(&mut self, entry: &Entry) -> anyhow::Result<()> {
        if is_lock(&entry.key, &entry.values) {
            self.manifest.locks += 1;
        } else if let Some(deadline) = entry.expires_at() {
            self.manifest.expiring += 1;
            self.manifest.count_lifetime(deadline);
        }
        if let Some(lacking) = self
            .former
            .as_mut()
            .and_then(|former| former.lacking.as_mut())
            && let Ok(key) = Key::new(&entry.key)
        {
            lacking.remove(&key.hash());
        }
        self.writer.add(entry)
    }

    /// Writes the files again without these keys.
    pub fn remove(&mut self, is_removed: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        (self.manifest.locks, self.manifest.expiring) = (0, 0);
        self.manifest.lifetimes.clear();
        for entry in self.writer.take_entries()? {
            let entry = entry?;
            if !is_removed(&entry.key) {
                self.add(&entry)?;
            }
        }
        Ok(())
    }

    /// `missing` has the reasons why keys could not be read, and `losses` the members' report, or why there is none.
    pub fn finish(
        mut self,
        missing: Vec<String>,
        losses: Result<Losses, String>,
    ) -> anyhow::Result<Created> {
        self.manifest.keys = self.keys();
        self.note_losses(losses.as_ref().ok());
        let is_compared = missing.is_empty() && !self.manifest.baseline;
        let suspicion = is_compared.then(|| self.suspicion()).flatten();
        if let Some(Suspicion::Shrunk(_)) = suspicion {
            // other keys may hide the loss from later backups
            let last = self.history.last_whole(&self.manifest.origin.cluster_id);
            self.manifest.before_losses.extend(last.map(Backup::name));
        }
        let suspicion = suspicion.or(losses.err().map(Suspicion::Unknown));
        let kind = match suspicion {
            Some(Suspicion::Lost(_)) => Kind::Suspect,
            _ if missing.is_empty() => Kind::Regular,
            _ => Kind::Incomplete,
        };
        self.manifest.missing = missing;
        let backup = self.writer.finish(kind, self.manifest)?;
        Ok(Created { backup, suspicion })
    }

    /// Each manifest repeats what the previous one knows, because that may be removed.
    fn note_losses(&mut self, losses: Option<&Losses>) {
        let new = &mut self.manifest;
        let cluster = new.origin.cluster_id.clone();
        let earlier = || self.history.of(&cluster);
        for own in earlier() {
            new.past_losses
                .extend(own.backup.manifest.past_losses.iter().cloned());
        }
        let protected = earlier().filter(|own| !new.baseline && self.history.is_before_loss(own));
        new.before_losses = protected.map(|own| own.backup.name()).collect();
        let Some(losses) = losses else {
            new.losses_unknown = true;
            return;
        };
        new.losses.clone_from(&losses.current);
        let has_lost = !losses.current.is_empty() || !losses.past.is_subset(&new.past_losses);
        new.past_losses.extend(losses.past.iter().cloned());
        if has_lost && !new.baseline {
            // those without a report may be from before the loss or after it
            for own in earlier().filter(|own| !own.is_suspect) {
                new.before_losses.insert(own.backup.name());
                if !own.backup.manifest.losses_unknown {
                    break;
                }
            }
        }
    }

    fn suspicion(&self) -> Option<Suspicion> {
        let new = &self.manifest;
        let own = self
            .history
            .of(&new.origin.cluster_id)
            .find(|own| !own.is_suspect);
        let former = self.former.as_ref().map(|former| &former.backup);
        let Some(earlier) = own.map(|own| &own.backup).or(former) else {
            let why = &self
                .history
                .unreadable
                .last()
                .filter(|_| new.keys == new.locks)?
                .why;
            let why = format!("it has no keys, and an earlier backup may have some ({why})");
            return Some(Suspicion::Lost(why));
        };
        if !new.losses.is_empty() {
            return Some(Suspicion::Lost(format!(
                "it may lack keys of {}",
                earlier.name()
            )));
        }
        match &self.former {
            Some(former) => former.lack(new).map(Suspicion::Lost),
            None => shortfall(new, self.history.larger_than(new)?).map(Suspicion::Shrunk),
        }
    }
}

/// Reads them from the files if the manifest lacks them.
fn count_lifetimes(backup: &mut Backup) {
    if backup.manifest.expiring == 0 || !backup.manifest.lifetimes.is_empty() {
        return;
    }
    let entries = Input::Backup(backup.clone().into()).entries();
    let entries = entries.into_iter().flatten().map_while(Result::ok);
    let others = entries.filter(|entry| !is_lock(&entry.key, &entry.values));
    for deadline in others.filter_map(|entry| entry.expires_at()) {
        backup.manifest.count_lifetime(deadline);
    }
}

fn shortfall(new: &Manifest, earlier: &Backup) -> Option<String> {
    let (keys, before) = new.shortfall(&earlier.manifest)?;
    let counted = match new.expiring + earlier.manifest.expiring {
        0 => "",
        _ if before == earlier.manifest.data_keys() => " that never expire",
        _ => " that have not expired yet",
    };
    let (keys, before) = (format::plural(keys as usize, "key"), format::count(before));
    Some(format!(
        "it has {keys}, and {} has {before}{counted}",
        earlier.name()
    ))
}

/// Of all keys, and of those that never expire.
fn counts(keys: &HashMap<u64, bool>) -> [usize; 2] {
    [
        keys.len(),
        keys.values().filter(|is_lasting| **is_lasting).count(),
    ]
}

impl Former {
    fn read(backup: &Backup, now: Timestamp) -> Self {
        let read = || {
            let mut keys = HashMap::new();
            for entry in Input::Backup(backup.clone().into()).entries()? {
                let entry = entry?;
                if !is_lock(&entry.key, &entry.values) && !entry.is_due(now) {
                    keys.extend(
                        Key::new(&entry.key).map(|key| (key.hash(), entry.expires_at().is_none())),
                    );
                }
            }
            anyhow::Ok(keys)
        };
        let lacking = read().ok();
        Self {
            backup: backup.clone(),
            keys: lacking.as_ref().map(counts).unwrap_or_default(),
            lacking,
        }
    }

    fn lack(&self, new: &Manifest) -> Option<String> {
        let Some(lacking) = &self.lacking else {
            return shortfall(new, &self.backup);
        };
        let mut both = counts(lacking).into_iter().zip(self.keys);
        let (lacking, all) = both.find(|(lacking, all)| *all > 0 && lacking * 2 >= *all)?;
        Some(format!(
            "the cluster has a new ID, and lacks {} of the {} in {}",
            format::count(lacking as u64),
            format::plural(all, "key"),
            self.backup.name()
        ))
    }
}

/// Removes the backups of the cluster that `keep` does not ask for. `new` is the regular backup that
/// was just made in `dir`. `notice` gets what stays although the operator may expect it to go.
pub fn prune(
    dir: &Path,
    new: &Backup,
    keep: Keep,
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
    let mut own: Vec<_> = own.filter(|(_, own)| own.cluster() == cluster).collect();
    own.sort_by_key(|(_, own)| own.backup.path != new.path);
    let candidate = |&(at, own): &(usize, &Listed)| Candidate {
        started: own.backup.manifest.origin.started,
        is_trusted: !own.is_suspect
            && !own.backup.manifest.losses_unknown
            && history.shrunk_from(at).is_none(),
        is_before_loss: history.is_before_loss(own),
    };
    let candidates: Vec<Candidate> = own.iter().map(candidate).collect();
    let fates = policy::fates(&candidates, keep, |at| {
        archive::is_intact(&own[at].1.backup)
    });
    for ((_, Listed { backup, .. }), fate) in own.iter().zip(fates) {
        let path = backup.path.display();
        match fate {
            Fate::Removed if !backup.remove()? => {
                notice(&format!(
                    "removed the backup in {path}, and left the other files there"
                ));
            }
            Fate::Damaged => notice(&format!("{path} is damaged, and does not count as kept")),
            Fate::BeforeLoss => notice(&format!(
                "kept {path}, which may be the last backup before a loss of data; when you need none of its keys, \
                 run one backup with --new-baseline"
            )),
            Fate::Kept | Fate::Removed => {}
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
mod nights;
#[cfg(test)]
mod tests;
