//! Finds the binaries that are compared, and prints their versions.

use std::path::{Path, PathBuf};

use anyhow::Context;
use tokio::process::Command;

pub fn in_path(name: &str) -> Option<PathBuf> {
    let dirs = std::env::var_os("PATH")?;
    let mut candidates = std::env::split_paths(&dirs).map(|dir| dir.join(name));
    candidates.find(|path| path.is_file())
}

pub async fn print_version(program: &Path) -> anyhow::Result<()> {
    let output = Command::new(program).arg("--version").output().await;
    let output = output.with_context(|| format!("cannot start {}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().next().unwrap_or("unknown version");
    println!("{}: {version}", program.display());
    Ok(())
}
