//! The binaries under test.
//!
//! `cargo test` and `tests/run` build them before any test runs; `cargo test -p tests` does not.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use crate::process::{self, profile_dir};

#[derive(Debug)]
pub struct Binaries {
    pub ringd: PathBuf,
    pub ringmaster: PathBuf,
}

pub fn binaries() -> &'static Binaries {
    static BUILT: OnceLock<Binaries> = OnceLock::new();
    let path = |name: &str| {
        let path = profile_dir().join(name);
        assert!(
            path.is_file(),
            "{} is missing; run `cargo build`",
            path.display()
        );
        path
    };
    BUILT.get_or_init(|| Binaries {
        ringd: path("ringd"),
        ringmaster: path("ringmaster"),
    })
}

/// Copies a program, also over one that runs. `cp` does it: a child of another test could inherit
/// this process's descriptor for a moment, and a file that is open for writing cannot be executed.
pub fn install(program: &Path, to: &Path) {
    let copied = process::command("cp")
        .arg("--remove-destination")
        .args([program, to])
        .status();
    assert!(copied.expect("cp runs").success());
}

/// [`install`] for a program with this content.
pub fn write_program(content: impl AsRef<[u8]>, to: &Path) {
    let source = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&source, content).expect("written");
    fs::set_permissions(&source, fs::Permissions::from_mode(0o755)).expect("executable");
    install(source.path(), to);
}

/// The root of the repository.
pub fn workspace() -> &'static Path {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("the package lies in tests/support")
}
