//! The key rotation of the page on gossip encryption, while a node is down.

use std::{fs, path::Path};

use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::endpoints,
    markdown::{commands, fenced},
    process,
    wait::{GENEROUS, eventually, holds},
};

const PAGE: &str = include_str!("../../../docs/operations/gossip-encryption.md");

/// The output of a line of the page, if it succeeds.
async fn run(line: &str, dir: &Path, endpoints: &[String]) -> anyhow::Result<String> {
    let script = format!("ringmaster() {{ \"$RINGMASTER\" \"$@\"; }}\n{line}");
    let mut bash = process::async_command("bash");
    bash.args(["-c", &script])
        .env("RINGMASTER", &binaries().ringmaster)
        .envs((!endpoints.is_empty()).then(|| ("RINGMASTER_ENDPOINTS", endpoints.join(","))))
        .current_dir(dir);
    let ended = bash.output().await?;
    holds(ended.status.success(), format!("{line}: {ended:?}"))?;
    Ok(String::from_utf8(ended.stdout)?)
}

#[tokio::test]
async fn a_node_that_misses_a_rotation_returns_with_the_new_keyring_file() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, keyring) = (dir.path(), dir.path().join("keyring"));
    let created = run(fenced(PAGE, "Turn on", "sh")[0], dir, &[]).await;
    created.expect("a keyring");
    let flag = ("RINGD_GOSSIP_KEYRING_FILE", keyring.to_str().expect("text"));
    let mut cluster = Cluster::start_with(3, &[flag]).await;
    let all = endpoints(&cluster);
    let listed = run(
        "ringmaster keyring list --output json | jq -r '[.. | .primary? // empty][0]'",
        dir,
        &all,
    )
    .await;
    let old = listed.expect("the fingerprint");
    let old_file = fs::read(&keyring).expect("the keyring");
    cluster.nodes[2].kill9();
    for up in [0, 1] {
        cluster.sees_dead(up, "node-3").await;
    }

    for line in commands(fenced(PAGE, "Rotate keys", "sh")[0]) {
        // these nodes share one keyring file
        if line.starts_with("sleep") || line.starts_with("ringmaster deploy") {
            continue;
        }
        // the page says to go on after exit 1 if a node is down, and to repeat a step that is refused
        let line = line.replace("ring/keyring", "keyring");
        let line = line.replace("FINGERPRINT", old.trim()) + "\n[ $? -le 1 ]";
        eventually(&line, GENEROUS, async || run(&line, dir, &all).await).await;
    }
    assert_ne!(fs::read(&keyring).expect("the keyring"), old_file);
    let seed = cluster.seed(0);
    cluster.run(2, &seed).await;
    cluster.agree().await;
    cluster.write(2, "key", &json!(1), GENEROUS).await;
    let listed = run("ringmaster keyring list", dir, &all).await;
    assert!(!listed.expect("the same keys").contains(old.trim()));
}
