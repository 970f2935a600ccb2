//! Overload: excess requests are rejected early with `Retry-After`, memory stays limited, and
//! admitted requests stay fast.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use reqwest::{Client, StatusCode, header};
use ringmaster_shared::event::EventCode;
use serde_json::json;
use test_support::{
    client::http,
    cluster::Cluster,
    latency::{self, ROUND},
    raw::TIMEOUT,
    wait::{GENEROUS, eventually, same},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
    time::{sleep, timeout},
};

const MIB: usize = 1024 * 1024;
/// Rejected clients retry sooner than `Retry-After` asks.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Among large writes they retry after at most this many times the latency of a single one. With a fixed
/// delay, fast nodes would keep up with all clients, and there would be no overload.
const RETRY_LATENCIES: u32 = 10;
/// Limit for the resident memory of a node, bytes.
const RESIDENT_MAX: u64 = 900 * MIB as u64;

/// Rounds in which small requests are measured alone and together with large ones.
const ROUNDS: usize = 3;
/// Measurements of small requests alone in each round.
const REFERENCES: usize = 3;
/// Each takes this long,
const REFERENCE: Duration = Duration::from_millis(300);
/// large requests one at a time
const LARGE_ALONE: Duration = Duration::from_millis(700);
/// and both kinds together.
const WITH_LARGE: Duration = Duration::from_secs(2);
/// Maximum ratio of the latency of small requests during large ones to their latency alone. About
/// 25 in debug builds with the clients on the same two cores.
const SLOWER_MAX: f64 = 50.0;

/// Minimum factor by which this ratio increases without admission control and prioritization.
const BROKEN_SLOWER_MIN: f64 = 2.0;

/// Maximum ratio of the latency of admitted large writes among 64 clients to that of one client per
/// node. Up to 3 with admission control, and 8 to 30 without.
const LARGE_SLOWER_MAX: f64 = 5.0;

/// Results of one kind of client.
#[derive(Debug, Default)]
struct Tally {
    /// Latencies of the successful requests.
    took: Vec<Duration>,
    refused: usize,
    slowest_refusal: Duration,
    /// The answer to the last rejected request.
    last_refusal: String,
    /// Latencies of the admitted requests that timed out.
    timed_out: Vec<Duration>,
    other: Vec<String>,
}

impl Tally {
    fn add(&mut self, status: StatusCode, retry_after: bool, took: Duration, text: &str) {
        match status.as_u16() {
            200 => self.took.push(took),
            429 | 503 if retry_after => {
                self.refused += 1;
                self.slowest_refusal = self.slowest_refusal.max(took);
                text.clone_into(&mut self.last_refusal);
            }
            504 => self.timed_out.push(took),
            other => self.other.push(format!("{other}: {text}")),
        }
    }

    fn join(&mut self, other: Self) {
        self.took.extend(other.took);
        self.refused += other.refused;
        self.slowest_refusal = self.slowest_refusal.max(other.slowest_refusal);
        if !other.last_refusal.is_empty() {
            self.last_refusal = other.last_refusal;
        }
        self.timed_out.extend(other.timed_out);
        self.other.extend(other.other);
    }

    /// Percentile of all admitted requests. Timeouts count with their whole duration; without them
    /// the result would look too good.
    fn percentile(&self, p: usize) -> Duration {
        let mut waited = [&self.took[..], &self.timed_out[..]].concat();
        waited.sort();
        let last = waited.len().saturating_sub(1);
        waited.get(last * p / 100).copied().unwrap_or_default()
    }

    /// Percentile weighted by duration: the latency of the request in which a client is at a random
    /// time. Clients with slow requests send few, so the plain percentile hardly includes them.
    fn percentile_of_time(&self, p: u32) -> Duration {
        let mut waited = [&self.took[..], &self.timed_out[..]].concat();
        waited.sort();
        let mut left = waited.iter().sum::<Duration>() * p / 100;
        let slow_enough = waited.iter().find(|took| {
            let reached = left <= **took;
            left = left.saturating_sub(**took);
            reached
        });
        slow_enough.copied().unwrap_or_default()
    }

    fn line(&self) -> String {
        format!(
            "{} succeeded, {} timed out (p50 {:?}, p90 {:?}, p99 {:?}), {} rejected (slowest {:?})",
            self.took.len(),
            self.timed_out.len(),
            self.percentile(50),
            self.percentile(90),
            self.percentile(99),
            self.refused,
            self.slowest_refusal,
        )
    }
}

