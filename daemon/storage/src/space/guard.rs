//! Monitors free disk space, manages the ballast, and decides whether the store accepts writes.
//!
//! Free space is checked by a thread of its own several times a second, because other programs use the
//! disk too, and by the committer, because its own writes count at once: before each batch, or seldom
//! while there is plenty of space. The ballast is not synced: a crash may shorten it, so each start
//! measures it.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::{Condvar, Mutex};
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::{
    Ballast, Disk, Mode, SpaceLimits,
    temporary::{self, Temporary},
};
#[cfg(test)]
use crate::StorageError;

const NAME: &str = "ballast";
/// Interval between checks of the guard's thread.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The interval while there is plenty of space.
const CHECK_INTERVAL_ROOMY: Duration = Duration::from_secs(1);
const MIB: u64 = 1024 * 1024;

/// Free space for this process on the file system of `dir`, bytes.
pub fn free_bytes(dir: &Path) -> io::Result<u64> {
    let stat = statvfs(dir)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// The same for a store, whose log and table may be on disks of their own: the least of all.
fn free_bytes_of_store(dir: &Path) -> io::Result<u64> {
    let parts = ["log", "table"].map(|part| free_bytes(&dir.join(part)));
    let least = parts.into_iter().flatten().min();
    Ok(free_bytes(dir)?.min(least.unwrap_or(u64::MAX)))
}

/// Whether the disk, or this user's quota, is full.
pub fn is_full(e: &io::Error) -> bool {
    matches!(
        e.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

pub(crate) struct Guard {
    dir: PathBuf,
    limits: SpaceLimits,
    /// Held while the ballast is written.
    state: Mutex<SpaceState>,
    /// Copies of the state, for reads without a lock.
    read_only: AtomicBool,
    takes_deletes: AtomicBool,
    /// How often it became read-only, including starts on a full disk.
    times_read_only: AtomicU64,
    free: AtomicU64,
    spare: AtomicU64,
    ballast: AtomicU64,
    /// Whether the last check found plenty of space.
    roomy: AtomicBool,
    /// Bytes that the committer has written since then.
    written: AtomicU64,
    /// LSNs of the last entry that may be in the table, and of the last one that is durable there.
    taken: AtomicU64,
    durable: AtomicU64,
    /// Number of running writes that must not fail.
    busy: AtomicU64,
    stopped: Mutex<bool>,
    wake: Condvar,
}

struct SpaceState {
    mode: Mode,
    ballast: u64,
    /// Bytes of the ballast that this process wrote as data. ZFS counts them as allocated only seconds later.
    noise: u64,
    /// It became read-only since the last check, and this has not been reported.
    unreported: bool,
    /// See [`Temporary`].
    temporary: Option<File>,
}

/// A change of mode, reported by a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    BecameReadOnly,
    BecameWritable,
}

/// While this exists, the ballast does not take space.
pub(crate) struct Room<'a>(&'a Guard);

impl Drop for Room<'_> {
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Guard {
    /// Measures the disk before anything is written, and releases the ballast if the start may need its
    /// space. [`Self::look`] creates it later.
    pub fn new(dir: &Path, limits: SpaceLimits) -> Self {
        let guard = Self {
            dir: dir.to_owned(),
            limits,
            state: Mutex::new(SpaceState {
                mode: Mode::Writable,
                ballast: allocated(&dir.join(NAME)),
                noise: 0,
                unreported: false,
                temporary: None,
            }),
            read_only: AtomicBool::new(false),
            takes_deletes: AtomicBool::new(true),
            times_read_only: AtomicU64::new(0),
            free: AtomicU64::new(u64::MAX),
            spare: AtomicU64::new(0),
            ballast: AtomicU64::new(0),
            roomy: AtomicBool::new(false),
            written: AtomicU64::new(0),
            taken: AtomicU64::new(0),
            durable: AtomicU64::new(0),
            busy: AtomicU64::new(0),
            stopped: Mutex::new(false),
            wake: Condvar::new(),
        };
        let room = guard.room();
        guard.look();
        drop(room);
        guard
    }

    /// [`Self::room`] that first releases the ballast if free space is less than its full size.
    pub fn make_room(&self) -> Room<'_> {
        let room = self.room();
        let mut state = self.state.lock();
        let little = free_bytes_of_store(&self.dir).is_ok_and(|free| free < self.limits.reserve);
        if little && state.ballast > 0 {
            self.release(&mut state);
        }
        drop(state);
        room
    }

    /// Checks free space, updates mode and ballast, and returns what changed since the last check.
    /// Changes nothing if the file system cannot be queried.
    pub fn look(&self) -> Option<Change> {
        let mut state = self.state.lock();
        let free = free_bytes_of_store(&self.dir).ok()?;
        let usable = match &state.temporary {
            Some(file) => temporary::free_bytes_without(file, &self.dir).ok()?,
            None => free,
        };
        self.free.store(free, Ordering::Relaxed);
        self.measure(&mut state);
        let disk = Disk {
            free,
            ballast: state.ballast,
            busy: self.busy.load(Ordering::Acquire) > 0,
            dirty: self.is_dirty(),
        };
        self.written.store(0, Ordering::Relaxed);
        self.roomy
            .store(self.limits.is_roomy(disk), Ordering::Relaxed);
        let usable = Disk {
            free: usable,
            ..disk
        };
        self.takes_deletes
            .store(self.limits.takes_deletes(usable), Ordering::Release);
        self.spare
            .store(self.limits.spare(usable), Ordering::Relaxed);
        let before = state.mode;
        self.set_mode(&mut state, self.limits.mode(before, usable));
        match self.limits.ballast(disk) {
            Ballast::Keep => {}
            Ballast::Release => self.release(&mut state),
            Ballast::Make(bytes) => self.make(&mut state, bytes),
        }
        let unreported = std::mem::take(&mut state.unreported);
        match (before, state.mode) {
            (Mode::Writable, Mode::ReadOnly) => Some(Change::BecameReadOnly),
            (Mode::ReadOnly, Mode::Writable) => Some(Change::BecameWritable),
            (Mode::ReadOnly, Mode::ReadOnly) if unreported => Some(Change::BecameReadOnly),
            _ => None,
        }
    }

    /// [`Self::look`] before a write, if the last check may no longer be true. Asking the file systems
    /// takes a tenth of the time of a small write.
    pub fn look_if_needed(&self) -> Option<Change> {
        let written = self.written.load(Ordering::Relaxed);
        if self.roomy.load(Ordering::Relaxed) && self.limits.stays_roomy(written) {
            return None;
        }
        self.look()
    }

    /// Counts a write of the committer.
    pub fn wrote(&self, bytes: u64) {
        self.written.fetch_add(bytes, Ordering::Relaxed);
    }

    fn set_mode(&self, state: &mut SpaceState, mode: Mode) {
        if (state.mode, mode) == (Mode::Writable, Mode::ReadOnly) {
            self.times_read_only.fetch_add(1, Ordering::AcqRel);
        }
        state.mode = mode;
        self.read_only
            .store(mode == Mode::ReadOnly, Ordering::Release);
    }

    fn release(&self, state: &mut SpaceState) {
        match fs::remove_file(self.dir.join(NAME)) {
            Ok(()) => tracing::warn!(
                "the disk of {} is almost full; released the reserve of {} MiB",
                self.dir.display(),
                state.ballast / MIB
            ),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => tracing::warn!("cannot release the reserve: {e}"),
        }
        self.measure(state);
    }

    fn measure(&self, state: &mut SpaceState) {
        let path = self.dir.join(NAME);
        if !path.exists() {
            state.noise = 0;
        }
        state.ballast = allocated(&path).max(state.noise);
        self.ballast.store(state.ballast, Ordering::Relaxed);
    }

    fn make(&self, state: &mut SpaceState, bytes: u64) {
        let path = self.dir.join(NAME);
        match fill(&path, state.ballast, bytes, allocate) {
            Ok(Filled::Allocated) => {}
            Ok(Filled::Written) => state.noise = bytes,
            Err(e) => tracing::debug!("cannot allocate the whole reserve: {e}"),
        }
        self.measure(state);
    }

    /// A write found the disk full: makes the store read-only, and releases the ballast for writes that
    /// must not fail.
    pub fn out_of_space(&self) {
        let mut state = self.state.lock();
        self.roomy.store(false, Ordering::Relaxed);
        self.takes_deletes.store(false, Ordering::Release);
        state.unreported |= state.mode == Mode::Writable;
        self.set_mode(&mut state, Mode::ReadOnly);
        self.release(&mut state);
    }

    /// The bytes by which the copy of a compaction may still grow.
    pub fn room_for_copy(&self) -> io::Result<u64> {
        let left = self.limits.left_by_compaction(self.state.lock().mode);
        Ok(free_bytes(&self.dir.join("table"))?.saturating_sub(left))
    }

    pub fn temporary(&self) -> Temporary<'_> {
        Temporary(self)
    }

    pub(super) fn set_temporary(&self, file: Option<File>) {
        // closed outside the lock
        let _old = std::mem::replace(&mut self.state.lock().temporary, file);
    }

    /// Announces a write that must not fail.
    pub fn room(&self) -> Room<'_> {
        self.busy.fetch_add(1, Ordering::AcqRel);
        Room(self)
    }

    /// The entries up to this LSN are applied to the table from now on, but perhaps not durable.
    pub fn mark_applied(&self, lsn: u64) {
        self.taken.fetch_max(lsn, Ordering::AcqRel);
    }

    /// The entries up to this LSN are durable in the table.
    pub fn mark_durable(&self, lsn: u64) {
        self.durable.fetch_max(lsn, Ordering::AcqRel);
    }

    /// The table may hold changes that no checkpoint has made durable.
    pub fn is_dirty(&self) -> bool {
        self.taken.load(Ordering::Acquire) > self.durable.load(Ordering::Acquire)
    }

    /// Whether the last check found plenty of space.
    pub fn is_roomy(&self) -> bool {
        self.roomy.load(Ordering::Relaxed)
    }

    pub fn is_read_only(&self) -> bool {
        self.read_only.load(Ordering::Acquire)
    }

    /// Whether there is space for deletes while the store is read-only.
    pub fn takes_deletes(&self) -> bool {
        self.takes_deletes.load(Ordering::Acquire)
    }

    /// How often it became read-only since it was opened. Occasional checks of [`Self::is_read_only`]
    /// would miss short periods.
    pub fn times_read_only(&self) -> u64 {
        self.times_read_only.load(Ordering::Acquire)
    }

    /// Free bytes at the last check.
    pub fn free(&self) -> Option<u64> {
        let free = self.free.load(Ordering::Relaxed);
        (free != u64::MAX).then_some(free)
    }

    /// [`SpaceLimits::transfer_room`] at the last check.
    pub fn transfer_room(&self, data_bytes: u64) -> Option<u64> {
        self.free()?;
        let spare = self.spare.load(Ordering::Relaxed);
        let room = self.limits.transfer_room(spare, data_bytes);
        Some(if self.is_read_only() { 0 } else { room })
    }

    /// Why the store is read-only, if it is. Lock-free.
    pub fn reason(&self) -> Option<String> {
        if !self.is_read_only() {
            return None;
        }
        let ballast = self.ballast.load(Ordering::Relaxed);
        let free = self.free.load(Ordering::Relaxed);
        let needed = self.limits.resume_at() + self.limits.reserve.saturating_sub(ballast);
        let remedy = if self.takes_deletes() {
            "free some space, or delete keys"
        } else {
            "deletes are refused too, so free some space"
        };
        Some(format!(
            "the disk of {} is nearly full: {} MiB free, writes resume at {} MiB (storage.min_free_bytes); {remedy}",
            self.dir.display(),
            free / MIB,
            needed.div_ceil(MIB)
        ))
    }

    /// [`Self::reason`] as the error of a refused write.
    #[cfg(test)]
    pub fn writable(&self) -> Result<(), StorageError> {
        self.reason()
            .map_or(Ok(()), |why| Err(StorageError::ReadOnly(why)))
    }

    /// Checks repeatedly until [`Self::stop`], several times a second unless there is plenty of space,
    /// and passes the result of each check to `each`.
    pub fn watch(&self, each: impl Fn(Option<Change>)) {
        loop {
            each(self.look());
            let pause = if self.is_roomy() {
                CHECK_INTERVAL_ROOMY
            } else {
                CHECK_INTERVAL
            };
            let mut stopped = self.stopped.lock();
            self.wake.wait_while_for(&mut stopped, |stop| !*stop, pause);
            if *stopped {
                return;
            }
        }
    }

    pub fn stop(&self) {
        *self.stopped.lock() = true;
        self.wake.notify_all();
    }
}

