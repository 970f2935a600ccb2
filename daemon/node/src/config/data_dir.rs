//! Where a relative data directory is if the node has a config file.
//!
//! 0.6.0 created it beside that file, and earlier releases in the working directory. So the node looks in both places. It
//! creates a new one in the working directory, with a link beside the file, and so finds it after either has changed.

use std::{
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

/// Where the data directory is.
#[derive(Debug, Clone, Default)]
pub struct Location {
    /// As the settings name it, which is where 0.5.0 and earlier look for it.
    pub as_given: PathBuf,
    /// Whether the config file alone leads to it, from any working directory.
    pub is_in_file: bool,
    /// For the log and `--check`; not part of the status.
    pub warning: Option<String>,
    /// The link that a new directory needs.
    link: Option<PathBuf>,
}

impl Location {
    /// Call it when the directory exists.
    pub fn create_link(&self) {
        let Some(link) = &self.link else { return };
        let parent = link.parent().map_or(Ok(()), std::fs::create_dir_all);
        let target = parent.and_then(|()| std::path::absolute(&self.as_given));
        match target.and_then(|target| symlink(target, link)) {
            // of an earlier generation, or of another node with the same file
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(error) => tracing::warn!(
                "cannot link {} to the data directory: {error}",
                link.display()
            ),
            Ok(()) => {}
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
    let is_foreign = || {
        matches!(
            IdentityStore::check(&beside, id, None),
            Err(IdentityError::OtherNode { .. })
        )
    };
    let (in_here, in_beside) = (
        format_of(&here).is_some(),
        format_of(&beside).is_some() && !is_foreign(),
    );
    if in_beside && (!in_here || here.canonicalize().ok() == beside.canonicalize().ok()) {
        location.is_in_file = true;
        return Ok((beside, location));
    }
    // a service or container has its settings there, and its disk at the working directory
    let is_for_settings = parent.starts_with("/etc") || !is_writable(&parent);
    // a deployment may point the link to another directory
    let is_linked = file.is_some_and(|file| file.ancestors().any(Path::is_symlink));
    if is_in_file
        && !is_for_settings
        && !is_linked
        && !here.exists()
        && format_of(&beside).is_none()
    {
        // the operator has prepared it, or a supervisor has chosen the working directory
        if beside.exists() || working_dir.parent().is_none() || !is_writable(&working_dir) {
            return Ok((beside, location));
        }
        location.link = Some(beside);
        return Ok((here, location));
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

fn is_writable(dir: &Path) -> bool {
    access(dir, Access::WRITE_OK).is_ok()
}
