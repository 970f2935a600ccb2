//! The memtable: recently written heads, in an ordered map in front of their tree in sled. The commit log
//! has all of them, so a crash may lose the map.
//!
//! **Invariants.**
//! - A head in the map is the current one of its key.
//! - A head leaves the map only after the tree has it, or its successor. So a reader that looks in the map
//!   first, and then in the tree, misses nothing.
//! - Neither a head in the map nor the one that it hides has a body. So a flush only inserts.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    iter::Peekable,
    ops::Bound,
};

use parking_lot::{Mutex, MutexGuard, RwLock};
use sled::IVec;

use super::TableError;

/// Memory of an entry besides its key and head, bytes.
const ENTRY_BYTES: usize = 160;
/// Heads that one step of a flush writes.
const FLUSH_STEP: usize = 64;
/// Heads that a scan copies at first, and at most at a time. A listing begins a scan in each partition.
const SCAN_STEPS: (usize, usize) = (8, 512);

/// A key and its head.
type Item = (IVec, IVec);

/// Ordered as its bytes are. Most comparisons end at `start`, without a cache miss for the bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct MapKey {
    /// The first 16 bytes, big-endian and padded with zeros.
    start: u128,
    bytes: Box<[u8]>,
}

impl MapKey {
    fn new(key: &[u8]) -> Self {
        let mut start = [0; size_of::<u128>()];
        let len = key.len().min(start.len());
        start[..len].copy_from_slice(&key[..len]);
        Self {
            start: u128::from_be_bytes(start),
            bytes: key.into(),
        }
    }
}

struct Recent {
    head: IVec,
    /// LSN of the first write of this key that the tree may lack.
    since: u64,
}

#[derive(Default)]
struct Map {
    heads: BTreeMap<MapKey, Recent>,
    bytes: usize,
}

impl Map {
    fn head(&self, key: &MapKey) -> Option<IVec> {
        self.heads.get(key).map(|recent| recent.head.clone())
    }

    fn range(&self, from: Bound<&[u8]>) -> impl Iterator<Item = (&MapKey, &Recent)> {
        self.heads.range((from.map(MapKey::new), Bound::Unbounded))
    }
}

fn size(key: &[u8], head: &[u8]) -> usize {
    ENTRY_BYTES + key.len() + head.len()
}

/// The last key that a flush wrote; `None` at the start and at the end of the keys.
type Cursor = Option<IVec>;

#[derive(Default)]
pub(super) struct Memtable {
    map: RwLock<Map>,
    /// Where [`Self::flush_some`] continues. Held during every step of a flush.
    flushing: Mutex<Cursor>,
    /// Held during every write to the tree, so that a flush never overwrites a newer head.
    writing: Mutex<()>,
}

impl Memtable {
    /// Approximate memory in use.
    pub fn bytes(&self) -> usize {
        self.map.read().bytes
    }

    pub fn get(&self, key: &[u8]) -> Option<IVec> {
        self.map.read().head(&MapKey::new(key))
    }

    pub fn insert(&self, key: &[u8], head: IVec, lsn: u64) {
        let mut map = self.map.write();
        map.bytes += size(key, &head);
        match map.heads.entry(MapKey::new(key)) {
            Entry::Occupied(mut entry) => {
                let old = std::mem::replace(&mut entry.get_mut().head, head);
                map.bytes -= size(key, &old);
            }
            Entry::Vacant(entry) => drop(entry.insert(Recent { head, since: lsn })),
        }
    }

    /// Runs `write`, which replaces or removes the key in the tree and returns what the tree had. Returns
    /// the head that was current.
    pub fn bypass<E>(
        &self,
        key: &[u8],
        write: impl FnOnce() -> Result<Option<IVec>, E>,
    ) -> Result<Option<IVec>, E> {
        let _writing = self.writing.lock();
        let stored = write()?;
        let mut map = self.map.write();
        let Some(recent) = map.heads.remove(&MapKey::new(key)) else {
            return Ok(stored);
        };
        map.bytes -= size(key, &recent.head);
        Ok(Some(recent.head))
    }

    /// Moves the next few heads to the tree. The calls go round the keys, so that neighbours, which share
    /// pages, are written together.
    pub fn flush_some(
        &self,
        insert: impl Fn(&[u8], IVec) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let mut cursor = self.flushing.lock();
        let flushed = self.flush_step(&mut cursor, u64::MAX, &insert);
        MutexGuard::unlock_fair(cursor);
        flushed
    }