/// Writes values of `bytes`, at most 1 MiB, to a key of its own until `stop`. After a timeout it takes another
/// key: the first write may still hold the key's lock, and the next one would be rejected because of that.
async fn writer(
    http: Client,
    base: String,
    bytes: usize,
    retry_delay: Duration,
    stop: Arc<AtomicBool>,
) -> Tally {
    // not copied for each request: all clients share one thread, whose delays count as latencies
    static VALUE: LazyLock<Vec<u8>> = LazyLock::new(|| vec![b'x'; MIB]);
    let mut tally = Tally::default();
    let mut key = 0;
    while !stop.load(Ordering::Relaxed) {
        let began = Instant::now();
        let request = http.put(format!("{base}-{key}")).body(&VALUE[..bytes]);
        let request = request.header(header::CONTENT_TYPE, "application/octet-stream");
        match request.send().await {
            Ok(answer) => {
                let status = answer.status();
                let retry_after = answer.headers().contains_key(header::RETRY_AFTER);
                let text = answer.text().await.unwrap_or_default();
                let text: String = text.chars().take(300).collect();
                tally.add(status, retry_after, began.elapsed(), &text);
                key += usize::from(status == StatusCode::GATEWAY_TIMEOUT);
                if status != StatusCode::OK {
                    sleep(retry_delay).await;
                }
            }
            Err(error) => tally.other.push(format!("{error:?}")),
        }
    }
    tally
}

/// Runs clients (`(count, value size)`), spread over the nodes. Returns a tally for each size.
async fn load(cluster: &Cluster, clients: &[(usize, usize)], length: Duration) -> Vec<Tally> {
    load_retrying(cluster, clients, length, RETRY_DELAY).await
}

async fn load_retrying(
    cluster: &Cluster,
    clients: &[(usize, usize)],
    length: Duration,
    retry_delay: Duration,
) -> Vec<Tally> {
    let stop = Arc::new(AtomicBool::new(false));
    let mut groups = Vec::new();
    for (count, bytes) in clients {
        let mut group = JoinSet::new();
        for n in 0..*count {
            let port = cluster.nodes[n % cluster.nodes.len()].port;
            // an IP address, because hundreds of concurrent name lookups in this process would
            // distort the latencies
            let base = format!("http://127.0.0.1:{port}/api/v1/data/load-{bytes}-{n}");
            group.spawn(writer(http(), base, *bytes, retry_delay, stop.clone()));
        }
        groups.push(group);
    }
    sleep(length).await;
    stop.store(true, Ordering::Relaxed);
    let mut tallies = Vec::new();
    for group in groups {
        let mut whole = Tally::default();
        for tally in group.join_all().await {
            whole.join(tally);
        }
        tallies.push(whole);
    }
    tallies
}

/// Current and maximum resident memory of a node, bytes.
async fn resident(cluster: &Cluster, node: usize) -> (u64, u64) {
    let status = cluster.api(node).status().await.expect("it responds");
    let text = std::fs::read_to_string(format!("/proc/{}/status", status.node.pid));
    let text = text.expect("the process runs");
    let field = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        let kib = line.and_then(|rest| rest.split_whitespace().next());
        kib.and_then(|kib| kib.parse::<u64>().ok()).expect("in KiB") * 1024
    };
    (field("VmRSS:"), field("VmHWM:"))
}

fn assert_no_failures(what: &str, tally: &Tally) {
    assert!(tally.other.is_empty(), "{what}: {:?}", tally.other.first());
    if let Some(problem) = too_many_timeouts(tally) {
        panic!("{what}: {problem}");
    }
}

/// Admitted requests should complete; excess ones should be rejected.
fn too_many_timeouts(tally: &Tally) -> Option<String> {
    let timed_out = tally.timed_out.len();
    let all = tally.took.len() + tally.refused + timed_out;
    (timed_out * 50 > all).then(|| format!("{timed_out} of {all} were admitted but timed out"))
}

