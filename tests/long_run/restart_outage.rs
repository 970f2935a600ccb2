//! What a clean restart costs clients, beside the programs of 0.2.0 under the same load.

use std::{
    cell::{Cell, RefCell},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use serde_json::json;
use test_support::{
    binaries::{Binaries, binaries},
    client::Api,
    cluster::Cluster,
    command::{endpoints, spawn_with, wait},
    released::V0_2_0,
    wait::{GENEROUS, eventually, holds},
};
use tokio::time::sleep;

/// Restarts with each version, in turns. The median counts, so one stall of the machine does not.
const ROUNDS: usize = 3;
/// Between two writes of a client.
const PACE: Duration = Duration::from_millis(30);

/// A write that got 200.
struct Acknowledged {
    key: String,
    at: Instant,
}

/// One client for each node. They do not retry.
#[derive(Default)]
struct Clients {
    acknowledged: RefCell<Vec<Acknowledged>>,
    is_over: Cell<bool>,
}

impl Clients {
    async fn write(&self, api: &Api, prefix: String) {
        let mut n = 0;
        while !self.is_over.get() {
            n += 1;
            let key = format!("{prefix}-{n}");
            let reply = api.put(&key, &json!(key)).await;
            if reply.is_ok_and(|reply| reply.status == 200) {
                let at = Instant::now();
                let write = Acknowledged { key, at };
                self.acknowledged.borrow_mut().push(write);
            }
            sleep(PACE).await;
        }
    }

    async fn await_a_write(&self) {
        let before = self.acknowledged.borrow().len();
        eventually("a write is acknowledged", GENEROUS, async || {
            holds(self.acknowledged.borrow().len() > before, "none yet")
        })
        .await;
    }
}

async fn start(programs: &Binaries) -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.set_program(&programs.ringd);
    cluster.form(3).await;
    cluster
}

/// The longest time in which no node acknowledged a write. Panics if an acknowledged write is lost.
async fn outage(cluster: &mut Cluster, programs: &Binaries, round: usize) -> Duration {
    let (apis, all, clients) = (cluster.apis(), endpoints(cluster), Clients::default());
    let load = apis.iter().enumerate();
    let load = load.map(|(i, api)| clients.write(api, format!("key-{round}-{i}")));
    let restart = async {
        clients.await_a_write().await;
        let args = ["restart", "--clean", "--yes"];
        let ended = wait(spawn_with(&programs.ringmaster, &all, &args, &[])).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        clients.await_a_write().await;
        clients.is_over.set(true);
    };
    tokio::join!(join_all(load), restart);
    cluster.agree().await;

    let writes = clients.acknowledged.take();
    let keys: Vec<String> = writes.iter().map(|write| write.key.clone()).collect();
    let values = apis[0].values(&keys).await.expect("response");
    for (key, value) in keys.iter().zip(values) {
        assert_eq!(value, Some(json!(key)), "{key} was acknowledged");
    }
    let gaps = writes.windows(2).map(|pair| pair[1].at - pair[0].at);
    gaps.max().expect("a write before, and one after")
}

#[tokio::test]
#[ignore = "long run"]
async fn a_clean_restart_has_at_most_half_the_outage_of_0_2_0() {
    let released = V0_2_0.programs();
    let ours = binaries();
    let (mut old_cluster, mut new_cluster) = (start(&released).await, start(ours).await);
    let (mut old, mut new) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        old.push(outage(&mut old_cluster, &released, round).await);
        new.push(outage(&mut new_cluster, ours, round).await);
    }
    old.sort();
    new.sort();
    let figures = format!("outages of 0.2.0: {old:.2?}; of this build: {new:.2?}");
    println!("{figures}");
    assert!(2 * new[ROUNDS / 2] <= old[ROUNDS / 2], "{figures}");
}
