//! The journals of key history: for each covered prefix, the versions that this replica has stored and replaced.
//!
//! - A write is in its journal before the store acknowledges it, or the journal reports a later
//!   [`complete_since`](Reader::complete_since).
//! - No failure here reaches a write or a start.
//! - Appends are not synced. After a power failure, [`position`] reveals that.
//!
//! [`entry`] defines what is kept, [`segment`] has the files, and [`state`] what is known about them. [`writer`],
//! [`authors`], [`reading`] and [`purge`] use them.

mod authors;
pub mod entry;
mod index;
mod position;
mod purge;
mod reading;
mod segment;
mod state;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use parking_lot::Mutex;
use ringd_base::{durable::sync_dir, failpoints::broken, time::unix_ms};
use ringmaster_shared::{api::versions::JournalStatus, key::Key};

pub use self::{
    authors::WAITING_BYTES_MAX,
    purge::Purges,
    reading::{Entries, Reader},
    state::Ring,
};
use self::{
    authors::Waiting,
    entry::{Entry, Version},
    position::Position,
    reading::Indexes,
    state::State,
    writer::Writer,
};

/// Inside the directory of the store.
pub(crate) const DIRECTORY: &str = "history";

#[derive(Debug, Clone, Default)]
pub struct JournalConfig {
    /// No prefix is a prefix of another.
    pub prefixes: Vec<String>,
    /// For each prefix.
    pub bytes_max: u64,
    pub max_age: Duration,
}

pub struct Journals {
    dir: PathBuf,
    config: JournalConfig,
    /// Held across writes, so neither the runtime nor a reader takes it.
    writer: Mutex<Writer>,
    // these three are never held across I/O
    state: Mutex<State>,
    purges: Mutex<Purges>,
    authors: Mutex<Waiting>,
    /// Held by a reader or a purge.
    indexes: Mutex<Indexes>,
    /// Held while the state file is written.
    saving: Mutex<()>,
}

/// The versions of one write, which wait for the sync of their batch.
pub struct Change {
    /// The index of its prefix.
    pub journal: usize,
    pub key: Key,
    pub versions: Vec<Version>,
}

pub(crate) fn is_own_file(name: &str) -> bool {
    let name = name.strip_suffix(".new").unwrap_or(name);
    [position::NAME, state::NAME, purge::NAME].contains(&name) || segment::is_name(name)
}

impl Journals {
    /// For a store whose log ends at `lsn`, and was last written at `written_ms`. It reads no segment.
    pub fn open(store_dir: &Path, config: JournalConfig, lsn: u64, written_ms: u64) -> Self {
        let dir = store_dir.join(DIRECTORY);
        if !config.prefixes.is_empty() {
            // a failure shows at the first append
            drop(fs::create_dir(&dir));
        }
        let is_continuous = position::continues_at(&dir, lsn) || broken("history-position");
        // a clock that is behind must not end a gap before the writes in it
        let now = unix_ms().max(written_ms);
        let state = State::load(&dir, &config.prefixes, is_continuous, now);
        let journals = Self {
            purges: Mutex::new(Purges::load(&dir)),
            authors: Mutex::new(Waiting::new(config.prefixes.len())),
            state: Mutex::new(state),
            writer: Mutex::default(),
            indexes: Mutex::default(),
            saving: Mutex::default(),
            dir,
            config,
        };
        if journals.is_on() {
            journals.writer.lock().position = Position::open(&journals.dir, lsn);
            journals.save();
        } else {
            position::forget(&journals.dir);
        }
        journals
    }

    pub fn is_on(&self) -> bool {
        !self.config.prefixes.is_empty()
    }

    /// Whether there is anything to [maintain](Self::maintain).
    pub fn has_files(&self) -> bool {
        self.is_on() || self.state.lock().has_segments()
    }

    /// The index of the covered prefix with which this key or prefix begins.
    #[inline]
    pub fn covering(&self, key: &str) -> Option<usize> {
        let mut prefixes = self.config.prefixes.iter();
        let covering = prefixes.position(|prefix| key.starts_with(prefix));
        covering.filter(|_| !ringmaster_shared::key::is_hidden(key))
    }

