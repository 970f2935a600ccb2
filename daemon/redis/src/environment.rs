//! What the commands and scripts of one program share: the key's entry, the time, and the limits on their work.

use bytes::Bytes;
use ringmaster_shared::clock::Now;
use ringmaster_shared::collection::{self, CollectionKind, ELEMENTS_MAX, Pair};

use crate::{
    entry::Entry,
    error::{Error, Result},
    keyspace::Keyspace,
};

/// Statements, expressions, runs of a loop, and values that are copied.
const STEPS_MAX: usize = 100_000;
const STRING_BYTES_MAX: usize = 4 << 20;
/// A command on a hash or sorted set takes about as long for so many bytes or elements as a script does for a step.
const COLLECTION_BYTES_PER_STEP: usize = 1024;
const ELEMENTS_PER_STEP: usize = 10;
/// For [`Environment::cost`].
const BYTES_OF_A_STEP: usize = 4;

pub struct Environment {
    pub entry: Option<Entry>,
    pub now: Now,
    pub keyspace: Keyspace,
    steps: usize,
    string_bytes: usize,
}

impl Environment {
    pub fn new(entry: Option<Entry>, now: Now, keyspace: Keyspace) -> Self {
        Self {
            entry,
            now,
            keyspace,
            steps: 0,
            string_bytes: 0,
        }
    }

    /// The work so far, in bytes of strings.
    pub fn cost(&self) -> usize {
        self.string_bytes + self.steps * BYTES_OF_A_STEP
    }

    pub fn count_steps(&mut self, steps: usize) -> Result<()> {
        self.steps = self.steps.saturating_add(steps);
        check_limit(self.steps, STEPS_MAX, "steps")
    }

    /// Call it before the bytes are read or allocated.
    pub fn count_bytes(&mut self, bytes: usize) -> Result<()> {
        self.string_bytes = self.string_bytes.saturating_add(bytes);
        check_limit(self.string_bytes, STRING_BYTES_MAX, "bytes of strings")
    }

    pub fn deadline(&self) -> Option<u64> {
        self.entry.as_ref()?.deadline
    }

    pub fn string(&self) -> Result<Option<&Bytes>> {
        self.entry.as_ref().map(Entry::string).transpose()
    }

    /// In its stored form, which is empty for an absent key.
    pub fn collection(&self, kind: CollectionKind) -> Result<Bytes> {
        let stored = self.entry.as_ref().map(|entry| entry.collection(kind));
        Ok(stored.transpose()?.cloned().unwrap_or_default())
    }

    pub fn decode<'a>(&mut self, stored: &'a [u8]) -> Result<Vec<Pair<'a>>> {
        let pairs = collection::decode(stored);
        self.count_steps(
            stored.len() / COLLECTION_BYTES_PER_STEP + pairs.len() / ELEMENTS_PER_STEP,
        )?;
        Ok(pairs)
    }

    /// Keeps the deadline. A collection without elements is deleted.
    pub fn store(&mut self, kind: CollectionKind, pairs: &[Pair<'_>]) -> Result<()> {
        if pairs.len() > ELEMENTS_MAX {
            return Err(Error::lacking(format!(
                "more than {ELEMENTS_MAX} elements in a {kind}"
            )));
        }
        let stored = collection::encode(pairs);
        self.keyspace.check_size(stored.len())?;
        let entry = Entry::new_collection(kind, stored, self.deadline());
        self.entry = Some(entry).filter(|_| !pairs.is_empty());
        Ok(())
    }
}

pub fn check_limit(used: usize, limit: usize, what: &str) -> Result<()> {
    if used > limit {
        return Err(Error::lacking(format!(
            "more than {limit} {what} in a script or transaction"
        )));
    }
    Ok(())
}
