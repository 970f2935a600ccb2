//! Removes the values of some keys from all segments, and keeps their times and authors.
//!
//! The file `purges` remembers each purge. A value that is still current, or on a stale replica, would otherwise enter
//! a journal again when it is replaced.

use std::{fs, io, path::Path};

use ringd_base::{
    durable::{self, sync_dir},
    failpoints::broken,
    time::unix_ms,
};
use ringmaster_shared::{api::versions::Keys, clock::Hlc, key::Key};

use super::{
    Journals,
    entry::{Entry, Version},
    reading::Indexes,
    segment::{self, SegmentId},
};

pub const NAME: &str = "purges";
/// Each purge begins by replacing it, so one that a crash has left is not kept.
const TEMP: &str = "purges.new";
const REMEMBERED_MAX: usize = 1000;
/// Keys with timestamps in the future that one purge remembers singly.
const AHEAD_MAX: usize = 100;

/// Each with the timestamp up to which it applies; the latest first.
#[derive(Default)]
pub struct Purges(Vec<(Keys, Hlc)>);

impl Purges {
    /// If the file is lost, the other members have the purges.
    pub fn load(dir: &Path) -> Self {
        let bytes = fs::read(dir.join(NAME)).unwrap_or_default();
        Self(postcard::from_bytes(&bytes).unwrap_or_default())
    }

    /// The timestamp up to which the values of this key are purged.
    fn through(&self, key: &str) -> Option<Hlc> {
        let applying = self.0.iter().filter(|(keys, _)| keys.contains(key));
        applying.map(|(_, through)| *through).max()
    }

    pub fn apply(&self, key: &Key, versions: &mut [Version]) {
        if let Some(through) = self.through(key.as_str()) {
            remove_values(versions, through);
        }
    }

    /// Returns whether it is new, and recent enough to be remembered.
    fn add(&mut self, keys: &Keys, through: Hlc) -> bool {
        if self
            .0
            .iter()
            .any(|known| known.0 == *keys && known.1 >= through)
            || broken("history-purge")
        {
            return false;
        }
        self.0.retain(|earlier| earlier.0 != *keys);
        self.0.insert(
            self.0.partition_point(|known| known.1 > through),
            (keys.clone(), through),
        );
        self.0.truncate(REMEMBERED_MAX);
        self.0.last().is_some_and(|oldest| oldest.1 <= through)
    }
}

/// Returns whether there was one.
fn remove_values(versions: &mut [Version], through: Hlc) -> bool {
    let mut has_removed = false;
    for version in versions.iter_mut().filter(|v| v.sibling.hlc <= through) {
        if version.sibling.value.take().is_some() {
            (version.is_purged, has_removed) = (true, true);
        }
    }
    has_removed
}

impl Journals {
    pub fn hide_purged(&self, key: &Key, versions: &mut [Version]) {
        self.purges.lock().apply(key, versions);
    }

    pub fn purges(&self) -> Vec<(Keys, Hlc)> {
        self.purges.lock().0.clone()
    }

    /// Removes the values of these keys, durably, and refuses those up to `through` from now on. Returns the number of
    /// entries that had one. Blocking.
    pub fn purge(&self, keys: &Keys, through: Hlc) -> io::Result<u64> {
        // a clock that was ahead has given these keys later timestamps, which their current values may still have
        let reader = self.reader(keys.prefix());
        let ahead = reader
            .keys(None)
            .flatten()
            .filter(|(key, hlc)| *hlc > through && keys.contains(key));
        let mut all: Vec<_> = ahead
            .take(AHEAD_MAX)
            .map(|(key, hlc)| (Keys::Key(key.to_owned()), hlc))
            .collect();
        drop(reader);
        all.push((keys.clone(), through));
        for (keys, through) in all {
            self.purges.lock().add(&keys, through);
        }
        self.remove(keys.prefix(), &Purges(vec![(keys.clone(), Hlc(u64::MAX))]))
    }

    /// Repeats those purges of other members that this node has missed. Blocking.
    pub fn learn_purges(&self, mut theirs: Vec<(Keys, Hlc)>) -> io::Result<u64> {
        theirs.retain(|(keys, through)| self.purges.lock().add(keys, *through));
        if theirs.is_empty() {
            return Ok(0);
        }
        self.remove("", &Purges(theirs))
    }

    fn remove(&self, prefix: &str, purges: &Purges) -> io::Result<u64> {
        let mut indexes = self.indexes.lock();
        *indexes = Indexes::default();
        let remembered = postcard::to_allocvec(&self.purges()).map_err(io::Error::other)?;
        drop(fs::create_dir(&self.dir));
        durable::replace_secret(&self.dir, NAME, TEMP, &remembered)?;
        let mut writer = self.writer.lock();
        let mut state = self.state.lock();
        let segments = state.segments_for(prefix);
        for (id, _) in &segments {
            state.close(*id);
        }
        drop(state);
        self.release_files(&mut writer);
        drop(writer);
        let each = segments
            .into_iter()
            .map(|(id, len)| self.rewrite(id, len, purges));
        let removed = each.sum::<io::Result<u64>>();
        self.save();
        sync_dir(&self.dir).and(removed)
    }

    /// Damaged parts are dropped, because they may hold the value.
    fn rewrite(&self, id: SegmentId, len: u64, purges: &Purges) -> io::Result<u64> {
        let path = self.dir.join(id.name());
        let old = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            old => old?,
        };
        let (mut new, mut removed) = (Vec::with_capacity(old.len()), 0);
        let is_intact = segment::visit(&old, |_, frame| {
            let selected = purges
                .through(frame.key)
                .and_then(|through| Some((frame.entry()?, through)));
            if let (Some((Entry::Versions(mut versions), through)), Ok(key)) =
                (selected, Key::new(frame.key))
                && remove_values(&mut versions, through)
            {
                removed += 1;
                segment::push_frame(&mut new, &key, &Entry::Versions(versions));
            } else {
                new.extend_from_slice(frame.bytes);
            }
        });
        if !is_intact || (old.len() as u64) < len {
            self.state.lock().note_loss(id, unix_ms());
        }
        if new == old {
            return Ok(0);
        }
        durable::replace(&self.dir, &id.name(), TEMP, &new)?;
        let _writer = self.writer.lock();
        let mut state = self.state.lock();
        if state.contains(id) {
            state.set_len(id, Some(new.len() as u64));
        } else {
            drop(state);
            // the byte limit has removed it during the rewrite
            fs::remove_file(path)?;
        }
        Ok(removed)
    }
}
