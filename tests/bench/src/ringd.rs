//! Three `ringd` nodes as a target, and the times that they take to agree and to detect a failure.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use ringmaster_shared::member::MemberStatus;
use test_support::{
    access::AccessFiles,
    cluster::{Cluster, agreement, id},
    node::Node,
    wait::same,
};

use crate::{
    access::Access,
    client::{Protocol, Target},
    distance::delays::Delays,
};

pub const NODES: usize = 3;
const DEADLINE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// The nodes end when this is dropped.
pub struct Ringd {
    cluster: Cluster,
    /// Seconds from the start of the last node until all agreed.
    pub agreed_after_s: f64,
    access: Option<(Access, AccessFiles)>,
}

impl Ringd {
    pub async fn start(ringd: &Path) -> anyhow::Result<Self> {
        Self::start_with(Cluster::empty(), ringd, None).await
    }

    pub async fn start_with_redis(ringd: &Path) -> anyhow::Result<Self> {
        Self::start_with(Cluster::empty().with_redis(), ringd, None).await
    }

    /// With Redis ports whose commands overlap. The round trip to the last node is longer by `last_further`.
    pub async fn start_distant(
        ringd: &Path,
        delays: Delays,
        last_further: Duration,
    ) -> anyhow::Result<Self> {
        let mut cluster = Cluster::empty().with_redis();
        cluster.set_program(ringd);
        cluster.set_env("RINGD_REDIS_OVERLAP", "true");
        let mut seed = Vec::new();
        for i in 0..NODES {
            cluster.prepare(1);
            let node = &mut cluster.nodes[i];
            let mut delays = delays;
            if i == NODES - 1 {
                delays.round_trip += last_further;
            }
            let address = format!("127.0.0.1:{}", delays.relay(node.port)?);
            node.set_env("RINGD_ADVERTISE", &address);
            node.add_wrapper(delays.wrapper());
            cluster.run(i, &seed).await;
            seed = vec![format!("--seed-node={address}")];
        }
        cluster.all_agree().await;
        Ok(Self {
            cluster,
            agreed_after_s: 0.0,
            access: None,
        })
    }

    /// With TLS and a login; needs the `ringmaster` beside the daemon.
    pub async fn start_secure(ringd: &Path) -> anyhow::Result<Self> {
        let ringmaster = ringd.with_file_name("ringmaster");
        ensure!(
            ringmaster.is_file(),
            "no console at {}",
            ringmaster.display()
        );
        let files = AccessFiles::create_with(&ringmaster, NODES);
        Self::start_with(Cluster::empty(), ringd, Some((Access::of(&files)?, files))).await
    }

    async fn start_with(
        mut cluster: Cluster,
        ringd: &Path,
        access: Option<(Access, AccessFiles)>,
    ) -> anyhow::Result<Self> {
        cluster.set_program(ringd);
        let mut agreed_after_s = 0.0;
        for i in 0..NODES {
            let seeds = cluster.first_seed();
            cluster.prepare(1);
            if let Some((_, files)) = &access {
                cluster.nodes[i].enforce_access(files, i + 1);
            }
            let (apis, began) = (cluster.apis(), Instant::now());
            cluster.nodes[i].start(&seeds);
            let agreed = seconds_until(began, async || agreement(&apis).await);
            agreed_after_s = agreed.await.context("the nodes did not agree")?;
        }
        Ok(Self {
            cluster,
            agreed_after_s,
            access,
        })
    }

    pub fn target(&self) -> Target {
        let target = target_of(&self.cluster);
        match &self.access {
            Some((access, _)) => Target {
                name: "ringd, TLS and login".into(),
                access: Some(access.clone()),
                ..target
            },
            None => target,
        }
    }

    /// All requests go to the first node.
    pub fn first_node(&self) -> Target {
        let mut target = self.target();
        target.addresses.truncate(1);
        target
    }

    pub fn redis_target(&self) -> Target {
        Target {
            name: "ringd, Redis port".into(),
            addresses: self.cluster.nodes.iter().map(Node::redis_address).collect(),
            protocol: Protocol::Resp,
            ..self.target()
        }
    }

    pub fn processes(&self) -> Vec<(String, u32)> {
        let nodes = self.cluster.nodes.iter();
        nodes
            .filter_map(|n| Some((n.id.clone(), n.pid()?)))
            .collect()
    }

    /// Kills the last node. Returns the seconds until both others mark it dead.
    pub async fn kill_last_and_wait(&mut self) -> anyhow::Result<f64> {
        self.cluster.retire(NODES - 1);
        let (apis, victim) = (self.cluster.apis(), id(NODES - 1));
        let noticed = seconds_until(Instant::now(), async || {
            for api in &apis {
                let members = api.members().await?.cluster_members;
                let status = members.get(&victim).map(|m| m.status);
                same("its status", &status, &Some(MemberStatus::Dead))?;
            }
            Ok(())
        });
        noticed.await.context("the killed node was not marked dead")
    }
}

/// Requests are spread evenly over all nodes.
pub fn target_of(cluster: &Cluster) -> Target {
    let nodes = || cluster.nodes.iter();
    Target {
        name: "ringd, quorum".into(),
        access: None,
        addresses: nodes().map(|n| format!("127.0.0.1:{}", n.port)).collect(),
        protocol: Protocol::Ring,
        pids: nodes().filter_map(Node::pid).collect(),
    }
}

/// Stops all nodes cleanly, at once.
pub async fn stop(cluster: &mut Cluster) -> anyhow::Result<()> {
    let ends = join_all(cluster.nodes.iter_mut().map(Node::stop)).await;
    for (node, end) in cluster.nodes.iter().zip(ends) {
        ensure!(end.success(), "{}: {end}\n{}", node.id, node.log());
    }
    Ok(())
}

pub async fn start_again(cluster: &mut Cluster) {
    let seeds = cluster.seeds(&cluster.members());
    for node in &mut cluster.nodes {
        node.start(&seeds);
    }
    cluster.all_agree().await;
}

/// Polls at a fixed interval. The growing pauses of the tests would distort the result.
async fn seconds_until(
    began: Instant,
    check: impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    while let Err(why) = check().await {
        let limit = DEADLINE.as_secs();
        ensure!(began.elapsed() < DEADLINE, "after {limit} s: {why:#}");
        tokio::time::sleep(POLL).await;
    }
    Ok(began.elapsed().as_secs_f64())
}
