//! The binary of this process, and the systemd unit that runs it.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// How often the file is looked at.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Notices when the program file is replaced, as by an upgrade that waits for a restart.
pub struct Program {
    path: PathBuf,
    started: Option<Version>,
    /// When it was last checked, and the result.
    last: Mutex<(Option<Instant>, bool)>,
}

/// Identifies the content of a file without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    device: u64,
    inode: u64,
    changed_s: i64,
    bytes: u64,
}

impl Version {
    fn of(path: &Path) -> Option<Self> {
        let file = fs::metadata(path).ok()?;
        Some(Self {
            device: file.dev(),
            inode: file.ino(),
            changed_s: file.mtime(),
            bytes: file.len(),
        })
    }
}

impl Program {
    pub fn of_this_process() -> Self {
        Self::at(std::env::current_exe().unwrap_or_default())
    }

    fn at(path: PathBuf) -> Self {
        Self {
            started: Version::of(&path),
            path,
            last: Mutex::default(),
        }
    }

    pub fn path(&self) -> Option<String> {
        let path = self.path.display().to_string();
        (!path.is_empty()).then_some(path)
    }

    /// Whether another program is at its path. A missing one is not: it is being replaced, or the disk is
    /// not mounted.
    pub fn is_replaced(&self) -> bool {
        let mut last = self.last.lock();
        if last.0.is_none_or(|at| at.elapsed() >= CHECK_EVERY) {
            let there = Version::of(&self.path);
            *last = (
                Some(Instant::now()),
                there.is_some() && there != self.started,
            );
        }
        last.1
    }
}

/// The system unit whose main process this is.
pub fn systemd_unit() -> Option<String> {
    // also set in processes that the main one starts
    let main = std::env::var("SYSTEMD_EXEC_PID").ok()?;
    if main != std::process::id().to_string() {
        return None;
    }
    unit_in(&fs::read_to_string("/proc/self/cgroup").ok()?)
}

/// The unit in a text such as `0::/system.slice/ringd.service`.
fn unit_in(cgroups: &str) -> Option<String> {
    let paths = cgroups.lines().filter_map(|line| line.rsplit(':').next());
    let mut units = paths.filter(|path| path.starts_with("/system.slice/"));
    let unit = units.find_map(|path| path.rsplit('/').find(|part| part.ends_with(".service")));
    unit.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_program_is_noticed() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("ringd");
        fs::write(&path, "old").expect("written");
        let now = || Program::at(path.clone());
        let program = now();
        assert!(!program.is_replaced());
        let recheck = |program: &Program| {
            program.last.lock().0 = None;
            program.is_replaced()
        };
        fs::remove_file(&path).expect("removed");
        assert!(!recheck(&program), "it is being replaced");
        fs::write(&path, "newer").expect("written");
        assert!(recheck(&program));
        assert!(!now().is_replaced(), "after the restart");
    }

    #[test]
    fn only_system_units_are_named() {
        let cases = [
            ("0::/system.slice/ringd.service\n", Some("ringd.service")),
            (
                "0::/system.slice/system-ringd.slice/ringd@1.service",
                Some("ringd@1.service"),
            ),
            (
                "4:memory:/\n1:name=systemd:/system.slice/ringd.service/node\n",
                Some("ringd.service"),
            ),
            (
                "0::/user.slice/user-1000.slice/user@1000.service/app.slice/x.service",
                None,
            ),
            ("0::/user.slice/user-0.slice/session-1.scope", None),
            ("0::/", None),
        ];
        for (text, unit) in cases {
            assert_eq!(unit_in(text).as_deref(), unit, "{text}");
        }
    }
}
