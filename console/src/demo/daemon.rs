//! Finds the `ringd` that the demo starts. If there is none, the error says how to install it.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
};

use anyhow::bail;
use ringmaster_ops::format::shell_word;

const NAME: &str = "ringd";

/// The daemon beside this program, or the one in `PATH`.
pub fn find() -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe()?;
    let beside = program.with_file_name(NAME);
    if beside.is_file() {
        return Ok(beside);
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs: Vec<PathBuf> = std::env::split_paths(&path).collect();
    match dirs.iter().map(|dir| dir.join(NAME)).find(|p| p.is_file()) {
        Some(found) => Ok(found),
        None => bail!(how_to_install(&program, &dirs, Path::is_file)),
    }
}

/// The advice depends on where this binary is: in a build directory, in `PATH`, or elsewhere.
fn how_to_install(program: &Path, path: &[PathBuf], is_file: impl Fn(&Path) -> bool) -> String {
    let dir = program.parent().unwrap_or(Path::new("."));
    // ROOT/target/PROFILE/ringmaster
    let root = dir
        .parent()
        .filter(|target| target.file_name() == Some(OsStr::new("target")))
        .and_then(Path::parent);
    let release = dir.ends_with("release");
    let word = |path: &Path| shell_word(&path.display().to_string());
    match root.map(|root| root.join("Cargo.toml")) {
        Some(manifest) if is_file(&manifest) => format!(
            "ringd is not built; build it with: cargo build {}-p ringd --manifest-path {}",
            if release { "--release " } else { "" },
            word(&manifest),
        ),
        _ if path.iter().any(|known| known == dir) => format!(
            "ringd is not installed; build it in the sources of ringmaster and install it \
             beside ringmaster: cargo build --release -p ringd && install target/release/ringd {}",
            word(dir)
        ),
        _ => format!(
            "ringd is neither in {} nor in PATH; copy the ringd that was built with this \
             ringmaster there, or name one with --ringd FILE",
            word(dir)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_depends_on_the_location() {
        let cases = [
            (
                "/src/target/release/ringmaster",
                "cargo build --release -p ringd --manifest-path /src/Cargo.toml",
            ),
            (
                "/src/target/debug/ringmaster",
                "cargo build -p ringd --manifest-path /src/Cargo.toml",
            ),
            (
                "/usr/local/bin/ringmaster",
                "install target/release/ringd /usr/local/bin",
            ),
            ("/tmp/ringmaster", "ringd is neither in /tmp nor in PATH"),
            // a `target` directory without sources
            (
                "/other/target/debug/ringmaster",
                "neither in /other/target/debug",
            ),
            ("/my files/ringmaster", "neither in '/my files' nor"),
        ];
        let path = ["/usr/bin", "/usr/local/bin"].map(PathBuf::from);
        let is_file = |file: &Path| file == Path::new("/src/Cargo.toml");
        for (program, part) in cases {
            let advice = how_to_install(Path::new(program), &path, is_file);
            assert!(advice.contains(part), "{program}: {advice}");
        }
    }
}
