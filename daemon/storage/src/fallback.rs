//! A store that was set aside only because it lacks its latest writes. Its records are used if no replica can supply
//! better ones.
//!
//! Its mark is a file with the timestamp of its last write; in old data, the file is empty. All functions here block.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use ringd_base::durable::sync_dir;
use ringmaster_shared::{clock::Hlc, key::Key, version::Record};

use crate::{
    StorageError,
    commit_log::{LogOp, survey::Survey},
    recovery::{log_dir, set_aside},
    salvage::Salvage,
};

const MARK: &str = "fallback";
/// The mark of a store that is whole, but older. Merging all its records would restore deleted keys.
const MARK_OF_OUTDATED: &str = "outdated";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fallback {
    pub path: PathBuf,
    /// The latest timestamp in its log, if that has records.
    pub last_write: Option<Hlc>,
}

impl Fallback {
    /// `store` has just been set aside. `is_outdated`: it is whole, but older.
    pub fn mark(store: &Path, is_outdated: bool) -> io::Result<()> {
        let mark = if is_outdated { MARK_OF_OUTDATED } else { MARK };
        let last_write = last_write_in_log(store).map(|hlc| hlc.0.to_string());
        fs::write(store.join(mark), last_write.unwrap_or_default())?;
        sync_dir(store)
    }

    /// The latest one that the store in `dir` has set aside.
    pub fn of(dir: &Path) -> Option<Self> {
        set_aside::stores(dir).find_map(|path| {
            let mark = marks(&path)
                .into_iter()
                .find_map(|mark| fs::read_to_string(mark).ok())?;
            let last_write = mark.parse().ok().map(Hlc);
            Some(Self { path, last_write })
        })
    }

    /// The node has recovered, so the fallbacks of the store in `dir` are outdated.
    pub(crate) fn unmark_all(dir: &Path) -> io::Result<()> {
        set_aside::stores(dir)
            .flat_map(|store| marks(&store))
            .filter(|mark| mark.exists())
            .try_for_each(fs::remove_file)
    }

    /// Passes its records to `each`, until that returns `false`. The scratch files are inside the store.
    pub fn read(
        &self,
        partition_count: u16,
        mut each: impl FnMut(Key, Record) -> bool,
    ) -> Result<(), StorageError> {
        let scratch = self.path.join("scratch");
        drop(fs::remove_dir_all(&scratch));
        let read = Salvage::new(&scratch).and_then(|salvage| {
            let mut salvage = salvage.without_dropped(partition_count);
            salvage.add(&self.path)?;
            for found in salvage.records() {
                let (key, record) = found?;
                if !each(key, record) {
                    break;
                }
            }
            Ok(())
        });
        drop(fs::remove_dir_all(&scratch));
        read
    }
}

fn marks(store: &Path) -> [PathBuf; 2] {
    [MARK, MARK_OF_OUTDATED].map(|name| store.join(name))
}

/// The table would take too long to read.
fn last_write_in_log(store: &Path) -> Option<Hlc> {
    let mut latest = None;
    let survey = Survey::of(&log_dir(store), 0).ok()?;
    let read: io::Result<()> = survey.each_entry(|_, op| {
        if let Some(LogOp::Put { record, .. } | LogOp::Replace { record, .. }) = op {
            latest = latest.max(Some(record.max_hlc()));
        }
        Ok(())
    });
    read.ok().and(latest)
}
