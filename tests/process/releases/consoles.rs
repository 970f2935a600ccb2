//! Today's console drives the nodes of the latest release, and its console drives today's nodes.

use std::{fs, path::Path};

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{Ended, bundle_text, endpoints, flags, spawn_with, succeeds, wait},
    dashboard::{COLUMNS, ROWS},
    pty::Terminal,
    released::LATEST,
    restarts::{KEYS, restarted_with_data},
    wait::{GENEROUS, eventually, holds},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binaries"]
async fn todays_console_drives_its_nodes() {
    drive(&binaries().ringmaster, &LATEST.programs().ringd).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binaries"]
async fn its_console_drives_todays_nodes() {
    drive(&LATEST.programs().ringmaster, &binaries().ringd).await;
}

async fn drive(ringmaster: &Path, ringd: &Path) {
    let mut cluster = Cluster::empty();
    cluster.set_program(ringd);
    cluster.form(3).await;
    cluster.seed_keys(KEYS).await;
    let console = Console::new(ringmaster, &cluster);
    console.uses_keys().await;
    console.saves_and_restores().await;
    console.restarts(&mut cluster).await;
    console.gives_orders().await;
    console.changes_the_ring(&mut cluster).await;
    // last, so that the nodes have events of many kinds
    console.observes().await;
    console.shows_the_dashboard();
}

struct Console<'a> {
    program: &'a Path,
    endpoints: Vec<String>,
    files: TempDir,
}

impl<'a> Console<'a> {
    fn new(program: &'a Path, cluster: &Cluster) -> Self {
        Self {
            program,
            endpoints: endpoints(cluster),
            files: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    fn file(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    async fn run(&self, args: &[&str]) -> Ended {
        wait(spawn_with(self.program, &self.endpoints, args, &[])).await
    }

    /// The output of a command that has to succeed.
    async fn ok(&self, args: &[&str]) -> String {
        let ended = self.run(args).await;
        assert_eq!(ended.code, Some(0), "{args:?}: {ended:?}");
        ended.out
    }

    async fn prints(&self, args: &[&str], text: &str) {
        let out = self.ok(args).await;
        assert!(out.contains(text), "{args:?} lacks {text:?}: {out}");
    }

    /// Hints may be pending for a moment after each step.
    async fn finds_it_well(&self) {
        eventually("the check passes", GENEROUS, async || {
            let ended = self.run(&["check"]).await;
            let is_well = ended.code == Some(0);
            holds(is_well, format!("{ended:?}"))
        })
        .await;
    }

    async fn uses_keys(&self) {
        self.ok(&["put", "k", "first"]).await;
        self.prints(&["get", "k"], "first").await;
        let read = self.run(&["get", "k", "--output", "json"]).await.json();
        let context = read["context"].as_str().expect("a context");
        self.ok(&["put", "k", "second", "--context", context]).await;
        self.prints(&["get", "k", "kept-1"], "second").await;
        self.prints(&["list", "kept-"], "kept-29").await;
        let late = self.run(&["put", "k", "x", "--if-match", context]).await;
        assert_eq!(late.code, Some(4), "{late:?}");
        self.ok(&["del", "k"]).await;
        assert_eq!(self.run(&["get", "k"]).await.code, Some(1));
        let batch = self.file("batch.json");
        fs::write(&batch, json!({"a": "one", "b": "two"}).to_string()).expect("written");
        self.ok(&["put", "--batch", &batch]).await;
        self.prints(&["get", "b"], "two").await;
        self.prints(&["list", "b", "--values"], "two").await;
        for copy in ["from/", "to/"] {
            self.ok(&["put", &format!("{copy}k"), copy]).await;
        }
        let sync = ["sync", "--prefix", "to/", "--from-prefix", "from/"];
        self.prints(&sync, "to/k").await;
        let undo = ["--yes", "--undo-dir", &self.file("undo")];
        self.ok(&[&sync[..], &undo].concat()).await;
        self.prints(&["get", "to/k"], "from/").await;
        self.ok(&["del", "--prefix", "to/", "--yes"]).await;
        assert_eq!(self.ok(&["list", "to/"]).await, "");
        // a key that was never written, then one that was deleted
        for _ in 0..2 {
            self.prints(&["lock", "job", "--", "echo", "ran"], "ran")
                .await;
            assert_eq!(self.run(&["get", "job"]).await.code, Some(1));
        }
    }

    async fn saves_and_restores(&self) {
        let (backups, export) = (self.file("backups"), self.file("export.jsonl"));
        self.ok(&["put", "bytes", "raw-value", "--raw"]).await;
        self.ok(&["backup", &backups]).await;
        // today's console adds the latest backup, which this one has to read
        succeeds(&self.endpoints, &["backup", &backups]).await;
        self.ok(&["verify", &backups]).await;
        self.ok(&["del", "a", "bytes"]).await;
        self.ok(&["restore", &backups, "--yes"]).await;
        self.prints(&["get", "a"], "one").await;
        self.prints(&["get", "bytes", "--raw"], "raw-value").await;
        let exported = self.ok(&["export", "b"]).await;
        fs::write(&export, exported.replace(r#""b""#, r#""new""#)).expect("written");
        self.ok(&["import", &export, "--yes"]).await;
        self.prints(&["get", "new"], "two").await;
    }

    async fn restarts(&self, cluster: &mut Cluster) {
        for kind in ["--rolling", "--clean"] {
            self.finds_it_well().await;
            let before = cluster.statuses().await;
            self.ok(&["restart", kind, "--yes"]).await;
            restarted_with_data(cluster, &before).await;
        }
    }

    async fn gives_orders(&self) {
        self.ok(&["repair"]).await;
        self.ok(&["drain", "node-2"]).await;
        self.ok(&["resume", "node-2"]).await;
        self.ok(&["wait"]).await;
    }

    async fn changes_the_ring(&self, cluster: &mut Cluster) {
        let flags = [cluster.seed(0), vec!["--join=manual".to_owned()]].concat();
        cluster.add(&flags).await;
        for i in 0..3 {
            cluster.sees_alive(i, 4).await;
        }
        self.ok(&["join", "node-4", "--yes"]).await;
        cluster.agree().await;
        let ring = cluster.api(0).ring().await.expect("a ring");
        assert_eq!(ring.ring.physical_nodes, 4);
    }

    async fn observes(&self) {
        self.finds_it_well().await;
        self.prints(&["status"], "healthy").await;
        self.prints(&["members"], "node-4").await;
        self.prints(&["ring"], "node-4").await;
        self.prints(&["quorum"], "256").await;
        self.prints(&["events"], "node-4").await;
        let report = self.run(&["doctor", "--output", "json"]).await;
        assert!(report.json()["findings"].is_array(), "{report:?}");
        let file = self.file("bundle");
        self.ok(&["bundle", &file]).await;
        let bundle: Value = serde_json::from_str(&bundle_text(file.as_ref())).expect("JSON");
        let nodes = bundle["nodes"].as_array().expect("nodes");
        assert_eq!(nodes.len(), 4);
        for node in nodes {
            assert_eq!(node["missing"], json!({}), "{}", node["address"]);
            assert!(node["cluster"].is_object(), "{}", node["address"]);
        }
    }

    fn shows_the_dashboard(&self) {
        let mut screen = Terminal::spawn(self.program, &flags(&self.endpoints), ROWS, COLUMNS);
        screen.wait_for("the live feed", GENEROUS, |s| {
            s.contains("Connected") && s.to_lowercase().contains("healthy") && s.contains("node-4")
        });
    }
}
