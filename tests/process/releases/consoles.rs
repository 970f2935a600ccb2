//! Today's console drives the nodes of each release, and each released console drives today's nodes.

use std::{fs, path::Path};

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    binaries::{Binaries, binaries},
    cluster::Cluster,
    command::{Ended, bundle_text, endpoints, flags, spawn_with, succeeds, wait},
    dashboard::{COLUMNS, ROWS},
    pty::Terminal,
    released::Release,
    restarts::{KEYS, restarted_with_data},
    wait::{GENEROUS, eventually, holds},
    with_each_release,
};

with_each_release!(
    todays_console_drives_its_nodes,
    its_console_drives_todays_nodes
);

async fn todays_console_drives_its_nodes(_: Release, programs: &Binaries) {
    drive(&binaries().ringmaster, &programs.ringd).await;
}

async fn its_console_drives_todays_nodes(_: Release, programs: &Binaries) {
    drive(&programs.ringmaster, &binaries().ringd).await;
}

async fn drive(ringmaster: &Path, ringd: &Path) {
    let mut cluster = Cluster::empty();
    cluster.set_program(ringd);
    cluster.form(3).await;
    cluster.seed_keys(KEYS).await;
    let console = Console::new(ringmaster, &cluster).await;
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
    help: String,
    files: TempDir,
}

impl<'a> Console<'a> {
    async fn new(program: &'a Path, cluster: &Cluster) -> Self {
        let help = wait(spawn_with(program, &[], &["--help"], &[])).await.out;
        let console = Self {
            program,
            endpoints: endpoints(cluster),
            help,
            files: tempfile::tempdir().expect("a temporary directory"),
        };
        assert!(console.has("status"), "{}", console.help);
        console
    }

    fn has(&self, verb: &str) -> bool {
        let has = self.help.contains(&format!("\n  {verb}  "));
        assert!(has || self.program != binaries().ringmaster, "no {verb}");
        has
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
        if self.has("list") {
            self.prints(&["list", "kept-"], "kept-29").await;
            let late = self.run(&["put", "k", "x", "--if-match", context]).await;
            assert_eq!(late.code, Some(4), "{late:?}");
        }
        self.ok(&["del", "k"]).await;
        assert_eq!(self.run(&["get", "k"]).await.code, Some(1));
        let batch = self.file("batch.json");
        fs::write(&batch, json!({"a": "one", "b": "two"}).to_string()).expect("written");
        self.ok(&["put", "--batch", &batch]).await;
        self.prints(&["get", "b"], "two").await;
        if self.has("lock") {
            // a key that was never written, then one that was deleted
            for _ in 0..2 {
                self.prints(&["lock", "job", "--", "echo", "ran"], "ran")
                    .await;
                assert_eq!(self.run(&["get", "job"]).await.code, Some(1));
            }
        }
    }

    async fn saves_and_restores(&self) {
        if !self.has("backup") {
            return;
        }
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
        if self.has("drain") {
            self.ok(&["drain", "node-2"]).await;
            self.ok(&["resume", "node-2"]).await;
            self.ok(&["wait"]).await;
        }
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
        if self.has("doctor") {
            self.prints(&["events"], "node-4").await;
            let report = self.run(&["doctor", "--output", "json"]).await;
            assert!(report.json()["findings"].is_array(), "{report:?}");
        }
        if self.has("bundle") {
            let file = self.file("bundle");
            self.ok(&["bundle", &file]).await;
            let bundle: Value = serde_json::from_str(&bundle_text(file.as_ref())).expect("JSON");
            let nodes = bundle["nodes"].as_array().expect("nodes");
            assert_eq!(nodes.len(), 4);
            for node in nodes {
                // a route that a release lacks is no failure
                assert_eq!(node["missing"], json!({}), "{}", node["address"]);
                assert!(node["cluster"].is_object(), "{}", node["address"]);
            }
        }
    }

    fn shows_the_dashboard(&self) {
        let mut screen = Terminal::spawn(self.program, &flags(&self.endpoints), ROWS, COLUMNS);
        screen.wait_for("the live feed", GENEROUS, |s| {
            s.contains("Connected") && s.to_lowercase().contains("healthy") && s.contains("node-4")
        });
    }
}
