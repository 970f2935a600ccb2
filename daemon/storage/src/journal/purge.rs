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
use serde::{Deserialize, Serialize};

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

/// The order of the fields is the format. Old files have only the first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purges {
    /// They remove the values that were written up to their timestamp.
    of_all: Remembered,
    /// They remove the values of the entries up to their timestamp. A value that was current then appears again in the
    /// entry of the write that replaces it.
    of_replaced: Remembered,
}

/// Each with the timestamp up to which it applies; the latest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Remembered(Vec<(Keys, Hlc)>);

impl Purges {
    /// If the file is lost, the other members have the purges.
    pub(super) fn load(dir: &Path) -> Self {
        let mut bytes = fs::read(dir.join(NAME)).unwrap_or_default();
        // an empty list, in case the second is missing
        bytes.push(0);
        postcard::from_bytes(&bytes).unwrap_or_default()
    }

    fn list(&mut self, keeps_current: bool) -> &mut Remembered {
        if keeps_current {
            &mut self.of_replaced
        } else {
            &mut self.of_all
        }
    }

    fn applies_to(&self, key: &str) -> bool {
        self.of_all
            .through(key)
            .or(self.of_replaced.through(key))
            .is_some()
    }

    /// Removes the purged values from the versions of one entry. Returns whether there was one.
    pub(super) fn apply(&self, key: &Key, versions: &mut [Version]) -> bool {
        let is_earlier = |through: &Hlc| versions.iter().all(|v| v.sibling.hlc <= *through);
        let of_replaced = self.of_replaced.through(key.as_str()).filter(is_earlier);
        let through = self.of_all.through(key.as_str()).max(of_replaced);
        through.is_some_and(|through| remove_values(versions, through))
    }
}

impl Remembered {
    /// The timestamp up to which the values of this key are purged.
    fn through(&self, key: &str) -> Option<Hlc> {
        let applying = self.0.iter().filter(|(keys, _)| keys.contains(key));
        applying.map(|(_, through)| *through).max()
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

    pub fn purges(&self) -> Purges {
        self.purges.lock().clone()
    }

    /// Removes the values of these keys, durably, and refuses those up to `through` from now on. With `keeps_current`,
    /// it accepts a value that is replaced later. Returns the number of entries that had a value. Blocking.
    pub fn purge(&self, keys: &Keys, through: Hlc, keeps_current: bool) -> io::Result<u64> {
        // a clock that was ahead has given these keys later timestamps, which their current values may still have
        let reader = self.reader(keys.prefix());
        let parts = reader
            .keys(None)
            .take_while(|(latest, _)| *latest > through);
        let ahead = parts
            .flat_map(|(_, keys)| keys)
            .filter(|(key, hlc)| *hlc > through && keys.contains(key));
        let mut all: Vec<_> = ahead
            .take(AHEAD_MAX)
            .map(|(key, hlc)| (Keys::Key(key.to_owned()), hlc))
            .collect();
        drop(reader);
        all.push((keys.clone(), through));
        for (keys, through) in all {
            self.purges.lock().list(keeps_current).add(&keys, through);
        }
        let purges = Purges {
            of_all: Remembered(vec![(keys.clone(), Hlc(u64::MAX))]),
            ..Purges::default()
        };
        self.remove(keys.prefix(), &purges)
    }

    /// Repeats those purges of other members that this node has missed. Blocking.
    pub fn learn_purges(&self, theirs: Vec<Purges>) -> io::Result<u64> {
        let mut missed = Purges::default();
        for mut purges in theirs {
            for keeps_current in [false, true] {
                let list = &mut purges.list(keeps_current).0;
                list.retain(|(keys, through)| {
                    self.purges.lock().list(keeps_current).add(keys, *through)
                });
                missed.list(keeps_current).0.append(list);
            }
        }
        if missed == Purges::default() {
            return Ok(0);
        }
        self.remove("", &missed)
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
        let (_, is_intact) = segment::visit(&old, |_, frame| {
            if purges.applies_to(frame.key)
                && let (Some(Entry::Versions(mut versions)), Ok(key)) =
                    (frame.entry(), Key::new(frame.key))
                && purges.apply(&key, &mut versions)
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
