//! A search finds what a read of all entries finds, and reads few of them.

use std::time::Duration;

use rand::{Rng, SeedableRng, rngs::StdRng};
use ringd_storage::journal::{Change, JournalConfig, Journals, entry::Authors};
use ringmaster_shared::{
    id::NodeId,
    version::{Actor, Dot, Sibling},
};

use super::*;

const WRITES: u64 = 3_000;

/// Of one key, with deletes, writes that a replica misses, and writes that arrive late.
fn journals(dir: &std::path::Path, key: &Key, random: &mut StdRng) -> Journals {
    let config = JournalConfig {
        prefixes: vec![String::new()],
        bytes_max: 4 << 20,
        max_age: Duration::MAX,
    };
    let (journals, mut stored, mut late) = (Journals::open(dir, config, 0, 0), None, Vec::new());
    for n in 1..=WRITES {
        let actor = Actor {
            node: NodeId::new("a").expect("valid"),
            epoch: 1,
        };
        let value = random
            .random_bool(0.9)
            .then(|| Value::Raw(n.to_string().into()));
        let write = Sibling::new(Dot { actor, counter: n }, Hlc(2 * n), value);
        let authors = Authors {
            dot: write.dot.clone(),
            hlc: write.hlc,
            clients: Vec::new(),
            is_acknowledged: true,
        };
        journals.note_authors(key, authors);
        let pair = match random.random_range(0..100) {
            0..3 => {
                late.push(write);
                continue;
            }
            3 => [stored.clone(), late.pop()],
            _ => [stored.replace(write.clone()), Some(write)],
        };
        let versions = pair.into_iter().flatten().map(Into::into).collect();
        journals.append(
            vec![Change {
                journal: 0,
                key: key.clone(),
                versions,
            }],
            true,
        );
        if random.random_bool(0.01) {
            journals.maintain(true);
            drop(journals.reader(""));
        }
    }
    journals
}

#[test]
fn a_search_finds_what_all_entries_show() {
    let (dir, key) = (
        tempfile::tempdir().expect("a directory"),
        Key::new("k").expect("valid"),
    );
    let mut random = StdRng::seed_from_u64(1);
    let journals = journals(dir.path(), &key, &mut random);
    let reader = journals.reader("");
    let mut all = Vec::new();
    for entries in [Kind::Versions, Kind::Authors]
        .into_iter()
        .flat_map(|kind| reader.entries(&key, kind))
    {
        reader.read(&key, &entries, |entry| all.push(entry));
    }
    assert!(all.len() as u64 > WRITES * 19 / 10);
    for _ in 0..100 {
        let mut times = [(); 2].map(|()| Hlc(random.random_range(0..2 * WRITES - 100)));
        times.sort_unstable();
        let [since, until] = times.map(|time| random.random_bool(0.7).then_some(time));
        let window = Window {
            since,
            until,
            versions: [1, 2, 50, 200][random.random_range(0..4)],
            has_values: random.random(),
        };
        let mut whole = Gathering::default();
        for entry in &all {
            whole.add(entry.clone(), &window);
        }
        let found = gather(&reader, &key, &window).finish(&window);
        assert_eq!(
            format!("{found:?}"),
            format!("{:?}", whole.finish(&window)),
            "{window:?}"
        );
    }

    let window = Window {
        since: Some(Hlc(20)),
        until: None,
        versions: 2,
        has_values: true,
    };
    let mut gathering = gather(&reader, &key, &window);
    let everything = Window {
        since: None,
        versions: usize::MAX - 1,
        ..window
    };
    let read = std::mem::take(&mut gathering)
        .finish(&everything)
        .versions
        .len();
    assert!(read < WRITES as usize / 10, "{read} versions were read");
}
