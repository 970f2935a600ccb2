//! Makes sled read what is on the disk, and not what an earlier process left in the page cache.
//!
//! After a failed write-back, Linux keeps the pages and considers them clean. sled would build on them, a checkpoint
//! would remove the log, and the next reboot would lose both. Large bodies need none of this: the replay rewrites those
//! that no checkpoint has synced.

use std::{cmp::Reverse, fs::File, io, os::unix::fs::FileExt, path::Path, thread, time::Duration};

use ringd_base::durable::sync_dir;
use rustix::{
    fs::{Advice, fadvise},
    io::Errno,
};

use crate::own_files::{Directory, Own};

/// sled writes its file in segments of this size.
const SEGMENT_BYTES: u64 = 512 << 10;
const BLOCK_BYTES: usize = 4096;
/// sled stops writing at the first error, so only its newest segments can have failed.
const NEWEST_SEGMENTS: usize = 32;
/// A read error can also be transient, so a segment is read again after each of these pauses.
const PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(200)];
/// Exists from a read error until the table has been compared with the store summary.
pub(crate) const UNVERIFIED: &str = "unverified";

pub(crate) fn drop_cached_pages(dir: &Path) -> io::Result<()> {
    let blobs = Directory::Blobs.entries(&dir.join("blobs"))?;
    for (path, own) in Directory::Table.entries(dir)?.into_iter().chain(blobs) {
        if let Some(Own::File(_)) = own {
            let file = File::open(path)?;
            // the first call may report a failure from the time of the earlier process
            file.sync_all().or_else(|_| file.sync_all())?;
            advise(&file, Advice::DontNeed);
        }
    }
    match File::options().read(true).write(true).open(dir.join("db")) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        db => clear_failed_blocks(dir, &db?),
    }
}

/// A file system that refuses advice has no such cache.
fn advise(file: &File, advice: Advice) {
    let _ = fadvise(file, 0, None, advice);
}

/// Until the next mount, ext4 may fail each read of a block whose write-back has failed. sled would then discard the
/// whole segment, including what a checkpoint has synced. So such blocks get the zeros that a reboot would show.
/// A bad sector fails in the same way, and may hold checkpointed data; see [`UNVERIFIED`].
fn clear_failed_blocks(dir: &Path, db: &File) -> io::Result<()> {
    // with readahead, a failed block would also fail the reads of its neighbours
    advise(db, Advice::Random);
    let len = db.metadata()?.len();
    let starts = (0..len.div_ceil(SEGMENT_BYTES)).map(|n| n * SEGMENT_BYTES);
    let mut segments = Vec::new();
    for at in starts {
        match segment_lsn(db, at) {
            Err(error) if is_io_error(&error) => doubt(dir, at)?,
            lsn => segments.extend(lsn.ok().flatten().map(|lsn| (lsn, at))),
        }
    }
    segments.sort_unstable_by_key(|segment| Reverse(*segment));
    let mut buffer = vec![0; SEGMENT_BYTES as usize];
    let mut is_unreadable = |at: u64, bytes: usize| {
        let read = db.read_exact_at(&mut buffer[..bytes], at);
        read.is_err_and(|error| is_io_error(&error))
    };
    for (_, start) in segments.into_iter().take(NEWEST_SEGMENTS) {
        let end = len.min(start + SEGMENT_BYTES);
        let mut still_fails = |pause| {
            thread::sleep(pause);
            is_unreadable(start, (end - start) as usize)
        };
        if !(still_fails(Duration::ZERO) && PAUSES.into_iter().all(still_fails)) {
            continue;
        }
        doubt(dir, start)?;
        advise(db, Advice::DontNeed);
        for at in (start..end).step_by(BLOCK_BYTES) {
            let bytes = BLOCK_BYTES.min((end - at) as usize);
            if is_unreadable(at, bytes) {
                db.write_all_at(&[0; BLOCK_BYTES][..bytes], at)?;
            }
        }
        db.sync_all()?;
    }
    Ok(())
}

fn is_io_error(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::IO.raw_os_error())
}

/// sled skips what it cannot read, or what is zeroed, without an error.
fn doubt(dir: &Path, segment: u64) -> io::Result<()> {
    let db = dir.join("db");
    tracing::warn!(
        "cannot read all of the segment at byte {segment} of {}; checking the table",
        db.display()
    );
    File::create(dir.join(UNVERIFIED))?;
    sync_dir(dir)
}

/// The position of a segment in sled's log. Its header has a checksum, and then that position with 63 bits inverted.
fn segment_lsn(db: &File, at: u64) -> io::Result<Option<u64>> {
    let mut inverted = [0; 8];
    db.read_exact_at(&mut inverted, at + 4)?;
    let lsn = u64::from_le_bytes(inverted) ^ (u64::MAX >> 1);
    Ok(lsn.is_multiple_of(SEGMENT_BYTES).then_some(lsn))
}
