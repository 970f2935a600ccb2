//! Starts the child processes of tests, without the settings of the user who runs them.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, LazyLock, Once},
    time::SystemTime,
};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT};

/// A command whose environment has only [`environment`].
#[expect(clippy::disallowed_methods, reason = "this is its replacement")]
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(environment());
    command
}

/// [`command`] for tokio.
pub fn async_command(program: impl AsRef<OsStr>) -> tokio::process::Command {
    command(program).into()
}

/// `PATH`, `TMPDIR`, a `HOME` of this test process, and an empty config file for the console.
pub fn environment() -> Vec<(&'static str, OsString)> {
    static SIGNALS: Once = Once::new();
    // does not exist until a child creates it
    static HOME: LazyLock<PathBuf> = LazyLock::new(|| {
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970");
        profile_dir().join(format!("test-homes/{}", now.as_nanos()))
    });
    SIGNALS.call_once(catch_ignored_signals);
    vec![
        ("PATH", env::var_os("PATH").unwrap_or_default()),
        ("TMPDIR", env::temp_dir().into()),
        ("HOME", HOME.clone().into()),
        ("RINGMASTER_CONFIG", "/dev/null".into()),
    ]
}

/// `nohup` and the background jobs of a script ignore these signals. A child would inherit that, and a shell could
/// not trap them. A handler is not inherited.
fn catch_ignored_signals() {
    let status = fs::read_to_string("/proc/self/status").expect("/proc is mounted");
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = u64::from_str_radix(mask.expect("listed").trim(), 16).expect("a mask");
    for signal in [SIGHUP, SIGINT, SIGQUIT] {
        if ignored & (1 << (signal - 1)) != 0 {
            signal_hook::flag::register(signal, Arc::default()).expect("a handler");
        }
    }
}

/// `target/<profile>`, which has the binaries.
pub fn profile_dir() -> PathBuf {
    let program = env::current_exe().expect("the test knows its own path");
    let dir = program.parent().expect("a directory");
    let above_deps = dir.parent().filter(|_| dir.ends_with("deps"));
    let dir = above_deps.unwrap_or(dir);
    // .ci/run keeps all but the binaries outside the clone
    let build_dir = env::var_os("CARGO_BUILD_BUILD_DIR");
    match build_dir.and_then(|build_dir| dir.strip_prefix(build_dir).ok()) {
        Some(profile) => Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../target")
            .join(profile)
            .canonicalize()
            .expect("the binaries are built"),
        None => dir.to_owned(),
    }
}

/// Panics unless this program is installed.
pub fn require(program: &str) {
    let path = env::var_os("PATH").unwrap_or_default();
    let is_found = env::split_paths(&path).any(|dir| dir.join(program).is_file());
    assert!(is_found, "this test needs {program}, which is not in PATH");
}

/// Panics unless the test runs as root in its own namespaces, where its mounts and links end with it.
pub fn require_root() {
    let is_isolated = env::var_os("RINGD_TEST_ISOLATED").is_some();
    assert!(
        is_isolated,
        "run this test as root with `tests/run --system`"
    );
}