/// Results of small requests alone and together with large ones.
struct Mixed {
    /// Small and large requests at the start, before the nodes have adapted their limits.
    warm_up: Vec<Tally>,
    alone: Tally,
    small: Tally,
    large: Tally,
    /// Ratio of the latency of small requests to their latency alone, at percentiles 50 and 90.
    /// Median of all rounds.
    slower: (f64, f64),
    /// The same weighted by duration, see [`Tally::percentile_of_time`].
    slower_in_time: (f64, f64),
    /// Ratio of the median latency of large requests to that of one client per node.
    large_slower: f64,
}

/// Measures six clients with small values alone, three with large values alone, then six with small
/// and 64 with large values. With a single round, for broken nodes, there is no warm-up, so the
/// reference measurements come before any overload.
async fn small_beside_large(cluster: &Cluster, rounds: usize) -> Mixed {
    let (mut quiet, mut small, mut large) = (Tally::default(), Tally::default(), Tally::default());
    let (mut half, mut most, mut half_of_large) = (Vec::new(), Vec::new(), Vec::new());
    let (mut half_in_time, mut most_in_time) = (Vec::new(), Vec::new());
    let mixed = [(6, 100), (64, MIB)];
    // the nodes adapt their limits during the warm-up
    let warm_up = if rounds > 1 {
        load(cluster, &mixed, WITH_LARGE).await
    } else {
        Vec::new()
    };
    for round in 0..rounds {
        // the median of several parts, because a stall of the disk in one would hide any slowness
        let mut alone = Vec::new();
        for _ in 0..REFERENCES {
            let part = load(cluster, &[(6, 100)], REFERENCE).await;
            alone.extend(part);
        }
        for part in &alone {
            assert_no_failures("small alone", part);
            assert_eq!(part.refused, 0, "six clients must not be rejected");
            eprintln!("round {round}: small alone: {}", part.line());
        }
        let mut lone = load(cluster, &[(3, MIB)], LARGE_ALONE).await;
        let lone = lone.remove(0);
        assert_no_failures("large one at a time", &lone);
        assert!(
            !lone.took.is_empty(),
            "single large values must be admitted"
        );
        let retry_delay = RETRY_DELAY.min(lone.percentile(50) * RETRY_LATENCIES);
        let mut both = load_retrying(cluster, &mixed, WITH_LARGE, retry_delay).await;
        let flood = both.pop().expect("two kinds");
        let beside = both.pop().expect("two kinds");
        eprintln!("round {round}: large one at a time: {}", lone.line());
        eprintln!("round {round}: small with large: {}", beside.line());
        eprintln!("round {round}: large: {}", flood.line());
        let admitted = beside.took.len() + beside.timed_out.len();
        assert!(admitted > 0, "small requests must be admitted");
        let slower = |latency: &dyn Fn(&Tally) -> Duration| {
            let usual = alone.iter().map(|part| latency(part).as_secs_f64());
            latency(&beside).as_secs_f64() / median(usual.collect())
        };
        half.push(slower(&|tally| tally.percentile(50)));
        most.push(slower(&|tally| tally.percentile(90)));
        half_in_time.push(slower(&|tally| tally.percentile_of_time(50)));
        most_in_time.push(slower(&|tally| tally.percentile_of_time(90)));
        let (many, one) = (flood.percentile(50), lone.percentile(50));
        half_of_large.push(many.as_secs_f64() / one.as_secs_f64());
        for part in alone {
            quiet.join(part);
        }
        small.join(beside);
        large.join(flood);
    }
    let slower = (median(half), median(most));
    let slower_in_time = (median(half_in_time), median(most_in_time));
    let large_slower = median(half_of_large);
    eprintln!(
        "small ones {:.1} and {:.1} times as long, by time {:.1} and {:.1}, large ones {large_slower:.1}",
        slower.0, slower.1, slower_in_time.0, slower_in_time.1
    );
    Mixed {
        warm_up,
        alone: quiet,
        small,
        large,
        slower,
        slower_in_time,
        large_slower,
    }
}

impl Mixed {
    /// A problem of the small requests, if any.
    fn small_problem(&self) -> Option<String> {
        let slow = self.slower.0 >= SLOWER_MAX || self.slower.1 >= SLOWER_MAX;
        let (half, most) = self.slower;
        let slower = format!(
            "{half:.1} and {most:.1} times as long with large ones, by time {:?}",
            self.slower_in_time
        );
        too_many_timeouts(&self.small).or_else(|| slow.then_some(slower))
    }

