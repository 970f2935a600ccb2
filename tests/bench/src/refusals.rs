//! Measures how much a flood of refused requests slows down other clients.
//!
//! With `--refusals`, a few connections read and write, first alone, and then beside the given number of connections
//! that send invalid requests under a thousand names. A node refuses those at once and keeps the connection, so no other
//! refusal reaches its log more often. With `--against`, both binaries take turns.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::ensure;
use http_body_util::Full;
use hyper::{Request, StatusCode, body::Bytes};
use tokio::task::JoinSet;

use crate::{
    client::{self, Target},
    flood::small_load,
    load::Figures,
    workload::Kind,
};

const NAMES: u64 = 1000;

#[derive(Default)]
struct Row {
    alone: Figures,
    beside: Figures,
    refused: u64,
}

/// Measures all targets in `rounds` turns of length `turn`, and prints a line for each.
pub async fn run(
    targets: &[Target],
    connections: usize,
    rounds: u32,
    turn: Duration,
) -> anyhow::Result<()> {
    println!(
        "{:<28} {:>9} {:>9} {:>10} {:>8}",
        "beside refused requests", "alone/s", "beside/s", "refused/s", "of last"
    );
    // the reads need the keys of the writes
    for (name, kind) in [("PUT", Kind::Put), ("GET", Kind::Get)] {
        let mut rows: Vec<Row> = targets.iter().map(|_| Row::default()).collect();
        for first in 0..rounds as usize {
            for n in 0..targets.len() {
                let at = (first + n) % targets.len();
                let (row, target) = (&mut rows[at], &targets[at]);
                row.alone.add(small_load().run(target, kind, turn).await?);
                let (beside, refused) = run_beside(target, kind, connections, turn).await?;
                row.beside.add(beside);
                row.refused += refused;
            }
        }
        let last = rows.last().map_or(0.0, |row| row.beside.per_second());
        for (target, row) in targets.iter().zip(&rows) {
            println!(
                "{name} {:<24} {:>9.0} {:>9.0} {:>10.0} {:>8.2}{}",
                target.name,
                row.alone.per_second(),
                row.beside.per_second(),
                row.refused as f64 / (turn * rounds).as_secs_f64(),
                row.beside.per_second() / last,
                row.beside.failed.note(),
            );
        }
    }
    Ok(())
}

/// Also returns the number of refused requests.
async fn run_beside(
    target: &Target,
    kind: Kind,
    connections: usize,
    turn: Duration,
) -> anyhow::Result<(Figures, u64)> {
    let (stop, mut senders) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for address in target.addresses.iter().cycle().take(connections) {
        senders.spawn(send_invalid(address.clone(), Arc::clone(&stop)));
    }
    let figures = small_load().run(target, kind, turn).await?;
    stop.store(true, Ordering::Relaxed);
    let refused: anyhow::Result<u64> = senders.join_all().await.into_iter().sum();
    Ok((figures, refused?))
}

async fn send_invalid(address: String, stop: Arc<AtomicBool>) -> anyhow::Result<u64> {
    let (mut connection, mut sent) = (client::connect(&address, None).await?, 0);
    while !stop.load(Ordering::Relaxed) {
        let request = Request::get("/api/v1/data/refused?consistency=none")
            .header("host", &address)
            .header("user-agent", format!("client-{}", sent % NAMES))
            .body(Full::new(Bytes::new()))?;
        let status = client::exchange(&mut connection, request).await?.status();
        ensure!(
            status == StatusCode::BAD_REQUEST,
            "an invalid request got {status}"
        );
        sent += 1;
    }
    Ok(sent)
}
