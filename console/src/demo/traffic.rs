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

use super::{
    apps::{App, Clients, Job, PAUSE, Serving, deploy_badly, keep_watching},
    examples::{self, Example, Kind},
};

/// Between two checks of which nodes serve.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Further requests are left out, so a slow machine gets less load.
const IN_FLIGHT_MAX: usize = 32;
/// The share of writes while examples are missing.
const STORING_SHARE: f64 = 0.9;

/// What each application reads, and how often, in percent of all reads.
const READS: [(App, Kind, u32); 10] = [
    (App::Web, Kind::WebSession, 32),
    (App::Web, Kind::Flag, 24),
    (App::Web, Kind::User, 12),
    (App::Web, Kind::Cart, 7),
    (App::Web, Kind::Thumbnail, 2),
    (App::Gateway, Kind::ApiSession, 8),
    (App::Worker, Kind::Order, 8),
    (App::Worker, Kind::Config, 4),
    (App::Cron, Kind::Order, 2),
    (App::Cron, Kind::Job, 1),
];
/// The same for writes. What a user writes to other keys stays.
const WRITES: [(App, Kind, u32); 5] = [
    (App::Gateway, Kind::Limit, 45),
    (App::Gateway, Kind::ApiSession, 8),
    (App::Web, Kind::WebSession, 30),
    (App::Web, Kind::Cart, 15),
    (App::Worker, Kind::Thumbnail, 2),
];
const WATCHES: [(App, &str); 2] = [(App::Web, "flag:"), (App::Gateway, "config/prod/")];
#[rustfmt::skip]
const JOBS: [(App, Job); 3] = [
    (App::Worker, Job { lock: "lock:leader", holder: "worker-1", begins_after: Duration::ZERO, lasts: Duration::MAX }),
    (App::Worker, Job { lock: "lock:leader", holder: "worker-2", begins_after: PAUSE, lasts: Duration::MAX }),
    (App::Cron, Job { lock: "lock:invoices", holder: "cron-1", begins_after: PAUSE, lasts: Duration::from_secs(45) }),
];

/// Runs until it is stopped or dropped.
pub struct Traffic {
    tasks: JoinSet<()>,
    jobs: JoinSet<()>,
    /// Dropping it ends the jobs.
    stop: watch::Sender<()>,
}

impl Traffic {
    pub fn start(client: &Client, cluster_id: String) -> ringmaster_client::Result<Self> {
        let (client, clients) = (client.with_timeout(CHECK_TIMEOUT), Clients::new()?);
        let (serving, nodes) = watch::channel(Vec::new());
        let (stop, stopped) = watch::channel(());
        let (mut tasks, mut jobs) = (JoinSet::new(), JoinSet::new());
        for (app, prefix) in WATCHES {
            tasks.spawn(keep_watching(clients.of(app), nodes.clone(), prefix));
        }
        for (app, job) in JOBS {
            jobs.spawn(job.repeat(clients.of(app), nodes.clone(), stopped.clone()));
        }
        tasks.spawn(deploy_badly(clients.of(App::Deploy), nodes.clone()));
        tasks.spawn(find_serving(client, cluster_id, serving));
        tasks.spawn(send_requests(clients, nodes));
        Ok(Self { tasks, jobs, stop })
    }

    /// Returns when the locks are released.
    pub async fn stop(self) {
        drop((self.stop, self.tasks));
        self.jobs.join_all().await;
    }
}

/// Publishes the addresses of the nodes that serve.
async fn find_serving(client: Client, cluster_id: String, serving: watch::Sender<Vec<String>>) {
    loop {
        let check = |address| if_serving(&client, address, &cluster_id);
        let checks: Vec<_> = client.endpoints().iter().cloned().map(check).collect();
        serving.send_replace(join_all(checks).await.into_iter().flatten().collect());
        sleep(CHECK_INTERVAL).await;
    }
}

