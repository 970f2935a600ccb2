//! Real journals on five nodes, with lost messages, crashes, damage, trimming and ring changes: a history that is
//! reported as complete lacks no acknowledged write.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use rand::{
    Rng, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom},
};
use ringd_base::{failpoints::while_broken, time::unix_ms};
use ringd_storage::journal::{Change, JournalConfig, Journals, Ring};
use ringmaster_shared::{
    api::versions::Gap,
    clock::Hlc,
    id::{ClusterId, NodeId},
    key::Key,
    version::{Actor, Dot, Sibling, Value},
};

use super::{
    completeness,
    found::{Found, Window},
    report,
};

const NODES: usize = 5;
const STEPS: usize = 80;
const SEEDS: u64 = 40;
const ALL: Window = Window {
    since: None,
    until: None,
    versions: STEPS,
    has_values: false,
};

struct Node {
    id: NodeId,
    store: PathBuf,
    config: JournalConfig,
    journals: Journals,
    lsn: u64,
    /// The journals as the disk has them for certain.
    synced: Files,
    /// It runs a release without history.
    is_old: bool,
}

type Files = Vec<(PathBuf, Vec<u8>)>;

fn files(dir: &Path) -> Files {
    let paths = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|file| file.path());
    let mut all: Files = paths
        .map(|path| (path.clone(), fs::read(path).expect("read")))
        .collect();
    all.sort();
    all
}

/// Each step has its own milliseconds.
fn next_time() -> u64 {
    let before = unix_ms();
    loop {
        match unix_ms() {
            now if now > before + 1 => return now,
            _ => std::thread::yield_now(),
        }
    }
}

impl Node {
    fn dir(&self) -> PathBuf {
        self.store.join("history")
    }

    fn start(&mut self) {
        self.journals = Journals::open(&self.store, self.config.clone(), self.lsn, 0);
        self.is_old = false;
    }

    fn stop(&mut self) {
        if !self.is_old {
            self.journals.close(self.lsn, true);
            self.synced = files(&self.dir());
        }
    }

    fn store(&mut self, key: &Key, write: &Sibling, has_space: bool) {
        self.lsn += 1;
        if !self.is_old {
            self.journals.expect(self.lsn - 1, self.lsn);
            let (key, versions) = (key.clone(), vec![write.clone().into()]);
            self.journals.append(
                vec![Change {
                    journal: 0,
                    key,
                    versions,
                }],
                has_space,
            );
        }
    }

    /// Of what was not synced, only the last position has reached the disk.
    fn lose_power(&mut self) {
        let path = self.dir().join("position");
        let mut position = fs::read(&path).unwrap_or_default();
        if position.len() == 24 && position[16..20] != [0; 4] {
            position[16] ^= 1;
            let crc = crc32fast::hash(&position[..20]);
            position[20..].copy_from_slice(&crc.to_le_bytes());
        }
        drop(fs::remove_dir_all(self.dir()));
        fs::create_dir(self.dir()).expect("created");
        for (path, bytes) in self.synced.iter().chain([&(path, position)]) {
            fs::write(path, bytes).expect("written");
        }
    }

    fn damage(&mut self, random: &mut StdRng) {
        let Some((path, mut bytes)) = files(&self.dir()).choose(random).cloned() else {
            return;
        };
        let at = random.random_range(0..bytes.len().max(1));
        match random.random_range(0..3) {
            0 => return fs::remove_file(path).expect("removed"),
            1 => bytes.truncate(at),
            _ => bytes
                .iter_mut()
                .skip(at)
                .take(1)
                .for_each(|byte| *byte ^= 0x10),
        }
        fs::write(path, bytes).expect("written");
    }

    fn meet_accident(&mut self, random: &mut StdRng) {
        match random.random_range(0..7) {
            0 => self.stop(),
            1 => self.lose_power(),
            2 => {
                self.stop();
                self.damage(random);
            }
            3 => {
                drop(fs::remove_dir_all(self.dir()));
                (self.lsn, self.synced) = (0, Vec::new());
            }
            4 => {
                self.stop();
                self.is_old = true;
                return;
            }
            // a crash of the process
            _ => {}
        }
        self.start();
    }
}

struct World {
    random: StdRng,
    nodes: Vec<Node>,
    /// Indexes of the nodes.
    ring: Vec<usize>,
    copies: usize,
    epoch: u64,
    key: Key,
    acknowledged: Vec<Hlc>,
    examined: usize,
}

