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

/// Each with the timestamp up to which it applies; the oldest first.
#[derive(Default)]
pub struct Purges(Vec<(Keys, Hlc)>);

impl Purges {
    pub fn load(dir: &Path) -> Self {
        let bytes = fs::read(dir.join(NAME)).unwrap_or_default();
        Self(postcard::from_bytes(&bytes).unwrap_or_default())
    }

    pub fn apply(&self, key: &Key, versions: &mut [Version]) {
        let applying = self
            .0
            .iter()
            .filter(|(keys, _)| keys.contains(key.as_str()));
        if let Some(through) = applying.map(|(_, through)| *through).max() {
            remove_values(versions, through);
        }
    }

    /// Returns the content of the file.
    fn add(&mut self, keys: &Keys, through: Hlc) -> io::Result<Vec<u8>> {
        self.0
            .retain(|earlier| earlier.0 != *keys || earlier.1 > through);
        self.0
            .drain(..self.0.len().saturating_sub(REMEMBERED_MAX - 1));
        if !broken("history-purge") {
            self.0.push((keys.clone(), through));
        }
        postcard::to_allocvec(&self.0).map_err(io::Error::other)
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

    /// Removes the values of these keys, durably, and refuses those up to `through` from now on. Returns the number of
    /// entries that had one. Blocking.
    pub fn purge(&self, keys: &Keys, through: Hlc) -> io::Result<u64> {
        if !self.has_files() {
            return Ok(0);
        }
        let mut indexes = self.indexes.lock();
        *indexes = Indexes::default();
        let remembered = self.purges.lock().add(keys, through)?;
        drop(fs::create_dir(&self.dir));
        durable::replace(&self.dir, NAME, TEMP, &remembered)?;
        let mut state = self.state.lock();
        let segments = state.segments_for(keys.prefix());
        for (id, _) in &segments {
            state.seal(*id);
        }
        drop(state);
        let each = segments
            .into_iter()
            .map(|(id, len)| self.rewrite(id, len, keys));
        let removed = each.sum::<io::Result<u64>>();
        self.save();
        sync_dir(&self.dir).and(removed)
    }

    /// Damaged parts are dropped, because they may hold the value.
    fn rewrite(&self, id: SegmentId, len: u64, keys: &Keys) -> io::Result<u64> {
        let path = self.dir.join(id.name());
        let old = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            old => old?,
        };
        let (mut new, mut removed) = (Vec::with_capacity(old.len()), 0);
        let is_intact = segment::visit(&old, |_, frame| {
            let selected = keys.contains(frame.key).then(|| frame.entry()).flatten();
            if let (Some(Entry::Versions(mut versions)), Ok(key)) = (selected, Key::new(frame.key))
                && remove_values(&mut versions, Hlc(u64::MAX))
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
        let mut state = self.state.lock();
        if state.contains(id) {
            state.set_len(id, Some(new.len() as u64));
        } else {
            // the byte limit has removed it meanwhile
            fs::remove_file(path)?;
        }
        Ok(removed)
    }
}
