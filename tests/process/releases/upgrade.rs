//! The latest release upgrades to today's build and rolls back under load, and serves beside it in between.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use serde_json::Value;
use tempfile::TempDir;
use test_support::{
    access::AccessFiles,
    binaries::{Binaries, binaries, install},
    client::Api,
    cluster::Cluster,
    command::{endpoints, ringmaster_with, wait},
    contention::{Ledger, check, check_acknowledged, increments, locks, union},
    load::{Load, STRICT},
    markdown::{blocks_in, commands},
    process,
    released::LATEST,
    restarts::{KEYS, restarted_with_data},
    wait::{GENEROUS, eventually, holds},
};

use super::change_sets::{Deploys, deployed};

const CHANGELOG: &str = include_str!("../../../CHANGELOG.md");
/// Where the changelog installs the programs, below the root of a [`Machine`].
const BIN: &str = "usr/local/bin";

/// A temporary directory that stands for `/`, with installed programs.
struct Machine {
    root: TempDir,
    /// With these, the nodes require TLS and tokens.
    access: Option<AccessFiles>,
}

impl Machine {
    fn with(programs: &Binaries, access: Option<AccessFiles>) -> Self {
        let root = tempfile::tempdir().expect("a temporary directory");
        let bin = root.path().join(BIN);
        fs::create_dir_all(&bin).expect("it is created");
        install(&programs.ringd, &bin);
        install(&programs.ringmaster, &bin);
        Self { root, access }
    }

    fn ringd(&self) -> PathBuf {
        self.root.path().join(BIN).join("ringd")
    }

    /// Three nodes of the installed program, with some keys.
    async fn start(&self) -> Cluster {
        let mut cluster = Cluster::empty();
        cluster.set_program(&self.ringd());
        match &self.access {
            Some(files) => cluster.form_secure(3, files).await,
            None => cluster.form(3).await,
        }
        cluster.seed_keys_by_api(KEYS).await;
        cluster
    }

    /// The variables with which the console authenticates.
    fn credentials(&self) -> Vec<(&'static str, String)> {
        let variables = [
            ("RINGMASTER_CA_FILE", "certs/ca.crt"),
            ("RINGMASTER_TOKEN_FILE", "admin.token"),
        ];
        let with = |files: &AccessFiles| {
            variables.map(|(name, file)| (name, files.path(file).display().to_string()))
        };
        self.access.iter().flat_map(with).collect()
    }

    /// Runs `restart` beside deploys and their reverts, none of which may fail, and a reader that may see no mixture.
    async fn deploy_during(
        &self,
        cluster: &Cluster,
        name: &str,
        restart: impl Future<Output = ()>,
    ) {
        let (all, apis) = (endpoints(cluster), cluster.apis());
        let (deploys, is_over) = (Deploys::new(self.credentials()), AtomicBool::new(false));
        let consoles = [LATEST.programs().ringmaster, binaries().ringmaster.clone()];
        deploys.deploy(&consoles[0], &all, name).await;
        let deployer = async {
            for round in (0..).take_while(|_| !is_over.load(Relaxed)) {
                let bad = format!("{name}-{round}");
                deploys.deploy(&consoles[round % 2], &all, &bad).await;
                deploys.revert(&consoles[round / 2 % 2], &all, &bad).await;
            }
        };
        let reader = async {
            while !is_over.load(Relaxed) {
                // a listing fails if a deploy comes between its pages
                drop(deployed(&apis).await);
            }
        };
        tokio::join!(deployer, reader, async {
            restart.await;
            is_over.store(true, Relaxed);
        });
        assert_eq!(deployed(&apis).await.expect("listed"), name);
    }

    async fn roll_back(&self, cluster: &Cluster, to: &Binaries) {
        install(&to.ringd, &self.ringd());
        let credentials = self.credentials();
        let env: Vec<_> = credentials.iter().map(|(k, v)| (*k, v.as_str())).collect();
        let restart = ["restart", "--rolling", "--yes"];
        let ended = ringmaster_with(&endpoints(cluster), &restart, &env).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }

    /// Runs the commands of the latest version in the changelog, in the directory of today's programs.
    async fn upgrade(&self, cluster: &Cluster) {
        let root = self.root.path().display();
        let path = std::env::var("PATH").expect("PATH is set");
        let downloads = binaries().ringd.parent().expect("in a directory");
        for line in commands(blocks_in(CHANGELOG, "Upgrade")[0]) {
            let shell = process::async_command("sh")
                .args(["-c", &line.replace(" /", &format!(" {root}/"))])
                .current_dir(downloads)
                .env("PATH", format!("{root}/{BIN}:{path}"))
                .env("RINGMASTER_ENDPOINTS", endpoints(cluster).join(","))
                .envs(self.credentials())
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .kill_on_drop(true)
                .spawn();
            let ended = wait(shell.expect("sh starts")).await;
            assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        }
    }
}

