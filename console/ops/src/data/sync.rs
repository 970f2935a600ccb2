//! Makes the keys with a prefix equal to a source: the files of a directory, or the keys with another prefix.
//!
//! - The whole source is read and checked before the first write.
//! - Only the keys that the comparison has put into the undo backup are changed.
//! - An excluded key is neither compared, written nor deleted. A key is deleted only if its file is known to be absent.
//! - Deletes follow the writes, and only if all of those succeeded. So a renamed key is never absent under both names.

#![expect(
    clippy::unnecessary_debug_formatting,
    reason = "a quoted path shows invalid bytes and combining accents, which may be the fault"
)]

mod change;
mod file_value;
mod files;
mod placeholders;
mod source;

use std::{
    collections::{BTreeSet, HashSet},
    path::Path,
};

use ringmaster_client::Client;
use ringmaster_shared::folder::DELIMITERS;
use serde::Serialize;
use thiserror::Error;

pub use self::{
    change::{Action, Change},
    source::Source,
};
use crate::{
    cluster::release::Unsupported,
    data::{
        archive::Backup,
        backup::{
            Observer,
            restore::{Difference, Mismatch, MismatchKind, Obstacle, Plan, Restore, Selection},
            undo::Undo,
        },
        bulk::{Cluster, hash},
        exclusions::Exclusions,
    },
};

/// A prefix that ends with a delimiter, so that `prod` does not select `production/db`.
#[derive(Debug, Clone)]
pub struct Folder(String);

impl Folder {
    pub fn new(prefix: &str) -> Result<Self, String> {
        if DELIMITERS.iter().any(|end| prefix.ends_with(end)) {
            return Ok(Self(prefix.to_owned()));
        }
        Err(format!(
            "the prefix {prefix:?} must end with / or :, so that it selects no neighbouring keys"
        ))
    }
}

/// The source cannot be used. Nothing was written.
#[derive(Debug, Error)]
#[error("{0}")]
struct Refused(String);

/// Whether the error is a precondition that does not hold, so nothing was written.
pub fn is_refusal(error: &anyhow::Error) -> bool {
    error.is::<Refused>() || error.is::<Obstacle>() || error.is::<Unsupported>()
}

#[derive(Debug, Clone)]
pub struct Wanted {
    pub folder: Folder,
    pub exclusions: Exclusions,
    /// Also delete the keys that the source lacks.
    pub delete: bool,
    /// No run follows, so the token need not be able to write.
    pub only_compares: bool,
}

/// The numbers of keys that a sync would change, or has changed.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize)]
pub struct Summary {
    pub equal: u64,
    pub added: u64,
    pub replaced: u64,
    pub deleted: u64,
    /// Only the destination has them, and they stay. Without deletes, only a plan counts them.
    pub extra: u64,
    /// Their deadline passed after the source was read.
    pub expired: u64,
    /// A client has changed them since the comparison, so they stay.
    pub changed: u64,
    /// Locks of the source or the destination that are no obstacle.
    pub locks: BTreeSet<String>,
    /// Locks of the destination for which the source has a value.
    pub blocked: BTreeSet<String>,
    /// Writes that the cluster has refused, with the reason.
    pub refused: Vec<String>,
    /// How many of the keys to delete have a TTL, and the first of them.
    #[serde(skip)]
    pub expiring: Option<(u64, String)>,
}

/// What a comparison finds beyond its numbers, for the fields of a [`Summary`].
#[derive(Default)]
struct Noted {
    blocked: BTreeSet<String>,
    expiring: Option<(u64, String)>,
}

impl Summary {
    pub fn has_changes(&self) -> bool {
        self.added + self.replaced + self.deleted > 0
    }

    /// Whether nothing has prevented a change.
    pub fn is_complete(&self) -> bool {
        self.changed == 0 && self.blocked.is_empty() && self.refused.is_empty()
    }

    /// Of a plan: whether the destination differs from what the sync would make of it.
    pub fn has_drift(&self) -> bool {
        self.has_changes() || !self.is_complete()
    }
}

/// A sync whose source is read.
pub struct Syncer {
    restore: Restore,
    source_locks: BTreeSet<String>,
    observer: Observer,
}

/// A sync whose undo backup is complete, and that has changed nothing yet.
pub struct Prepared {
    undo: Undo,
    pub plan: Summary,
    /// Hashes of the keys to add or replace.
    writes: HashSet<u64>,
}

