//! What a node finds on its machine, and the events that change it.

use ringd_base::identity::Recorded;
use ringd_storage::{Closed, Contents};

use crate::lifecycle::{
    fixtures,
    judge::{Expected, Verdict, judge},
    start_report::Start,
};

/// An index into [`Machine::paths`].
pub type Path = usize;
const FIRST_PATH: Path = 0;
const SECOND_PATH: Path = 1;
/// Where a node looks without `data_dir`.
const OTHER_PATH: Path = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Directory {
    pub inode: u64,
    pub has_cluster: bool,
    /// It has every write that the node has acknowledged.
    pub has_writes: bool,
    pub is_partial: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Settings {
    pub data_dir: Option<Path>,
    port: u16,
    zone: u8,
    is_copy: bool,
    is_valid: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Binary {
    Current,
    Replaced,
    Damaged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    NameSecondPath,
    RemoveDataDir,
    EditPort,
    EditZone,
    SetCopy,
    Misspell,
    Install,
    DamageBinary,
    Copy,
    BeginCopy,
    Move,
    Delete,
    /// The directory is emptied, and filled with an older copy.
    Restore,
    /// The same with a current copy that lacks a large value.
    RestorePartly,
    StopReplicas,
}

impl Event {
    pub const ALL: [Self; 15] = [
        Self::NameSecondPath,
        Self::RemoveDataDir,
        Self::EditPort,
        Self::EditZone,
        Self::SetCopy,
        Self::Misspell,
        Self::Install,
        Self::DamageBinary,
        Self::Copy,
        Self::BeginCopy,
        Self::Move,
        Self::Delete,
        Self::Restore,
        Self::RestorePartly,
        Self::StopReplicas,
    ];
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Machine {
    pub paths: [Option<Directory>; 3],
    pub file: Settings,
    pub binary: Binary,
    pub has_seeds: bool,
    pub has_replicas: bool,
    pub replicas_answer: bool,
}

impl Machine {
    pub fn new(has_replicas: bool, has_seeds: bool) -> Self {
        let own = Directory {
            inode: 0,
            has_cluster: true,
            has_writes: true,
            is_partial: false,
        };
        Self {
            paths: [Some(own), None, None],
            file: Settings {
                data_dir: Some(FIRST_PATH),
                port: 1,
                zone: 0,
                is_copy: false,
                is_valid: true,
            },
            binary: Binary::Current,
            has_seeds,
            has_replicas,
            replicas_answer: has_replicas,
        }
    }

    pub fn allows(&self, event: Event, is_open: bool) -> bool {
        let [first, second, _] = self.paths;
        match event {
            Event::Copy | Event::BeginCopy | Event::Move => first.is_some() && second.is_none(),
            Event::Delete => first.is_some(),
            Event::Restore | Event::RestorePartly => {
                !is_open && first.is_some_and(|dir| dir.has_writes)
            }
            _ => true,
        }
    }

    /// `is_open`: the node has its store open, so a copy will miss writes.
    pub fn apply(&mut self, event: Event, is_open: bool) {
        match event {
            Event::NameSecondPath => self.file.data_dir = Some(SECOND_PATH),
            Event::RemoveDataDir => self.file.data_dir = None,
            Event::EditPort => self.file.port = 2,
            Event::EditZone => self.file.zone = 1,
            Event::SetCopy => self.file.is_copy = true,
            Event::Misspell => self.file.is_valid = false,
            Event::Install => self.binary = Binary::Replaced,
            Event::DamageBinary => self.binary = Binary::Damaged,
            Event::Copy | Event::BeginCopy => {
                let (inode, is_partial) = (self.new_inode(), event == Event::BeginCopy);
                self.paths[SECOND_PATH] = self.paths[FIRST_PATH].map(|original| Directory {
                    inode,
                    is_partial,
                    has_writes: original.has_writes && !is_open && !is_partial,
                    ..original
                });
            }
            Event::Move => self.paths.swap(FIRST_PATH, SECOND_PATH),
            Event::Delete => self.paths[FIRST_PATH] = None,
            Event::Restore | Event::RestorePartly => {
                let dir = self.paths[FIRST_PATH].as_mut().expect("it exists");
                (dir.has_writes, dir.is_partial) = (false, event == Event::RestorePartly);
            }
            Event::StopReplicas => self.replicas_answer = false,
        }
    }

    /// The node keeps a deleted directory open, so 0 is never used again.
    fn new_inode(&self) -> u64 {
        self.paths
            .iter()
            .flatten()
            .map(|dir| dir.inode)
            .max()
            .unwrap_or(0)
            + 1
    }

    pub fn inode_at(&self, path: Path) -> Option<u64> {
        self.paths[path].map(|dir| dir.inode)
    }

    /// Where the binary on disk would look for the data directory.
    pub fn next_path(&self) -> Path {
        self.file.data_dir.unwrap_or(OTHER_PATH)
    }

    /// What the real judge says about the directory at this path.
    pub fn verdict(&self, path: Path, has_cluster: bool) -> Verdict {
        let usual = fixtures::expected();
        let expected = Expected {
            cluster: usual.cluster.filter(|_| has_cluster),
            ..usual
        };
        let Some(dir) = self.paths[path].filter(|dir| dir.has_cluster) else {
            let empty = Contents {
                is_empty: true,
                ..Contents::default()
            };
            return judge(&Recorded::default(), Some(&empty), &expected);
        };
        let mut store = fixtures::contents();
        store.last_lsn -= u64::from(!dir.has_writes && !dir.is_partial);
        store.closed = store.closed.map(|closed| Closed {
            missing_values: Some(dir.is_partial.into()),
            ..closed
        });
        judge(&fixtures::identity(), Some(&store), &expected)
    }

    /// The `--check` of the binary on disk.
    pub fn check(&self) -> Result<Start, String> {
        if self.binary == Binary::Damaged || !self.file.is_valid {
            return Err(String::new());
        }
        Ok(self.start(self.file, self.next_path()))
    }

    pub fn start(&self, settings: Settings, path: Path) -> Start {
        let (dir, usual) = (self.paths[path], fixtures::start());
        let data_dir = settings
            .data_dir
            .map(|path| ("data_dir".to_owned(), path.to_string()));
        let copy = settings.is_copy.then(|| ("copy".to_owned(), String::new()));
        let zone = ("zone".to_owned(), settings.zone.to_string());
        Start {
            directory: dir.map(|dir| (0, dir.inode)),
            cluster: usual
                .cluster
                .filter(|_| dir.is_some_and(|dir| dir.has_cluster)),
            port: settings.port,
            data_dir: path.to_string(),
            settings: data_dir.into_iter().chain(copy).chain([zone]).collect(),
            ..usual
        }
    }

    /// Opens or creates the identity at this path. Returns its inode.
    pub fn open_identity(&mut self, path: Path) -> u64 {
        let inode = self.new_inode();
        let empty = Directory {
            inode,
            has_cluster: false,
            has_writes: false,
            is_partial: false,
        };
        self.paths[path].get_or_insert(empty).inode
    }

    /// The node has all its data at this path, and acknowledges further writes.
    pub fn serve(&mut self, inode: u64) {
        for dir in self.paths.iter_mut().flatten() {
            dir.has_writes = dir.inode == inode;
            dir.has_cluster |= dir.has_writes;
            dir.is_partial &= !dir.has_writes;
        }
    }
}
