//! A Bloom filter for each partition, so that a lookup of a new key, or a listing of a folder, need not search the table.
//!
//! Filters are in memory only. One rule builds the first and replaces one that is too full: a partition
//! gets a new filter once its lookups have missed in the table so often that a scan of its keys pays.
//!
//! **Invariant.** A filter answers only when it is complete: it has every key that the table had when it
//! was begun, and every key that was written since. Removed keys stay in it.

use parking_lot::Mutex;
use ringmaster_shared::id::PartitionId;

/// Misses before a new filter: at least so many, and one for this many records of the partition, which is
/// about a page of sled.
const MISSES_MIN: u64 = 32;
const RECORDS_PER_MISS: u64 = 16;
/// Bits for each record in a new filter. It lasts until the partition has grown about fivefold.
const BITS_PER_RECORD: u64 = 32;
/// With fewer bits, a filter would soon miss often enough to be built again.
const BITS_PER_RECORD_MIN: u64 = 6;
const WORDS_MIN: u64 = 256;
const WORD_BITS: u64 = u64::BITS as u64;

#[derive(Default)]
struct Filter {
    words: Vec<u64>,
    is_complete: bool,
    /// Since it was begun.
    misses: u64,
}

impl Filter {
    /// The word of a key, and its four bits in it. The top 16 bits of the hash may be its partition.
    fn place(&self, hash: u64) -> (usize, u64) {
        let word = (((hash >> 24) & 0xff_ffff) * self.words.len() as u64) >> 24;
        let bits = [0, 6, 12, 18].map(|shift| 1 << ((hash >> shift) % WORD_BITS));
        (word as usize, bits[0] | bits[1] | bits[2] | bits[3])
    }
}

pub(super) struct Filters {
    partitions: Vec<Mutex<Filter>>,
    /// Maximum size of one filter.
    words_max: u64,
}

impl Filters {
    /// All filters together take at most `bytes_max`.
    pub fn new(partition_count: u16, bytes_max: u64) -> Self {
        Self {
            partitions: (0..partition_count).map(|_| Mutex::default()).collect(),
            words_max: (bytes_max / 8 / u64::from(partition_count)).max(1),
        }
    }

    fn of(&self, partition: PartitionId) -> &Mutex<Filter> {
        &self.partitions[usize::from(partition)]
    }

    /// `false`: the table does not have the key with this hash.
    pub fn may_contain(&self, partition: PartitionId, hash: u64) -> bool {
        let filter = self.of(partition).lock();
        let (word, bits) = filter.place(hash);
        !filter.is_complete || filter.words[word] & bits == bits
    }

    /// To be called before the table gets the key.
    pub fn add(&self, partition: PartitionId, hash: u64) {
        let mut filter = self.of(partition).lock();
        let (word, bits) = filter.place(hash);
        if let Some(word) = filter.words.get_mut(word) {
            *word |= bits;
        }
    }

    /// Counts a lookup that searched the table in vain.
    pub fn note_miss(&self, partition: PartitionId) {
        self.of(partition).lock().misses += 1;
    }

    pub fn has_room_for(&self, records: u64) -> bool {
        records <= self.words_max * WORD_BITS / BITS_PER_RECORD_MIN
    }

    /// Whether a new filter pays for a partition with so many records.
    pub fn is_due(&self, partition: PartitionId, records: u64) -> bool {
        self.has_room_for(records)
            && self.of(partition).lock().misses >= MISSES_MIN.max(records / RECORDS_PER_MISS)
    }

    /// Replaces the filter with an empty one. No write may be between [`Self::add`] and the table.
    pub fn begin(&self, partition: PartitionId, records: u64) {
        let words = records.saturating_mul(BITS_PER_RECORD) / WORD_BITS;
        let words = words.max(WORDS_MIN).min(self.words_max);
        *self.of(partition).lock() = Filter {
            words: vec![0; words as usize],
            ..Filter::default()
        };
    }

    /// The keys that the table had at [`Self::begin`] are added. A filter that was never begun stays unused.
    pub fn complete(&self, partition: PartitionId) {
        let mut filter = self.of(partition).lock();
        (filter.is_complete, filter.misses) = (!filter.words.is_empty(), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::key;

    fn hash(n: u64) -> u64 {
        key(&format!("k{n}")).hash()
    }

    #[test]
    fn a_filter_answers_once_it_is_complete_and_has_few_false_positives() {
        let filters = Filters::new(1, 1 << 20);
        let found =
            |keys: std::ops::Range<u64>| keys.filter(|n| filters.may_contain(0, hash(*n))).count();
        assert_eq!(found(0..100), 100, "there is no filter");
        filters.begin(0, 1000);
        assert_eq!(found(0..100), 100, "it is not complete");
        (0..1000).for_each(|n| filters.add(0, hash(n)));
        filters.complete(0);
        (1000..2000).for_each(|n| filters.add(0, hash(n)));
        assert_eq!(found(0..2000), 2000);
        assert!(found(2000..12_000) < 100, "{}", found(2000..12_000));
    }

    #[test]
    fn a_filter_is_due_after_enough_misses_if_its_memory_suffices() {
        let filters = Filters::new(2, 2000);
        (0..MISSES_MIN - 1).for_each(|_| filters.note_miss(1));
        assert!(!filters.is_due(1, 0));
        filters.note_miss(1);
        assert!(filters.is_due(1, 0) && !filters.is_due(0, 0));
        assert!(!filters.is_due(1, 1000));
        (0..1000).for_each(|_| filters.note_miss(1));
        assert!(filters.is_due(1, 1000));
        assert!(!filters.is_due(1, 2000), "four bits for each");
        filters.begin(1, 1000);
        assert_eq!(filters.of(1).lock().words.len(), 125);
        assert!(!filters.is_due(1, 1000));
    }
}
