//! A cluster that is only slowed by other programs raises no alarm.

use std::{
    num::NonZero,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    wait::{GENEROUS, eventually, same},
};

/// Threads that never sleep, for each processor.
const HOGS: usize = 6;

/// Takes all processor time that it can get, until it is dropped.
struct Hogs(Arc<AtomicBool>);

impl Hogs {
    fn start() -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        for _ in 0..HOGS * thread::available_parallelism().map_or(1, NonZero::get) {
            let is_over = Arc::clone(&is_over);
            thread::spawn(move || while !is_over.load(Ordering::Relaxed) {});
        }
        Self(is_over)
    }
}

impl Drop for Hogs {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[tokio::test]
#[ignore = "long run"]
async fn a_quiet_cluster_on_a_busy_machine_is_healthy() {
    let cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    eventually("the new cluster has settled", GENEROUS, async || {
        same(
            "exit code",
            &ringmaster(&all, &["check"]).await.code,
            &Some(0),
        )
    })
    .await;
    let _hogs = Hogs::start();
    for verb in ["status", "doctor", "check", "doctor", "status"] {
        let ended = succeeds(&all, &[verb, "--output", "json"]).await;
        assert_eq!(ended.json()["verdict"], "healthy", "{ended:?}");
    }
}