    /// A problem of the large requests, if any.
    fn large_problem(&self) -> Option<String> {
        let slow = self.large_slower >= LARGE_SLOWER_MAX;
        let slower = format!("{:.1} times as long as one at a time", self.large_slower);
        too_many_timeouts(&self.large).or_else(|| slow.then_some(slower))
    }
}

fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all[all.len() / 2]
}

#[tokio::test]
#[ignore = "long run"]
async fn many_large_writes_are_rejected_early_and_small_ones_stay_fast() {
    let cluster = Cluster::start(3).await;
    let mixed = small_beside_large(&cluster, ROUNDS).await;
    assert_eq!(mixed.small_problem(), None);
    assert_eq!(mixed.large_problem(), None);
    let correct = mixed.slower_in_time;
    let Mixed {
        warm_up,
        alone,
        mut small,
        mut large,
        ..
    } = mixed;
    // the requirements also apply to the warm-up
    for (tally, what) in warm_up.into_iter().zip(["warm-up small", "warm-up large"]) {
        eprintln!("{what}: {}", tally.line());
        assert_no_failures(what, &tally);
        let into = if what == "warm-up small" {
            &mut small
        } else {
            &mut large
        };
        into.join(tally);
    }
    assert_no_failures("small", &small);
    assert_no_failures("large", &large);
    assert!(large.refused > large.took.len(), "there was no overload");
    assert!(large.took.len() > 10, "some large requests must succeed");
    assert!(small.took.len() > 30, "small requests must succeed");
    for node in 0..3 {
        let (now, highest) = resident(&cluster, node).await;
        eprintln!(
            "node {node}: {} MiB, at most {}",
            now / MIB as u64,
            highest / MIB as u64
        );
        assert!(highest < RESIDENT_MAX, "node {node} took {highest} bytes");
    }
    let (quiet, loaded) = (alone.percentile(99), small.percentile(99));
    let bound = quiet.max(Duration::from_millis(20)) * 60;
    eprintln!("p99 {quiet:?} alone, {loaded:?} with large values, bound {bound:?}");
    assert!(
        loaded < bound,
        "p99 {quiet:?} alone, {loaded:?} with large values"
    );

    let events = cluster.api(0).events(&[EventCode::Overloaded]).await;
    assert!(
        !events.expect("events").is_empty(),
        "no event about the overload"
    );
    cluster.write(0, "after", &json!(1), GENEROUS).await;
    drop(cluster);
    assert_missing_limits_are_detected(correct).await;
}

/// Measures nodes without admission control and prioritization. Both kinds of requests must then have a
/// problem: small ones are much slower than with `correct` nodes, which were measured on the same machine
/// shortly before, because absolute times depend on it.
async fn assert_missing_limits_are_detected(correct: (f64, f64)) {
    let broken = [("RINGD_BREAK", "admission,overtaking")];
    let cluster = Cluster::start_with(3, &broken).await;
    let mixed = small_beside_large(&cluster, 1).await;
    assert_eq!(mixed.large.refused, 0, "{}", mixed.large.last_refusal);
    let broken = mixed.slower_in_time;
    assert!(
        broken.0 > BROKEN_SLOWER_MIN * correct.0 || broken.1 > BROKEN_SLOWER_MIN * correct.1,
        "{broken:?} times as long, and {correct:?} with correct nodes: not detected"
    );
    assert!(
        mixed.large_problem().is_some(),
        "large ones took {:.1} times as long: not detected",
        mixed.large_slower
    );
}

#[tokio::test]
#[ignore = "long run"]
async fn small_requests_over_the_limit_are_rejected() {
    let cluster = Cluster::start_with(3, &[("RINGD_LIMITS_REQUESTS", "48")]).await;
    let alone = load(&cluster, &[(6, 100)], Duration::from_secs(1))
        .await
        .remove(0);
    let many = load(&cluster, &[(600, 100)], Duration::from_secs(3))
        .await
        .remove(0);
    eprintln!("alone: {}\nmany: {}", alone.line(), many.line());
    assert_no_failures("alone", &alone);
    assert_no_failures("many", &many);
    assert!(many.refused > 100, "there was no overload");
    assert!(many.took.len() > 100);
    let (quiet, loaded) = (alone.percentile(99), many.percentile(99));
    let bound = quiet.max(Duration::from_millis(20)) * 60;
    assert!(
        loaded < bound,
        "p99 {quiet:?} alone, {loaded:?} with many clients"
    );
}

