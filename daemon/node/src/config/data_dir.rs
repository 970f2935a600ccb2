//! Where a relative data directory is if the node has a config file.
//!
//! It is beside that file, so that the working directory does not matter. 0.5.0 and earlier took it from the working
//! directory, and their installations keep it there.

use std::path::{Path, PathBuf};

use ringd_base::{
    failure::Failure,
    identity::{IdentityError, IdentityStore, format_of},
};
use ringmaster_shared::id::NodeId;
use rustix::fs::{Access, access};

use super::layers::{Layers, Origin};

pub(super) fn as_given(layers: &Layers, id: &NodeId) -> Result<PathBuf, Failure> {
    let given = layers.optional("data_dir", |text| layers.path(text))?;
    Ok(given.unwrap_or_else(|| Path::new("data").join(id.as_str())))
}

/// The directory, and a warning if it still depends on the working directory.
pub(super) fn resolve(layers: &Layers, id: &NodeId) -> Result<(PathBuf, Option<String>), Failure> {
    let here = as_given(layers, id)?;
    let origin = layers.all(&["data_dir"]).pop().map(|given| given.origin);
    let is_in_file = matches!(origin, Some(Origin::File { .. }));
    let file = layers
        .file
        .as_ref()
        .filter(|_| here.is_relative() && (is_in_file || origin.is_none()));
    let parent = file.and_then(|file| {
        std::path::absolute(&file.path)
            .ok()?
            .parent()?
            .canonicalize()
            .ok()
    });
    let Some(parent) =
        parent.filter(|parent| std::env::current_dir().ok().as_ref() != Some(parent))
    else {
        return Ok((here, None));
    };
    let beside = parent.join(&here);
    let is_beside = if format_of(&here).is_some() {
        false
    } else if format_of(&beside).is_some() {
        !matches!(
            IdentityStore::check(&beside, id, None),
            Err(IdentityError::OtherNode { .. })
        )
    } else {
        // a service or container has its settings there, and its disk at the working directory
        let is_for_settings =
            parent.starts_with("/etc") || access(&parent, Access::WRITE_OK).is_err();
        // a deployment may point the link to another directory
        let is_linked = file.is_some_and(|file| file.path.ancestors().any(Path::is_symlink));
        is_in_file && !is_for_settings && !is_linked && !here.exists()
    };
    if is_beside {
        return Ok((beside, None));
    }
    let warning = format!(
        "the data directory {} depends on the working directory, so a start elsewhere may use {} or an empty one; set data_dir to an absolute path",
        here.display(),
        beside.display()
    );
    Ok((here, Some(warning)))
}
