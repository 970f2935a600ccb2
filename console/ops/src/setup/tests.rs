//! `init`, `install`, certificates and tokens on real directories: each touches only what is its own.

mod examples;
mod git;
mod previews;
mod properties;
mod revisions;
mod shared_settings;
mod tokens;

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use jiff::Timestamp;
use ringmaster_shared::id::NodeId;
use tempfile::TempDir;

use super::{
    Refused,
    cluster_file::{Change, NamedNode},
    init, install,
};

/// The settings that the package installs.
const TEMPLATE: &str = include_str!("../../../../assets/package/ringd.toml");

#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    /// The target of a link; empty for a directory.
    content: Vec<u8>,
    /// User, group and mode.
    rights: (u32, u32, u32),
}

/// All that is below `dir`.
fn tree(dir: &Path) -> BTreeMap<PathBuf, Entry> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("readable") {
        let path = entry.expect("readable").path();
        let about = path.symlink_metadata().expect("it exists");
        let content = if about.is_dir() {
            found.extend(tree(&path));
            Vec::new()
        } else if let Ok(target) = path.read_link() {
            target.into_os_string().into_encoded_bytes()
        } else {
            fs::read(&path).expect("readable")
        };
        let rights = (about.uid(), about.gid(), about.mode());
        found.insert(path, Entry { content, rights });
    }
    found
}

/// The directory of `init`, and beside it the root of a machine with the packages.
struct Site {
    all: TempDir,
}

impl Site {
    /// Three nodes: `node-1` at 10.0.0.1, and so on.
    fn new() -> Self {
        let site = Self::empty();
        site.init(&[(1, 1), (2, 2), (3, 3)], &[]).expect("created");
        site
    }

    fn empty() -> Self {
        // each file is synced, which is slow on a disk
        let all = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        let site = Self {
            all: all.expect("a directory"),
        };
        site.write("root/etc/ringd/ringd.toml", TEMPLATE);
        site.write(
            "root/etc/group",
            &format!("ringd2:x:1:\nringd:x:{}:\n", group()),
        );
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.all.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a directory")).expect("created");
        fs::write(path, text).expect("written");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    fn append(&self, name: &str, text: &str) {
        self.write(name, &(self.read(name) + text));
    }

    fn tree(&self) -> BTreeMap<PathBuf, Entry> {
        tree(self.all.path())
    }

    /// Nodes by their numbers, each with the last part of its address.
    fn request(&self, nodes: &[(u8, u8)], remove: &[u8]) -> init::Request {
        let node = |&(number, host): &(u8, u8)| NamedNode {
            id: id(number),
            host: format!("10.0.0.{host}"),
            port: None,
            aliases: None,
            zone: None,
        };
        init::Request {
            dir: self.path("ring"),
            change: Change {
                nodes: nodes.iter().map(node).collect(),
                remove: remove.iter().copied().map(id).collect(),
                ..Change::default()
            },
            single: false,
            renew: false,
            days: Some(30),
            ringd: None,
        }
    }

    fn init(&self, nodes: &[(u8, u8)], remove: &[u8]) -> anyhow::Result<init::Report> {
        init::run(&self.request(nodes, remove), Timestamp::now())
    }

    fn install(&self, source: &str, overwrite: bool) -> anyhow::Result<install::Report> {
        install::run(&install::Request {
            source: self.path(source),
            root: self.path("root"),
            overwrite,
            dry_run: false,
            ringd: None,
        })
    }

    /// The command is refused for this reason, and changes nothing.
    #[track_caller]
    fn refuses<T: std::fmt::Debug>(&self, why: &str, command: impl FnOnce() -> anyhow::Result<T>) {
        let before = self.tree();
        let error = command().expect_err(why);
        assert!(
            error.is::<Refused>() && error.to_string().contains(why),
            "{error:#}"
        );
        assert_eq!(self.tree(), before, "{why}");
    }
}

fn id(number: u8) -> NodeId {
    NodeId::new(&format!("node-{number}")).expect("valid")
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// A group to which this process may give a file.
fn group() -> u32 {
    if is_root() {
        4242
    } else {
        rustix::process::getegid().as_raw()
    }
}
