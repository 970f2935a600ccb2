//! A small file system that a test can fill, and thin volumes that have it as their pool.

use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::{MetadataExt, symlink},
    path::{Path, PathBuf},
};

use rustix::fs::{FallocateFlags, fallocate, major, minor, statvfs, syncfs};

use crate::{
    node::copy_dir,
    process::{self, require_root},
};

pub const MIB: u64 = 1 << 20;

/// A mounted tmpfs, unmounted when dropped.
pub struct SmallDisk {
    pub path: PathBuf,
}

impl SmallDisk {
    pub fn mount(path: PathBuf, mib: u64) -> Self {
        require_root();
        fs::create_dir_all(&path).expect("created");
        let size = format!("size={mib}m");
        let mut mount = process::command("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]);
        let done = mount.arg(&path).output();
        assert!(done.as_ref().is_ok_and(|o| o.status.success()), "{done:?}");
        Self { path }
    }

    /// Takes no memory, unlike [`Self::fill`]. The size must hold what is stored.
    pub fn resize(&self, mib: u64) {
        let mut mount = process::command("mount");
        mount.args(["-o", &format!("remount,size={mib}m")]);
        assert!(
            mount
                .arg(&self.path)
                .status()
                .expect("mount runs")
                .success()
        );
    }

    /// Leaves less than 2 MiB free, until the next [`Self::resize`].
    pub fn exhaust(&self) {
        let stat = statvfs(&self.path).expect("a file system");
        self.resize((stat.f_blocks - stat.f_bfree) * stat.f_frsize / MIB + 2);
    }

    /// Moves a directory to this disk, and leaves a symbolic link in its place.
    pub fn take_over(&self, dir: &Path) {
        let moved = self.path.join("data");
        copy_dir(dir, &moved);
        fs::remove_dir_all(dir).expect("the directory can be removed");
        symlink(moved, dir).expect("a link");
    }

    /// Reverts [`Self::take_over`].
    pub fn hand_back(self, dir: &Path) {
        fs::remove_file(dir).expect("the link can be removed");
        copy_dir(&self.path.join("data"), dir);
        // the mount namespaces of other nodes may keep the file system alive
        fs::remove_dir_all(self.path.join("data")).expect("the directory can be removed");
    }

    fn filler(&self) -> PathBuf {
        self.path.join("foreign-file")
    }

    /// Fills the disk with a foreign file, except for `leave` bytes.
    pub fn fill(&self, leave: u64) {
        let mut options = File::options();
        let file = options.create(true).append(true).open(self.filler());
        let mut file = file.expect("created");
        let stat = statvfs(&self.path).expect("a file system");
        // Measured once: the node may release its ballast while the file grows, and that space is not to be taken too.
        let mut rest = match leave {
            0 => u64::MAX,
            _ => (stat.f_bavail * stat.f_frsize).saturating_sub(leave),
        };
        while rest > 0 && file.write_all(&vec![1; rest.min(MIB) as usize]).is_ok() {
            rest = rest.saturating_sub(MIB);
        }
    }

    pub fn clear(&self) {
        fs::remove_file(self.filler()).expect("there");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount_lazily(&self.path);
    }
}

/// An ext4 file system whose data blocks take space in a pool only when they are written back. So with a full pool,
/// writes succeed and their write-back fails. Unmounted when dropped.
pub struct ThinVolume {
    pub path: PathBuf,
    image: PathBuf,
}

impl ThinVolume {
    const BLOCK: u64 = 4096;

    pub fn create(pool: &SmallDisk, path: PathBuf, mib: u64) -> Self {
        let image = pool.path.join(path.file_name().expect("a name"));
        let file = File::create(&image).expect("created");
        file.set_len(mib * MIB).expect("sparse");
        let eagerly = "nodiscard,lazy_itable_init=0,lazy_journal_init=0";
        run("mkfs.ext4", &["-q", "-b", "4096", "-E", eagerly], &[&image]);
        // the metadata gets its space at once, or the file system would turn read-only
        let groups = run("dumpe2fs", &[], &[&image]);
        let free = groups
            .lines()
            .filter_map(|line| line.strip_prefix("  Free blocks: "));
        let mut used_from = 0;
        for range in free.flat_map(|ranges| ranges.split(", ")) {
            let Some((first, last)) = range.split_once('-') else {
                continue;
            };
            let [first, last] = [first, last].map(|block| block.parse::<u64>().expect("a block"));
            let (at, len) = (
                used_from * Self::BLOCK,
                (first - used_from).max(1) * Self::BLOCK,
            );
            fallocate(&file, FallocateFlags::empty(), at, len).expect("allocated");
            used_from = last + 1;
        }
        fs::create_dir_all(&path).expect("created");
        let volume = Self { path, image };
        volume.mount();
        volume
    }

    fn mount(&self) {
        run("mount", &["-o", "loop"], &[&self.image, &self.path]);
        // a loop device reports success for a request of which only the first blocks fit into the pool
        self.limit_requests(Self::BLOCK).expect("a limit");
    }

    /// The limit stays with the loop device, also for its next user.
    fn limit_requests(&self, bytes: u64) -> anyhow::Result<()> {
        let device = fs::metadata(&self.path)?.dev();
        let queue = format!("/sys/dev/block/{}:{}/queue", major(device), minor(device));
        let highest = fs::read_to_string(format!("{queue}/max_hw_sectors_kb"))?;
        let kib = (bytes / 1024).min(highest.trim().parse()?);
        Ok(fs::write(
            format!("{queue}/max_sectors_kb"),
            kib.to_string(),
        )?)
    }

    /// Has the kernel write all dirty pages back, as it would within a minute. That may fail.
    pub fn write_back(&self) {
        let _ = syncfs(File::open(&self.path).expect("mounted"));
    }

    /// Empties its page cache, as a reboot does.
    pub fn remount(&self) {
        self.limit_requests(u64::MAX).expect("no limit");
        run("umount", &[], &[&self.path]);
        self.mount();
    }
}

impl Drop for ThinVolume {
    fn drop(&mut self) {
        let _ = self.limit_requests(u64::MAX);
        unmount_lazily(&self.path);
    }
}

/// The nodes may still run.
fn unmount_lazily(path: &Path) {
    let _ = process::command("umount").arg("-l").arg(path).status();
}

/// Returns its output.
fn run(program: &str, flags: &[&str], paths: &[&Path]) -> String {
    let done = process::command(program).args(flags).args(paths).output();
    let done = done.unwrap_or_else(|why| panic!("{program}: {why}"));
    assert!(done.status.success(), "{program}: {done:?}");
    String::from_utf8_lossy(&done.stdout).into_owned()
}
