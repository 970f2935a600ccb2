//! The undo backup of a restore: the values that it replaces or deletes, and the keys that it adds.

use std::{
    env,
    path::{self, Path, PathBuf},
};

use anyhow::{Context, ensure};
use jiff::Timestamp;
use ringmaster_shared::id::ClusterId;
use rustix::fs::Access;
use tokio::task::block_in_place;

use crate::{
    archive::{Backup, Entry, Kind, Manifest, Origin, Value, Writer},
    bulk::Saved,
    pipeline::Compared,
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
    Entry {
        key: key.to_owned(),
        values: values.iter().map(Value::digest).collect(),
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
    pub fn save(&mut self, compared: &Compared) -> anyhow::Result<()> {
        self.saved.add(&compared.key, &compared.context);
        let (key, values) = (compared.key.clone(), compared.found.clone());
        block_in_place(|| self.writer()?.add(&Entry { key, values })).context(NO_ROOM)
    }

    /// Notes a key that the restore adds.
    pub fn note_added(&mut self, key: &str, values: &[Value]) -> anyhow::Result<()> {
        let line = added(key, values);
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
