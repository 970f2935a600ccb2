//! Notices a node that dies or hangs in a clean restart. It runs beside the steps, so whatever they wait for, the other
//! nodes are not kept from serving.

use std::time::Duration;

use futures_util::{StreamExt, stream::FuturesUnordered};
use ringmaster_client::Client;
use ringmaster_shared::member::Lifecycle;
use tokio::time::sleep;

use super::Stop;
use crate::cluster::Target;

/// Time is counted in ticks, so a pause of this console is not taken for a silence of the nodes.
const TICK: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Processes {
    Kept,
    /// A node stops for as long as it takes to close its store, and is silent between its two processes.
    Replaced,
}

impl Processes {
    /// With kept processes, the other nodes normally serve again before their held requests are overdue.
    fn silence_max(self) -> Duration {
        Duration::from_secs(match self {
            Self::Kept => 3,
            Self::Replaced => 6,
        })
    }
}

/// Runs `steps` until a node is lost.
pub(super) async fn guarding<T>(
    client: &Client,
    nodes: &[Target],
    processes: Processes,
    steps: impl Future<Output = Result<T, Stop>>,
) -> Result<T, Stop> {
    let mut watched: FuturesUnordered<_> = nodes
        .iter()
        .map(|node| loss(client, node, processes))
        .collect();
    tokio::select! {
        biased;
        result = Box::pin(steps) => result,
        Some(lost) = watched.next() => Err(lost),
    }
}

async fn loss(client: &Client, target: &Target, processes: Processes) -> Stop {
    let limit = processes.silence_max();
    loop {
        let mut symptom = "no answer";
        let is_well = async {
            loop {
                sleep(TICK).await;
                match target.node(client).status().await.map(|s| s.node.lifecycle) {
                    Ok(Lifecycle::Draining) if processes == Processes::Kept => {
                        symptom = "not in standby";
                    }
                    Ok(_) => return,
                    Err(_) => symptom = "no answer",
                }
            }
        };
        let is_late = async {
            for _ in 0..limit.as_millis() / TICK.as_millis() {
                sleep(TICK).await;
            }
        };
        tokio::select! {
            biased;
            () = is_well => {}
            () = is_late => {
                return Stop::Lost(target.id.clone(), format!("{symptom} within {} s", limit.as_secs()));
            }
        }
    }
}