    /// Called before the log grows from the entry `before` to the entry `after`.
    pub fn expect(&self, before: u64, after: u64) {
        if self.is_on() {
            self.writer.lock().position.expect(before, after);
        }
    }

    /// Called when the changes are synced, and before they are acknowledged.
    pub fn append(&self, changes: Vec<Change>, has_space: bool) {
        if changes.is_empty() {
            return;
        }
        let mut frames = vec![Vec::new(); self.config.prefixes.len()];
        // before the purges, so that one that begins later finds these frames
        let mut writer = self.writer.lock();
        let purges = self.purges.lock();
        for mut change in changes {
            purges.apply(&change.key, &mut change.versions);
            let entry = Entry::Versions(change.versions);
            segment::push_frame(&mut frames[change.journal], &change.key, &entry);
        }
        drop(purges);
        let now = unix_ms();
        for (journal, frames) in frames.iter().enumerate().filter(|(_, f)| !f.is_empty()) {
            if !has_space
                || self
                    .write(&mut writer, journal, frames, now)
                    .failure
                    .is_some()
            {
                self.note_gap(&mut writer, journal, now);
            }
        }
        self.release_files(&mut writer);
    }

    /// Records arrive from another cluster, with earlier timestamps but without their history. Blocking.
    pub fn note_merge(&self) {
        let (mut writer, now) = (self.writer.lock(), unix_ms());
        for journal in 0..self.config.prefixes.len() {
            self.note_gap(&mut writer, journal, now);
        }
    }

    /// Records the members that acknowledge writes from now on.
    pub fn note_ring(&self, ring: Ring) {
        self.state.lock().note_ring(ring);
    }

    pub fn rings(&self) -> Vec<Ring> {
        self.state.lock().rings().to_vec()
    }

    pub(crate) fn stats(&self) -> Vec<JournalStatus> {
        self.state.lock().status(self.config.bytes_max)
    }

    /// To be called every second. Blocking.
    pub fn maintain(&self, has_space: bool) {
        if has_space {
            self.append_authors();
        }
        if let Some(mut indexes) = self.indexes.try_lock() {
            indexes.drop_if_idle();
        }
        self.save();
    }

    /// Deletes what is older than the age limit. `now` is a time that other clocks have confirmed. Blocking.
    pub fn remove_old(&self, now: u64) {
        let max_age = u64::try_from(self.config.max_age.as_millis()).unwrap_or(u64::MAX);
        let mut writer = self.writer.lock();
        self.state.lock().remove_old(max_age, now);
        self.release_files(&mut writer);
    }

    /// Writes the state file if it is out of date. The committer does not wait for that.
    fn save(&self) {
        let _saving = self.saving.lock();
        let Some((bytes, gaps)) = self.state.lock().unsaved().filter(|_| self.is_on()) else {
            return;
        };
        let temp = self.dir.join(format!("{}.new", state::NAME));
        let saved =
            fs::write(&temp, bytes).and_then(|()| fs::rename(temp, self.dir.join(state::NAME)));
        let mut writer = self.writer.lock();
        if self.state.lock().saved(saved.is_ok(), gaps) {
            writer.position.set_withdrawn(false);
        }
    }

    /// Syncs everything, so that the journals stay complete through a reboot. The log ends at `lsn`.
    pub fn close(&self, lsn: u64, has_space: bool) {
        if !self.is_on() {
            return;
        }
        self.maintain(has_space);
        let mut writer = self.writer.lock();
        let segments: Vec<_> = self.state.lock().segment_names().collect();
        let mut names = segments.into_iter().chain([state::NAME.to_owned()]);
        let synced = names.try_for_each(|name| fs::File::open(self.dir.join(name))?.sync_data());
        if synced.and_then(|()| sync_dir(&self.dir)).is_ok() {
            writer.position.close(lsn);
        }
    }
}
