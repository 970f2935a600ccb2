//! Measures the latencies of reads and writes that must all succeed.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::JoinSet;

use crate::{client::Api, cluster::Cluster};

const CLIENTS: usize = 8;

/// Operations of each client in one round: a read and a write of each of its keys.
pub const ROUND: usize = 40;

/// Latencies of reads and writes.
#[derive(Default)]
pub struct Took {
    pub reads: Vec<Duration>,
    pub writes: Vec<Duration>,
}

impl Took {
    pub fn add(&mut self, mut other: Took) {
        self.reads.append(&mut other.reads);
        self.writes.append(&mut other.writes);
    }
}

async fn client(api: Api, n: usize) -> Took {
    let mut took = Took::default();
    for i in 0..ROUND {
        let key = format!("slow-{n}-{i}");
        let began = Instant::now();
        let written = api.put(&key, &json!(i)).await.expect("response");
        took.writes.push(began.elapsed());
        assert_eq!(written.status, 200, "{}", written.text());
        let began = Instant::now();
        let read = api.value(&key).await.expect("response");
        took.reads.push(began.elapsed());
        assert_eq!(read, Some(json!(i)), "the written value");
    }
    took
}

/// Runs all clients once through the first two nodes. Every operation must succeed.
pub async fn round(cluster: &Cluster) -> Took {
    let mut clients = JoinSet::new();
    for n in 0..CLIENTS {
        clients.spawn(client(cluster.api(n % 2), n));
    }
    let mut all = Took::default();
    while let Some(took) = clients.join_next().await {
        all.add(took.expect("every operation succeeded"));
    }
    all
}
