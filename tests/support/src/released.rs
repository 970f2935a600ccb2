//! The binaries of releases, which `.ci/released` puts into `target/released`.

use crate::binaries::{Binaries, workspace};

#[derive(Debug, Clone, Copy)]
pub struct Release {
    commit: &'static str,
}

/// 0.10.0, the only release that works beside today's binaries.
pub const LATEST: Release = Release { commit: "cd46192" };
/// 0.9.0, which today's nodes refuse.
pub const TOO_OLD: Release = Release { commit: "4c8e373" };

impl Release {
    pub fn programs(self) -> Binaries {
        let dir = workspace().join("target/released").join(self.commit);
        assert!(
            dir.is_dir(),
            "{} is missing; run .ci/released",
            dir.display()
        );
        Binaries {
            ringd: dir.join("ringd"),
            ringmaster: dir.join("ringmaster"),
        }
    }
}
