//! The source of a revert: each key gets the value that the first change set found, if it has the value that the last
//! one left.
//!
//! The values wait in a temporary file. The memory has about 100 bytes for each key, of which there are at most as many
//! as one change set may have.

use std::{
    collections::{BTreeSet, HashMap},
    fs::File,
    io::{BufWriter, Write},
    os::unix::fs::FileExt,
    pin::pin,
};

use anyhow::{Context, ensure};
use futures_util::TryStreamExt;
use ringmaster_client::Client;
use ringmaster_shared::{
    api::change_sets::{ChangeSet, PlanEntry},
    key::Key,
};

use crate::{
    bulk::Observer,
    change_sets::{self, Draft},
    pipeline::{Expected, Wanted},
    plan::NO_ROOM,
};

/// Where an entry is in the file.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Place {
    offset: u64,
    bytes: usize,
}

struct Ends {
    first: Place,
    last: Place,
    /// Otherwise the last change set may not have written the key.
    is_whole: bool,
}

pub struct Folded {
    file: File,
    keys: Vec<Ends>,
    /// Those of the given prefixes with which a key begins.
    pub touched: BTreeSet<String>,
}

impl Folded {
    /// `sets` have the earliest first.
    pub async fn read(
        client: &Client,
        sets: &[&ChangeSet],
        mut prefixes: BTreeSet<&str>,
        observer: Observer,
    ) -> anyhow::Result<Self> {
        let mut progress = observer.counting("read", sets.iter().map(|set| set.keys).sum());
        let mut out = BufWriter::new(tempfile::tempfile().context(NO_ROOM)?);
        let (mut keys, mut positions) = (Vec::<Ends>::new(), HashMap::new());
        let (mut touched, mut offset, mut done) = (BTreeSet::new(), 0, 0);
        let mut parts = pin!(change_sets::plans(client, sets).map_err(change_sets::refusal));
        while let Some((set, entries)) = parts.try_next().await? {
            for entry in &entries {
                let text = serde_json::to_vec(entry)?;
                out.write_all(&text).context(NO_ROOM)?;
                let (bytes, is_whole) = (text.len(), set.is_whole());
                let last = Place { offset, bytes };
                offset += bytes as u64;
                let at = *positions
                    .entry(Key::new(&entry.key)?.hash())
                    .or_insert(keys.len());
                match keys.get_mut(at) {
                    Some(ends) => (ends.last, ends.is_whole) = (last, is_whole),
                    None => keys.push(Ends {
                        first: last,
                        last,
                        is_whole,
                    }),
                }
            }
            prefixes.retain(|prefix| {
                let is_touched = entries.iter().any(|entry| entry.key.starts_with(prefix));
                touched.extend(is_touched.then(|| (*prefix).to_owned()));
                !is_touched
            });
            Draft::ensure_room(keys.len() as u64)?;
            done += entries.len() as u64;
            progress(done);
        }
        let file = out.into_inner().context(NO_ROOM)?;
        Ok(Self {
            file,
            keys,
            touched,
        })
    }

    pub fn keys(&self) -> u64 {
        self.keys.len() as u64
    }

    fn entry(&self, place: Place) -> anyhow::Result<PlanEntry> {
        let mut text = vec![0; place.bytes];
        self.file.read_exact_at(&mut text, place.offset)?;
        Ok(serde_json::from_slice(&text)?)
    }

    /// If the revert `is_done`, no other value than the old one is expected. So a retry replaces no client's write.
    pub fn wanted(&self, is_done: bool) -> impl Iterator<Item = anyhow::Result<Wanted>> {
        self.keys.iter().map(move |ends| {
            let first = self.entry(ends.first)?;
            let last = if ends.last == ends.first {
                first.clone()
            } else {
                self.entry(ends.last)?
            };
            ensure!(
                first.key == last.key,
                "{:?} and {:?} have the same hash",
                first.key,
                last.key
            );
            let left = [(last.new, !is_done), (last.old, !is_done && !ends.is_whole)];
            let left = left.into_iter().filter(|(_, is_expected)| *is_expected);
            Ok(Wanted {
                key: first.key,
                target: Vec::from_iter(first.old.map(change_sets::value)),
                expected: Expected::OneOf(
                    left.map(|(value, _)| value.map(change_sets::value))
                        .collect(),
                ),
            })
        })
    }
}