/// Releases the ballast for a start on a full disk, before the store is opened.
pub(crate) fn make_room(dir: &Path, reserve: u64) {
    let limits = SpaceLimits {
        reserve,
        min_free: 0,
    };
    if allocated(&dir.join(NAME)) > 0 {
        drop(Guard::new(dir, limits).make_room());
    }
}

/// Allocated bytes of a file; 0 if there is none.
fn allocated(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |m| m.blocks() * 512)
}

#[derive(Debug, PartialEq, Eq)]
enum Filled {
    Allocated,
    Written,
}

fn allocate(file: &File, to: u64) -> rustix::io::Result<()> {
    fallocate(file, FallocateFlags::empty(), 0, to)
}

/// Allocates `to` bytes for the file. If the file system cannot allocate, or only pretends to, as ZFS does, writes
/// incompressible data.
fn fill(
    path: &Path,
    from: u64,
    to: u64,
    allocate: impl FnOnce(&File, u64) -> rustix::io::Result<()>,
) -> io::Result<Filled> {
    let mut options = OpenOptions::new();
    let mut file = options
        .create(true)
        .truncate(false)
        .write(true)
        .open(path)?;
    match allocate(&file, to) {
        Ok(()) if allocated(path) >= to => return Ok(Filled::Allocated),
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {}
        Err(error) => return Err(error.into()),
    }
    write_noise(&mut file, from, to)?;
    Ok(Filled::Written)
}

