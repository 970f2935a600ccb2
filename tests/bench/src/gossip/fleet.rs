//! The processes of a trial; killed when dropped.

use std::{
    collections::HashMap,
    fs::File,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use futures_util::future::join_all;
use ringmaster_shared::{
    api::{admin::EventsResponse, health::StatusResponse, membership::MembersResponse},
    event::EventCode,
    member::{Lifecycle, MemberStatus},
};
use test_support::port::free_port;
use tokio::sync::Mutex;

use super::{Kind, serf::Rpc};

const DEADLINE: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Status of a member in the view of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Alive,
    Dead,
    Other,
}

/// Number of suspicions and deaths declared.
#[derive(Debug, Default, Clone, Copy)]
pub struct Accusations {
    pub suspicions: usize,
    pub deaths: usize,
}

pub type View = HashMap<String, Status>;

struct Agent {
    name: String,
    port: u16,
    /// Serf has a separate port for queries.
    api_port: u16,
    child: Option<Child>,
    rpc: Mutex<Option<Rpc>>,
}

pub struct Fleet {
    kind: Kind,
    binary: PathBuf,
    dir: tempfile::TempDir,
    agents: Vec<Agent>,
    http: reqwest::Client,
}

impl Fleet {
    /// Chooses names and ports without starting processes.
    pub fn new(kind: Kind, binary: &Path, count: usize) -> anyhow::Result<Self> {
        let ports: Vec<u16> = (0..2 * count).map(|_| free_port()).collect();
        let (first, second) = ports.split_at(count);
        let agents = first
            .iter()
            .zip(second)
            .enumerate()
            .map(|(i, (port, rpc))| Agent {
                name: format!("node-{}", i + 1),
                port: *port,
                api_port: if kind == Kind::Serf { *rpc } else { *port },
                child: None,
                rpc: Mutex::default(),
            });
        Ok(Self {
            kind,
            binary: binary.to_owned(),
            dir: tempfile::tempdir()?,
            agents: agents.collect(),
            http: reqwest::Client::builder().no_proxy().build()?,
        })
    }

    pub fn len(&self) -> usize {
        self.agents.len()
    }

    pub fn name(&self, i: usize) -> &str {
        &self.agents[i].name
    }

    pub fn pids(&self) -> Vec<u32> {
        let children = self.agents.iter().filter_map(|a| a.child.as_ref());
        children.map(Child::id).collect()
    }

    /// Starts a process. All others join through the first one.
    pub fn spawn(&mut self, i: usize) -> anyhow::Result<()> {
        let seed = self.agents[0].port;
        let log = self.log_of(i);
        let agent = &mut self.agents[i];
        let mut words: Vec<std::ffi::OsString> = killed_with_parent().map(Into::into).collect();
        words.push(self.binary.clone().into());
        words.extend(match self.kind {
            Kind::Serf => vec![
                "agent".into(),
                format!("-node={}", agent.name).into(),
                format!("-bind=127.0.0.1:{}", agent.port).into(),
                format!("-rpc-addr=127.0.0.1:{}", agent.api_port).into(),
                "-profile=lan".into(),
            ],
            Kind::Ringd => vec![
                format!("--node-id={}", agent.name).into(),
                format!("--port={}", agent.port).into(),
                format!("--data-dir={}", self.dir.path().join(&agent.name).display()).into(),
            ],
        });
        if i > 0 {
            words.push(match self.kind {
                Kind::Serf => format!("-join=127.0.0.1:{seed}").into(),
                Kind::Ringd => format!("--seed-node=127.0.0.1:{seed}").into(),
            });
        }
        let log = File::options().create(true).append(true).open(log)?;
        let child = Command::new(&words[0])
            .args(&words[1..])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", self.binary.display()))?;
        agent.child = Some(child);
        Ok(())
    }

