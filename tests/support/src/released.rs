//! The programs of the releases, which `.ci/released` puts into `target/released`.

use ringmaster_shared::api::expiry::REASON_DEADLINES_NOT_ACCEPTED;

use crate::{
    binaries::{Binaries, workspace},
    client::Api,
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

/// Asserts that an upgraded node refuses a `ttl`, as it must while the way back is open.
pub async fn refuses_deadlines(api: &Api) {
    let reply = api.put_expiring("refused", 60).await.expect("response");
    assert_eq!(reply.status, 409, "{}", reply.text());
    let reason = &reply.error().details["reason"];
    assert_eq!(reason, REASON_DEADLINES_NOT_ACCEPTED);
}

/// Runs each function as a test with each release. It gets the release and its programs.
#[macro_export]
macro_rules! with_each_release {
    ($($test:ident),+) => {
        $(mod $test {
            $crate::with_each_release!(@one $test, release_604e5a4, FIRST);
            $crate::with_each_release!(@one $test, release_7b37152, SECOND);
            $crate::with_each_release!(@one $test, release_e74669e, V0_2_0);
        })+
    };
    (@one $test:ident, $name:ident, $release:ident) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            let release = $crate::released::$release;
            if let Some(programs) = release.programs() {
                super::$test(release, &programs).await;
            }
        }
    };
}
