//! Makes the keys with a prefix equal to a source: the files of a directory, or the keys with another prefix.
//!
//! - The whole source is read and checked before the first write.
//! - The changes are one change set, and each is in the undo backup first.
//! - An excluded key is neither compared, written nor deleted. A key is deleted only if its file is known to be absent.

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
    collections::BTreeSet,
    fs::File,
    io::{BufReader, BufWriter, Seek},
    path::Path,
};

use anyhow::{Context, bail};
use futures_util::{TryStreamExt, stream};
use ringmaster_shared::{
    api::change_sets::{BeginRequest, ChangeSet, PlannedWrite},
    folder::DELIMITERS,
};
use serde::Serialize;

use crate::{
    archive::Backup,
    bulk::{Cluster, Connected, Observer, Refused},
    change_sets::{self, Draft},
    exclusions::Exclusions,
    restore::{Difference, Mismatch, MismatchKind, Plan, Restore, Selection},
};

pub use self::{
    change::{Action, Change},
    source::Source,
};

const NO_ROOM: &str = "cannot write the plan to a temporary file; set TMPDIR to another directory";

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

    /// Begins the change set of a sync. That comes first, so that a sync which is refused has a record too, and its revert
    /// undoes no earlier one.
    pub async fn begin(
        &self,
        cluster: &Cluster,
        name: Option<String>,
        observer: Observer,
    ) -> anyhow::Result<Draft> {
        let request = BeginRequest {
            prefix: self.0.clone(),
            name,
            ..BeginRequest::default()
        };
        Draft::begin(cluster, &request, observer).await
    }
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
    /// The first of those.
    pub changed_keys: Vec<String>,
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
    /// The first key that would need siblings, which one conditional write cannot make.
    with_siblings: Option<String>,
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
    /// Why the token cannot begin a change set of the prefix.
    denial: Option<String>,
}

/// A sync whose undo backup is complete, and that has changed nothing yet.
pub struct Prepared {
    /// `None` if the sync changes nothing.
    pub undo: Option<Backup>,
    pub plan: Summary,
    /// A [`PlannedWrite`] for each change.
    writes: File,
}

impl Prepared {
    pub async fn apply(mut self, draft: Draft) -> anyhow::Result<(Summary, ChangeSet)> {
        self.writes.rewind().context(NO_ROOM)?;
        let writes = serde_json::Deserializer::from_reader(BufReader::new(self.writes));
        draft
            .upload(stream::iter(writes.into_iter::<PlannedWrite>()).err_into())
            .await?;
        let set = draft.commit().await?;
        let done = Summary {
            added: set.counts.added,
            replaced: set.counts.replaced,
            deleted: set.counts.deleted,
            changed: set.counts.skipped,
            changed_keys: set.counts.skipped_keys.clone(),
            ..self.plan
        };
        Ok((done, set))
    }
}

impl Syncer {
    pub async fn new(
        destination: Connected,
        source: Source,
        mut wanted: Wanted,
        observer: Observer,
    ) -> anyhow::Result<Self> {
        let (input, source_locks) = source.read(&destination, &mut wanted, observer).await?;
        let mut denial = None;
        if !wanted.only_compares {
            denial = destination
                .cluster
                .denied_write(std::slice::from_ref(&wanted.folder.0))
                .await;
        }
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
            denial,
        })
    }

    /// Changes nothing. Fails where the run would be refused, after `each` has got all changes.
    pub async fn plan(&self, mut each: impl FnMut(Change)) -> anyhow::Result<Summary> {
        let mut noted = Noted::default();
        let observe = self.observing(&mut noted, |change, _| each(change));
        let difference = self.restore.preview(observe).await?;
        difference.ensure_allowed()?;
        self.summary(difference, noted)
    }

    /// Compares, and writes the undo backup into `undo_dir`.
    pub async fn prepare(
        &self,
        undo_dir: &Path,
        mut each: impl FnMut(Change),
    ) -> anyhow::Result<Prepared> {
        let mut writes = BufWriter::new(tempfile::tempfile().context(NO_ROOM)?);
        let (mut noted, mut written) = (Noted::default(), Ok(()));
        let observe = self.observing(&mut noted, |change, mismatch| {
            let write = PlannedWrite {
                key: mismatch.key.to_owned(),
                context: mismatch.context.to_owned(),
                new: mismatch.wanted.first().map(change_sets::planned),
            };
            if written.is_ok() {
                written = serde_json::to_writer(&mut writes, &write);
            }
            each(change);
        });
        let (undo, difference) = self.restore.record(undo_dir, observe).await?;
        written.context(NO_ROOM)?;
        Ok(Prepared {
            undo: undo.backup,
            plan: self.summary(difference, noted)?,
            writes: writes.into_inner().context(NO_ROOM)?,
        })
    }

    /// Turns the mismatches of a comparison into changes, and notes the special ones.
    fn observing(
        &self,
        noted: &mut Noted,
        mut each: impl FnMut(Change, Mismatch),
    ) -> impl FnMut(Mismatch) {
        use MismatchKind::{Differs, Locked, Missing, New};
        let deletes = self.restore.deletes();
        move |mismatch| match mismatch.kind {
            Missing | Differs => {
                if mismatch.wanted.len() > 1 {
                    noted
                        .with_siblings
                        .get_or_insert_with(|| mismatch.key.to_owned());
                }
                each(
                    Change::between(mismatch.key, mismatch.found, mismatch.wanted),
                    mismatch,
                );
            }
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
                each(Change::between(mismatch.key, mismatch.found, &[]), mismatch);
            }
            New => {}
            Locked => _ = noted.blocked.insert(mismatch.key.to_owned()),
        }
    }

    fn summary(&self, difference: Difference, noted: Noted) -> anyhow::Result<Summary> {
        let Noted {
            with_siblings,
            blocked,
            expiring,
        } = noted;
        let (left_alone, new) = (difference.left_alone, difference.new.unwrap_or(0));
        let deleted = if self.restore.deletes() { new } else { 0 };
        if !self.restore.plan.only_compares {
            let siblings = with_siblings.map(|key| format!(
                "the source has siblings for {key:?}, which a sync cannot write; resolve them, or copy the keys with `export` and `import`"
            ));
            let mut obstacles = self
                .denial
                .iter()
                .chain(&siblings)
                .chain(&left_alone.refused);
            if let Some(why) = obstacles.next() {
                bail!(Refused(why.clone()));
            }
            Draft::ensure_room(difference.missing + difference.differ + deleted)?;
        }
        Ok(Summary {
            equal: difference.equal,
            added: difference.missing,
            replaced: difference.differ,
            deleted,
            extra: new - deleted,
            expired: left_alone.expired,
            changed: 0,
            changed_keys: Vec::new(),
            locks: &(&left_alone.locks - &blocked) | &self.source_locks,
            blocked,
            refused: left_alone.refused,
            expiring,
        })
    }
}
