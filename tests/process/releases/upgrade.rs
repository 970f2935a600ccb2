//! Each release upgrades to today's build while clients go on, and serves beside it during the upgrade.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use anyhow::Context;
use serde_json::Value;
use tempfile::TempDir;
use test_support::{
    binaries::{Binaries, binaries, install},
    client::Api,
    cluster::Cluster,
    command::{endpoints, ringmaster, wait},
    contention::{check, check_acknowledged, increments, locks, union},
    load::{Load, STRICT},
    markdown::{blocks_in, commands},
    process,
    released::{FIRST, Release, refuses_deadlines},
    restarts::{KEYS, restarted_with_data},
    wait::{GENEROUS, eventually, holds},
    with_each_release,
};

const CHANGELOG: &str = include_str!("../../../CHANGELOG.md");
/// Where the changelog installs the programs, below the root of a [`Machine`].
const BIN: &str = "usr/local/bin";

with_each_release!(
    by_the_changelog_under_load,
    nodes_of_both_versions_serve_together,
    a_rollback_keeps_the_data
);

/// A temporary directory that stands for `/`, with installed programs.
struct Machine {
    root: TempDir,
}

impl Machine {
    fn with(programs: &Binaries) -> Self {
        let root = tempfile::tempdir().expect("a temporary directory");
        let bin = root.path().join(BIN);
        fs::create_dir_all(&bin).expect("it is created");
        install(&programs.ringd, &bin);
        install(&programs.ringmaster, &bin);
        Self { root }
    }

    fn ringd(&self) -> PathBuf {
        self.root.path().join(BIN).join("ringd")
    }

    /// Three nodes of the installed program, with some keys.
    async fn start(&self) -> Cluster {
        let mut cluster = Cluster::empty();
        cluster.set_program(&self.ringd());
        cluster.form(3).await;
        cluster.seed_keys(KEYS).await;
        cluster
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

/// Clients compete for a counter and for a lock, both named after `round`. Returns how often one got the lock.
async fn contend(apis: &[Api], round: usize, has_elections: bool) -> usize {
    let (counter, lock) = (format!("counter-{round}"), format!("lock-{round}"));
    // without elections, all competitors may lose many times in a row
    let held = eventually("a client gets the lock", GENEROUS, async || {
        let held = locks(apis, &lock).await;
        (held > 0).then_some(held).context("none did")
    });
    let ((ledger, end), held) = tokio::join!(increments(apis, &counter), held);
    if has_elections {
        check(&ledger, &end);
    } else {
        check_acknowledged(&ledger, &end);
    }
    held
}

/// Runs [`contend`] again and again, until `work` has ended.
async fn contend_during(apis: &[Api], has_elections: bool, work: impl Future<Output = ()>) {
    let is_over = AtomicBool::new(false);
    let clients = async {
        let (mut rounds, mut held) = (0, 0);
        while !is_over.load(Relaxed) {
            held += contend(apis, rounds, has_elections).await;
            rounds += 1;
        }
        eprintln!("{rounds} counters, {held} locks");
    };
    tokio::join!(clients, async {
        work.await;
        is_over.store(true, Relaxed);
    });
}

async fn by_the_changelog_under_load(release: Release, programs: &Binaries) {
    let machine = Machine::with(programs);
    let mut cluster = machine.start().await;
    all_run(&cluster, &programs.ringd).await;
    let before = cluster.statuses().await;
    let load = Load::start(&cluster.apis(), STRICT);
    let upgrade = machine.upgrade(&cluster);
    contend_during(&cluster.apis(), release.holds_elections, upgrade).await;
    let tally = load.stop().await;
    eprintln!("{tally:?}");
    if release.keeps_port_open {
        // the clients may not notice the restarts at all
        tally.assert_none_failed();
    } else {
        tally.assert_retried_without_loss();
    }
    restarted_with_data(&mut cluster, &before).await;
    all_run(&cluster, &binaries().ringd).await;
}

/// A whole counter with one and with two new nodes. Clients also go on while the cluster begins to hold elections.
async fn nodes_of_both_versions_serve_together(release: Release, programs: &Binaries) {
    let mut cluster = Cluster::empty();
    // elections begin with the last new node, not an hour later
    cluster.set_env("RINGD_BREAK", "way-back");
    cluster.set_program(&programs.ringd);
    cluster.form(3).await;
    let (apis, seed) = (cluster.apis(), cluster.seed(0));
    let epoch = apis[0].ring().await.expect("a ring").epoch;
    let mut upgrade = async |i: usize| {
        assert!(cluster.nodes[i].stop().await.success());
        cluster.nodes[i].set_program(binaries().ringd.clone());
        cluster.nodes[i].start(&seed);
        cluster.agree().await;
    };
    for i in 0..2 {
        upgrade(i).await;
        contend(&apis, 1000 + i, release.holds_elections).await;
    }
    contend_during(&apis, release.holds_elections, async {
        upgrade(2).await;
        for api in apis.iter().filter(|_| !release.holds_elections) {
            eventually("data directories are listed", GENEROUS, async || {
                let ring = api.ring().await?;
                let is_later = ring.epoch > epoch;
                holds(is_later, format!("epoch {epoch}"))
            })
            .await;
        }
    })
    .await;
    let (ledger, end) = increments(&apis, "afterwards").await;
    check(&ledger, &end);
}

async fn a_rollback_keeps_the_data(release: Release, programs: &Binaries) {
    let machine = Machine::with(programs);
    let mut cluster = machine.start().await;
    machine.upgrade(&cluster).await;
    let (ledger, _) = increments(&cluster.apis(), "counter").await;
    for api in cluster.apis() {
        if release.has_deadlines {
            let reply = api.put_expiring("session", 3600).await.expect("response");
            assert_eq!(reply.status, 200, "{}", reply.text());
        } else {
            refuses_deadlines(&api).await;
        }
    }
    let before = cluster.statuses().await;
    install(&programs.ringd, &machine.ringd());
    let back = ringmaster(&endpoints(&cluster), &["restart", "--rolling", "--yes"]).await;
    if release.commit == FIRST.commit {
        assert_ne!(back.code, Some(0), "{back:?}");
        assert!(back.err.contains("is too old for this data"), "{back:?}");
        cluster.agree().await;
        all_run(&cluster, &binaries().ringd).await;
        return;
    }
    assert_eq!(back.code, Some(0), "{back:?}");
    restarted_with_data(&mut cluster, &before).await;
    all_run(&cluster, &programs.ringd).await;
    let kept = cluster.api(0).get("/api/v1/data/counter").await;
    check_acknowledged(&ledger, &union(&kept.expect("a quorum")));
    if release.has_deadlines {
        let session: Value = cluster
            .api(0)
            .get("/api/v1/data/session")
            .await
            .expect("kept");
        assert!(session["ttl"].is_number(), "{session}");
    }
    contend(&cluster.apis(), 0, release.holds_elections).await;
}
