//! The conformance suite: the same cases and histories for the client of each language. See `README.md`.

mod access;
mod cases;
mod controls;
mod driver;
mod history;
mod installed;
mod native;
mod outages;
mod relay;
mod rust_driver;
mod sites;

use test_support::{cluster::Cluster, released::LATEST};

use crate::driver::Language;

macro_rules! suite {
    ($module:ident, $language:expr $(, #[$mark:meta])?) => {
        mod $module {
            use super::*;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$mark])?
            async fn scripted_cases() {
                cases::run($language, &Cluster::start(3).await).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs the released binaries"]
            async fn scripted_cases_with_latest_release() {
                let mut cluster = Cluster::empty();
                cluster.set_program(&LATEST.programs().ringd);
                cluster.form(3).await;
                cases::run($language, &cluster).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$mark])?
            async fn tls_and_tokens() {
                access::tls_and_tokens($language).await;
            }
        }
    };
}

suite!(rust, Language::Rust);
suite!(python, Language::Python, #[ignore = "needs .ci/clients --install"]);
suite!(asyncio, Language::Asyncio, #[ignore = "needs .ci/clients --install"]);
suite!(node, Language::Node, #[ignore = "needs .ci/clients --install"]);
