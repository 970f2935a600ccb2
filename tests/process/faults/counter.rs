//! A counter and a lock that clients use through all nodes, while these are killed and paused. Short by
//! default; `RINGD_TEST_INCREMENTS=10000` makes it long.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use anyhow::bail;
use rand::{Rng, SeedableRng, rngs::StdRng};
use reqwest::Method;
use ringmaster_shared::api::data::ReadResponse;
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply},
    cluster::Cluster,
    wait::{GENEROUS, eventually, holds},
};
use tokio::{task::JoinSet, time::sleep};

const CLIENTS: usize = 6;
const INCREMENTS: u64 = 300;
/// One in so many rounds of a client takes the lock.
const LOCK_EVERY: u64 = 5;
const COUNTER: &str = "/api/v1/data/counter";
const LOCK: &str = "/api/v1/data/lock";

#[derive(Default)]
struct Tally {
    counted: AtomicU64,
    /// Increments without an answer that says what happened.
    unknown: AtomicU64,
    locked: AtomicU64,
    /// Whether a client believes to hold the lock.
    is_held: AtomicBool,
    over: AtomicBool,
}

struct Client {
    number: usize,
    api: Api,
    tally: Arc<Tally>,
}

impl Client {
    async fn run(self) {
        let mut round = self.number as u64;
        let mut random = StdRng::seed_from_u64(round);
        while !self.tally.over.load(SeqCst) {
            round += 1;
            if round.is_multiple_of(LOCK_EVERY) {
                self.use_lock(round).await;
            } else {
                self.count().await;
            }
            let pause = random.random_range(1..20);
            sleep(Duration::from_millis(pause)).await;
        }
    }

    async fn put(&self, path: &str, condition: (&str, &str), value: Value) -> Option<Reply> {
        let (condition, body) = ([condition], json!({ "value": value }));
        let sent = self
            .api
            .send_with(Method::PUT, path, &condition, Some(&body));
        sent.await.ok()
    }

    async fn count(&self) {
        let Ok(read) = self.api.get::<ReadResponse>(COUNTER).await else {
            return;
        };
        let next = read.value.to_value().as_u64().expect("a number") + 1;
        let tag = format!("\"{}\"", read.context);
        let reply = self.put(COUNTER, ("if-match", &tag), json!(next)).await;
        match reply.map_or(0, |reply| reply.status) {
            200 => drop(self.tally.counted.fetch_add(1, SeqCst)),
            412 | 429 | 503 => {}
            0 | 504 => drop(self.tally.unknown.fetch_add(1, SeqCst)),
            other => panic!("an increment got {other}"),
        }
    }

    /// Takes the lock if it is free, and releases it.
    async fn use_lock(&self, round: u64) {
        let me = json!(format!("{}-{round}", self.number));
        match self.create_lock(&me).await {
            200 => {}
            412 | 429 | 503 => return,
            _ if self.becomes_ours(&me).await => {}
            _ => return,
        }
        let held = self.tally.is_held.swap(true, SeqCst);
        assert!(!held, "{me} is a second holder");
        self.tally.locked.fetch_add(1, SeqCst);
        sleep(Duration::from_millis(2)).await;
        self.tally.is_held.store(false, SeqCst);
        let until = Instant::now() + GENEROUS;
        while let Err(why) = self.release(&me).await {
            assert!(Instant::now() < until, "the lock is not released: {why}");
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// The status; 0 without an answer.
    async fn create_lock(&self, me: &Value) -> u16 {
        let created = self.put(LOCK, ("if-none-match", "*"), me.clone()).await;
        created.map_or(0, |reply| reply.status)
    }

    async fn release(&self, me: &Value) -> anyhow::Result<()> {
        let (holder, context) = self.lock().await?;
        if holder != *me {
            return Ok(());
        }
        let tag = format!("\"{context}\"");
        let tag = [("if-match", tag.as_str())];
        let status = self
            .api
            .send_with(Method::DELETE, LOCK, &tag, None)
            .await?
            .status;
        holds(status == 200, format!("{status}"))
    }

    /// The value and the context of the lock.
    async fn lock(&self) -> anyhow::Result<(Value, String)> {
        let read = self.api.send(Method::GET, LOCK, None).await?;
        match read.status {
            200 => {
                let read: ReadResponse = read.json()?;
                Ok((read.value.to_value(), read.context))
            }
            404 => Ok((Value::Null, String::new())),
            other => bail!("{other}"),
        }
    }

    /// After an unknown outcome: repeats the write until it gets 200 or 412, as the API reference says.
    async fn becomes_ours(&self, me: &Value) -> bool {
        let until = Instant::now() + GENEROUS;
        loop {
            match self.create_lock(me).await {
                200 => return true,
                412 => {
                    if let Ok((holder, _)) = self.lock().await {
                        return holder == *me;
                    }
                }
                _ => {}
            }
            assert!(Instant::now() < until, "the outcome for {me} stays unknown");
            sleep(Duration::from_millis(100)).await;
        }
    }
}

fn increments() -> u64 {
    let text = std::env::var("RINGD_TEST_INCREMENTS").ok();
    text.map_or(INCREMENTS, |text| text.parse().expect("a number"))
}

#[tokio::test]
async fn a_counter_and_a_lock_are_exact_while_nodes_are_killed_and_paused() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(0, "counter", &json!(0), GENEROUS).await;
    let tally = Arc::new(Tally::default());
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let (api, tally) = (cluster.api(number % 3), Arc::clone(&tally));
        clients.spawn(Client { number, api, tally }.run());
    }
    let goal = increments();
    let mut random = StdRng::seed_from_u64(goal);
    let steps = (goal / 100).clamp(3, 100);
    for (step, kills) in (1..=steps).zip([true, false].into_iter().cycle()) {
        let wanted = goal * step / steps;
        eventually("increments", GENEROUS * 10, async || {
            let counted = tally.counted.load(SeqCst);
            holds(counted >= wanted, format!("{counted} of {wanted}"))
        })
        .await;
        let victim = random.random_range(0..3);
        if kills {
            cluster.nodes[victim].kill9();
        } else {
            cluster.nodes[victim].pause();
        }
        let down = random.random_range(100..3000);
        sleep(Duration::from_millis(down)).await;
        if kills {
            let seed = cluster.seed((victim + 1) % 3);
            cluster.nodes[victim].start(&seed);
        } else {
            cluster.nodes[victim].resume();
        }
    }
    cluster.agree().await;
    tally.over.store(true, SeqCst);
    clients.join_all().await;

    let (counted, unknown) = (tally.counted.load(SeqCst), tally.unknown.load(SeqCst));
    let locked = tally.locked.load(SeqCst);
    let read: ReadResponse = cluster.api(0).get(COUNTER).await.expect("a response");
    let end = read.value.to_value().as_u64().expect("a number");
    eprintln!("{end} after {counted} increments and {unknown} unknown ones; {locked} locks");
    assert_eq!(read.siblings, None);
    assert!((counted..=counted + unknown).contains(&end));
    assert!(locked > goal / 100, "the lock was hardly used");
}
