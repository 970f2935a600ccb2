//! `manifest.json`: what a backup has, so that a missing, damaged or exchanged file is noticed.

use std::{collections::BTreeSet, ops::Not};

use anyhow::{Context, ensure};
use jiff::Timestamp;
use ringmaster_ops::format;
use ringmaster_shared::id::ClusterId;
use serde::{Deserialize, Serialize};

use super::Entry;

/// Of a backup without deadlines.
const FORMAT: u32 = 1;
const FORMAT_WITH_DEADLINES: u32 = 2;
/// Of a backup with hashes or sorted sets. It may have deadlines.
const FORMAT_WITH_COLLECTIONS: u32 = 3;

/// The earliest format that has this entry.
pub(super) fn format_of(entry: &Entry) -> u32 {
    if entry.has_collection() {
        FORMAT_WITH_COLLECTIONS
    } else if entry.has_deadline() {
        FORMAT_WITH_DEADLINES
    } else {
        FORMAT
    }
}

/// Where the keys come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub cluster_id: ClusterId,
    pub started: Timestamp,
    /// The nodes' time at the start, if the console's clock was wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_time: Option<Timestamp>,
}

impl Origin {
    /// The start, by the clocks that judge deadlines.
    pub fn time(&self) -> Timestamp {
        self.cluster_time.unwrap_or(self.started)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    #[serde(flatten)]
    pub origin: Origin,
    pub ended: Timestamp,
    /// Its place among the backups of its directory; see `history.rs`. Absent in older backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<i64>,
    pub keys: u64,
    /// How many of the keys are locks.
    #[serde(default)]
    pub locks: u64,
    /// How many of the other keys expire.
    #[serde(default)]
    pub expiring: u64,
    /// How many of those had at least so many seconds left at the start, and fewer than the next number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lifetimes: Vec<(u64, u64)>,
    /// The operator has accepted it, whatever keys it lacks.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub baseline: bool,
    /// The clusters whose backups were in the directory, and were considered when this one was judged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_clusters: Vec<ClusterId>,
    /// Why keys are missing, if any are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// The losses of data that members reported at its end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<String>,
    /// The members did not report their losses.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub losses_unknown: bool,
    /// Each loss that this or an earlier backup of the cluster has learned of, as a member and a time.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub past_losses: BTreeSet<String>,
    /// The names of the last backups before the losses since the latest baseline.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub before_losses: BTreeSet<String>,
    pub files: Vec<FileEntry>,
    /// It has only the keys that a restore changed.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub undo: bool,
    /// Of an undo backup: the keys that the restore adds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added: Option<Box<FileEntry>>,
}

/// One file of lines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEntry {
    pub name: String,
    pub keys: u64,
    pub bytes: u64,
    /// Of the compressed file.
    pub sha256: String,
}

impl Manifest {
    /// Of a backup that has no keys yet.
    pub fn new(origin: Origin) -> Self {
        Self {
            format: FORMAT,
            ended: origin.started,
            origin,
            sequence: None,
            keys: 0,
            locks: 0,
            expiring: 0,
            lifetimes: Vec::new(),
            baseline: false,
            other_clusters: Vec::new(),
            missing: Vec::new(),
            losses: Vec::new(),
            losses_unknown: false,
            past_losses: BTreeSet::new(),
            before_losses: BTreeSet::new(),
            files: Vec::new(),
            undo: false,
            added: None,
        }
    }

    pub fn parse(text: &[u8]) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        let head: Head = serde_json::from_slice(text).context("it is damaged")?;
        let format = head.format;
        ensure!(
            (FORMAT..=FORMAT_WITH_COLLECTIONS).contains(&format),
            "format {format} is unknown to this version; use a newer ringmaster"
        );
        let manifest: Self = serde_json::from_slice(text).context("it is damaged")?;
        let keys: u64 = manifest.files.iter().map(|file| file.keys).sum();
        ensure!(
            keys == manifest.keys,
            "it is damaged: its files have {} instead of {}",
            format::plural(keys as usize, "key"),
            manifest.keys
        );
        for file in manifest.all_files() {
            let is_plain = !file.name.contains('/') && file.name != "..";
            ensure!(
                is_plain,
                "it names a file outside of the backup: {}",
                file.name
            );
        }
        Ok(manifest)
    }

    /// Why keys are missing, in a few words; `None` if it is complete.
    pub fn gaps(&self) -> Option<String> {
        let first = self.missing.first()?;
        Some(match self.missing.len() {
            1 => first.clone(),
            all => format!("{first}; and {} more", all - 1),
        })
    }

    pub fn has_deadlines(&self) -> bool {
        self.format >= FORMAT_WITH_DEADLINES
    }

    /// The number of keys without the locks and those that expire, which come and go.
    pub fn data_keys(&self) -> u64 {
        let others = self.keys.saturating_sub(self.locks);
        others.saturating_sub(self.expiring)
    }

    /// Counts a key that is no lock, and has this deadline.
    pub fn count_lifetime(&mut self, deadline: Timestamp) {
        let left =
            u64::try_from(deadline.duration_since(self.origin.time()).as_secs()).unwrap_or(0);
        // four bits of each number, so that the list stays short
        let dropped = (u64::BITS - left.leading_zeros()).saturating_sub(4);
        let seconds = left >> dropped << dropped;
        match self
            .lifetimes
            .binary_search_by_key(&seconds, |(seconds, _)| *seconds)
        {
            Ok(at) => self.lifetimes[at].1 += 1,
            Err(at) => self.lifetimes.insert(at, (seconds, 1)),
        }
    }

    /// The keys without the locks whose deadline, if any, lies ahead at `time`.
    pub fn keys_at(&self, time: Timestamp) -> u64 {
        let passed = u64::try_from(time.duration_since(self.origin.time()).as_secs()).unwrap_or(0);
        let ahead = self
            .lifetimes
            .iter()
            .filter(|(seconds, _)| *seconds > passed);
        self.data_keys() + ahead.map(|(_, keys)| keys).sum::<u64>()
    }

    /// Its keys and those of an earlier backup, if it has fewer than half: of the keys that never expire, or of all that
    /// have not expired since.
    pub fn shortfall(&self, earlier: &Self) -> Option<(u64, u64)> {
        let lasting = (self.data_keys(), earlier.data_keys());
        let all = (
            self.data_keys() + self.expiring,
            earlier.keys_at(self.origin.time()),
        );
        [all, lasting]
            .into_iter()
            .find(|(keys, before)| *keys < before.div_ceil(2))
    }

    pub fn all_files(&self) -> impl Iterator<Item = &FileEntry> {
        self.files.iter().chain(self.added.as_deref())
    }

    /// Bytes of all files.
    pub fn bytes(&self) -> u64 {
        self.all_files().map(|file| file.bytes).sum()
    }
}