    /// SIGKILL.
    pub fn kill(&mut self, i: usize) -> anyhow::Result<()> {
        let agent = &mut self.agents[i];
        *agent.rpc.get_mut() = None;
        let mut child = agent.child.take().context("the process does not run")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    fn log_of(&self, i: usize) -> PathBuf {
        self.dir.path().join(format!("{}.log", self.agents[i].name))
    }

    /// Waits until the views of all processes in `who` satisfy `holds`. Returns the seconds.
    pub async fn until(
        &mut self,
        what: &str,
        who: impl IntoIterator<Item = usize>,
        holds: impl Fn(&View) -> bool,
    ) -> anyhow::Result<f64> {
        let began = Instant::now();
        let mut waiting: Vec<usize> = who.into_iter().collect();
        // poll large clusters less often, so that the queries do not distort the result
        let pause = Duration::from_millis((2 * self.len() as u64).clamp(20, 100));
        loop {
            let asked = waiting.iter().map(|i| self.view(*i));
            let views = join_all(asked).await;
            let answers = waiting.iter().copied().zip(views);
            waiting = answers
                .filter(|(_, view)| !view.as_ref().is_some_and(&holds))
                .map(|(i, _)| i)
                .collect();
            if waiting.is_empty() {
                return Ok(began.elapsed().as_secs_f64());
            }
            for i in &waiting {
                self.check_runs(*i)?;
            }
            if began.elapsed() > DEADLINE {
                let names: Vec<&str> = waiting.iter().map(|i| self.name(*i)).collect();
                bail!(
                    "{what}: timed out after {DEADLINE:?} at {}",
                    names.join(", ")
                );
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Waits until other members can join through the first one. A Serf agent is ready when it
    /// responds; `ringd` also responds while it opens its store.
    pub async fn until_open(&mut self) -> anyhow::Result<()> {
        self.until("the first process responds", [0], |view| view.len() == 1)
            .await?;
        let began = Instant::now();
        loop {
            let status: Option<StatusResponse> = match self.kind {
                Kind::Serf => return Ok(()),
                Kind::Ringd => self.json(&self.agents[0], "/api/v1/status").await,
            };
            if status.is_some_and(|s| s.node.lifecycle == Lifecycle::Serving) {
                return Ok(());
            }
            anyhow::ensure!(began.elapsed() < DEADLINE, "the first node does not serve");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until all `ringd` nodes serve and have the same ring. Serf has no ring.
    pub async fn until_settled(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        while self.kind == Kind::Ringd && !self.is_settled().await {
            anyhow::ensure!(began.elapsed() < DEADLINE, "the ring does not settle");
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
        Ok(())
    }

    async fn is_settled(&self) -> bool {
        let asked = self.agents.iter().map(|a| self.json(a, "/api/v1/status"));
        let all: Vec<StatusResponse> = join_all(asked).await.into_iter().flatten().collect();
        let serves = |s: &StatusResponse| {
            let partitions = &s.replication.partitions;
            s.node.lifecycle == Lifecycle::Serving && partitions.all_replicas == partitions.total
        };
        let same = all
            .windows(2)
            .all(|w| w[0].cluster.ring_digest == w[1].cluster.ring_digest);
        all.len() == self.len() && same && all.iter().all(serves)
    }

    fn check_runs(&mut self, i: usize) -> anyhow::Result<()> {
        let log = self.log_of(i);
        let agent = &mut self.agents[i];
        let Some(child) = &mut agent.child else {
            bail!("{} was not started", agent.name);
        };
        if let Some(status) = child.try_wait()? {
            let text = std::fs::read_to_string(log).unwrap_or_default();
            let last = text.lines().last().unwrap_or_default();
            bail!("{} ended with {status}: {last}", agent.name);
        }
        Ok(())
    }

    async fn view(&self, i: usize) -> Option<View> {
        let agent = &self.agents[i];
        match self.kind {
            Kind::Serf => agent.serf_view().await,
            Kind::Ringd => {
                let members = self
                    .json::<MembersResponse>(agent, "/gossip/members")
                    .await?;
                let seen = |status| match status {
                    MemberStatus::Alive => Status::Alive,
                    MemberStatus::Dead => Status::Dead,
                    _ => Status::Other,
                };
                let all = members.cluster_members.into_values();
                Some(
                    all.map(|m| (m.node_id.to_string(), seen(m.status)))
                        .collect(),
                )
            }
        }
    }

    async fn json<T: serde::de::DeserializeOwned>(&self, agent: &Agent, path: &str) -> Option<T> {
        let url = format!("http://127.0.0.1:{}{path}", agent.api_port);
        let answer = self
            .http
            .get(url)
            .timeout(REQUEST_TIMEOUT)
            .send()
            .await
            .ok()?;
        answer.json().await.ok()
    }

    /// Closes all query connections, so that they do not add to the idle cost.
    pub async fn disconnect(&mut self) -> anyhow::Result<()> {
        for agent in &mut self.agents {
            *agent.rpc.get_mut() = None;
        }
        self.http = reqwest::Client::builder().no_proxy().build()?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(())
    }

    /// Suspicions by the members that probed, and deaths declared, so far in all processes.
    pub async fn accusations(&self) -> anyhow::Result<Accusations> {
        let mut sum = Accusations::default();
        for (i, agent) in self.agents.iter().enumerate() {
            let own = match self.kind {
                Kind::Serf => accusations_in_log(&std::fs::read_to_string(self.log_of(i))?),
                Kind::Ringd => self.accusations_in_events(agent).await?,
            };
            sum.suspicions += own.suspicions;
            sum.deaths += own.deaths;
        }
        Ok(sum)
    }

    async fn accusations_in_events(&self, agent: &Agent) -> anyhow::Result<Accusations> {
        let path = "/api/v1/events?since=0&limit=1000";
        let page = self.json::<EventsResponse>(agent, path).await;
        let page = page.context("no events")?;
        let of = |code| page.events.iter().filter(move |e| e.code == code);
        // other events only repeat what gossip reported
        let own = of(EventCode::MemberSuspected).filter(|e| e.details["by"] == e.reporter.as_str());
        Ok(Accusations {
            suspicions: own.count(),
            deaths: of(EventCode::MemberDead).count(),
        })
    }
}

fn accusations_in_log(log: &str) -> Accusations {
    let count = |words: &str| log.lines().filter(|l| l.contains(words)).count();
    Accusations {
        suspicions: count("memberlist: Suspect "),
        deaths: count("EventMemberFailed: "),
    }
}

impl Agent {
    async fn serf_view(&self) -> Option<View> {
        let mut rpc = self.rpc.lock().await;
        if rpc.is_none() {
            *rpc = Rpc::connect(self.api_port).await.ok();
        }
        let answer = rpc.as_mut()?.members().await;
        if answer.is_err() {
            *rpc = None;
        }
        let seen = |status: &str| match status {
            "alive" => Status::Alive,
            "failed" => Status::Dead,
            _ => Status::Other,
        };
        let members = answer.ok()?.into_iter();
        Some(
            members
                .map(|(name, status)| (name, seen(&status)))
                .collect(),
        )
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        let children: Vec<&mut Child> = self
            .agents
            .iter_mut()
            .filter_map(|a| a.child.as_mut())
            .collect();
        // kill all before waiting, so that none detects the death of others
        for child in children {
            let _ = child.kill();
        }
        for agent in &mut self.agents {
            if let Some(child) = &mut agent.child {
                let _ = child.wait();
            }
        }
    }
}

/// Command prefix that kills a program when this process ends for any reason. The process ID stays
/// the same.
pub fn killed_with_parent() -> impl Iterator<Item = &'static str> {
    let dirs = std::env::var_os("PATH").unwrap_or_default();
    let there = std::env::split_paths(&dirs).any(|dir| dir.join("setpriv").is_file());
    let words: &[&str] = if there {
        &["setpriv", "--pdeathsig", "KILL", "--"]
    } else {
        &[]
    };
    words.iter().copied()
}
