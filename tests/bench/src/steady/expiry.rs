//! The rows about many keys that are due at once.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use futures_util::future::try_join_all;
use jiff::Timestamp;
use reqwest::{Method, StatusCode};
use test_support::client::Api;
use tokio::time::sleep;

use super::{
    Setup,
    job::{BASELINE, END_LIMIT, Job},
    rig::{Rig, wait_for},
};
use crate::{
    client::{Client, Operation},
    keys,
    ringd::NODES,
    workload::Kind,
};

/// The time of writing a tenth as many keys determines the deadline.
const SAMPLE_DIVISOR: u32 = 10;
/// Allows for writes that slow down as the table grows.
const SLOWDOWN: u32 = 2;
const MARGIN: Duration = Duration::from_secs(1);
/// Keys that are due before the watched ones.
const AHEAD_MAX: u64 = 60_000;
/// From their deadline to that of the watched keys.
const JUST_AFTER: Duration = Duration::from_millis(100);
/// The longest blocking read. Its timeout would expire the key.
const WAIT_SECONDS: u64 = 300;

/// Keys that were written with one deadline.
struct Due {
    deadline: Timestamp,
    /// Of all nodes, for writing them.
    cpu_seconds: f64,
}

pub async fn clients(setup: Setup<'_>, count: u64) -> anyhow::Result<()> {
    let rig = Rig::start(setup, &[]).await?;
    let lead = if setup.is_idle {
        Duration::ZERO
    } else {
        BASELINE
    };
    let due = write_due_at_once(&rig, count, lead).await?;
    sleep_until(due.deadline - lead).await;
    let job = Job::expect(&rig, "mass expiry", count, NODES).await?;
    sleep_until(due.deadline).await;
    job.follow(&rig, async || Ok(true), async || is_swept(&rig).await)
        .await
}

pub async fn cpu(setup: Setup<'_>, count: u64) -> anyhow::Result<()> {
    let rig = Rig::start(setup, &[]).await?;
    let due = write_due_at_once(&rig, count, Duration::ZERO).await?;
    sleep_until(due.deadline).await;
    let (began, cpu) = (Instant::now(), rig.cpu_seconds());
    wait_for("the sweep", END_LIMIT, async || is_swept(&rig).await).await?;
    let seconds = began.elapsed().as_secs_f64();
    rig.rest().await;
    let [expiry, write] =
        [rig.cpu_seconds() - cpu, due.cpu_seconds].map(|s| s * 1e6 / count as f64);
    println!(
        "CPU time of an expiry: {:.2} times the batched write of its key ({expiry:.0} and {write:.0} us; {count} keys in {seconds:.1} s)",
        expiry / write
    );
    Ok(())
}

/// Each node has one watcher of one key.
pub async fn watcher(setup: Setup<'_>, count: u64) -> anyhow::Result<()> {
    let (rig, count) = (Rig::start(setup, &[]).await?, count.min(AHEAD_MAX));
    let deadline = write_due_at_once(&rig, count, MARGIN).await?.deadline + JUST_AFTER;
    let (target, apis) = (rig.target(NODES), rig.cluster.apis());
    let keys: Vec<String> = (0..NODES).map(|n| format!("watched-{n}")).collect();
    let put = Operation::PutAllUntil(keys.clone(), deadline);
    let mut client = Client::connect(&target, 0, setup.value_bytes).await?;
    client.send_until_done(&put).await?;
    let watchers = apis.iter().zip(&keys);
    let watchers = try_join_all(watchers.map(|(api, key)| seconds_late(api, key, deadline)));
    let late = if setup.is_idle {
        watchers.await?
    } else {
        rig.clients()
            .run_during(&target, Kind::Mixed, watchers)
            .await?
            .1
    };
    println!(
        "a watcher learns of one expiry behind {count} others: {:.1} s late (the worst of {late:.1?})",
        late.iter().copied().fold(0.0, f64::max)
    );
    Ok(())
}

async fn seconds_late(api: &Api, key: &str, deadline: Timestamp) -> anyhow::Result<f64> {
    ensure!(
        Timestamp::now() < deadline,
        "the key was due before its watch began"
    );
    let path = format!("/api/v1/data/{key}?wait={WAIT_SECONDS}");
    let request = api.request(Method::GET, &path).header("if-none-match", "*");
    let response = request
        .timeout(Duration::from_secs(2 * WAIT_SECONDS))
        .send();
    match response.await?.status() {
        StatusCode::NOT_FOUND => Ok(Timestamp::now().duration_since(deadline).as_secs_f64()),
        status => bail!("the blocking read returned {status}"),
    }
}

/// Returns at least `lead` before the deadline. Starts over if the writes were too slow.
async fn write_due_at_once(rig: &Rig<'_>, count: u64, lead: Duration) -> anyhow::Result<Due> {
    let (sample, began) = (count / u64::from(SAMPLE_DIVISOR), Instant::now());
    rig.write(NODES, 0..sample).await?;
    let mut allowed = began.elapsed() * SAMPLE_DIVISOR * SLOWDOWN + MARGIN;
    let mut first = sample;
    rig.rest().await;
    loop {
        let (deadline, cpu) = (Timestamp::now() + allowed + lead, rig.cpu_seconds());
        let (target, bytes) = (rig.target(NODES), rig.setup.value_bytes);
        let put = |keys| Operation::PutAllUntil(keys, deadline);
        keys::in_batches(&target, first..first + count, bytes, put).await?;
        rig.rest().await;
        if Timestamp::now() + lead < deadline {
            let cpu_seconds = rig.cpu_seconds() - cpu;
            return Ok(Due {
                deadline,
                cpu_seconds,
            });
        }
        println!("(the writes took too long for their deadline; repeating with new keys)");
        wait_for("the sweep", END_LIMIT, async || is_swept(rig).await).await?;
        first += count;
        allowed *= 2;
    }
}

async fn is_swept(rig: &Rig<'_>) -> anyhow::Result<bool> {
    for api in rig.cluster.apis() {
        if api.metric_sum("ringd_storage_expiring_keys").await? > 0.0 {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn sleep_until(time: Timestamp) {
    let left = time.duration_since(Timestamp::now());
    sleep(left.try_into().unwrap_or_default()).await;
}
