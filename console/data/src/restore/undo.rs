//! The undo backup of a restore: the values that it replaces or deletes, and the keys that it adds.

use std::{
    env,
    path::{self, Path, PathBuf},
};

use anyhow::{Context, ensure};
use jiff::Timestamp;
use ring::digest::{self, SHA256};
use ringmaster_client::admin::Content;
use ringmaster_ops::format::hex;
use ringmaster_shared::{collection::CollectionKind, id::ClusterId, json_text::JsonText};
use rustix::fs::Access;
use tokio::task::block_in_place;

use crate::{
    archive::{Backup, Entry, Kind, Manifest, Origin, Value, Writer},
    bulk::Saved,
};

const NO_ROOM: &str = "cannot write the undo backup; name another directory with --undo-dir";

/// The directory for an undo backup: the `named` one, or else `usual`, or else the user's state directory.
/// Creates nothing, so a plan can check it.
pub fn directory(named: Option<&Path>, usual: &Path) -> anyhow::Result<PathBuf> {
    let first = writable(named.unwrap_or(usual));
    let found = match state_directory().filter(|_| named.is_none()) {
        Some(state) => first.or_else(|why| writable(&state).map_err(|_| why)),
        None => first,
    };
    found.context(NO_ROOM)
}

/// Like [`directory`], for a command that has no usual one.
pub fn named_or_state_directory(named: Option<&Path>) -> anyhow::Result<PathBuf> {
    let dir = named.map(Path::to_owned).or_else(state_directory);
    let dir = dir.context("neither HOME nor XDG_STATE_HOME is set");
    dir.and_then(|dir| writable(&dir)).context(NO_ROOM)
}

/// The absolute path, if this process can create `dir` or write to it.
fn writable(dir: &Path) -> anyhow::Result<PathBuf> {
    let dir = path::absolute(dir)?;
    let mut ancestors = dir.ancestors();
    let existing = ancestors.find(|path| path.symlink_metadata().is_ok());
    let existing = existing.unwrap_or(&dir);
    ensure!(
        existing.is_dir(),
        "{} is not a directory",
        existing.display()
    );
    let access = rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK);
    access.with_context(|| existing.display().to_string())?;
    Ok(dir)
}

fn state_directory() -> Option<PathBuf> {
    let set = |name| env::var_os(name).map(PathBuf::from);
    let set = |name| set(name).filter(|path| path.is_absolute());
    let state = set("XDG_STATE_HOME").or_else(|| Some(set("HOME")?.join(".local/state")));
    Some(state?.join("ringmaster"))
}

/// The line of an added key. It has a digest of the values, so that the way back leaves a client's later write alone.
pub(super) fn added(key: &str, values: &[Value]) -> Entry {
    let digest = |value: &Value| {
        let mut hash = digest::Context::new(&SHA256);
        let (tag, bytes) = match &value.content {
            Content::Json(text) => (b"j", text.as_str().as_bytes()),
            Content::Raw(bytes) => (b"r", bytes.as_slice()),
            Content::Collection(CollectionKind::Hash, text) => (b"h", text.as_str().as_bytes()),
            Content::Collection(CollectionKind::SortedSet, text) => {
                (b"z", text.as_str().as_bytes())
            }
        };
        hash.update(tag);
        hash.update(bytes);
        Value {
            content: Content::Json(JsonText::string(&hex(hash.finish().as_ref()))),
            expires_at: value.expires_at,
        }
    };
    Entry {
        key: key.to_owned(),
        values: values.iter().map(digest).collect(),
    }
}

/// An undo backup that is being written. Its directory is created for the first key.
pub(super) struct Recorder<'a> {
    dir: &'a Path,
    origin: Origin,
    writer: Option<Writer>,
    saved: Saved,
}

/// What a restore may change, because it is saved.
#[derive(Debug, Default)]
pub struct Undo {
    /// `None` if the restore changes nothing, or only adds keys.
    pub backup: Option<Backup>,
    pub(crate) saved: Saved,
}

impl<'a> Recorder<'a> {
    pub fn new(dir: &'a Path, cluster_id: ClusterId) -> Self {
        let started = Timestamp::now();
        Self {
            dir,
            origin: Origin {
                cluster_time: None,
                cluster_id,
                started,
            },
            writer: None,
            saved: Saved::default(),
        }
    }

    /// Saves a version that the restore replaces or deletes.
    pub fn save(&mut self, entry: &Entry, context: &str) -> anyhow::Result<()> {
        self.saved.add(&entry.key, context);
        block_in_place(|| self.writer()?.add(entry)).context(NO_ROOM)
    }

    /// Notes an entry that the restore adds.
    pub fn note_added(&mut self, entry: &Entry) -> anyhow::Result<()> {
        let line = added(&entry.key, &entry.values);
        block_in_place(|| self.writer()?.note_added(&line)).context(NO_ROOM)
    }

    fn writer(&mut self) -> anyhow::Result<&mut Writer> {
        Ok(match &mut self.writer {
            Some(writer) => writer,
            none => none.insert(Writer::create(self.dir, self.origin.started)?),
        })
    }

    pub fn finish(self) -> anyhow::Result<Undo> {
        let finish = |writer: Writer| writer.finish(Kind::Undo, Manifest::new(self.origin));
        let backup = block_in_place(|| self.writer.map(finish).transpose());
        Ok(Undo {
            backup: backup.context(NO_ROOM)?,
            saved: self.saved,
        })
    }
}