impl Prepared {
    /// `None` if the sync changes nothing.
    pub fn undo(&self) -> Option<&Backup> {
        self.undo.backup.as_ref()
    }
}

impl Syncer {
    pub async fn new(
        client: &Client,
        source: Source,
        mut wanted: Wanted,
        observer: Observer,
    ) -> anyhow::Result<Self> {
        let destination = Cluster::connect(client, observer.notice).await?;
        let (input, source_locks) = source.read(&destination, &mut wanted, observer).await?;
        let plan = Plan {
            selection: Selection::Prefix(wanted.folder.0),
            spared: wanted.exclusions,
            overwrite: true,
            compare_all: true,
            delete: wanted.delete,
            skip_expiring: false,
            only_compares: wanted.only_compares,
        };
        Ok(Self {
            restore: Restore::new(destination, input, plan, observer).await?,
            source_locks,
            observer,
        })
    }

    /// Changes nothing. Fails where the run would be refused, after `each` has got all changes.
    pub async fn plan(&self, each: impl FnMut(Change)) -> anyhow::Result<Summary> {
        let mut noted = Noted::default();
        let observe = self.observing(&mut noted, each);
        let difference = self.restore.preview(observe).await?;
        difference.ensure_allowed()?;
        Ok(self.summary(difference, noted))
    }

    /// Compares, and writes the undo backup into `undo_dir`.
    pub async fn prepare(
        &self,
        undo_dir: &Path,
        mut each: impl FnMut(Change),
    ) -> anyhow::Result<Prepared> {
        let (mut noted, mut writes) = (Noted::default(), HashSet::new());
        let observe = self.observing(&mut noted, |change| {
            writes.extend((change.action != Action::Delete).then(|| hash(change.key)));
            each(change);
        });
        let (undo, difference) = self.restore.record(undo_dir, observe).await?;
        let plan = self.summary(difference, noted);
        Ok(Prepared { undo, plan, writes })
    }

    pub async fn apply(&self, prepared: &Prepared) -> anyhow::Result<Summary> {
        let Prepared { undo, plan, writes } = prepared;
        let mut done = plan.clone();
        let Some(backup) = &undo.backup else {
            return Ok(done);
        };
        let progress = self.observer.counting("written", writes.len() as u64);
        let is_chosen = |key: &str| writes.contains(&hash(key));
        let writing = self.restore.write_some(&undo.saved, is_chosen, progress);
        let written = writing.await?;
        (done.added, done.replaced, done.deleted) = (written.added, written.replaced, 0);
        done.equal += written.equal;
        done.expired += written.expired;
        done.changed = written.changed + written.kept;
        done.blocked.extend(written.locks);
        done.refused = written.refused;
        if !done.is_complete() {
            done.extra += plan.deleted;
        } else if plan.deleted > 0 {
            let deleted = self.restore.delete(backup, &undo.saved).await?;
            (done.deleted, done.changed) = (deleted.deleted, deleted.changed);
        }
        Ok(done)
    }

    /// Turns the mismatches of a comparison into changes, and notes the special ones.
    fn observing(&self, noted: &mut Noted, mut each: impl FnMut(Change)) -> impl FnMut(Mismatch) {
        use MismatchKind::{Differs, Locked, Missing, New};
        let deletes = self.restore.deletes();
        move |mismatch| match mismatch.kind {
            Missing => each(Change::of(Action::Add, mismatch)),
            Differs => each(Change::of(Action::Replace, mismatch)),
            New if deletes => {
                if mismatch
                    .found
                    .iter()
                    .any(|value| value.expires_at.is_some())
                {
                    noted
                        .expiring
                        .get_or_insert_with(|| (0, mismatch.key.to_owned()))
                        .0 += 1;
                }
                each(Change::of(Action::Delete, mismatch));
            }
            New => {}
            Locked => _ = noted.blocked.insert(mismatch.key.to_owned()),
        }
    }

    fn summary(&self, difference: Difference, noted: Noted) -> Summary {
        let Noted { blocked, expiring } = noted;
        let (left_alone, new) = (difference.left_alone, difference.new.unwrap_or(0));
        let deleted = if self.restore.deletes() { new } else { 0 };
        Summary {
            equal: difference.equal,
            added: difference.missing,
            replaced: difference.differ,
            deleted,
            extra: new - deleted,
            expired: left_alone.expired,
            changed: 0,
            locks: &(&left_alone.locks - &blocked) | &self.source_locks,
            blocked,
            refused: left_alone.refused,
            expiring,
        }
    }
}