    /// Returns once the tree has every write up to `lsn`, or a later one of the same key.
    pub fn flush_through(
        &self,
        lsn: u64,
        insert: impl Fn(&[u8], IVec) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let mut cursor = None;
        loop {
            let flushing = self.flushing.lock();
            self.flush_step(&mut cursor, lsn, &insert)?;
            MutexGuard::unlock_fair(flushing);
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    fn flush_step(
        &self,
        cursor: &mut Cursor,
        through: u64,
        insert: &impl Fn(&[u8], IVec) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let from = cursor.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let keys: Vec<MapKey> = {
            let map = self.map.read();
            let rest = map.range(from);
            let due = rest.filter(|(_, recent)| recent.since <= through);
            due.take(FLUSH_STEP).map(|(key, _)| key.clone()).collect()
        };
        let last = keys.get(FLUSH_STEP - 1).map(|key| IVec::from(&*key.bytes));
        for key in keys {
            self.flush_one(key, insert)?;
        }
        *cursor = last;
        Ok(())
    }

    fn flush_one(
        &self,
        key: MapKey,
        insert: &impl Fn(&[u8], IVec) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let writing = self.writing.lock();
        let Some(head) = self.map.read().head(&key) else {
            return Ok(());
        };
        insert(&key.bytes, head.clone())?;
        let mut map = self.map.write();
        // it may have been replaced during the insert
        if let Entry::Occupied(entry) = map.heads.entry(key)
            && entry.get().head == head
        {
            let (key, _) = entry.remove_entry();
            map.bytes -= size(&key.bytes, &head);
        }
        drop(map);
        MutexGuard::unlock_fair(writing);
        Ok(())
    }

    /// The heads of map and tree from `from` on, in key order, while keys start with `prefix`. `stored`
    /// begins the same scan in the tree alone.
    pub fn scan<'a, I, F>(
        &'a self,
        from: Bound<&[u8]>,
        prefix: &'a [u8],
        stored: F,
    ) -> Scan<'a, I, F>
    where
        I: Iterator<Item = Result<Item, TableError>>,
        F: Fn(Bound<&[u8]>) -> I,
    {
        let step = SCAN_STEPS.0;
        let (recent, resume) = self.copy(from, prefix, step);
        Scan {
            memtable: self,
            prefix,
            step,
            recent,
            resume,
            stored: stored(from).peekable(),
            begin: stored,
        }
    }

    /// At most `limit` heads, and the last of their keys if more may follow.
    fn copy(&self, from: Bound<&[u8]>, prefix: &[u8], limit: usize) -> (VecDeque<Item>, Cursor) {
        let map = self.map.read();
        let rest = map.range(from);
        let wanted = rest.take_while(|(key, _)| key.bytes.starts_with(prefix));
        let items: VecDeque<Item> = wanted.take(limit).map(copied).collect();
        let resume = items.get(limit - 1).map(|(key, _)| key.clone());
        (items, resume)
    }
}

fn copied((key, recent): (&MapKey, &Recent)) -> Item {
    (IVec::from(&*key.bytes), recent.head.clone())
}

/// See [`Memtable::scan`]. It holds no lock between two items.
pub(super) struct Scan<'a, I: Iterator, F> {
    memtable: &'a Memtable,
    prefix: &'a [u8],
    step: usize,
    recent: VecDeque<Item>,
    /// The key after which the map may have more.
    resume: Cursor,
    stored: Peekable<I>,
    begin: F,
}

