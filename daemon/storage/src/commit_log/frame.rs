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

use std::ops::Range;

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

/// The salt in a header, which may be damaged. One flipped bit of the salt is corrected.
fn salt_in(header: &[u8], first_lsn: u64) -> u64 {
    let stored = u64_at(header, 16).unwrap_or_default();
    let fits = |salt: &u64| u32_at(&segment_header(first_lsn, *salt), 24) == u32_at(header, 24);
    let mut flipped = (0..u64::BITS).map(|bit| stored ^ (1 << bit));
    flipped.find(fits).unwrap_or(stored)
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

/// Valid frames that follow each other without a gap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    pub lsns: Range<u64>,
    pub bytes: Range<usize>,
}

/// The valid frame at `at`, if there is one.
fn frame_at(bytes: &[u8], at: usize, salt: u64) -> Option<Run> {
    let frame = unchecked_frame_at(bytes, at)?;
    let first = u64_at(frame, 8)?;
    let run = Run {
        lsns: first..first.checked_add(u32_at(frame, 16)?.into())?,
        bytes: at..at + frame.len(),
    };
    (u32_at(frame, 4)? == checksum(salt, frame)).then_some(run)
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
    pub has_sound_header: bool,
    /// In order. Damage lies between them.
    pub runs: Vec<Run>,
    /// The LSN that the next frame must start with.
    pub next_lsn: u64,
    /// Where the last valid frame begins; 0 if there is none.
    pub last_frame: usize,
    /// Where it ends; the log continues there.
    pub sound_len: usize,
    /// Length of an incomplete frame after it.
    pub torn_len: usize,
}

/// Finds all valid frames of a segment that starts with `first_lsn`, also behind damage. The next segment begins at
/// `until`; only the last one (`None`) may have a torn tail.
pub(crate) fn scan(bytes: &[u8], first_lsn: u64, until: Option<u64>) -> Scan {
    let salt = salt_in(bytes, first_lsn);
    let mut scan = Scan {
        salt,
        has_sound_header: bytes.starts_with(&segment_header(first_lsn, salt)),
        runs: Vec::new(),
        next_lsn: first_lsn,
        last_frame: 0,
        sound_len: SEGMENT_HEADER,
        torn_len: 0,
    };
    let mut search = Search::new(bytes, salt);
    let end = until.unwrap_or(u64::MAX);
    while scan.next_lsn < end {
        let (at, lsn) = (scan.sound_len, scan.next_lsn);
        let next = frame_at(bytes, at, salt).filter(|frame| frame.lsns.start == lsn);
        let next = next.or_else(|| search.later_frame(at, lsn));
        let Some(frame) = next.filter(|frame| frame.lsns.end <= end) else {
            break;
        };
        (scan.last_frame, scan.sound_len) = (frame.bytes.start, frame.bytes.end);
        scan.next_lsn = frame.lsns.end;
        match scan.runs.last_mut() {
            Some(run) if frame.lsns.start == lsn => {
                (run.lsns.end, run.bytes.end) = (frame.lsns.end, frame.bytes.end);
            }
            _ => scan.runs.push(frame),
        }
    }
    if until.is_none() && scan.has_sound_header {
        scan.torn_len = torn_len(bytes, scan.sound_len, scan.next_lsn);
    }
    scan
}

/// The entries of each frame in `run` that has any above `after`, with its first LSN. `Err` has the LSN of a frame that
/// does not decode, or has changed since the scan.
pub(crate) fn frames_in<'a>(
    bytes: &'a [u8],
    salt: u64,
    run: &'a Run,
    after: u64,
) -> impl Iterator<Item = Result<(u64, Vec<LogOp>), u64>> + 'a {
    let (mut at, mut lsn) = (run.bytes.start, run.lsns.start);
    std::iter::from_fn(move || {
        while at < run.bytes.end {
            let first = lsn;
            let Some(frame) = frame_at(bytes, at, salt) else {
                at = run.bytes.end;
                return Some(Err(first));
            };
            (at, lsn) = (frame.bytes.end, frame.lsns.end);
            if lsn > after + 1 {
                let ops = entries(&bytes[frame.bytes]);
                return Some(ops.map(|ops| (first, ops)).ok_or(first));
            }
        }
        None
    })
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