impl World {
    fn new(seed: u64, dir: &Path) -> Self {
        let config = JournalConfig {
            prefixes: vec![String::new()],
            bytes_max: if seed % 4 == 3 { 16 << 10 } else { 1 << 20 },
            max_age: Duration::MAX,
        };
        let node = |n: usize| {
            let store = dir.join(n.to_string());
            fs::create_dir(&store).expect("created");
            Node {
                id: NodeId::new(&format!("node-{n}")).expect("valid"),
                journals: Journals::open(&store, config.clone(), 0, 0),
                store,
                config: config.clone(),
                lsn: 0,
                synced: Vec::new(),
                is_old: false,
            }
        };
        Self {
            random: StdRng::seed_from_u64(seed),
            nodes: (0..NODES).map(node).collect(),
            ring: vec![0, 1, 2],
            copies: if seed.is_multiple_of(3) { 3 } else { 1 },
            epoch: 1,
            key: Key::new("k").expect("valid"),
            acknowledged: Vec::new(),
            examined: 0,
        }
    }

    /// Nodes may miss an epoch.
    fn announce_ring(&mut self) {
        let ring = Ring {
            cluster: ClusterId::new("00000000-0000-4000-8000-000000000000").expect("valid"),
            epoch: self.epoch,
            seen_ms: next_time(),
            members: self
                .ring
                .iter()
                .map(|n| self.nodes[*n].id.clone())
                .collect(),
            quorum: self.copies / 2 + 1,
        };
        for node in self.nodes.iter().filter(|node| !node.is_old) {
            if self.random.random_bool(0.8) {
                node.journals.note_ring(ring.clone());
            }
            node.journals.maintain(true);
        }
    }

    fn change_ring(&mut self) {
        for step in 0..3 {
            if step == 2 {
                self.ring = (0..NODES).choose_multiple(&mut self.random, 3);
            }
            self.epoch += 1;
            self.announce_ring();
        }
    }

    /// Only a write quorum gets it.
    fn write(&mut self) {
        let hlc = Hlc::from_parts(next_time(), 0);
        let actor = Actor {
            node: self.nodes[0].id.clone(),
            epoch: 1,
        };
        let write = Sibling::new(
            Dot {
                actor,
                counter: hlc.0,
            },
            hlc,
            Some(Value::Raw(vec![7; 1500].into())),
        );
        let quorum: Vec<usize> = self
            .ring
            .choose_multiple(&mut self.random, self.copies / 2 + 1)
            .copied()
            .collect();
        for n in quorum {
            let has_space = self.random.random_bool(0.95);
            self.nodes[n].store(&self.key, &write, has_space);
        }
        self.acknowledged.push(hlc);
    }

    /// Returns a write that the history lacks although it should not.
    fn ask(&mut self) -> Option<Hlc> {
        let (mut journals, mut reports) = (BTreeMap::new(), Vec::new());
        for node in &self.nodes {
            if node.is_old || self.random.random_bool(0.1) {
                journals.insert(node.id.clone(), Err(Gap::Unreachable));
                continue;
            }
            let reader = node.journals.reader("");
            let report = report::versions(
                &node.journals,
                &reader,
                std::slice::from_ref(&self.key),
                |_| None,
                &ALL,
            );
            journals.insert(
                node.id.clone(),
                report.complete_since.ok_or(Gap::NotCovered),
            );
            reports.push(report);
        }
        // the node that is asked serves, so it has the current ring
        let rings = || reports.iter().flat_map(|report| &report.rings);
        rings().find(|ring| ring.epoch == self.epoch)?;
        let since = completeness::of(rings(), &journals, 0).complete_since?;
        let found = Found::join(
            reports.into_iter().flat_map(|report| report.keys),
            None,
            &ALL,
        );
        let due = self
            .acknowledged
            .iter()
            .filter(|hlc| hlc.unix_ms().cast_signed() > since.as_millisecond());
        let mut due = due.inspect(|_| self.examined += 1);
        due.find(|hlc| {
            !found
                .versions
                .iter()
                .any(|v| v.version.sibling.hlc == **hlc)
        })
        .copied()
    }
}

/// The number of writes that were examined, or the seed that has lost one.
fn search() -> Result<usize, u64> {
    let mut examined = 0;
    for seed in 0..SEEDS {
        let dir = tempfile::tempdir().expect("a directory");
        let mut world = World::new(seed, dir.path());
        world.announce_ring();
        for _ in 0..STEPS {
            match world.random.random_range(0..20) {
                0 => world.change_ring(),
                1 => world.announce_ring(),
                2..=5 => {
                    next_time();
                    let n = world.random.random_range(0..NODES);
                    world.nodes[n].meet_accident(&mut world.random);
                }
                6..=11 if world.ask().is_some() => return Err(seed),
                6..=11 => {}
                _ => world.write(),
            }
        }
        examined += world.examined;
    }
    Ok(examined)
}

#[test]
fn a_complete_history_lacks_no_acknowledged_write() {
    let examined = search().expect("no seed loses a write");
    assert!(examined > 500, "only {examined} writes were examined");
}

#[test]
fn each_rule_of_completeness_is_needed() {
    for rule in [
        "history-position",
        "history-boot",
        "history-gap",
        "history-damage",
        "history-trim",
        "history-rings",
        "history-quorum",
    ] {
        assert!(while_broken(rule, search).is_err(), "{rule} is not missed");
    }
}
