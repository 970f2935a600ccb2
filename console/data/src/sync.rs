//! Makes the keys with a prefix equal to a source: the files of a directory, or the keys with another prefix.
//!
//! - The whole source is read and checked before the first write.
//! - The changes are one change set.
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

use std::{collections::BTreeSet, fs::File};

use anyhow::bail;
use ringmaster_shared::{
    api::change_sets::{BeginRequest, ChangeSet},
    folder::DELIMITERS,
};
use serde::Serialize;

use crate::{
    bulk::{Connected, Observer, Refused},
    change_sets::Draft,
    exclusions::Exclusions,
    pipeline::{Compared, Verdict},
    plan::{self, Deployed, Head, Line},
    restore::{Difference, Plan, Restore, Selection},
};

pub use self::{
    change::{Action, Change},
    source::Source,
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

    /// The change set of a sync begins before its source is read. So a sync that is refused has a record too, and the
    /// revert of its name knows that there is nothing to undo.
    pub fn request(&self, name: Option<String>, no_undo: bool) -> BeginRequest {
        BeginRequest {
            prefix: self.0.clone(),
            name,
            no_undo,
            ..BeginRequest::default()
        }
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
    /// Keys with a TTL that stay, because files cannot describe them.
    #[serde(skip)]
    pub spared: u64,
}

/// What a comparison finds beyond its numbers, for the fields of a [`Summary`].
#[derive(Default)]
struct Noted {
    /// The first key that would need siblings, which one conditional write cannot make.
    with_siblings: Option<String>,
    blocked: BTreeSet<String>,
    expiring: Option<(u64, String)>,
}

impl Noted {
    /// Whether the sync writes this key.
    fn is_change(&mut self, compared: &Compared, deletes: bool) -> bool {
        let key = || compared.key.clone();
        match compared.verdict {
            Verdict::Delete if !deletes => return false,
            Verdict::Delete
                if compared
                    .found
                    .iter()
                    .any(|value| value.expires_at.is_some()) =>
            {
                self.expiring.get_or_insert_with(|| (0, key())).0 += 1;
            }
            Verdict::Locked => _ = self.blocked.insert(key()),
            _ if compared.target.len() > 1 => _ = self.with_siblings.get_or_insert_with(key),
            _ => {}
        }
        compared.verdict.writes()
    }
}

impl Summary {
    pub fn has_changes(&self) -> bool {
        self.added + self.replaced + self.deleted > 0
    }

    /// With the numbers of its change set in place of those of its plan.
    #[must_use]
    pub fn after(self, set: &ChangeSet) -> Self {
        Self {
            added: set.counts.added,
            replaced: set.counts.replaced,
            deleted: set.counts.deleted,
            changed: set.counts.skipped,
            changed_keys: set.counts.skipped_keys.clone(),
            ..self
        }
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
    cluster_id: String,
    source_locks: BTreeSet<String>,
    /// Why the token cannot begin a change set of the prefix.
    denial: Option<String>,
}

impl Syncer {
    pub async fn new(
        destination: Connected,
        source: Source,
        mut wanted: Wanted,
        observer: Observer,
    ) -> anyhow::Result<Self> {
        let spares_expiring = matches!(source, Source::Files { .. });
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
            spares_expiring,
            overwrite: true,
            compare_all: true,
            delete: wanted.delete,
            skip_expiring: false,
            only_compares: wanted.only_compares,
        };
        Ok(Self {
            cluster_id: destination.id.to_string(),
            restore: Restore::new(destination, input, plan, observer).await?,
            source_locks,
            denial,
        })
    }

    /// Changes nothing. Fails where the run would be refused, after `each` has got all changes.
    ///
    /// With a `file`, it saves the plan there. `deployed` is from before this call.
    pub async fn preview(
        &self,
        file: Option<(&File, Deployed)>,
        each: impl FnMut(Change),
    ) -> anyhow::Result<Summary> {
        let summary = self
            .compare(true, file.map(|(file, at)| (file, Some(at))), each)
            .await?;
        if summary.added + summary.replaced > 0 {
            self.restore.ensure_writable().await?;
        }
        Ok(summary)
    }

    /// Writes the plan for a change set that has begun.
    pub async fn prepare(&self, file: &File, each: impl FnMut(Change)) -> anyhow::Result<Summary> {
        self.compare(self.restore.deletes(), Some((file, None)), each)
            .await
    }

    async fn compare(
        &self,
        counts_new: bool,
        file: Option<(&File, Option<Deployed>)>,
        mut each: impl FnMut(Change),
    ) -> anyhow::Result<Summary> {
        let writer = file.map(|(file, deployed)| {
            let head = Head {
                cluster_id: self.cluster_id.clone(),
                prefix: Some(self.restore.plan.selection.prefix().to_owned()),
                deployed,
                ..Head::default()
            };
            plan::Writer::new(file, head)
        });
        let (mut writer, mut noted) = (writer.transpose()?, Noted::default());
        let mut observe = |compared: &Compared| {
            if !noted.is_change(compared, self.restore.deletes()) {
                return Ok(());
            }
            each(Change::between(
                &compared.key,
                &compared.found,
                &compared.target,
            ));
            writer
                .as_mut()
                .map_or(Ok(()), |writer| writer.add(&Line::of(compared)))
        };
        let difference = self.restore.compare(counts_new, &mut observe).await?;
        difference.ensure_allowed()?;
        writer.map_or(Ok(()), |writer| writer.finish(plan::Summary::default()))?;
        self.summary(difference, noted)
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
            spared: if self.restore.deletes() {
                difference.expiring
            } else {
                0
            },
        })
    }
}
