//! Where a relative data directory is if the node has a config file.
//!
//! It is beside that file, so that the working directory does not matter. Older releases created it in the working
//! directory, so the node looks there first.
//!
//! A start script may write its config file to a new place each time, and then means the earlier directory. A test
//! fixture does the same outside its working directory, and means a new one. So a new directory below the working directory
//! gets a link there, and the preflight refuses a start that would leave it behind. No node opens a directory through that link.

use std::{
    fs, io,
    net::SocketAddr,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use ringd_base::{
    failure::Failure,
    identity::{IdentityError, IdentityStore, format_of},
};
use ringmaster_shared::id::NodeId;
use rustix::fs::{Access, access};

use super::layers::{Layers, Origin};

/// Directories for settings, which may be read-only or in memory.
const NOT_FOR_DATA: [&str; 3] = ["/etc", "/run", "/dev"];

/// Where the data directory is.
#[derive(Debug, Clone, Default)]
pub struct Location {
    /// As the settings name it.
    pub as_given: PathBuf,
    /// Whether the config file alone leads to it, from any working directory.
    pub is_in_file: bool,
    /// For the log and `--check`; not part of the status.
    pub warning: Option<String>,
    /// It does not exist yet, and will be beside the file.
    pub is_new: bool,
    /// The name of its link in the working directory.
    pub link: PathBuf,
    pub intended: Option<IntendedDirectory>,
}

/// The data directory that the operator probably means, although the settings lead to a new one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IntendedDirectory {
    /// The node has used it with a config file in another place.
    Linked(PathBuf),
    /// The config file names it, but the variable of the container image overrides that.
    Volume(PathBuf),
}

impl Location {
    /// Links a new directory into the working directory, if it is below that. Call it when `dir` exists.
    pub fn create_link(&self, dir: &Path) {
        let (link, working_dir) = (&self.link, std::env::current_dir().unwrap_or_default());
        // a supervisor has chosen `/`
        let is_below = dir.starts_with(&working_dir) && working_dir.parent().is_some();
        if !self.is_new || !is_below || !is_writable(&working_dir) {
            return;
        }
        let create = || -> io::Result<()> {
            if link.is_symlink() {
                fs::remove_file(link)?;
            }
            symlink(dir, link)
        };
        if let Err(error) = create() {
            tracing::warn!(
                "cannot link {} to the data directory: {error}",
                link.display()
            );
        }
    }
}

pub(super) fn resolve(
    layers: &Layers,
    id: &NodeId,
    address: SocketAddr,
) -> Result<(PathBuf, Location), Failure> {
    let (dir, mut location) = choose(layers, id)?;
    // IDs are unique only within a cluster, and a link may be copied with its directory
    let place = std::path::absolute(&location.as_given).unwrap_or_default();
    let tag = crc32fast::hash(format!("{address} {}", place.display()).as_bytes());
    location.link = format!(".ringd-{id}-{tag:08x}").into();
    let linked = fs::read_link(&location.link).ok();
    let linked = linked
        .filter(|earlier| !dir.exists() && layers.file.is_some() && format_of(earlier).is_some());
    location.intended = linked.map(IntendedDirectory::Linked);
    Ok((dir, location))
}

fn choose(layers: &Layers, id: &NodeId) -> Result<(PathBuf, Location), Failure> {
    let given = layers.optional("data_dir", |text| layers.path(text))?;
    let here = given.unwrap_or_else(|| Path::new("data").join(id.as_str()));
    let origin = layers.all(&["data_dir"]).pop().map(|given| given.origin);
    let is_in_file = layers.file.is_some() && matches!(origin, Some(Origin::File { .. }));
    let mut location = Location {
        as_given: here.clone(),
        is_in_file,
        ..Location::default()
    };
    let file = layers.file.as_ref().map(|file| &*file.path);
    let file = file.filter(|_| here.is_relative() && (is_in_file || origin.is_none()));
    let parent = file.and_then(|file| {
        std::path::absolute(file)
            .ok()?
            .parent()?
            .canonicalize()
            .ok()
    });
    let working_dir = std::env::current_dir().unwrap_or_default();
    let Some(parent) = parent.filter(|parent| *parent != working_dir) else {
        return Ok((here, location));
    };
    let beside = parent.join(&here);
    let is_of_node = |dir: &Path| {
        format_of(dir).is_some()
            && !matches!(
                IdentityStore::check(dir, id, None),
                Err(IdentityError::OtherNode { .. })
            )
    };
    let (in_beside, in_here) = (is_of_node(&beside), format_of(&here).is_some());
    if in_beside && (!in_here || is_same_place(&here, &beside)) {
        location.is_in_file = true;
        return Ok((beside, location));
    }
    // a deployment may point the link to another directory
    let is_linked = file.is_some_and(|file| file.ancestors().any(Path::is_symlink));
    let is_new = !here.exists() && format_of(&beside).is_none();
    if is_new && is_in_file && !is_for_settings(&parent) && !is_linked {
        location.is_new = true;
        location.warning = Some(format!(
            "the new data directory is {}, beside the config file and not in the working directory",
            beside.display()
        ));
        return Ok((beside, location));
    }
    let (shown, other) = (here.display(), beside.display());
    let danger = if in_beside {
        format!("both {shown} and {other} hold data of this node, and it uses the first")
    } else {
        format!(
            "the data directory {shown} depends on the working directory, so a start elsewhere may use {other} or an empty one"
        )
    };
    location.warning = Some(format!("{danger}; set data_dir to an absolute path"));
    location.is_in_file = false;
    Ok((here, location))
}

/// A service or container has its settings in such a directory, and its disk at the working directory.
pub(super) fn is_for_settings(dir: &Path) -> bool {
    NOT_FOR_DATA.iter().any(|other| dir.starts_with(other)) || !is_writable(dir)
}

pub(super) fn is_same_place(a: &Path, b: &Path) -> bool {
    let place = |path: &Path| {
        path.canonicalize()
            .or_else(|_| std::path::absolute(path))
            .ok()
    };
    place(a) == place(b)
}

fn is_writable(dir: &Path) -> bool {
    access(dir, Access::WRITE_OK).is_ok()
}
