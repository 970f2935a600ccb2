//! Today's programs with the real programs of each release.

mod consoles;
mod features;
mod lock;
mod upgrade;

/// Runs each function as a test with each release. It gets the release and its programs.
macro_rules! with_each_release {
    ($($test:ident),+) => {
        $(mod $test {
            crate::releases::with_each_release!(@one $test, release_604e5a4, FIRST);
            crate::releases::with_each_release!(@one $test, release_7b37152, SECOND);
            crate::releases::with_each_release!(@one $test, release_e74669e, V0_2_0);
        })+
    };
    (@one $test:ident, $name:ident, $release:ident) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            let release = test_support::released::$release;
            if let Some(programs) = release.programs() {
                super::$test(release, &programs).await;
            }
        }
    };
}
use with_each_release;
