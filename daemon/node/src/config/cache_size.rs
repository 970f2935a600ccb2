//! The default of `storage.cache_bytes`: a part of the memory that this process may use.

use std::{fs, path::Path};

use rustix::process::{Resource, getrlimit};

/// The rest is for requests, a compaction's second cache, the kernel's page cache, and other programs.
const MEMORY_PARTS: u64 = 8;
const BYTES_MIN: u64 = 64 << 20;

/// The memory that this process may use.
pub fn usable_memory() -> Option<u64> {
    let own_limits = [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current);
    let limits = own_limits.into_iter().chain([memory(Path::new("/"))]);
    limits.flatten().min()
}

pub fn default_bytes() -> u64 {
    let memory = usable_memory().unwrap_or(0);
    let bytes = (memory / MEMORY_PARTS).max(BYTES_MIN);
    tracing::info!(
        "the table's cache may use {} MiB of {} MiB of memory (storage.cache_bytes)",
        bytes >> 20,
        memory >> 20
    );
    bytes
}

/// The memory of the machine, or the lowest limit of this process's cgroups and their parents.
fn memory(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let machine = read(Path::new("proc/meminfo"));
    let kib = machine.lines().find_map(|l| l.strip_prefix("MemTotal:"))?;
    let mut least = kib.trim_end_matches("kB").trim().parse::<u64>().ok()? * 1024;
    for line in read(Path::new("proc/self/cgroup")).lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (mount, files): (_, &[&str]) = match fields.next() {
            Some("") => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            Some("memory") => (
                "sys/fs/cgroup/memory",
                &["memory.limit_in_bytes", "memory.stat"],
            ),
            _ => continue,
        };
        let own = fields.next().unwrap_or_default().trim_start_matches('/');
        // a container may have its own cgroup at the mount point, whatever its path
        for group in Path::new(own).ancestors() {
            let limit = |file| read(&Path::new(mount).join(group).join(file));
            let limits = files.iter().map(limit);
            least = limits.fold(least, |least, text| {
                // with cgroup v1, only this line shows the limit of a parent that is not mounted
                let mut lines = text.lines();
                let inherited = lines.find_map(|l| l.strip_prefix("hierarchical_memory_limit "));
                let limit = inherited.unwrap_or(&text).trim().parse();
                limit.map_or(least, |limit| least.min(limit))
            });
        }
    }
    Some(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory_with(cgroup: &str, limits: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().expect("temp dir");
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            fs::write(path, format!("{text}\n")).expect("written");
        };
        write("proc/meminfo", "MemTotal:        8 kB\nMemFree: 1 kB");
        write("proc/self/cgroup", cgroup);
        for (path, limit) in limits {
            write(&format!("sys/fs/cgroup/{path}"), limit);
        }
        memory(root.path())
    }

    #[test]
    fn the_lowest_limit_of_the_machine_and_the_cgroups_counts() {
        let unit = "0::/system.slice/ringd.service";
        let own = "system.slice/ringd.service/memory.max";
        assert_eq!(memory_with(unit, &[(own, "max")]), Some(8192));
        assert_eq!(memory_with(unit, &[(own, "9000")]), Some(8192));
        let parent = ("system.slice/memory.high", "2000");
        assert_eq!(memory_with(unit, &[(own, "3000"), parent]), Some(2000));
        assert_eq!(memory_with("0::/", &[("memory.max", "1000")]), Some(1000));
        let version_1 = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1";
        let limit = ("memory/memory.limit_in_bytes", "500");
        assert_eq!(memory_with(version_1, &[limit]), Some(500));
        let of_parent = ("memory/memory.stat", "rss 7\nhierarchical_memory_limit 400");
        assert_eq!(memory_with(version_1, &[limit, of_parent]), Some(400));
        assert!(memory(Path::new("/")).is_some(), "this machine");
    }
}
