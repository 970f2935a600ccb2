//! The cluster of a story, and the files of its commands.

use std::{
    fmt::Write,
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use reqwest::Method;
use ringmaster_shared::api::change_sets::{ChangeSet, ChangeSetState, ChangeSetsResponse};
use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::{
    access::AccessFiles,
    binaries::binaries,
    cluster::Cluster,
    command::{Ended, endpoints, signal, spawn_with, wait},
    wait::{GENEROUS, eventually, holds},
};

use super::model::{Held, Keys};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Token {
    All,
    /// It may write only `c/w/`.
    Web,
}

pub struct Stage {
    cluster: Cluster,
    files: AccessFiles,
    console: PathBuf,
    pub transcript: String,
    /// Of the last deploy or revert that has succeeded.
    pub usual_time: Duration,
}

impl Stage {
    pub async fn start() -> Self {
        let ringd = std::env::var_os("RINGD_CAMPAIGN_RINGD");
        let ringd = ringd.map_or_else(|| binaries().ringd.clone(), PathBuf::from);
        let (mut cluster, files) = (Cluster::empty(), AccessFiles::create(3));
        files.add_token("web", &["--write", "c/w/"]);
        cluster.set_program(&ringd);
        cluster.set_env("RINGD_HISTORY_PREFIXES", "c/");
        cluster.form_secure(3, &files).await;
        Self {
            cluster,
            files,
            console: ringd.with_file_name("ringmaster"),
            transcript: String::new(),
            usual_time: Duration::from_millis(100),
        }
    }

    pub fn path(&self, name: &str) -> String {
        self.files.path(name).display().to_string()
    }

    pub fn files(&self, step: usize, prefix: &str, values: &Keys) -> String {
        let dir = self.files.path(&format!("files-{step}"));
        fs::create_dir(&dir).expect("created");
        for (name, held) in values {
            let (path, Held::Plain(value)) = (dir.join(&name[prefix.len()..]), held) else {
                unreachable!("a file has a plain value");
            };
            fs::create_dir_all(path.parent().expect("below the directory")).expect("created");
            fs::write(path, value.to_string()).expect("written");
        }
        dir.display().to_string()
    }

    pub fn export(&self, step: usize, values: &Keys) -> String {
        let (path, mut lines) = (self.path(&format!("export-{step}")), String::new());
        for (name, held) in values {
            if let Held::Plain(value) = held {
                writeln!(lines, "{}", json!({"key": name, "value": value})).expect("a string");
            }
        }
        fs::write(&path, lines).expect("written");
        format!("{path} --undo-dir {}", self.path("undo"))
    }

    /// The code is `None` if it was killed.
    pub async fn run(&mut self, token: Token, line: &str, kill_after: Option<Duration>) -> Ended {
        let token_file = self.path(if token == Token::All {
            "admin.token"
        } else {
            "web.token"
        });
        let variables = [
            ("RINGMASTER_CA_FILE", &*self.path("certs/ca.crt")),
            ("RINGMASTER_TOKEN_FILE", &token_file),
            ("XDG_STATE_HOME", &self.path("state")),
            ("TMPDIR", &self.path("")),
        ];
        let words: Vec<&str> = line
            .split_whitespace()
            .map(|word| word.trim_matches('\''))
            .collect();
        let began = Instant::now();
        let child = spawn_with(&self.console, &endpoints(&self.cluster), &words, &variables);
        if let Some(time) = kill_after {
            // the moment of the accident
            tokio::time::sleep(time).await;
            signal(&child, Signal::KILL);
        }
        let mut ended = wait(child).await;
        ended.code = ended.code.filter(|_| ended.signal.is_none());
        if ended.code == Some(0) && line.starts_with("sync") && kill_after.is_none() {
            self.usual_time = began.elapsed();
        }
        let Ended { code, out, err, .. } = &ended;
        write!(
            self.transcript,
            "$ {line} ({token:?}): {code:?}\n{out}{err}"
        )
        .expect("a string");
        if ended.code.is_none() {
            self.abort_open_change_sets().await;
        }
        ended
    }

    /// The commit of a killed console may still be on its way.
    async fn abort_open_change_sets(&self) {
        let sets = self.look().await.1.into_iter();
        for set in sets.filter(|set| set.state == ChangeSetState::Uncommitted) {
            let (api, path) = (
                self.cluster.api(0),
                format!("/api/v1/change-sets/{}/abort", set.id),
            );
            eventually("the abort", GENEROUS, async || {
                let reply = api.send(Method::POST, &path, Some(&json!({}))).await?;
                holds(reply.status == 200, reply.text())
            })
            .await;
        }
    }

    /// The keys and the change sets, once none is being applied.
    pub async fn look(&self) -> (Keys, Vec<ChangeSet>) {
        let api = self.cluster.api(0);
        let (listed, sets) = eventually("the keys are listed", GENEROUS, async || {
            let listed: Value = api.get("/api/v1/data?prefix=c/&values=true").await?;
            let sets: ChangeSetsResponse = api.get("/api/v1/change-sets?limit=1000").await?;
            Ok((listed, sets.change_sets))
        })
        .await;
        let held = |read: &Value| {
            let held = match (read["value"].as_u64(), read["ttl"].is_number()) {
                (None, _) => Held::Lock,
                (Some(value), false) => Held::Plain(value),
                (Some(value), true) => Held::Expiring(value),
            };
            (read["key"].as_str().expect("a key").to_owned(), held)
        };
        let reads = listed["values"].as_array().expect("values");
        (reads.iter().map(held).collect(), sets)
    }

    pub async fn set_lock(&mut self, name: &str, is_held: bool) {
        let claim = json!({"value": {
            "holder": "a@b", "pid": 7, "command": "true", "since": "2026-12-22T03:00:00Z", "id": "00112233aabbccdd",
        }});
        let (method, body) = if is_held {
            (Method::PUT, Some(&claim))
        } else {
            (Method::DELETE, None)
        };
        // through the console, so that the write does not share its millisecond with the last step
        self.run(Token::All, "status", None).await;
        let (api, path) = (
            self.cluster.api(0),
            format!("/api/v1/data/{}", name.replace('/', "%2F")),
        );
        assert_eq!(
            api.send(method, &path, body)
                .await
                .expect("a response")
                .status,
            200
        );
        writeln!(self.transcript, "the lock {name} is held: {is_held}").expect("a string");
    }

    pub async fn kill_a_node(&mut self, node: usize) {
        self.cluster.nodes[node].kill9();
        self.cluster
            .run(node, &self.cluster.seed((node + 1) % 3))
            .await;
        self.cluster.agree().await;
        writeln!(self.transcript, "node {node} was killed").expect("a string");
    }
}