async fn if_serving(client: &Client, address: String, cluster_id: &str) -> Option<String> {
    let status = client.node(&address).status().await.ok()?;
    let serves = status.node.lifecycle == Lifecycle::Serving;
    (serves && status.cluster.cluster_id == cluster_id).then_some(address)
}

async fn send_requests(clients: Clients, nodes: Serving) {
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
        if !nodes.is_empty()
            && in_flight.len() < IN_FLIGHT_MAX
            && let Some((app, request)) = shop.next(seconds, &mut rand::rng())
        {
            let node = std::slice::from_ref(&nodes[turn % nodes.len()]);
            in_flight.spawn(send(clients.of(app).with_endpoints(node), request));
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
    stored: Vec<Example>,
}

impl Shop {
    fn new() -> Self {
        Self {
            missing: examples::all().into(),
            stored: Vec::new(),
        }
    }

    /// `None` if no example of the chosen kind is stored yet.
    fn next(&mut self, seconds: f64, rng: &mut impl Rng) -> Option<(App, Request)> {
        if rng.random_bool(STORING_SHARE)
            && let Some(example) = self.missing.pop_front()
        {
            let (app, ..) = WRITES.iter().chain(&READS).find(|u| u.1 == example.kind)?;
            return Some((*app, Request::Store(example, example.value(rng))));
        }
        let writes = self.missing.is_empty() && rng.random_bool(write_share(seconds));
        let uses: &[_] = if writes { &WRITES } else { &READS };
        let &(app, kind, _) = uses.choose_weighted(rng, |(.., share)| *share).ok()?;
        let among: Vec<&Example> = self.stored.iter().filter(|e| e.kind == kind).collect();
        let example = **among.choose_weighted(rng, |e| e.popularity()).ok()?;
        let request = if writes {
            Request::Change(example, example.value(rng))
        } else {
            Request::Read(example)
        };
        Some((app, request))
    }

    fn ended(&mut self, request: &Request, succeeded: bool) {
        match request {
            Request::Store(example, _) if succeeded => self.stored.push(*example),
            Request::Store(example, _) => self.missing.push_back(*example),
            Request::Read(_) | Request::Change(..) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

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
    fn every_example_is_stored_before_it_is_used_although_requests_fail() {
        let (mut shop, mut rng) = (Shop::new(), StdRng::seed_from_u64(1));
        let mut stored = BTreeSet::new();
        for turn in 0..3_000 {
            let Some((_, request)) = shop.next(0.0, &mut rng) else {
                continue;
            };
            let succeeded = turn % 3 > 0;
            match &request {
                Request::Store(example, _) => assert!(!succeeded || stored.insert(example.key())),
                Request::Read(example) | Request::Change(example, _) => {
                    assert!(stored.contains(&example.key()), "{example:?}");
                }
            }
            shop.ended(&request, succeeded);
        }
        assert_eq!(stored.len(), examples::all().len());
    }

    #[test]
    fn two_keys_are_hot_and_only_some_folders_change() {
        let (mut shop, mut rng) = (Shop::new(), StdRng::seed_from_u64(1));
        shop.stored.extend(shop.missing.drain(..));
        let (mut counts, mut changed) = (BTreeMap::new(), BTreeSet::new());
        for _ in 0..2_000 {
            let (_, request) = shop.next(13.0, &mut rng).expect("a request");
            let (Request::Read(example) | Request::Store(example, _) | Request::Change(example, _)) =
                request;
            let key = example.key();
            if matches!(request, Request::Change(..)) {
                changed.extend(key.split(':').next().map(str::to_owned));
            }
            *counts.entry(key).or_insert(0) += 1;
        }
        counts.retain(|_, count| *count > 120);
        let hot: Vec<_> = counts.into_keys().collect();
        assert_eq!(hot, ["flag:dark-mode", "limit:api:acme"]);
        assert_eq!(
            Vec::from_iter(changed),
            ["cart", "limit", "session", "thumb"]
        );
    }
}
