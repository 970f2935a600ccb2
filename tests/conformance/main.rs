//! The conformance suite: the same cases and histories for the client of each language. See `README.md`.

mod access;
mod cases;
mod controls;
mod driver;
mod history;
mod installed;
mod measurements;
mod native;
mod outages;
mod relay;
mod released;
mod rust_driver;
mod sequences;
mod sites;
mod trust;

use test_support::{cluster::Cluster, released::LATEST};

use crate::{
    cases::{OF_APPLICATION, OF_BURSTS, OF_CLUSTER},
    driver::Language,
};

macro_rules! suite {
    ($module:ident, $language:expr $(, #[$mark:meta])?) => {
        mod $module {
            use super::*;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$mark])?
            async fn scripted_cases() {
                let driver = driver::start($language);
                // all cases together would overload one cluster
                let (cluster, single) = tokio::join!(Cluster::start(3), Cluster::start(1));
                tokio::join!(
                    cases::run(&driver, &cluster, OF_CLUSTER),
                    cases::run(&driver, &single, OF_APPLICATION),
                );
                cases::run(&driver, &cluster, OF_BURSTS).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs the released binaries"]
            async fn scripted_cases_with_latest_release() {
                let mut cluster = Cluster::empty();
                cluster.set_program(&LATEST.programs().ringd);
                cluster.form(3).await;
                cases::run(&driver::start($language), &cluster, OF_CLUSTER).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$mark])?
            async fn tls_and_tokens() {
                access::tls_and_tokens($language).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs a quiet machine"]
            async fn long_run_a_burst_with_tls_opens_at_most_128_connections() {
                assert!(access::connections_of_a_burst(&driver::start($language)).await <= 128);
            }
        }
    };
}

suite!(rust, Language::Rust);
suite!(python, Language::Python, #[ignore = "needs .ci/clients --install"]);
suite!(asyncio, Language::Asyncio, #[ignore = "needs .ci/clients --install"]);
suite!(node, Language::Node, #[ignore = "needs .ci/clients --install"]);
