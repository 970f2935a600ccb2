//! The format of a log segment, as pure functions: header, frames, and the detection of torn writes.
//!
//! ```text
//! segment = magic "RINGLOG" version u8 | first lsn u64 | salt u64 | crc u32 | frame*
//! frame   = payload length u32 | crc u32 | first lsn u64 | count u32 | count * postcard(LogOp) | trailer?
//! trailer = for each `Forget`: postcard(removed records)
//! ```
//!
//! All little-endian. One frame is one group commit, written by one append and made durable by
//! one sync, and the next is only written after that sync. So an invalid frame at the end of the log
//! was never acknowledged and may be truncated. A valid frame *after* an invalid one proves that the
//! invalid one had been synced: that is damage, not a torn write.
//!
//! A segment ends where the next one begins; the last one ends at its first invalid frame. Behind that
//! is preallocated space: zeros, or stale frames of an earlier use of the file. The checksum covers
//! the segment's random salt, which is new for each use. So neither a stale frame nor a user's value
//! with a copy of a log in it passes for a frame.

use super::{
    LogOp,
    range_crc::{RangeCrc, append},
};

const MAGIC: &[u8; 7] = b"RINGLOG";
const VERSION: u8 = 1;
pub(crate) const SEGMENT_HEADER: usize = 28;
pub(crate) const FRAME_HEADER: usize = 20;
/// How far ahead the LSN of a later frame of this log may be.
const LSN_WINDOW: u64 = 1 << 32;

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    let field = bytes.get(at..at.checked_add(4)?)?;
    Some(u32::from_le_bytes(field.try_into().ok()?))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    let field = bytes.get(at..at.checked_add(8)?)?;
    Some(u64::from_le_bytes(field.try_into().ok()?))
}

pub(super) fn segment_header(first_lsn: u64, salt: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(SEGMENT_HEADER);
    bytes.extend_from_slice(MAGIC);
    bytes.push(VERSION);
    bytes.extend_from_slice(&first_lsn.to_le_bytes());
    bytes.extend_from_slice(&salt.to_le_bytes());
    bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// `(first lsn, salt)`; `None` if the header is truncated or damaged.
fn read_header(bytes: &[u8]) -> Option<(u64, u64)> {
    let header = bytes.get(..SEGMENT_HEADER)?;
    let sound = header.starts_with(MAGIC)
        && header[7] == VERSION
        && u32_at(header, 24) == Some(crc32fast::hash(&header[..24]));
    sound.then_some((u64_at(header, 8)?, u64_at(header, 16)?))
}

fn checksum(salt: u64, frame: &[u8]) -> u32 {
    append(checksum_start(salt, frame), &frame[8..])
}

/// Of the salt and the frame's length.
fn checksum_start(salt: u64, frame: &[u8]) -> u32 {
    append(append(0, &salt.to_le_bytes()), &frame[..4])
}

/// Writes the frame of `ops` into `out` (cleared first).
pub(super) fn frame(
    out: &mut Vec<u8>,
    salt: u64,
    first_lsn: u64,
    ops: &[LogOp],
) -> Result<(), String> {
    out.clear();
    out.extend_from_slice(&[0; FRAME_HEADER]);
    for op in ops {
        postcard::to_io(op, &mut *out).map_err(|e| format!("cannot encode: {e}"))?;
    }
    for op in ops {
        if let LogOp::Forget { removed, .. } = op {
            postcard::to_io(removed, &mut *out).map_err(|e| format!("cannot encode: {e}"))?;
        }
    }
    let len = u32::try_from(out.len() - FRAME_HEADER).map_err(|_| "a batch is beyond 4 GiB")?;
    let count = u32::try_from(ops.len()).map_err(|_| "a batch has too many entries")?;
    out[..4].copy_from_slice(&len.to_le_bytes());
    out[8..16].copy_from_slice(&first_lsn.to_le_bytes());
    out[16..20].copy_from_slice(&count.to_le_bytes());
    let crc = checksum(salt, out);
    out[4..8].copy_from_slice(&crc.to_le_bytes());
    Ok(())
}

/// The bytes that the header at `at` claims, if they exist and could hold its entries.
fn unchecked_frame_at(bytes: &[u8], at: usize) -> Option<&[u8]> {
    let (len, count) = (u32_at(bytes, at)?, u32_at(bytes, at + 16)?);
    let frame = bytes.get(at..(len as usize).checked_add(at + FRAME_HEADER)?)?;
    (1..=len).contains(&count).then_some(frame)
}

/// The valid frame at `at`, if there is one, with its first LSN.
fn frame_at(bytes: &[u8], at: usize, salt: u64) -> Option<(u64, &[u8])> {
    let frame = unchecked_frame_at(bytes, at)?;
    let sound = u32_at(frame, 4)? == checksum(salt, frame);
    sound.then_some((u64_at(frame, 8)?, frame))
}

fn entries(frame: &[u8]) -> Option<Vec<LogOp>> {
    let (mut ops, mut payload) = (Vec::new(), &frame[FRAME_HEADER..]);
    for _ in 0..u32_at(frame, 16)? {
        let (op, rest) = postcard::take_from_bytes(payload).ok()?;
        ops.push(op);
        payload = rest;
    }
    for op in &mut ops {
        if let LogOp::Forget { removed, .. } = op
            && !payload.is_empty()
        {
            (*removed, payload) = postcard::take_from_bytes(payload).ok()?;
        }
    }
    Some(ops)
}

/// What [`scan`] found in one segment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Scan {
    pub salt: u64,
    /// The LSN that the next frame must start with.
    pub next_lsn: u64,
    /// Where the last valid frame begins; equal to `sound_len` if there is none.
    pub last_frame: usize,
    /// Length of the valid part; the log continues there.
    pub sound_len: usize,
    /// Length of an incomplete frame after it.
    pub torn_len: usize,
}

