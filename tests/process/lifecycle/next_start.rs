//! No order ends a node that could not start again: with a misspelt setting, or with a file in place of
//! the program that cannot be executed, nodes refuse to restart and go on serving.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use reqwest::Method;
use ringmaster_shared::{api::health::StatusResponse, error::ErrorCode};
use serde_json::json;
use tempfile::TempDir;
use test_support::{
    binaries::{binaries, write_program},
    cluster::Cluster,
    command::{endpoints, ringmaster},
    wait::GENEROUS,
};

const GOOD: &str = "[limits]\nrequests = 256\n";
const MISSPELT: &str = "[limits]\nrequest = 256\n";

/// Three nodes with configuration files and their own copy of the program.
struct Installed {
    cluster: Cluster,
    files: [PathBuf; 3],
    program: PathBuf,
    _dir: TempDir,
}

impl Installed {
    async fn start() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let files = ["1", "2", "3"].map(|n| dir.path().join(n).with_extension("toml"));
        let mut cluster = Cluster::empty();
        let program = cluster.install(&binaries().ringd);
        for file in &files {
            fs::write(file, GOOD).expect("written");
            cluster.set_env("RINGD_CONFIG", &file.display().to_string());
            let seeds = cluster.first_seed();
            cluster.add(&seeds).await;
        }
        cluster.agree().await;
        Self {
            cluster,
            files,
            program,
            _dir: dir,
        }
    }

    fn configure(&self, text: &str) {
        for file in &self.files {
            fs::write(file, text).expect("written");
        }
    }

    /// Every order that ends the process is refused with these words, and nothing has ended.
    async fn refuses(&mut self, words: &str, before: &[StatusResponse]) {
        for (path, body) in [
            ("/api/v1/admin/restart", json!({})),
            ("/api/v1/admin/standby", json!({"hold_seconds": 2})),
        ] {
            let api = self.cluster.api(1);
            let reply = api.send(Method::POST, path, Some(&body)).await;
            let error = reply.expect("response").error();
            assert_eq!(error.code, ErrorCode::Conflict, "{error:?}");
            assert!(error.error.contains(words), "{words}: {error:?}");
        }
        for kind in ["--clean", "--rolling"] {
            let ended = ringmaster(&endpoints(&self.cluster), &["restart", kind, "--yes"]).await;
            assert!(ended.code.is_some_and(|code| code != 0), "{ended:?}");
            let said = format!("{}{}", ended.out, ended.err);
            assert!(said.contains(words), "{words}: {ended:?}");
        }
        self.goes_on(before).await;
    }

    /// No node has restarted.
    async fn goes_on(&mut self, before: &[StatusResponse]) {
        self.cluster.agree().await;
        for (old, now) in before.iter().zip(self.cluster.statuses().await) {
            let id = &old.node.id;
            assert_eq!(now.node.generation, old.node.generation, "{id} restarted");
        }
    }
}

#[tokio::test]
async fn a_misspelt_setting_does_not_end_the_cluster_at_a_restart() {
    let mut nodes = Installed::start().await;
    let before = nodes.cluster.statuses().await;
    // the last one of a rolling restart
    fs::write(&nodes.files[2], MISSPELT).expect("written");
    let rolling = ["restart", "--rolling", "--yes"];
    let ended = ringmaster(&endpoints(&nodes.cluster), &rolling).await;
    assert!(
        ended.code != Some(0) && ended.err.contains("limits.request"),
        "{ended:?}"
    );
    nodes.goes_on(&before).await;

    nodes.configure(MISSPELT);
    nodes.refuses("limits.request", &before).await;

    nodes.configure(GOOD);
    let all = endpoints(&nodes.cluster);
    let ended = ringmaster(&all, &["restart", "--clean", "--yes"]).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    nodes.cluster.agree().await;
    for (old, now) in before.iter().zip(nodes.cluster.statuses().await) {
        assert!(now.node.generation > old.node.generation);
    }
    nodes.cluster.write(0, "after", &json!(1), GENEROUS).await;
}

/// Replaces a file in use, as a package manager does.
fn replace(program: &Path, content: &[u8], mode: u32) {
    write_program(content, program);
    fs::set_permissions(program, fs::Permissions::from_mode(mode)).expect("set");
}

#[tokio::test]
async fn a_damaged_program_does_not_end_the_cluster_at_a_restart() {
    let mut nodes = Installed::start().await;
    let before = nodes.cluster.statuses().await;
    let whole = fs::read(&nodes.program).expect("readable");
    let page = b"<html>502 Bad Gateway</html>";
    for (content, mode, words) in [
        (&whole[..], 0o644, "cannot be executed: Permission denied"),
        (&whole[..whole.len() / 3], 0o755, "ringd"),
        (&page[..], 0o755, "cannot be executed: it is not a program"),
    ] {
        replace(&nodes.program, content, mode);
        nodes.refuses(words, &before).await;
    }
    fs::remove_file(&nodes.program).expect("removed");
    nodes.refuses("cannot be executed", &before).await;
}
