//! The programs of the releases, which `.ci/released` puts into `target/released`.

use super::{
    binaries::{Binaries, workspace},
    skip::skipped,
};

#[derive(Debug, Clone, Copy)]
pub struct Release {
    pub commit: &'static str,
    /// Whether a conditional write wins an election before it is stored.
    pub holds_elections: bool,
}

/// The first build of 0.1.0.
pub const FIRST: Release = Release {
    commit: "604e5a4",
    holds_elections: false,
};
/// The second build of 0.1.0.
pub const SECOND: Release = Release {
    commit: "7b37152",
    holds_elections: false,
};
pub const V0_2_0: Release = Release {
    commit: "e74669e",
    holds_elections: true,
};

impl Release {
    /// `None` skips the test.
    pub fn programs(self) -> Option<Binaries> {
        let dir = workspace().join("target/released").join(self.commit);
        if !dir.is_dir() {
            skipped("the programs of the releases are missing; run .ci/released");
            return None;
        }
        Some(Binaries {
            ringd: dir.join("ringd"),
            ringmaster: dir.join("ringmaster"),
        })
    }
}