fn write_noise(file: &mut File, from: u64, to: u64) -> io::Result<()> {
    use std::io::{Seek, SeekFrom};
    file.seek(SeekFrom::Start(from))?;
    let mut state = 0x9e37_79b9_7f4a_7c15_u64 ^ from;
    let mut at = from;
    while at < to {
        let mut block = [0; 8192];
        for word in block.chunks_exact_mut(8) {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            word.copy_from_slice(&state.to_le_bytes());
        }
        let len = (to - at).min(block.len() as u64);
        file.write_all(&block[..len as usize])?;
        at += len;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ballast_is_allocated_and_released() {
        let dir = tempfile::tempdir().expect("temp dir");
        let limits = SpaceLimits {
            reserve: 3 * MIB,
            min_free: MIB,
        };
        let guard = Guard::new(dir.path(), limits);
        assert_eq!(allocated(&dir.path().join(NAME)), 0, "not during the start");
        assert_eq!(guard.look(), None);
        assert_eq!(allocated(&dir.path().join(NAME)), 3 * MIB);
        assert!(guard.free().is_some() && guard.writable().is_ok());

        let room = guard.room();
        guard.out_of_space();
        assert!(!dir.path().join(NAME).exists());
        let Err(StorageError::ReadOnly(why)) = guard.writable() else {
            panic!("it accepts writes");
        };
        assert!(
            why.contains("nearly full") && why.contains("5 MiB"),
            "{why}"
        );
        // the disk has space in fact
        assert_eq!(guard.look(), Some(Change::BecameWritable));
        assert!(!dir.path().join(NAME).exists(), "a write needs the space");
        drop(room);
        assert_eq!(guard.look(), None);
        assert_eq!(allocated(&dir.path().join(NAME)), 3 * MIB);
        // a restart finds it
        assert_eq!(Guard::new(dir.path(), limits).state.lock().ballast, 3 * MIB);
    }

    #[test]
    fn noise_fills_where_allocating_is_not_possible() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join(NAME);
        let mut file = File::create(&path).expect("created");
        write_noise(&mut file, 0, 20_000).expect("written");
        write_noise(&mut file, 20_000, 50_000).expect("written");
        assert_eq!(fs::metadata(&path).expect("there").len(), 50_000);
        assert!(allocated(&path) >= 50_000);
    }

    #[test]
    fn noise_is_written_only_where_allocating_takes_no_space() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join(NAME);
        assert_eq!(fill(&path, 0, MIB, allocate).ok(), Some(Filled::Allocated));
        assert!(
            fs::read(&path)
                .expect("there")
                .iter()
                .all(|byte| *byte == 0)
        );

        fs::remove_file(&path).expect("removed");
        let pretend = |file: &File, to| {
            file.set_len(to).expect("extended");
            Ok(())
        };
        assert_eq!(fill(&path, 0, MIB, pretend).ok(), Some(Filled::Written));
        assert!(allocated(&path) >= MIB);
    }

    #[test]
    fn noise_counts_before_the_file_system_reports_it() {
        let dir = tempfile::tempdir().expect("temp dir");
        let limits = SpaceLimits {
            reserve: MIB,
            min_free: 0,
        };
        let guard = Guard::new(dir.path(), limits);
        let path = dir.path().join(NAME);
        let late = File::create(&path).expect("created");
        late.set_len(MIB).expect("extended");
        guard.state.lock().noise = MIB;
        guard.look();
        assert_eq!(allocated(&path), 0, "it is not written again");
        fs::remove_file(&path).expect("removed");
        guard.look();
        assert_eq!(allocated(&path), MIB);
    }

    #[test]
    fn plenty_of_space_is_trusted_until_much_is_written_or_a_write_fails() {
        let dir = tempfile::tempdir().expect("temp dir");
        let limits = SpaceLimits {
            reserve: MIB,
            min_free: 0,
        };
        let guard = Guard::new(dir.path(), limits);
        let looks = || {
            guard.free.store(0, Ordering::Relaxed);
            assert_eq!(guard.look_if_needed(), None);
            guard.free() != Some(0)
        };
        assert!(looks(), "the ballast was missing");
        assert!(looks(), "and was made by the last check");
        assert!(!looks());
        guard.wrote(MIB / 16);
        assert!(!looks());
        guard.wrote(MIB);
        assert!(looks());
        assert!(!looks());
        guard.out_of_space();
        assert_eq!(guard.look_if_needed(), Some(Change::BecameWritable));
    }

    /// The next check must report it, because that triggers a checkpoint, which frees log space.
    #[test]
    fn a_change_to_read_only_between_checks_is_reported_once() {
        let dir = tempfile::tempdir().expect("temp dir");
        let limits = |min_free| SpaceLimits {
            reserve: 0,
            min_free,
        };
        let mut guard = Guard::new(dir.path(), limits(0));
        guard.out_of_space();
        guard.limits = limits(u64::MAX / 4);
        assert_eq!(guard.look(), Some(Change::BecameReadOnly));
        assert_eq!(guard.look(), None);
        guard.out_of_space();
        assert_eq!(guard.look(), None, "it was read-only already");
    }

    #[test]
    fn times_read_only_are_counted_including_the_start() {
        let dir = tempfile::tempdir().expect("temp dir");
        let limits = |min_free| SpaceLimits {
            reserve: 0,
            min_free,
        };
        let full = Guard::new(dir.path(), limits(u64::MAX / 4));
        assert_eq!((full.is_read_only(), full.times_read_only()), (true, 1));
        assert_eq!(full.look(), None);
        full.out_of_space();
        assert_eq!(full.times_read_only(), 1, "it was read-only already");

        let roomy = Guard::new(dir.path(), limits(0));
        assert_eq!((roomy.is_read_only(), roomy.times_read_only()), (false, 0));
        for times in 1..4 {
            roomy.out_of_space();
            assert_eq!(roomy.times_read_only(), times);
            assert_eq!(roomy.look(), Some(Change::BecameWritable));
        }
    }
}
