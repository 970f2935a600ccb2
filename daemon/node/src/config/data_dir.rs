//! Where a relative data directory is if the node has a config file.
//!
//! It is beside that file, so that the working directory does not matter. 0.5.0 and earlier took it from the working
//! directory, so the node looks there first. It links a new directory there too, for a rollback, and for a start script
//! that writes its config file to a new place each time.

use std::{
    fs, io,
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

/// Ends the target of a link that a node has created. A link of the operator counts as the directory itself.
const LINK_MARK: &str = "/.";
/// Directories for settings, which may be read-only or in memory.
const NOT_FOR_DATA: [&str; 3] = ["/etc", "/run", "/dev"];

/// Where the data directory is.
#[derive(Debug, Clone, Default)]
pub struct Location {
    /// As the settings name it, which is where 0.5.0 and earlier look for it.
    pub as_given: PathBuf,
    /// Whether the config file alone leads to it, from any working directory.
    pub is_in_file: bool,
    /// For the log and `--check`; not part of the status.
    pub warning: Option<String>,
    /// It does not exist yet, and will be beside the file.
    pub is_new: bool,
}

impl Location {
    /// Links a new directory into the working directory. Call it when `dir` exists.
    pub fn create_link(&self, dir: &Path) {
        let (link, working_dir) = (&self.as_given, std::env::current_dir().unwrap_or_default());
        // a supervisor has chosen `/`, and the link of another node stays
        if !self.is_new
            || working_dir.parent().is_none()
            || !is_writable(&working_dir)
            || link.exists()
        {
            return;
        }
        let create = || -> io::Result<()> {
            if is_own_link(link) {
                tracing::warn!("{} led to a data directory that is gone", link.display());
                fs::remove_file(link)?;
            }
            link.parent().map_or(Ok(()), fs::create_dir_all)?;
            let mut target = dir.as_os_str().to_owned();
            target.push(LINK_MARK);
            symlink(target, link)
        };
        if let Err(error) = create() {
            tracing::warn!(
                "cannot link {} to the data directory: {error}",
                link.display()
            );
        }
    }
}

pub(super) fn resolve(layers: &Layers, id: &NodeId) -> Result<(PathBuf, Location), Failure> {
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
    let (in_beside, is_linked_here) = (is_of_node(&beside), is_own_link(&here));
    let in_here = if is_linked_here {
        !in_beside && is_of_node(&here)
    } else {
        format_of(&here).is_some()
    };
    if in_beside && (!in_here || is_same_place(&here, &beside)) {
        location.is_in_file = true;
        return Ok((beside, location));
    }
    // a service or container has its settings there, and its disk at the working directory
    let is_for_settings =
        NOT_FOR_DATA.iter().any(|dir| parent.starts_with(dir)) || !is_writable(&parent);
    // a deployment may point the link to another directory
    let is_linked = file.is_some_and(|file| file.ancestors().any(Path::is_symlink));
    let is_new = !in_here && (is_linked_here || !here.exists()) && format_of(&beside).is_none();
    if is_new && is_in_file && !is_for_settings && !is_linked {
        location.is_new = true;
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

pub(super) fn is_same_place(a: &Path, b: &Path) -> bool {
    let place = |path: &Path| {
        path.canonicalize()
            .or_else(|_| std::path::absolute(path))
            .ok()
    };
    place(a) == place(b)
}

fn is_own_link(path: &Path) -> bool {
    let target = fs::read_link(path);
    target.is_ok_and(|target| {
        target
            .as_os_str()
            .as_encoded_bytes()
            .ends_with(LINK_MARK.as_bytes())
    })
}

fn is_writable(dir: &Path) -> bool {
    access(dir, Access::WRITE_OK).is_ok()
}
