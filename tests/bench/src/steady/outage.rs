//! The outage of a clean restart: the longest time in which no node acknowledges a write.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use anyhow::ensure;
use futures_util::future::join_all;
use serde_json::json;
use test_support::{
    client::Api,
    command::{endpoints, spawn_with},
};
use tokio::time::sleep;

use super::rig::{Rig, wait_for};

/// Between two writes of a client.
const PACE: Duration = Duration::from_millis(30);
const WRITE_LIMIT: Duration = Duration::from_secs(120);

pub async fn of_clean_restart(rig: &Rig<'_>) -> anyhow::Result<Duration> {
    let (latest, longest) = (Cell::new(None::<Instant>), Cell::new(Duration::ZERO));
    let write = async |(n, api): (usize, Api)| {
        loop {
            let reply = api.put(&format!("outage-{n}"), &json!(n)).await;
            if reply.is_ok_and(|reply| reply.status == 200)
                && let Some(previous) = latest.replace(Some(Instant::now()))
            {
                longest.set(longest.get().max(previous.elapsed()));
            }
            sleep(PACE).await;
        }
    };
    let next_write = async || {
        let now = Some(Instant::now());
        wait_for("a write", WRITE_LIMIT, async || Ok(latest.get() > now)).await
    };
    let restart = async {
        next_write().await?;
        let ringmaster = rig.setup.ringd.with_file_name("ringmaster");
        let args = ["restart", "--clean", "--yes"];
        let child = spawn_with(&ringmaster, &endpoints(&rig.cluster), &args, &[]);
        let ended = child.wait_with_output().await?;
        ensure!(ended.status.success(), "ringmaster restart: {ended:?}");
        next_write().await
    };
    let clients = join_all(rig.cluster.apis().into_iter().enumerate().map(write));
    tokio::select! {
        ended = restart => ended?,
        _ = clients => {}
    }
    rig.cluster.all_agree().await;
    Ok(longest.get())
}
