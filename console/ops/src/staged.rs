//! Files that get their names only when they are complete.

use std::{fs::Permissions, io::Write, os::unix::fs::PermissionsExt, path::Path};

use anyhow::Context;
use tempfile::NamedTempFile;

/// A file without a name in `dir`. The umask reduces its mode.
pub fn staged(dir: &Path, content: &[u8], mode: u32) -> anyhow::Result<NamedTempFile> {
    let mut builder = tempfile::Builder::new();
    let file = builder
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(dir);
    let mut file = file.with_context(|| format!("cannot write to {}", dir.display()))?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    Ok(file)
}
