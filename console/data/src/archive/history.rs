//! The backups of a directory in the order in which they were made, and which of them are suspect.
//!
//! The order is that of `sequence` in the manifests, a hybrid logical clock: the Unix time, but above that of every
//! backup in the directory. So a wrong clock cannot reorder backups, and those without a sequence fit in by their time.
//!
//! A new cluster's backups are suspect while they lack most keys of the former cluster: all disks may have been lost.
//! `backup` decides that and states it in the name. The counts are compared here again, for backups without a `sequence` and for
//! merged directories. After one trusted backup, a cluster may shrink.

use std::{collections::HashSet, io::ErrorKind, path::Path};

use jiff::{SignedDuration, Timestamp};
use ringmaster_shared::id::ClusterId;

use super::{
    catalog::Backup,
    layout::{self, Kind, MANIFEST},
    manifest::Manifest,
};

/// The clocks of two machines may differ by this much.
const CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(5);

/// A regular or a suspect backup.
#[derive(Debug)]
pub struct Listed {
    pub backup: Backup,
    pub is_suspect: bool,
    /// It has no sequence and is dated in the future, so it counts as the oldest.
    pub is_misdated: bool,
}

impl Listed {
    pub fn cluster(&self) -> &ClusterId {
        &self.backup.manifest.origin.cluster_id
    }
}

/// A backup whose manifest is missing, damaged or of a later format.
#[derive(Debug)]
pub struct Unreadable {
    pub why: String,
    /// The number of readable backups before it.
    pub position: usize,
}

#[derive(Debug, Default)]
pub struct History {
    /// The oldest first.
    pub all: Vec<Listed>,
    pub unreadable: Vec<Unreadable>,
    pub next_sequence: i64,
}

pub fn is_in_future(time: Timestamp, now: Timestamp) -> bool {
    time.duration_since(now) > CLOCK_SKEW
}

impl History {
    pub fn read(dir: &Path, now: Timestamp) -> anyhow::Result<Self> {
        let mut history = Self {
            next_sequence: now.as_second(),
            ..Self::default()
        };
        let mut found = Vec::new();
        for path in layout::subdirectories(dir)? {
            let Some((kind @ (Kind::Regular | Kind::Suspect), time)) =
                Kind::parse(&layout::name(&path))
            else {
                continue;
            };
            if is_foreign(&path) {
                continue;
            }
            let opened = Backup::open(&path);
            let sequence = opened.as_ref().ok().and_then(|b| b.manifest.sequence);
            let is_misdated = sequence.is_none() && is_in_future(time, now);
            let sequence = sequence.unwrap_or(time.as_second());
            history.next_sequence = history.next_sequence.max(sequence.saturating_add(1));
            found.push(((!is_misdated, sequence, path), kind, is_misdated, opened));
        }
        found.sort_by(|a, b| a.0.cmp(&b.0));
        for (_, kind, is_misdated, opened) in found {
            match opened {
                Ok(backup) => history.all.push(Listed {
                    backup,
                    is_suspect: kind == Kind::Suspect,
                    is_misdated,
                }),
                Err(why) => history.unreadable.push(Unreadable {
                    why: format!("{why:#}"),
                    position: history.all.len(),
                }),
            }
        }
        for at in 0..history.all.len() {
            history.all[at].is_suspect = history.is_suspect_at(at);
        }
        Ok(history)
    }

    fn is_suspect_at(&self, at: usize) -> bool {
        let listed = &self.all[at];
        let (manifest, cluster) = (&listed.backup.manifest, listed.cluster());
        if listed.is_suspect && !manifest.losses.is_empty() {
            return true;
        }
        // an older backup may also be named suspect after a mass delete
        if manifest.baseline || since_baseline(&self.all[..at], cluster).next().is_some() {
            return false;
        }
        let former = self.predecessor(cluster);
        let former = former.filter(|former| !manifest.other_clusters.contains(former.cluster()));
        listed.is_suspect
            || former.is_some_and(|former| manifest.shortfall(&former.backup.manifest).is_some())
    }

    /// An earlier backup of the same cluster with more than twice the keys of the one `at` this position.
    pub fn shrunk_from(&self, at: usize) -> Option<&Backup> {
        larger(&self.all[..=at], &self.all[at].backup.manifest)
    }

    /// The same for a new backup.
    pub fn larger_than(&self, new: &Manifest) -> Option<&Backup> {
        larger(&self.all, new)
    }

