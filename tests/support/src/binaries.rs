//! Builds the programs under test once per test process, with the profile of the tests, unless
//! `tests/run` has built them.
//!
//! Cargo enables the features that the selected packages need. With the selection of
//! `cargo test --workspace`, the dependencies that it has built are reused.

use std::{
    ffi::OsStr,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

#[derive(Debug)]
pub struct Binaries {
    pub ringd: PathBuf,
    pub ringmaster: PathBuf,
}

/// The programs under test. Panics with cargo's output if the build fails.
pub fn binaries() -> &'static Binaries {
    static BUILT: OnceLock<Binaries> = OnceLock::new();
    BUILT.get_or_init(|| {
        let output = profile_dir();
        // set by `tests/run`, whose build of the unit tests would hold up this one
        if std::env::var_os("RINGD_TEST_PROGRAMS_BUILT").is_none() {
            build(&output);
        }
        find(&output)
    })
}

/// Copies a program, also over one that runs. `cp` does it: a child of another test could inherit
/// this process's descriptor for a moment, and a file that is open for writing cannot be executed.
pub fn install(program: &Path, to: &Path) {
    let copied = Command::new("cp")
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

/// `target/<profile>`. The test executable is in its `deps` directory.
fn profile_dir() -> PathBuf {
    let test = std::env::current_exe().expect("the test knows its own path");
    let deps = test.parent().and_then(Path::parent);
    deps.expect("the test lies in target/<profile>/deps").into()
}

fn build(output: &Path) {
    let target = output.parent().expect("a target directory");
    let profile = output.file_name().and_then(|name| name.to_str());
    let profile = match profile.expect("a profile name") {
        "debug" => "test",
        other => other,
    };
    let mut cargo = Command::new(env!("CARGO"));
    // Cargo sets these for a test. With them, it would build dependencies again whose build scripts
    // read them.
    let of_this_test = |name: &OsStr| {
        let name = name.to_string_lossy();
        name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
    };
    for (name, _) in std::env::vars_os().filter(|(name, _)| of_this_test(name)) {
        cargo.env_remove(name);
    }
    let built = cargo
        .current_dir(workspace())
        .args(["build", "--quiet", "--workspace"])
        .args(["--bin", "ringd", "--bin", "ringmaster"])
        // those of the client, which also select the features of the dev-dependencies
        .arg("--examples")
        .args(["--profile", profile, "--target-dir"])
        .arg(target)
        .output()
        .expect("cargo can be started");
    assert!(
        built.status.success(),
        "the programs under test do not build:\n{}",
        String::from_utf8_lossy(&built.stderr)
    );
}

fn find(output: &Path) -> Binaries {
    let path = |name: &str| {
        let path = output.join(format!("{name}{}", std::env::consts::EXE_SUFFIX));
        assert!(path.is_file(), "{} was not built", path.display());
        path
    };
    Binaries {
        ringd: path("ringd"),
        ringmaster: path("ringmaster"),
    }
}
