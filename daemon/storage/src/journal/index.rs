//! The index of a part of a segment: where the entries of each key are, and which times they span. Pure.
//!
//! It takes 4 bytes for each entry, and 24 bytes and the key for each group.

use std::ops::Range;

use ringmaster_shared::clock::Hlc;

use super::{entry::Kind, segment};

/// A group is read as a whole, so it ends after so many entries or bytes.
const GROUP_ENTRIES: usize = 64;
const GROUP_BYTES: usize = 64 << 10;

#[derive(Default)]
pub struct Index {
    /// The part of the segment. It ends with a whole frame.
    pub bytes: Range<u64>,
    /// Of all its entries.
    pub latest: Hlc,
    /// By key.
    rows: Vec<Row>,
    /// The keys and the places of all rows, one after the other.
    keys: String,
    places: Vec<Place>,
}

/// Entries of one key that follow each other.
#[derive(Clone, Copy, Default)]
struct Row {
    key_end: u32,
    places_end: u32,
    earliest: Hlc,
    latest: Hlc,
}

/// The offset of a frame in its part, and in the lowest bit whether it has authors.
#[derive(Clone, Copy)]
pub struct Place(u32);

pub struct Group<'a> {
    /// Of all versions in its entries, also of those that they replaced.
    pub earliest: Hlc,
    pub latest: Hlc,
    pub places: &'a [Place],
}

impl Place {
    pub fn offset(self) -> u64 {
        (self.0 >> 1).into()
    }

    pub fn is(self, kind: Kind) -> bool {
        (self.0 & 1 == 1) == (kind == Kind::Authors)
    }
}

impl Index {
    /// Of the keys with `prefix` in `bytes`, which begin at `start` of their segment. Also returns whether they are intact.
    pub fn of(bytes: &[u8], start: u64, prefix: &str) -> (Self, bool) {
        let mut frames = Vec::new();
        let (end, is_intact) = segment::visit(bytes, |at, frame| {
            if frame.key.starts_with(prefix) {
                let place = Place((at as u32) << 1 | u32::from(frame.kind() == Kind::Authors));
                let times = (frame.earliest(), frame.hlc);
                frames.push((frame.key, place, frame.bytes.len(), times));
            }
        });
        frames.sort_by_key(|(key, ..)| *key);
        let mut index = Self {
            bytes: start..start + end as u64,
            places: Vec::with_capacity(frames.len()),
            ..Self::default()
        };
        let (mut group, mut entries, mut size) = (None, 0, 0);
        for (key, place, len, (earliest, latest)) in frames {
            if group != Some(key) || entries == GROUP_ENTRIES || size >= GROUP_BYTES {
                (group, entries, size) = (Some(key), 0, 0);
                index.keys.push_str(key);
                index.rows.push(Row {
                    key_end: index.keys.len() as u32,
                    earliest,
                    ..Row::default()
                });
            }
            (entries, size) = (entries + 1, size + len);
            index.places.push(place);
            index.latest = index.latest.max(latest);
            if let Some(row) = index.rows.last_mut() {
                row.places_end = index.places.len() as u32;
                (row.earliest, row.latest) = (row.earliest.min(earliest), row.latest.max(latest));
            }
        }
        index.rows.shrink_to_fit();
        index.keys.shrink_to_fit();
        (index, is_intact)
    }

    fn row(&self, at: usize) -> (&str, Group<'_>) {
        let before = at
            .checked_sub(1)
            .map_or_else(Row::default, |at| self.rows[at]);
        let row = self.rows[at];
        let group = Group {
            earliest: row.earliest,
            latest: row.latest,
            places: &self.places[before.places_end as usize..row.places_end as usize],
        };
        (
            &self.keys[before.key_end as usize..row.key_end as usize],
            group,
        )
    }

    /// The groups in the order of their keys, from the first key that is not `is_before`.
    pub fn groups_from(
        &self,
        is_before: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&str, Group<'_>)> {
        let (mut low, mut high) = (0, self.rows.len());
        while low < high {
            let middle = low.midpoint(high);
            if is_before(self.row(middle).0) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        (low..self.rows.len()).map(|at| self.row(at))
    }
}