impl<I, F> Iterator for Scan<'_, I, F>
where
    I: Iterator<Item = Result<Item, TableError>>,
    F: Fn(Bound<&[u8]>) -> I,
{
    type Item = I::Item;

    fn next(&mut self) -> Option<Self::Item> {
        if self.recent.is_empty()
            && let Some(last) = self.resume.take()
        {
            let from = Bound::Excluded(last.as_ref());
            self.step = SCAN_STEPS.1.min(2 * self.step);
            (self.recent, self.resume) = self.memtable.copy(from, self.prefix, self.step);
            // a scan of sled has a copy of its page, which lacks what was flushed since
            self.stored = (self.begin)(from).peekable();
        }
        let order = match (self.recent.front(), self.stored.peek()) {
            (Some((recent, _)), Some(Ok((stored, _)))) => recent.cmp(stored),
            (Some(_), None) => Ordering::Less,
            (None, _) | (_, Some(Err(_))) => Ordering::Greater,
        };
        match order {
            Ordering::Greater => return self.stored.next(),
            Ordering::Equal => drop(self.stored.next()),
            Ordering::Less => {}
        }
        self.recent.pop_front().map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// A tree whose scans see it as it was when they began, as those of sled do within a page.
    #[derive(Default)]
    struct Both {
        memtable: Memtable,
        tree: RefCell<BTreeMap<IVec, IVec>>,
    }

    fn item(n: u16, head: &str) -> Item {
        (IVec::from(&n.to_be_bytes()), head.into())
    }

    impl Both {
        fn write(&self, n: u16, head: &str, lsn: u64) {
            let (key, head) = item(n, head);
            self.memtable.insert(&key, head, lsn);
        }

        fn insert(&self) -> impl Fn(&[u8], IVec) -> Result<(), TableError> {
            |key, head| {
                self.tree.borrow_mut().insert(key.into(), head);
                Ok(())
            }
        }

        fn flush(&self, lsn: u64) {
            assert_eq!(self.memtable.flush_through(lsn, self.insert()), Ok(()));
        }

        fn stored(&self) -> Vec<Item> {
            self.tree.borrow().clone().into_iter().collect()
        }

        fn scan(&self) -> impl Iterator<Item = Item> {
            let stored = |from: Bound<&[u8]>| {
                let tree = self.tree.borrow();
                let rest = tree.range::<[u8], _>((from, Bound::Unbounded));
                let items: Vec<Item> = rest.map(|(k, h)| (k.clone(), h.clone())).collect();
                items.into_iter().map(Ok)
            };
            let scan = self.memtable.scan(Bound::Unbounded, &[], stored);
            scan.map(|item| item.expect("readable"))
        }
    }

    #[test]
    fn keys_are_ordered_as_their_bytes() {
        let ends: [&[u8]; 7] = [&[], &[0], &[0, 0], &[0, 1], &[1], &[1, 0], &[255]];
        let keys: Vec<Vec<u8>> = (0..20)
            .flat_map(|len| ends.map(|end| [&vec![1; len], end].concat()))
            .collect();
        for a in &keys {
            for b in &keys {
                assert_eq!(MapKey::new(a).cmp(&MapKey::new(b)), a.cmp(b), "{a:?} {b:?}");
            }
        }
    }

    #[test]
    fn a_scan_has_the_newest_head_of_each_key_whenever_a_flush_comes() {
        let expected = |n| item(n, if n % 3 == 0 { "old" } else { "new" });
        for flush_at in 0..=100 {
            let both = Both::default();
            (0..100).step_by(2).for_each(|n| both.write(n, "old", 1));
            (0..100).step_by(3).for_each(|n| both.write(n, "old", 1));
            both.flush(1);
            let newer = (0..100).filter(|n| n % 3 != 0);
            newer.for_each(|n| both.write(n, "new", 2));
            let mut scan = both.scan();
            let mut found: Vec<Item> = scan.by_ref().take(flush_at).collect();
            both.flush(2);
            found.extend(scan);
            assert!(found.into_iter().eq((0..100).map(expected)), "{flush_at}");
            assert_eq!(both.memtable.bytes(), 0);
        }
    }

    #[test]
    fn a_flush_through_an_lsn_takes_the_keys_that_were_written_by_then() {
        let both = Both::default();
        (0..300).for_each(|n| both.write(n, "first", n.into()));
        (0..300).for_each(|n| both.write(n, "second", 300 + u64::from(n)));
        both.flush(199);
        let expected = (0..200).map(|n| item(n, "second"));
        assert!(both.stored().into_iter().eq(expected));
    }

    #[test]
    fn a_flush_does_not_overwrite_a_write_that_bypassed_it_during_its_step() {
        let both = Both::default();
        (0..2).for_each(|n| both.write(n, "older", 1));
        let step = both
            .memtable
            .map
            .read()
            .heads
            .keys()
            .cloned()
            .collect::<Vec<_>>();
        let (key, newer) = item(1, "newer");
        let write = || both.insert()(&key, newer.clone()).map(|()| None);
        assert_eq!(both.memtable.bypass(&key, write), Ok(Some("older".into())));
        for key in step {
            assert_eq!(both.memtable.flush_one(key, &both.insert()), Ok(()));
        }
        assert_eq!(both.stored(), [item(0, "older"), item(1, "newer")]);
    }

    #[test]
    fn a_head_stays_if_it_is_replaced_during_its_flush_or_the_flush_fails() {
        let both = Both::default();
        let (key, newer) = item(1, "newer");
        both.write(1, "older", 1);
        let overtaken = both.memtable.flush_some(|key, head| {
            both.write(1, "newer", 2);
            both.insert()(key, head)
        });
        assert_eq!(overtaken, Ok(()));
        let full = TableError::Full("no space".to_owned());
        let failed = both.memtable.flush_some(|_, _| Err(full.clone()));
        assert_eq!(failed, Err(full));
        assert_eq!(both.memtable.get(&key), Some(newer));
        both.flush(2);
        assert_eq!(both.stored(), [item(1, "newer")]);
    }
}
