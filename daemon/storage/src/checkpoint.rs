//! The checkpoint file: the LSN up to which the table is durable.
//!
//! It is replaced atomically. A file that fails its checksum counts as damaged, not as missing.

use std::{fs, io, path::Path};

use ringd_base::durable;

use crate::commit_log::frame::u64_at;

pub(crate) const NAME: &str = "checkpoint";
const MAGIC: &[u8; 8] = b"RINGCKP\x01";
const LEN: usize = 8 + 8 + 4;

pub(super) enum CheckpointError {
    Io(io::Error),
    Damaged,
}

pub(super) fn path(dir: &Path) -> std::path::PathBuf {
    dir.join(NAME)
}

pub(super) fn write(dir: &Path, lsn: u64) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(LEN);
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&lsn.to_le_bytes());
    bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
    durable::replace(dir, NAME, &format!("{NAME}.new"), &bytes)
}

/// `None`: there was never a checkpoint.
pub(super) fn read(dir: &Path) -> Result<Option<u64>, CheckpointError> {
    let bytes = match fs::read(path(dir)) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(CheckpointError::Io(e)),
    };
    let field = |at: usize, n: usize| bytes.get(at..at + n).unwrap_or_default();
    let crc = crc32fast::hash(field(0, LEN - 4)).to_le_bytes();
    if bytes.len() != LEN || field(0, 8) != MAGIC || field(LEN - 4, 4) != crc {
        return Err(CheckpointError::Damaged);
    }
    u64_at(&bytes, 8).map(Some).ok_or(CheckpointError::Damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_one_written_is_read_and_damage_is_noticed() {
        let dir = tempfile::tempdir().expect("temp dir");
        assert!(matches!(read(dir.path()), Ok(None)));
        for lsn in [0, 7, u64::MAX] {
            write(dir.path(), lsn).expect("writes");
            assert!(matches!(read(dir.path()), Ok(Some(found)) if found == lsn));
        }
        let good = fs::read(path(dir.path())).expect("readable");
        for i in 0..good.len() {
            let mut bad = good.clone();
            bad[i] ^= 1;
            fs::write(path(dir.path()), &bad).expect("writes");
            assert!(
                matches!(read(dir.path()), Err(CheckpointError::Damaged)),
                "byte {i}"
            );
            fs::write(path(dir.path()), &good[..i]).expect("writes");
            assert!(
                matches!(read(dir.path()), Err(CheckpointError::Damaged)),
                "cut at {i}"
            );
        }
    }
}
