//! The programs of the releases, which `.ci/released` puts into `target/released`.
//!
//! `.ci/run` has only the latest. A test that needs another one has `earlier_release` in its name or module.

use ringmaster_shared::api::expiry::REASON_DEADLINES_NOT_ACCEPTED;

use crate::{
    binaries::{Binaries, workspace},
    client::Api,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release {
    pub commit: &'static str,
    /// Whether a conditional write wins an election before it is stored.
    pub holds_elections: bool,
    /// Whether it stores values that expire.
    pub has_deadlines: bool,
    /// Whether a cluster that it founds uses data format 6.
    pub has_format_6: bool,
    /// Whether its HTTP port stays open while it restarts with a later binary.
    pub keeps_port_open: bool,
}

/// The first build of 0.1.0.
pub const FIRST: Release = Release {
    commit: "604e5a4",
    holds_elections: false,
    has_deadlines: false,
    has_format_6: false,
    keeps_port_open: false,
};
/// The second build of 0.1.0.
pub const SECOND: Release = Release {
    commit: "7b37152",
    holds_elections: false,
    has_deadlines: false,
    has_format_6: false,
    keeps_port_open: false,
};
pub const V0_2_0: Release = Release {
    commit: "e74669e",
    holds_elections: true,
    has_deadlines: false,
    has_format_6: false,
    keeps_port_open: false,
};
pub const V0_3_0: Release = Release {
    commit: "97328c3",
    holds_elections: true,
    has_deadlines: true,
    has_format_6: false,
    keeps_port_open: false,
};
pub const V0_4_0: Release = Release {
    commit: "e7772f5",
    ..V0_3_0
};
pub const V0_5_0: Release = Release {
    commit: "03f41c4",
    has_format_6: true,
    ..V0_4_0
};
pub const V0_6_0: Release = Release {
    commit: "1fbf5f6",
    keeps_port_open: true,
    ..V0_5_0
};
pub const V0_7_0: Release = Release {
    commit: "8763d0d",
    ..V0_6_0
};
pub const V0_8_0: Release = Release {
    commit: "e19edea",
    ..V0_7_0
};

pub const EARLIER: [Release; 8] = [
    FIRST, SECOND, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_7_0,
];
pub const LATEST: Release = V0_8_0;

impl Release {
    pub fn programs(self) -> Binaries {
        let dir = workspace().join("target/released").join(self.commit);
        assert!(
            dir.is_dir(),
            "{} is missing; run .ci/released --all",
            dir.display()
        );
        Binaries {
            ringd: dir.join("ringd"),
            ringmaster: dir.join("ringmaster"),
        }
    }
}

/// Asserts that an upgraded node refuses a `ttl`, as it must while the way back is open.
pub async fn refuses_deadlines(api: &Api) {
    let reply = api.put_expiring("refused", 60).await.expect("response");
    assert_eq!(reply.status, 409, "{}", reply.text());
    let reason = &reply.error().details["reason"];
    assert_eq!(reason, REASON_DEADLINES_NOT_ACCEPTED);
}

/// Runs each function as a test with each release. It gets the release and its binaries.
#[macro_export]
macro_rules! with_each_release {
    ($($test:ident),+) => {
        $($crate::with_releases!($test: earlier_release_604e5a4 FIRST, earlier_release_7b37152 SECOND,
            earlier_release_e74669e V0_2_0, earlier_release_97328c3 V0_3_0, earlier_release_e7772f5 V0_4_0,
            earlier_release_03f41c4 V0_5_0, earlier_release_1fbf5f6 V0_6_0, earlier_release_8763d0d V0_7_0,
            latest_release LATEST);)+
    };
}

/// Like [`with_each_release`], for a feature that came with 0.3.0.
#[macro_export]
macro_rules! with_releases_before_0_3_0 {
    ($test:ident) => {
        $crate::with_releases!($test: earlier_release_604e5a4 FIRST, earlier_release_7b37152 SECOND,
            earlier_release_e74669e V0_2_0);
    };
}

#[macro_export]
macro_rules! with_releases {
    ($test:ident: $($name:ident $release:ident),+) => {
        mod $test {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs the released binaries"]
            async fn $name() {
                let release = $crate::released::$release;
                super::$test(release, &release.programs()).await;
            })+
        }
    };
}