/// Asserts that all nodes run the build in this file.
async fn all_run(cluster: &Cluster, ringd: &Path) {
    let printed = process::async_command(ringd)
        .arg("--version")
        .output()
        .await;
    let printed = String::from_utf8(printed.expect("it runs").stdout).expect("text");
    for status in cluster.statuses().await {
        let node = status.node;
        let runs = format!("ringd {} (commit {})\n", node.version, node.commit);
        assert_eq!(runs, printed, "{}", node.id);
    }
}

/// The counters of a test, with the increments that were acknowledged.
#[derive(Default)]
struct Counters(Vec<(String, Ledger)>);

impl Counters {
    /// Clients compete for a new counter and for a new lock.
    async fn contend(&mut self, apis: &[Api]) {
        let round = self.0.len();
        let (counter, lock) = (format!("counter-{round}"), format!("lock-{round}"));
        let held = eventually("a client gets the lock", GENEROUS, async || {
            holds(locks(apis, &lock).await > 0, "none did")
        });
        let ((ledger, end), ()) = tokio::join!(increments(apis, &counter), held);
        check(&ledger, &end);
        self.0.push((counter, ledger));
    }

    /// Runs `restart` under plain and conditional writes. No plain request may fail, and no increment may be lost.
    async fn survive(&mut self, cluster: &Cluster, restart: impl Future<Output = ()>) {
        let (apis, is_over) = (cluster.apis(), AtomicBool::new(false));
        let load = Load::start(&apis, STRICT);
        let clients = async {
            while !is_over.load(Relaxed) {
                self.contend(&apis).await;
            }
        };
        tokio::join!(clients, async {
            restart.await;
            is_over.store(true, Relaxed);
        });
        load.end_without_loss().await;
        for (counter, ledger) in &self.0 {
            let kept = apis[0].get(&format!("/api/v1/data/{counter}")).await;
            check_acknowledged(ledger, &union(&kept.expect("a quorum")));
        }
    }
}

async fn upgrade_and_roll_back(access: Option<AccessFiles>) {
    let released = LATEST.programs();
    let machine = Machine::with(&released, access);
    let (mut cluster, mut counters) = (machine.start().await, Counters::default());
    all_run(&cluster, &released.ringd).await;

    let before = cluster.statuses().await;
    let upgrade = machine.deploy_during(&cluster, "up", machine.upgrade(&cluster));
    Box::pin(counters.survive(&cluster, upgrade)).await;
    restarted_with_data(&mut cluster, &before).await;
    all_run(&cluster, &binaries().ringd).await;
    let reply = cluster.api(0).put_expiring("session", 3600).await;
    assert_eq!(reply.expect("a response").status, 200);

    let before = cluster.statuses().await;
    let rollback = machine.deploy_during(&cluster, "back", machine.roll_back(&cluster, &released));
    Box::pin(counters.survive(&cluster, rollback)).await;
    restarted_with_data(&mut cluster, &before).await;
    all_run(&cluster, &released.ringd).await;
    let api = cluster.api(0);
    let session: Value = api.get("/api/v1/data/session").await.expect("kept");
    assert!(session["ttl"].is_number(), "{session}");
    // the release holds elections and takes TTLs with the files that today's build has written
    let reply = api.put_expiring("later", 3600).await;
    assert_eq!(reply.expect("a response").status, 200);
    counters.contend(&cluster.apis()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binaries"]
async fn by_the_changelog_under_load() {
    upgrade_and_roll_back(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binaries"]
async fn by_the_changelog_under_load_with_tls() {
    let access = AccessFiles::create_with(&LATEST.programs().ringmaster, 3);
    upgrade_and_roll_back(Some(access)).await;
}

/// A whole counter with one and with two new nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binaries"]
async fn nodes_of_both_versions_serve_together() {
    let mut cluster = Cluster::empty();
    cluster.set_program(&LATEST.programs().ringd);
    cluster.form(3).await;
    let (seed, mut counters) = (cluster.seed(0), Counters::default());
    for i in 0..2 {
        assert!(cluster.nodes[i].stop().await.success());
        cluster.nodes[i].set_program(binaries().ringd.clone());
        cluster.nodes[i].start(&seed);
        cluster.agree().await;
        counters.contend(&cluster.apis()).await;
    }
}