/// Why a segment is unusable.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// The last segment, whose creation was interrupted; it never held entries.
    Unborn,
    Damaged(String),
}

/// Reads a segment that must start with LSN `expected`, and passes each entry to `each`. The next
/// segment begins at `until`; only the last one (`None`) may have a torn tail.
pub(crate) fn scan<E>(
    bytes: &[u8],
    expected: u64,
    until: Option<u64>,
    mut each: impl FnMut(u64, LogOp) -> Result<(), E>,
) -> Result<Result<Scan, Broken>, E> {
    let damaged = |why: String| Ok(Err(Broken::Damaged(why)));
    let Some((first_lsn, salt)) = read_header(bytes) else {
        // A header is synced before the first frame is written.
        if until.is_none() && bytes.len() <= SEGMENT_HEADER {
            return Ok(Err(Broken::Unborn));
        }
        return damaged("its header is damaged".to_owned());
    };
    if first_lsn != expected {
        return damaged(format!(
            "it starts with entry {first_lsn} instead of {expected}"
        ));
    }
    let mut at = SEGMENT_HEADER;
    let mut last_frame = at;
    let mut lsn = expected;
    while until.is_none_or(|end| lsn < end) {
        let frame = match frame_at(bytes, at, salt) {
            Some((first, frame)) if first == lsn => frame,
            Some((first, _)) => {
                return damaged(format!(
                    "it has entry {first} instead of {lsn} at byte {at}"
                ));
            }
            None if until.is_some() || has_later_frame(bytes, at, salt, lsn) => {
                return damaged(format!("entry {lsn} at byte {at} is damaged"));
            }
            None => break,
        };
        let Some(ops) = entries(frame) else {
            return damaged(format!("entry {lsn} at byte {at} does not decode"));
        };
        for op in ops {
            each(lsn, op)?;
            lsn += 1;
        }
        last_frame = at;
        at += frame.len();
    }
    if until.is_some_and(|end| lsn != end) {
        return damaged(format!("its entries overlap the next segment's at {lsn}"));
    }
    let torn_len = if until.is_some() {
        0
    } else {
        torn_len(bytes, at, lsn)
    };
    Ok(Ok(Scan {
        salt,
        next_lsn: lsn,
        last_frame,
        sound_len: at,
        torn_len,
    }))
}

/// The length of an incomplete frame at the end of the log. A stale frame has a lower LSN,
/// preallocated space has none.
fn torn_len(bytes: &[u8], at: usize, lsn: u64) -> usize {
    let rest = bytes.len() - at;
    if rest < FRAME_HEADER {
        return rest;
    }
    match (u32_at(bytes, at), u64_at(bytes, at + 8)) {
        (Some(len), Some(first)) if first == lsn => rest.min(FRAME_HEADER + len as usize),
        _ => 0,
    }
}

/// Whether any valid frame with an LSN above `lsn` follows the invalid one at `at`.
///
/// Stale and torn bytes are users' values, so many offsets may look like the start of a long frame.
fn has_later_frame(bytes: &[u8], at: usize, salt: u64, lsn: u64) -> bool {
    let last = bytes.len().saturating_sub(FRAME_HEADER);
    // no frame begins in preallocated space, which is most of the segment after a crash
    let last = last.min(len_without_zeros(bytes));
    let mut sums = RangeCrc::new(bytes);
    let mut is_later_frame = |start: usize| {
        // the LSN first: it rules out nearly every offset without a checksum
        u64_at(bytes, start + 8).filter(|n| *n > lsn && n - lsn < LSN_WINDOW)?;
        let frame = unchecked_frame_at(bytes, start)?;
        let sum = sums.append(checksum_start(salt, frame), start + 8..start + frame.len());
        Some(u32_at(frame, 4)? == sum)
    };
    (at + 1..last).any(|start| is_later_frame(start) == Some(true))
}

