//! The files of the table at a clean close, so that a copy of the store can be checked without opening it.
//!
//! ```text
//! inventory = postcard(Inventory) | crc u32
//! ```
//!
//! It follows the note in `last-entry`. Old data may have a later note before a stale inventory, so the checksum covers
//! both.

use std::{fs, io, path::Path};

use serde::{Deserialize, Serialize};

use crate::own_files::{Directory, Own};

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Inventory {
    /// Of all files except the large values.
    pub table_bytes: u64,
    /// The LSN and the length of each, sorted.
    large_values: Vec<(u64, u64)>,
}

impl Inventory {
    pub fn of(table: &Path) -> io::Result<Self> {
        let mut inventory = Self::default();
        let mut directories = vec![(Directory::Table, table.to_owned())];
        while let Some((directory, dir)) = directories.pop() {
            let has_values = dir.ends_with("bodies/records");
            for (path, own) in directory.entries(&dir)? {
                let lsn = || u64::from_str_radix(path.file_name()?.to_str()?, 16).ok();
                // sled may have deleted it just now
                let len = || fs::metadata(&path).map_or(0, |file| file.len());
                match own {
                    Some(Own::File(_)) if has_values => {
                        inventory.large_values.extend(lsn().map(|lsn| (lsn, len())));
                    }
                    Some(Own::File(_)) => inventory.table_bytes += len(),
                    // the inner table is the output of a compaction
                    Some(Own::Directory(Directory::Table) | Own::Disposable) | None => {}
                    Some(Own::Directory(inner)) => directories.push((inner, path)),
                }
            }
        }
        inventory.large_values.sort_unstable();
        Ok(inventory)
    }

    /// The number of large values that `found` lacks, or has with another length.
    pub fn values_missing_in(&self, found: &Self) -> usize {
        let is_missing = |value: &&(u64, u64)| found.large_values.binary_search(value).is_err();
        self.large_values.iter().filter(is_missing).count()
    }

    pub fn append_to(&self, note: &mut Vec<u8>) {
        let encoded = postcard::to_stdvec(self).unwrap_or_default();
        let crc = checksum(note, &encoded);
        note.extend(encoded.into_iter().chain(crc));
    }

    /// `None` unless `rest` was appended to this very note.
    pub fn after(note: &[u8], rest: &[u8]) -> Option<Self> {
        let (encoded, crc) = rest.split_last_chunk()?;
        (*crc == checksum(note, encoded)).then(|| postcard::from_bytes(encoded).ok())?
    }
}

fn checksum(note: &[u8], encoded: &[u8]) -> [u8; 4] {
    let mut crc = crc32fast::Hasher::new();
    // without the note's own CRC, with which every note would have the same checksum
    crc.update(&note[..note.len() - 4]);
    crc.update(encoded);
    crc.finalize().to_le_bytes()
}
