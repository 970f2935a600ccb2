//! Three nodes behind the balancer of the manual, and their faults.

use std::fs;

use tempfile::TempDir;
use test_support::{
    cluster::Cluster,
    markdown::fenced,
    port::free_port,
    process::{self, require},
    program::Program,
    wait::{GENEROUS, eventually, holds},
};
use tokio::net::TcpStream;

use super::PAGE;

pub const NODES: usize = 3;
pub const FAULTS: [Fault; 3] = [Fault::Kill, Fault::Pause, Fault::Stop];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Kill,
    Pause,
    Stop,
}

pub struct Balanced {
    pub address: String,
    pub cluster: Cluster,
    haproxy: Program,
    _dir: TempDir,
}

impl Balanced {
    pub async fn start(cluster: Cluster) -> Self {
        require("haproxy");
        let address = format!("127.0.0.1:{}", free_port());
        let mut config = fenced(PAGE, "The balancer", "haproxy")[0].to_owned();
        let mut replace = |printed: &str, actual: &str| {
            assert!(config.contains(printed), "the page lacks {printed}");
            config = config.replace(printed, actual);
        };
        replace("127.0.0.1:6379", &address);
        for (node, n) in cluster.nodes.iter().zip(1..) {
            let actual = format!("{} check port {}", node.redis_address(), node.port);
            replace(&format!("10.0.0.{n}:6379 check port 8081"), &actual);
        }
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("haproxy.cfg");
        fs::write(&file, config).expect("written");
        let haproxy = Program::start(
            process::command("haproxy").args(["-db", "-f"]).arg(file),
            &dir.path().join("haproxy.log"),
        );
        listens(&address).await;
        Self {
            address,
            cluster,
            haproxy,
            _dir: dir,
        }
    }

    /// Injects the fault into each node in turn, so that it hits every connection. Runs `meanwhile` after each change.
    pub async fn inject_in_turn(&mut self, fault: Fault, meanwhile: impl AsyncFn()) {
        for index in 0..NODES {
            let node = &mut self.cluster.nodes[index];
            match fault {
                Fault::Kill => node.kill9(),
                Fault::Pause => node.pause(),
                Fault::Stop => assert!(node.stop().await.success()),
            }
            self.marks(index, "DOWN").await;
            meanwhile().await;
            if fault == Fault::Pause {
                self.cluster.nodes[index].resume();
            } else {
                let seed = self.cluster.seed((index + 1) % NODES);
                self.cluster.run(index, &seed).await;
            }
            self.cluster.all_agree().await;
            self.marks(index, "UP").await;
            meanwhile().await;
        }
    }

    async fn marks(&self, index: usize, state: &str) {
        let subject = format!("Server ringd/{} is ", self.cluster.nodes[index].id);
        eventually(&format!("{subject}{state}"), GENEROUS, async || {
            let log = self.haproxy.output();
            let last = log.rsplit_once(&subject);
            holds(last.is_some_and(|(_, is)| is.starts_with(state)), &log)
        })
        .await;
    }
}

pub async fn listens(address: &str) {
    let connect = async || Ok(TcpStream::connect(address).await?);
    eventually(&format!("{address} listens"), GENEROUS, connect).await;
}