/// Finds valid frames behind an invalid one.
///
/// Stale and torn bytes are users' values, so many offsets may look like the start of a long frame.
struct Search<'a> {
    bytes: &'a [u8],
    salt: u64,
    /// No frame begins in preallocated space, which is most of the segment after a crash.
    end: usize,
    sums: RangeCrc<'a>,
}

impl<'a> Search<'a> {
    fn new(bytes: &'a [u8], salt: u64) -> Self {
        Self {
            bytes,
            salt,
            end: len_without_zeros(bytes).min(bytes.len().saturating_sub(FRAME_HEADER)),
            sums: RangeCrc::new(bytes),
        }
    }

    /// The first valid frame from `at` on whose LSN is above `lsn`.
    fn later_frame(&mut self, at: usize, lsn: u64) -> Option<Run> {
        let (bytes, salt) = (self.bytes, self.salt);
        (at..self.end).find_map(|start| {
            // the LSN first: it rules out nearly every offset without a checksum
            u64_at(bytes, start + 8).filter(|n| *n > lsn && n - lsn < LSN_WINDOW)?;
            let frame = unchecked_frame_at(bytes, start)?;
            let rest = start + 8..start + frame.len();
            let sum = self.sums.append(checksum_start(salt, frame), rest);
            (u32_at(frame, 4)? == sum).then(|| frame_at(bytes, start, salt))?
        })
    }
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

    #[derive(Debug)]
    struct Damaged;

    /// The LSNs that can be read, and the scan unless it shows damage.
    fn read(bytes: &[u8], is_last: bool) -> (Vec<u64>, Result<Scan, Damaged>) {
        let scan = scan(bytes, 5, (!is_last).then_some(11));
        let frames = scan.runs.iter();
        let frames = frames.flat_map(|run| frames_in(bytes, scan.salt, run, 0));
        let lsns = |(first, ops): (u64, Vec<LogOp>)| first..first + ops.len() as u64;
        let seen: Vec<u64> = frames.flat_map(|f| lsns(f.expect("decodes"))).collect();
        let end = if is_last { scan.next_lsn } else { 11 };
        let is_sound = scan.has_sound_header && seen.iter().copied().eq(5..end);
        (seen, is_sound.then_some(scan).ok_or(Damaged))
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
            assert!(matches!(read(&bytes, true).1, Err(Damaged)));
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
                matches!(read(&bytes[..end], false).1, Err(Damaged)),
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
                assert!(matches!(scan, Err(Damaged)), "byte {i}");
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
                assert!(matches!(scan, Err(Damaged)), "byte {i}");
            }
            // a segment that was followed by another has no torn end
            let scan = read(&edited, false).1;
            assert!(matches!(scan, Err(Damaged)), "byte {i}");
        }
        for i in 0..SEGMENT_HEADER {
            let mut edited = over_stale(&bytes);
            edited[i] ^= 0x10;
            assert!(matches!(read(&edited, true).1, Err(Damaged)));
        }
        // a frame that is missing as a whole, with stale bytes in its place
        let mut holed = over_stale(&bytes);
        let stale = over_stale(&[]);
        holed[marks[1]..marks[2]].copy_from_slice(&stale[marks[1]..marks[2]]);
        assert!(matches!(read(&holed, true).1, Err(Damaged)));
    }

    #[test]
    fn a_flipped_bit_costs_at_most_its_own_frame() {
        let (bytes, marks) = segment(77);
        let frames = [5..7, 7..8, 8..11];
        for (i, bit) in (0..bytes.len()).flat_map(|i| [(i, 1), (i, 0x80)]) {
            let mut edited = over_stale(&bytes);
            edited[i] ^= bit;
            let hit = marks.windows(2).position(|at| (at[0]..at[1]).contains(&i));
            let is_kept = |lsn: &u64| hit.is_none_or(|frame| !frames[frame].contains(lsn));
            let kept: Vec<u64> = (5..11).filter(is_kept).collect();
            assert_eq!(read(&edited, true).0, kept, "byte {i}");
        }
    }

    #[test]
    fn an_incomplete_or_foreign_header_is_damage() {
        let header = segment_header(5, 1);
        let cuts = (0..SEGMENT_HEADER).map(|cut| header[..cut].to_vec());
        for bytes in cuts.chain([vec![0; 100], segment_header(6, 1)]) {
            assert!(read(&bytes, true).1.is_err(), "{bytes:?}");
        }
    }
}