/// The length without the blocks at the end that are all zeros.
fn len_without_zeros(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 4096] = [0; 4096];
    let blocks = bytes.rchunks(ZEROS.len());
    let zeros = blocks.take_while(|block| *block == &ZEROS[..block.len()]);
    bytes.len() - zeros.map(<[u8]>::len).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use ringmaster_shared::key::Key;

    use super::*;
    use crate::testing::record;

    fn put(name: &str, value_len: usize) -> LogOp {
        LogOp::Put {
            key: Key::new(name).expect("valid"),
            record: record("a", 1, 10, value_len),
        }
    }

    /// A segment of three frames (2, 1, 3 entries) and where they start and end.
    fn segment(salt: u64) -> (Vec<u8>, Vec<usize>) {
        let mut bytes = segment_header(5, salt);
        let mut marks = vec![bytes.len()];
        let mut out = Vec::new();
        let groups = [
            (5, vec![put("a", 10), put("b", 0)]),
            (7, vec![put("c", 300)]),
            (8, vec![put("d", 1), put("e", 2), put("f", 3)]),
        ];
        for (lsn, ops) in groups {
            frame(&mut out, salt, lsn, &ops).expect("encodes");
            bytes.extend_from_slice(&out);
            marks.push(bytes.len());
        }
        (bytes, marks)
    }

    fn read(bytes: &[u8], is_last: bool) -> (Vec<u64>, Result<Scan, Broken>) {
        let mut seen = Vec::new();
        let until = (!is_last).then_some(11);
        let result = scan(bytes, 5, until, |lsn, _| {
            seen.push(lsn);
            Ok::<_, Infallible>(())
        });
        let Ok(scan) = result;
        (seen, scan)
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(32))]

        /// Each 64-bit ID is a plausible length, LSN and count.
        #[test]
        fn values_that_resemble_frames_cost_linear_work(
            ids in proptest::collection::vec(12..30_000_u64, 5_000),
            torn in 0..40_usize,
        ) {
            use crate::commit_log::range_crc::BYTES_READ;

            let (mut bytes, marks) = segment(77);
            bytes.truncate(marks[2] + torn);
            bytes.extend(ids.iter().flat_map(|id| id.to_le_bytes()));
            // an earlier use of the file
            bytes.extend(segment(78).0);
            BYTES_READ.set(0);
            assert_eq!(read(&bytes, true).1.expect("torn").sound_len, marks[2]);
            assert!(BYTES_READ.get() < 20 * bytes.len(), "{} bytes", BYTES_READ.get());

            let mut later = Vec::new();
            frame(&mut later, 77, 11, &[put("g", torn * 9)]).expect("encodes");
            bytes.extend(later);
            assert!(matches!(read(&bytes, true).1, Err(Broken::Damaged(_))));
        }
    }

    #[test]
    fn a_whole_segment_reads_back() {
        let (bytes, _) = segment(77);
        let (seen, scan) = read(&bytes, false);
        assert_eq!(seen, [5, 6, 7, 8, 9, 10]);
        let scan = scan.expect("sound");
        assert_eq!((scan.next_lsn, scan.torn_len), (11, 0));
    }

    #[test]
    fn a_cut_anywhere_in_the_last_frame_is_a_torn_tail() {
        let (bytes, marks) = segment(77);
        for end in marks[2]..bytes.len() {
            let (seen, scan) = read(&bytes[..end], true);
            assert_eq!(seen, [5, 6, 7], "cut at {end}");
            let scan = scan.expect("torn, not damaged");
            assert_eq!((scan.sound_len, scan.torn_len), (marks[2], end - marks[2]));
            assert!(
                matches!(read(&bytes[..end], false).1, Err(Broken::Damaged(_))),
                "only the last may be torn"
            );
        }
    }

    #[test]
    fn a_changed_byte_in_the_last_frame_is_torn_and_before_it_is_damage() {
        let (bytes, marks) = segment(77);
        for i in SEGMENT_HEADER..bytes.len() {
            let mut edited = bytes.clone();
            edited[i] ^= 0x10;
            let (_, scan) = read(&edited, true);
            if i >= marks[2] {
                assert_eq!(scan.expect("torn").sound_len, marks[2], "byte {i}");
            } else {
                assert!(matches!(scan, Err(Broken::Damaged(_))), "byte {i}");
            }
        }
    }

    #[test]
    fn allocated_space_after_the_end_is_not_torn() {
        let (mut bytes, marks) = segment(77);
        bytes.extend_from_slice(&[0; 5000]);
        for is_last in [true, false] {
            let scan = read(&bytes, is_last).1.expect("sound");
            assert_eq!((scan.sound_len, scan.torn_len), (marks[3], 0));
        }
    }

    #[test]
    fn a_copy_of_another_log_inside_a_torn_frame_is_not_taken_for_frames() {
        let (bytes, marks) = segment(77);
        let (foreign, _) = segment(78);
        let mut torn = bytes[..marks[3]].to_vec();
        torn.extend_from_slice(&[9; 40]);
        torn.extend_from_slice(&foreign);
        assert_eq!(read(&torn, true).1.expect("torn").sound_len, marks[3]);
    }

    /// A reused file: stale frames with lower LSNs and another salt, overwritten by `written`.
    fn over_stale(written: &[u8]) -> Vec<u8> {
        let mut stale = segment_header(1, 99);
        let mut out = Vec::new();
        for lsn in 1..5 {
            let ops = [put(&format!("stale{lsn}"), 150 + lsn as usize)];
            frame(&mut out, 99, lsn, &ops).expect("encodes");
            stale.extend_from_slice(&out);
        }
        while stale.len() < 4096 {
            stale.push(0);
        }
        stale[..written.len()].copy_from_slice(written);
        stale
    }

    #[test]
    fn stale_frames_read_as_the_end_of_the_log() {
        let (bytes, marks) = segment(77);
        for (end, lsn) in marks.iter().zip([5, 7, 8, 11]) {
            let scan = read(&over_stale(&bytes[..*end]), true).1.expect("sound");
            assert_eq!((scan.sound_len, scan.next_lsn), (*end, lsn));
            assert_eq!(scan.torn_len, 0, "stale is not torn");
        }
        // exactly where a stale frame begins
        let aligned = over_stale(&segment_header(5, 77));
        assert_eq!(read(&aligned, true).1.expect("sound").torn_len, 0);
        for end in marks[2] + 1..bytes.len() {
            let scan = read(&over_stale(&bytes[..end]), true).1.expect("torn");
            assert_eq!(scan.sound_len, marks[2], "cut at {end}");
        }
    }

    #[test]
    fn damage_is_distinguished_from_the_end_in_a_reused_file() {
        let (bytes, marks) = segment(77);
        for i in SEGMENT_HEADER..bytes.len() {
            let mut edited = over_stale(&bytes);
            edited[i] ^= 0x10;
            let scan = read(&edited, true).1;
            if i >= marks[2] {
                assert_eq!(scan.expect("torn").sound_len, marks[2], "byte {i}");
            } else {
                assert!(matches!(scan, Err(Broken::Damaged(_))), "byte {i}");
            }
            // a segment that was followed by another has no torn end
            let scan = read(&edited, false).1;
            assert!(matches!(scan, Err(Broken::Damaged(_))), "byte {i}");
        }
        for i in 0..SEGMENT_HEADER {
            let mut edited = over_stale(&bytes);
            edited[i] ^= 0x10;
            assert!(matches!(read(&edited, true).1, Err(Broken::Damaged(_))));
        }
        // a frame that is missing as a whole, with stale bytes in its place
        let mut holed = over_stale(&bytes);
        let stale = over_stale(&[]);
        holed[marks[1]..marks[2]].copy_from_slice(&stale[marks[1]..marks[2]]);
        assert!(matches!(read(&holed, true).1, Err(Broken::Damaged(_))));
    }

    #[test]
    fn an_incomplete_header_is_damage_except_in_the_last_segment() {
        let header = segment_header(5, 1);
        for cut in 0..SEGMENT_HEADER {
            assert_eq!(read(&header[..cut], true).1, Err(Broken::Unborn));
            assert!(matches!(
                read(&header[..cut], false).1,
                Err(Broken::Damaged(_))
            ));
        }
        assert_eq!(read(&[0; SEGMENT_HEADER], true).1, Err(Broken::Unborn));
        assert!(matches!(read(&[0; 100], true).1, Err(Broken::Damaged(_))));
        let other = segment_header(6, 1);
        assert!(
            matches!(read(&other, true).1, Err(Broken::Damaged(_))),
            "a segment is missing"
        );
    }
}
