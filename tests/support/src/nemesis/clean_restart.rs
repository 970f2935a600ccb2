//! A clean restart by the console, in which a node or the console may fail. Each failure takes the next step in turn.

use tokio::io::{AsyncBufReadExt, BufReader};

use super::{Fault, Nemesis, start};
use crate::{
    cluster::Cluster,
    command::{spawn, wait},
    wait::{GENEROUS, eventually},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Casualty {
    None,
    KilledNode,
    PausedNode,
    Console,
}

/// What the console prints after each step.
const STEPS: [&str; 6] = [
    "holds until",
    "done    preflight",
    "holds new requests",
    "done    stop all",
    "done    clear gossip",
    "done    bootstrap",
];

impl Nemesis {
    pub(super) async fn clean_restart(
        &mut self,
        cluster: &mut Cluster,
        victim: usize,
        casualty: Casualty,
    ) -> bool {
        cluster.all_agree().await;
        let earlier = self
            .done
            .faults
            .iter()
            .filter(|fault| **fault == Fault::CleanRestart(casualty));
        let step = STEPS[earlier.count() % STEPS.len()];
        let members: Vec<String> = cluster
            .members()
            .into_iter()
            .map(|i| cluster.nodes[i].address())
            .collect();
        let mut console = spawn(&members, &["restart", "--clean", "--yes"]);
        let mut out = BufReader::new(console.stdout.as_mut().expect("a pipe")).lines();
        let mut err = BufReader::new(console.stderr.as_mut().expect("a pipe")).lines();
        loop {
            let line = tokio::select! {
                Ok(Some(line)) = out.next_line() => line,
                Ok(Some(line)) = err.next_line() => line,
                // refused, for example while a path recovers from a cut
                else => return false,
            };
            if line.contains(step) {
                break;
            }
        }
        match casualty {
            Casualty::None => {}
            Casualty::KilledNode => self.kill(cluster, victim),
            Casualty::PausedNode => cluster.nodes[victim].pause(),
            Casualty::Console => console.start_kill().expect("a child"),
        }
        let ended = wait(console).await;
        let result = if ended.code == Some(0) {
            &ended.out
        } else {
            &ended.err
        };
        eprintln!(
            "clean restart, {casualty:?} after {step:?}: {}",
            result.lines().last().unwrap_or_default()
        );
        match casualty {
            Casualty::KilledNode => start(cluster, victim),
            Casualty::PausedNode => cluster.nodes[victim].resume(),
            Casualty::None | Casualty::Console => {}
        }
        eventually("the leases have ended", GENEROUS, async || {
            for (name, api) in cluster.named_apis() {
                anyhow::ensure!(
                    api.status().await?.node.procedure.is_none(),
                    "{name} has one"
                );
            }
            Ok(())
        })
        .await;
        cluster.all_agree().await;
        true
    }
}
