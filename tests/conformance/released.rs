//! The Python and Node.js clients of the latest release work with today's nodes, and beside today's clients.

use futures_util::future::join_all;
use serde_json::json;
use test_support::{cluster::Cluster, command::endpoints};

use crate::{
    cases::{self, OF_CLUSTER, open},
    driver::{self, ALL, Handle, Language},
    history::{Run, locks::Locks},
};

pub fn drivers() -> Vec<Handle> {
    ALL[1..]
        .iter()
        .copied()
        .map(driver::start_released)
        .collect()
}

async fn passes_its_cases(language: Language) {
    let driver = driver::start_released(language);
    cases::run(&driver, &Cluster::start(3).await, OF_CLUSTER).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install"]
async fn the_released_python_client_passes_its_scripted_cases() {
    passes_its_cases(Language::Python).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install"]
async fn the_released_asyncio_client_passes_its_scripted_cases() {
    passes_its_cases(Language::Asyncio).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install"]
async fn the_released_node_client_passes_its_scripted_cases() {
    passes_its_cases(Language::Node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install"]
async fn released_and_current_clients_exclude_each_other() {
    let cluster = Cluster::start(1).await;
    let mut clients = Vec::new();
    for driver in ALL.map(driver::start).into_iter().chain(drivers()) {
        clients.push(open(&driver, &endpoints(&cluster), json!({})).await);
    }
    let run = Run::new("released", 1);
    let locks = Locks::new(&run, 600, u64::MAX);
    let turns: Vec<_> = clients
        .iter()
        .map(|c| format!("{} lock", c.name()))
        .collect();
    let end = async {
        for _ in 0..2 {
            run.sees(&turns).await;
        }
        run.is_over.set(true);
    };
    tokio::join!(
        end,
        join_all(clients.iter().map(|client| locks.work(client)))
    );
    assert_eq!(locks.check(), []);
}
