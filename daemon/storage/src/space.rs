//! Decides when a full disk makes the store read-only, and when to release the ballast.
//!
//! Pure: free bytes in, mode and ballast action out. [`guard`] queries the file system and manages the
//! ballast.
//!
//! The ballast is an allocated file, without content where the file system permits. It is deleted when
//! the disk is almost full and something must still be written (the table's buffers, a checkpoint, the
//! start of the node), and recreated as far as space allows.

pub(super) mod guard;
mod temporary;

/// The configured limits, bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SpaceLimits {
    /// Size of the ballast.
    pub reserve: u64,
    /// Below this much free space (without the ballast) the store is read-only.
    pub min_free: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Writable,
    ReadOnly,
}

/// With this many times the free space at which writes resume, the disk does not fill up between two
/// slow checks.
const ROOMY: u64 = 16;

/// Of the pages that a transfer has in flight.
const TRANSFER_IN_FLIGHT: u64 = 4 << 20;

/// The disk at one moment, bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Disk {
    pub free: u64,
    /// The current size of the ballast.
    pub ballast: u64,
    /// A write that must not fail is running, so the ballast must not take space.
    pub busy: bool,
    /// The table has changes that are not durable, and may write them at any time.
    pub dirty: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ballast {
    Keep,
    Release,
    /// Grow it to this size.
    Make(u64),
}

impl SpaceLimits {
    /// Free space at which writes resume: a quarter above where they stop, to avoid flapping.
    fn resume_at(self) -> u64 {
        let stop = self.stop_below();
        stop + stop / 4
    }

    /// Free space below which writes stop. They stop before the ballast is released, because the space
    /// that frees is not for them.
    fn stop_below(self) -> u64 {
        self.min_free.max(self.critical())
    }

    /// Free space below which the ballast is released.
    fn critical(self) -> u64 {
        self.reserve / 8
    }

    /// Free space that a compaction must leave: the ballast must not be needed, and a writable store
    /// needs a margin for its writes until the copy is removed.
    pub fn left_by_compaction(self, mode: Mode) -> u64 {
        match mode {
            Mode::Writable => (2 * self.critical()).max(self.min_free / 4),
            Mode::ReadOnly => 2 * self.critical(),
        }
    }

    /// Whether free space is far from every limit.
    pub fn is_roomy(self, disk: Disk) -> bool {
        self.spare(disk) / ROOMY >= self.resume_at() && disk.ballast == self.reserve
    }

    /// Whether a disk that was roomy still has space after so many written bytes. The table may write
    /// them several times.
    pub fn stays_roomy(self, written: u64) -> bool {
        written < self.resume_at()
    }

    /// Free space, counted as if the ballast had its full size.
    pub fn spare(self, disk: Disk) -> u64 {
        (disk.free + disk.ballast).saturating_sub(self.reserve)
    }

    /// What a transfer may add to a store of `data_bytes`. It leaves a margin above the limit for writes, because the
    /// table grows later than the log, by at most about the size of the data.
    pub fn transfer_room(self, spare: u64, data_bytes: u64) -> u64 {
        let margin = self.stop_below().min(data_bytes + TRANSFER_IN_FLIGHT);
        spare.saturating_sub(self.stop_below() + margin)
    }

    /// Whether a read-only store takes deletes. They use the space that writes had to leave, but not the ballast.
    pub fn takes_deletes(self, disk: Disk) -> bool {
        self.spare(disk) > self.critical()
    }

    pub fn mode(self, now: Mode, disk: Disk) -> Mode {
        let spare = self.spare(disk);
        match now {
            Mode::Writable if spare < self.stop_below() => Mode::ReadOnly,
            Mode::ReadOnly if spare >= self.resume_at().max(1) => Mode::Writable,
            same => same,
        }
    }

