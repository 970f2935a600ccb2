//! Measures what the fault of a node costs clients that never resend.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use test_support::{
    cluster::Cluster,
    redis::{Redis, Resp},
};
use tokio::time::sleep;

use super::balanced::{Balanced, FAULTS, NODES};

const CLIENTS: usize = 12;
const PACE: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
struct Figures {
    succeeded: usize,
    broken_connections: usize,
    errors: BTreeMap<String, usize>,
    most_failures_in_a_row: usize,
    longest_call: Duration,
}

async fn call_until(is_over: &Cell<bool>, address: &str, key: String, figures: &RefCell<Figures>) {
    let connect = async || Redis::connect(address).await.expect("HAProxy listens");
    let commands: [&[&str]; 3] = [&["SET", &key, "1"], &["GET", &key], &["INCR", "shared"]];
    let (mut connection, mut in_a_row) = (connect().await, 0);
    for command in commands.iter().cycle().take_while(|_| !is_over.get()) {
        sleep(PACE).await;
        let began = Instant::now();
        let reply = connection.send(command).await;
        if reply.is_err() {
            connection = connect().await;
        }
        let mut figures = figures.borrow_mut();
        in_a_row += 1;
        match reply {
            Err(_) => figures.broken_connections += 1,
            Ok(Resp::Error(text)) => {
                *figures
                    .errors
                    .entry(format!("{}: {text}", command[0]))
                    .or_default() += 1;
            }
            Ok(_) => {
                figures.succeeded += 1;
                in_a_row = 0;
            }
        }
        figures.most_failures_in_a_row = figures.most_failures_in_a_row.max(in_a_row);
        figures.longest_call = figures.longest_call.max(began.elapsed());
    }
}

#[tokio::test]
#[ignore = "prints figures; needs haproxy"]
async fn manual_run_of_failed_calls() {
    let mut nodes = Balanced::start(Cluster::start_with_redis(NODES).await).await;
    let address = nodes.address.clone();
    for fault in FAULTS {
        let (is_over, figures) = (Cell::new(false), RefCell::default());
        let client = |n| call_until(&is_over, &address, format!("own-{n}"), &figures);
        let measure = async || sleep(Duration::from_secs(1)).await;
        tokio::join!(join_all((0..CLIENTS).map(client)), async {
            measure().await;
            nodes.inject_in_turn(fault, measure).await;
            is_over.set(true);
        });
        println!("{fault:?} of each node: {:?}", figures.borrow());
    }
}
