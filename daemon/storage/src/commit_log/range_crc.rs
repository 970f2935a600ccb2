//! Checksums of many overlapping ranges, for the price of reading the bytes about once.
//!
//! A CRC is linear, so that of a range follows from those of the prefixes that end at its two ends.

use std::ops::Range;

use crc32fast::Hasher;

/// Bytes between two stored prefixes.
const STRIDE: usize = 64;

pub(super) struct RangeCrc<'a> {
    bytes: &'a [u8],
    /// Of the first `n * STRIDE` bytes, as far as they were needed.
    prefixes: Vec<u32>,
}

impl<'a> RangeCrc<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self {
            bytes,
            prefixes: vec![0],
        }
    }

    /// As [`append`] with the bytes of this range, which is not empty.
    pub fn append(&mut self, crc: u32, range: Range<usize>) -> u32 {
        let mut sum = Hasher::new_with_initial(crc ^ self.prefix(range.start));
        sum.combine(&Hasher::new_with_initial_len(
            self.prefix(range.end),
            range.len() as u64,
        ));
        sum.finalize()
    }

    fn prefix(&mut self, end: usize) -> u32 {
        let last = end / STRIDE;
        for n in self.prefixes.len() - 1..last {
            let next = append(self.prefixes[n], &self.bytes[n * STRIDE..][..STRIDE]);
            self.prefixes.push(next);
        }
        append(self.prefixes[last], &self.bytes[last * STRIDE..end])
    }
}

#[cfg(test)]
thread_local! {
    pub(super) static BYTES_READ: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Continues a CRC with these bytes.
pub(super) fn append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(test)]
    BYTES_READ.set(BYTES_READ.get() + bytes.len());
    let mut sum = Hasher::new_with_initial(crc);
    sum.update(bytes);
    sum.finalize()
}
