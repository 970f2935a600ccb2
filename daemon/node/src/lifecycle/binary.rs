//! The binary of this process, and the systemd unit that runs it.

use std::{fs, os::unix::fs::MetadataExt, path::PathBuf};

use crate::file_version::FileVersion;

/// Notices when the program file is replaced, as by an upgrade that waits for a restart.
pub struct BinaryFile {
    /// The running binary, and the path that a restart executes: that may be a symlink or a wrapper script.
    files: [(PathBuf, Option<FileVersion>); 2],
}

impl BinaryFile {
    pub fn at(executed: PathBuf) -> Self {
        let paths = [std::env::current_exe().unwrap_or_default(), executed];
        Self {
            files: paths.map(|path| (path.clone(), FileVersion::of(&path))),
        }
    }

    pub fn path(&self) -> Option<String> {
        let path = self.files[0].0.display().to_string();
        (!path.is_empty()).then_some(path)
    }

    /// Whether another program is at its path. A missing one is not: it is being replaced, or the disk is
    /// not mounted.
    pub fn is_replaced(&self) -> bool {
        let mut files = self.files.iter();
        files.any(|(path, started)| FileVersion::of(path).is_some_and(|now| Some(now) != *started))
    }

    /// Why no user could execute the program at its path. As above, a missing one does not count.
    pub fn obstacle(&self) -> Option<String> {
        let path = &self.files[1].0;
        let mode = fs::metadata(path).ok()?.mode() & 0o7777;
        (mode & 0o111 == 0)
            .then(|| format!("{} is not executable (mode {mode:04o})", path.display()))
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
        let now = || BinaryFile::at(path.clone());
        let program = now();
        assert!(!program.is_replaced());
        fs::remove_file(&path).expect("removed");
        assert!(!program.is_replaced(), "it is being replaced");
        fs::write(&path, "newer").expect("written");
        assert!(program.is_replaced());
        assert!(!now().is_replaced(), "after the restart");
    }

    #[test]
    fn a_switched_symlink_is_noticed() {
        let dir = tempfile::tempdir().expect("a directory");
        let link = dir.path().join("ringd");
        let point_to = |name: &str| {
            fs::write(dir.path().join(name), name).expect("written");
            std::os::unix::fs::symlink(name, &link).expect("linked");
        };
        point_to("old");
        let program = BinaryFile::at(link.clone());
        fs::remove_file(&link).expect("removed");
        point_to("new");
        assert!(program.is_replaced());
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