    /// The latest backup of a cluster that is neither suspect nor much smaller than an earlier one.
    pub fn last_whole(&self, cluster: &ClusterId) -> Option<&Backup> {
        let is_whole = |(at, own): &(usize, &Listed)| {
            own.cluster() == cluster && !own.is_suspect && self.shrunk_from(*at).is_none()
        };
        Some(&self.all.iter().enumerate().rfind(is_whole)?.1.backup)
    }

    /// The backups of a cluster, the latest first.
    pub fn of<'a>(&'a self, cluster: &'a ClusterId) -> impl Iterator<Item = &'a Listed> {
        self.all
            .iter()
            .rev()
            .filter(move |listed| listed.cluster() == cluster)
    }

    /// Whether it is the last backup before a loss, and no baseline has followed.
    pub fn is_before_loss(&self, listed: &Listed) -> bool {
        let name = listed.backup.name();
        let mut later = self
            .of(listed.cluster())
            .map(|later| &later.backup.manifest);
        let decisive = later.find(|later| later.baseline || later.before_losses.contains(&name));
        decisive.is_some_and(|later| !later.baseline)
    }

    /// The backups that are not suspect, the latest first.
    pub fn trusted(&self) -> impl Iterator<Item = &Listed> {
        self.all.iter().rev().filter(|listed| !listed.is_suspect)
    }

    /// The backups of the clusters that `cluster` may have replaced, the oldest first. A cluster that has been backed
    /// up since the first backup of `cluster` merely shares the directory.
    pub fn of_former_clusters(&self, cluster: &ClusterId) -> Vec<&Listed> {
        let first = self.all.iter().position(|own| own.cluster() == cluster);
        let (before, since) = self.all.split_at(first.unwrap_or(self.all.len()));
        let is_former = |old: &&Listed| since.iter().all(|new| new.cluster() != old.cluster());
        before.iter().filter(is_former).collect()
    }

    /// The latest trusted backup of each cluster, the latest first.
    pub fn latest_of_each(&self) -> Vec<&Listed> {
        let mut seen = HashSet::new();
        self.trusted()
            .filter(|listed| seen.insert(listed.cluster()))
            .collect()
    }

    /// The latest trusted backup of the cluster that `cluster` may have replaced. Of several that shared the directory
    /// until then, it is the one with most keys.
    pub fn predecessor(&self, cluster: &ClusterId) -> Option<&Listed> {
        let replaced_by = |cluster: &ClusterId| -> HashSet<&ClusterId> {
            self.of_former_clusters(cluster)
                .into_iter()
                .map(Listed::cluster)
                .collect()
        };
        let (former, mut latest) = (replaced_by(cluster), self.latest_of_each());
        latest.retain(|listed| former.contains(listed.cluster()));
        let earlier: HashSet<&ClusterId> = latest
            .iter()
            .flat_map(|listed| replaced_by(listed.cluster()))
            .collect();
        latest.retain(|listed| !earlier.contains(listed.cluster()));
        // of equal ones the latest
        latest.into_iter().rev().max_by_key(|listed| {
            listed.backup.manifest.data_keys() + listed.backup.manifest.expiring
        })
    }
}

/// The trusted backups of a cluster since its latest baseline, the oldest first.
fn since_baseline<'a>(
    all: &'a [Listed],
    cluster: &ClusterId,
) -> impl Iterator<Item = &'a Backup> + use<'a> {
    let own = all.iter();
    let own = own.filter(|own| !own.is_suspect && own.cluster() == cluster);
    let own: Vec<&Backup> = own.map(|own| &own.backup).collect();
    let baseline = own.iter().rposition(|own| own.manifest.baseline);
    own.into_iter().skip(baseline.unwrap_or(0))
}

/// Of those with more than twice the keys, the largest; of equal ones the latest.
fn larger<'a>(all: &'a [Listed], new: &Manifest) -> Option<&'a Backup> {
    let earlier = since_baseline(all, &new.origin.cluster_id);
    let larger = earlier.filter_map(|earlier| Some((new.shortfall(&earlier.manifest)?.1, earlier)));
    Some(larger.max_by_key(|(keys, _)| *keys)?.1)
}

/// Another job may name its directories after the time, too.
pub(super) fn is_foreign(dir: &Path) -> bool {
    [MANIFEST, &layout::lines_name(1)].iter().all(|name| {
        let found = dir.join(name).symlink_metadata();
        found.is_err_and(|error| error.kind() == ErrorKind::NotFound)
    })
}
