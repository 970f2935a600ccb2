//! The load of `demo --busy`: it stores the examples, and then reads and writes them at a rate that rises and falls.
//!
//! The examples are stored at that rate too, because a burst would set the scale of the graphs for ten minutes.
//! No failure ends the load. It goes only to serving nodes of the demo's cluster: another may take a free port.

use std::{collections::VecDeque, f64::consts::TAU, time::Duration};

use futures_util::future::join_all;
use rand::{Rng, seq::IndexedRandom};
use ringmaster_client::Client;
use ringmaster_shared::member::Lifecycle;
use serde_json::Value;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::examples::{self, Example};

const TIMEOUT: Duration = Duration::from_secs(2);
/// Between two checks of which nodes serve.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Further requests are left out, so a slow machine gets less load.
const IN_FLIGHT_MAX: usize = 32;
/// The share of writes while examples are missing.
const STORING_SHARE: f64 = 0.9;

/// Runs until it is dropped.
pub struct Traffic {
    _tasks: JoinSet<()>,
}

impl Traffic {
    pub fn start(client: &Client, cluster_id: String) -> Self {
        let client = client.with_timeout(TIMEOUT).checking_after(Duration::MAX);
        let (serving, nodes) = watch::channel(Vec::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(find_serving(client, cluster_id, serving));
        tasks.spawn(send_requests(nodes));
        Self { _tasks: tasks }
    }
}

/// Publishes a client for each node that serves.
async fn find_serving(client: Client, cluster_id: String, serving: watch::Sender<Vec<Client>>) {
    loop {
        let check = |address| if_serving(&client, address, &cluster_id);
        let checks: Vec<_> = client.endpoints().iter().cloned().map(check).collect();
        serving.send_replace(join_all(checks).await.into_iter().flatten().collect());
        sleep(CHECK_INTERVAL).await;
    }
}

async fn if_serving(client: &Client, address: String, cluster_id: &str) -> Option<Client> {
    let status = client.node(&address).status().await.ok()?;
    let serves = status.node.lifecycle == Lifecycle::Serving;
    (serves && status.cluster.cluster_id == cluster_id).then(|| client.with_endpoints(&[address]))
}

async fn send_requests(nodes: watch::Receiver<Vec<Client>>) {
    let (began, mut shop, mut in_flight) = (Instant::now(), Shop::new(), JoinSet::new());
    let mut due = began;
    for turn in 0_usize.. {
        let seconds = began.elapsed().as_secs_f64();
        let pause = Duration::from_secs_f64(1.0 / rate(seconds));
        // no burst makes up for the time in which this process was suspended
        due = (due + pause).max(Instant::now());
        sleep_until(due).await;
        while let Some(ended) = in_flight.try_join_next() {
            if let Ok((request, succeeded)) = ended {
                shop.ended(&request, succeeded);
            }
        }
        let nodes = nodes.borrow();
        if !nodes.is_empty() && in_flight.len() < IN_FLIGHT_MAX {
            let request = shop.next(seconds, &mut rand::rng());
            in_flight.spawn(send(nodes[turn % nodes.len()].clone(), request));
        }
    }
}

/// Returns the request, and whether it succeeded.
async fn send(node: Client, request: Request) -> (Request, bool) {
    let succeeded = match &request {
        Request::Read(example) => node.get::<Value>(&example.key()).await.is_ok(),
        Request::Store(example, value) | Request::Change(example, value) => {
            let write = node.put(&example.key(), value);
            match example.ttl() {
                Some(ttl) => write.ttl(ttl).await.is_ok(),
                None => write.await.is_ok(),
            }
        }
    };
    (request, succeeded)
}

/// Requests per second, from 20 to 100. The periods have no common divisor, so the graph does not repeat itself.
fn rate(seconds: f64) -> f64 {
    60.0 + 26.0 * wave(seconds, 97.0) + 10.0 * wave(seconds, 37.0) + 4.0 * wave(seconds, 11.0)
}

fn write_share(seconds: f64) -> f64 {
    0.3 + 0.1 * wave(seconds, 53.0)
}

/// Begins at its peak, so that the examples are stored soon.
fn wave(seconds: f64, period: f64) -> f64 {
    (TAU * seconds / period).cos()
}

#[derive(Debug)]
enum Request {
    Read(Example),
    /// The first write of an example.
    Store(Example, Value),
    Change(Example, Value),
}

/// Chooses the requests. Pure.
struct Shop {
    missing: VecDeque<Example>,
    all: Vec<Example>,
    changing: Vec<Example>,
}

impl Shop {
    fn new() -> Self {
        let all = examples::all();
        Self {
            missing: all.iter().copied().collect(),
            changing: all.iter().copied().filter(|e| e.changes()).collect(),
            all,
        }
    }

    fn next(&mut self, seconds: f64, rng: &mut impl Rng) -> Request {
        if rng.random_bool(STORING_SHARE)
            && let Some(example) = self.missing.pop_front()
        {
            return Request::Store(example, example.value(rng));
        }
        let writes = self.missing.is_empty() && rng.random_bool(write_share(seconds));
        let among = if writes { &self.changing } else { &self.all };
        let example = *among.choose(rng).expect("there are examples");
        if writes {
            Request::Change(example, example.value(rng))
        } else {
            Request::Read(example)
        }
    }

    fn ended(&mut self, request: &Request, succeeded: bool) {
        if let (Request::Store(example, _), false) = (request, succeeded) {
            self.missing.push_back(*example);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::{SeedableRng, rngs::StdRng};

    use super::*;

    #[test]
    fn the_rate_is_light_and_changes_smoothly() {
        let rates: Vec<f64> = (0..3_600).map(|s| rate(s.into())).collect();
        assert!(rates.iter().all(|rate| (20.0..=100.0).contains(rate)));
        assert!(rates.windows(2).all(|two| (two[0] - two[1]).abs() < 6.0));
        assert!(rates[..60].iter().any(|rate| *rate < rates[0] / 2.0));
    }

    #[test]
    fn every_example_is_stored_although_requests_fail_and_only_some_change() {
        let (mut shop, mut rng) = (Shop::new(), StdRng::seed_from_u64(1));
        let (mut stored, mut changes) = (BTreeSet::new(), 0);
        for turn in 0..3_000 {
            let (request, succeeded) = (shop.next(0.0, &mut rng), turn % 3 > 0);
            match &request {
                Request::Store(example, _) if succeeded => assert!(stored.insert(example.key())),
                Request::Change(example, _) => {
                    assert!(example.changes(), "{example:?}");
                    changes += 1;
                }
                Request::Store(..) | Request::Read(_) => {}
            }
            shop.ended(&request, succeeded);
        }
        assert_eq!(stored.len(), examples::all().len());
        assert!(changes > 100, "{changes}");
    }
}