    pub fn ballast(self, disk: Disk) -> Ballast {
        // released without need, its space would only go to whatever fills the disk
        if disk.ballast > 0 && disk.free < self.critical() && (disk.dirty || disk.busy) {
            return Ballast::Release;
        }
        // twice the critical amount stays free, or it would be released again at once
        let room = disk.free.saturating_sub(2 * self.critical());
        let wanted = self.reserve.min(disk.ballast + room);
        let step = self.critical().max(1);
        if !disk.busy && wanted > disk.ballast && (wanted == self.reserve || room >= step) {
            return Ballast::Make(wanted);
        }
        Ballast::Keep
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMITS: SpaceLimits = SpaceLimits {
        reserve: 64,
        min_free: 256,
    };

    fn disk(free: u64, ballast: u64) -> Disk {
        Disk {
            free,
            ballast,
            busy: false,
            dirty: true,
        }
    }

    #[test]
    fn writes_stop_below_the_limit_and_resume_well_above_it() {
        use Mode::{ReadOnly, Writable};
        let cases = [
            (Writable, 256, 64, Writable),
            (Writable, 255, 64, ReadOnly),
            // the missing ballast does not count as free
            (Writable, 319, 0, ReadOnly),
            (Writable, 320, 0, Writable),
            (ReadOnly, 256, 64, ReadOnly),
            (ReadOnly, 319, 64, ReadOnly),
            (ReadOnly, 320, 64, Writable),
            (ReadOnly, 383, 0, ReadOnly),
            (ReadOnly, 384, 0, Writable),
        ];
        for (now, free, ballast, then) in cases {
            let mode = LIMITS.mode(now, disk(free, ballast));
            assert_eq!(mode, then, "{now:?} with {free} free and {ballast} kept");
        }
    }

    #[test]
    fn deletes_stop_before_the_ballast_is_needed() {
        let cases = [
            (255, 64, true),
            (9, 64, true),
            (8, 64, false),
            (72, 0, false),
        ];
        for (free, ballast, takes) in cases {
            let disk = disk(free, ballast);
            assert_eq!(LIMITS.takes_deletes(disk), takes, "{disk:?}");
            assert!(!takes || LIMITS.ballast(disk) != Ballast::Release);
        }
    }

    #[test]
    fn the_ballast_is_released_on_an_almost_full_disk_and_recreated_as_space_allows() {
        let cases = [
            (1000, 64, Ballast::Keep),
            (8, 64, Ballast::Keep),
            (7, 64, Ballast::Release),
            (0, 1, Ballast::Release),
            (0, 0, Ballast::Keep),
            (16, 0, Ballast::Keep),
            (23, 0, Ballast::Keep),
            (24, 0, Ballast::Make(8)),
            (64, 0, Ballast::Make(48)),
            (80, 0, Ballast::Make(64)),
            (1000, 0, Ballast::Make(64)),
            (1000, 60, Ballast::Make(64)),
            (20, 48, Ballast::Keep),
        ];
        for (free, ballast, then) in cases {
            let what = LIMITS.ballast(disk(free, ballast));
            assert_eq!(what, then, "{free} free, {ballast} kept");
        }
        let busy = Disk {
            busy: true,
            ..disk(1000, 0)
        };
        assert_eq!(LIMITS.ballast(busy), Ballast::Keep);
        let clean = Disk {
            dirty: false,
            ..disk(0, 64)
        };
        assert_eq!(LIMITS.ballast(clean), Ballast::Keep, "no write needs it");
    }

    #[test]
    fn without_limits_a_full_disk_stays_writable() {
        let none = SpaceLimits {
            reserve: 0,
            min_free: 0,
        };
        assert_eq!(none.mode(Mode::Writable, disk(0, 0)), Mode::Writable);
        assert_eq!(none.mode(Mode::ReadOnly, disk(0, 0)), Mode::ReadOnly);
        assert_eq!(none.mode(Mode::ReadOnly, disk(1, 0)), Mode::Writable);
        assert_eq!(none.ballast(disk(1000, 0)), Ballast::Keep);
    }

    proptest! {
        /// A ballast action never changes the mode, and the next check never reverses it.
        #[test]
        fn the_ballast_neither_flaps_nor_changes_the_mode(
            free in 0_u64..2000, ballast in 0_u64..=64, read_only: bool,
        ) {
            let mode = if read_only { Mode::ReadOnly } else { Mode::Writable };
            let before = disk(free, ballast);
            let after = match LIMITS.ballast(before) {
                Ballast::Keep => before,
                Ballast::Release => disk(free + ballast, 0),
                Ballast::Make(size) => disk(free - (size - ballast), size),
            };
            prop_assert_eq!(LIMITS.mode(mode, before), LIMITS.mode(mode, after));
            if let Ballast::Make(_) = LIMITS.ballast(before) {
                prop_assert_eq!(LIMITS.ballast(after), Ballast::Keep);
            }
        }
    }
}