#[tokio::test]
#[ignore = "long run"]
async fn ten_thousand_idle_connections_are_harmless() {
    let patient = [("RINGD_LIMITS_HEADER_TIMEOUT", "300s")];
    let cluster = Cluster::start_with(1, &patient).await;
    cluster.write(0, "k", &json!(1), GENEROUS).await;
    let (before, _) = resident(&cluster, 0).await;
    let port = cluster.nodes[0].port;
    let wanted = room_for_connections().min(10_000);
    eprintln!("there is room for {wanted} connections");
    assert!(wanted >= CONNECTIONS_MIN, "raise the limit of open files");
    let mut idle = Vec::with_capacity(wanted);
    for n in 0..wanted {
        // one in ten sends a request first
        let connecting = timeout(TIMEOUT, TcpStream::connect(("127.0.0.1", port)));
        let mut stream = connecting.await.expect("in time").expect("taken");
        if n % 10 == 0 {
            let ask = b"GET /healthz HTTP/1.1\r\nhost: h\r\n\r\n";
            stream.write_all(ask).await.expect("sent");
            let mut answer = [0; 15];
            let read = timeout(TIMEOUT, stream.read_exact(&mut answer));
            read.await.expect("in time").expect("an answer");
            assert_eq!(&answer, b"HTTP/1.1 200 OK");
        }
        idle.push(stream);
    }
    let (after, _) = resident(&cluster, 0).await;
    let each = after.saturating_sub(before) / wanted as u64;
    eprintln!("{wanted} idle connections take {each} bytes each");
    assert!(each < 64 * 1024, "{each} bytes for each idle connection");
    let busy = load(&cluster, &[(4, 100)], Duration::from_secs(2))
        .await
        .remove(0);
    eprintln!("requests during them: {}", busy.line());
    assert_no_failures("with idle connections", &busy);
    assert!(busy.took.len() > 20 && busy.refused == 0, "{}", busy.line());
    drop(idle);
    cluster.reads(0, "k", &json!(1)).await;
}

/// The test needs at least this many connections.
const CONNECTIONS_MIN: usize = 1000;

/// Number of connections that this process may open.
fn room_for_connections() -> usize {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    // if this fails, the old limit applies
    let _ = setrlimit(Resource::Nofile, raised);
    let open = getrlimit(Resource::Nofile).current.unwrap_or(65_536);
    usize::try_from(open)
        .unwrap_or(usize::MAX)
        .saturating_sub(1000)
}

/// Number of reads that are slow or fail while one node is paused, with these faults.
///
/// All replicas have the keys before: a read writes a record first to a replica that lacks it, which takes as long
/// as the disk does.
async fn count_slow_reads(faults: &str) -> usize {
    let mut cluster = Cluster::start_with(3, &[("RINGD_BREAK", faults)]).await;
    latency::round(&cluster).await;
    for i in 0..ROUND {
        let path = format!("/api/v1/data/slow-0-{i}?consistency=all");
        eventually("all replicas hold the key", GENEROUS, async || {
            let read = cluster
                .api(0)
                .send(reqwest::Method::GET, &path, None)
                .await?;
            same("status", &read.status, &200)
        })
        .await;
    }
    cluster.nodes[2].pause();
    let mut reads = JoinSet::new();
    for i in 0..ROUND {
        let api = cluster.api(0);
        reads.spawn(async move {
            let began = Instant::now();
            let read = api.value(&format!("slow-0-{i}")).await;
            read.is_err() || began.elapsed() > Duration::from_secs(1)
        });
    }
    let slow = reads.join_all().await;
    cluster.nodes[2].resume();
    slow.into_iter().filter(|slow| *slow).count()
}

/// Without hedged requests, `slow` must fail.
#[tokio::test]
#[ignore = "long run"]
async fn missing_hedging_is_detected() {
    // after writes to a slow disk, admission control would reject most of the reads
    let correct = count_slow_reads("admission").await;
    let broken = count_slow_reads("admission,hedging").await;
    eprintln!("slow reads of {ROUND}: {correct}, without hedging {broken}");
    // the paused node precedes the other one for about half of the keys
    assert!(broken >= ROUND / 4, "too few reads used the paused node");
    assert!(
        correct * 4 <= broken,
        "{correct} and {broken}: no difference"
    );
}
