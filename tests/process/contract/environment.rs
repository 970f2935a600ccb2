//! The environment of a process: variables, Kubernetes, home directory, loopback addresses, and
//! child processes of an entry point.

use std::{fs, path::Path};

use test_support::{
    binaries::binaries,
    client::{Api, http},
    cluster::Cluster,
    node::Node,
    port::free_port,
    process,
    wait::{GENEROUS, eventually, same},
};

#[test]
fn an_empty_seed_variable_is_rejected_like_the_flag() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    let start = |flag: &str, variable: &str| {
        let mut command = process::command("timeout");
        command.arg("60").arg(&binaries().ringd);
        command.arg("--node-id=node-1").arg(flag);
        command.arg(format!("--port={}", free_port()));
        command.arg(format!("--data-dir={}", data.display()));
        if !variable.is_empty() {
            command.env(variable, "");
        }
        let output = command.output().expect("coreutils' timeout starts ringd");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.code(), stderr)
    };
    let cases = [
        ("--seed-nodes=", "", "--seed-nodes"),
        ("--zone=a", "RINGD_SEED_NODES", "RINGD_SEED_NODES"),
        ("--zone=a", "RINGD_SEED_NODE", "RINGD_SEED_NODE"),
    ];
    for (flag, variable, culprit) in cases {
        let (code, stderr) = start(flag, variable);
        assert_eq!(code, Some(2), "{culprit}: {stderr}");
        assert!(
            stderr.contains(culprit) && stderr.lines().count() == 1,
            "{stderr}"
        );
    }
    assert!(!data.exists(), "the data directory was created");
}

#[tokio::test]
async fn variables_of_kubernetes_services_are_ignored() {
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_PORT", "tcp://10.0.0.9:8081");
    cluster.set_env("RINGD_SERVICE_HOST", "10.0.0.9");
    cluster.set_env("RINGD_SEEDS", "localhost:1");
    cluster.add(&[]).await;
    cluster.agree().await;
    let log = cluster.nodes[0].log();
    let about = |name: &str| log.lines().filter(|line| line.contains(name)).count();
    assert_eq!(
        (about("RINGD_PORT"), about("RINGD_SERVICE_HOST")),
        (1, 1),
        "{log}"
    );
    let typo = log.lines().find(|line| line.contains("RINGD_SEEDS"));
    assert!(
        typo.is_some_and(|line| line.contains("RINGD_SEED_NODE")),
        "{log}"
    );
}

#[test]
fn the_console_warns_about_misspelt_variables_only() {
    let port = free_port().to_string();
    let stderr = |variable: &str, value: &str| {
        let mut command = process::command(&binaries().ringmaster);
        command.args(["status", "-e", &port]).env(variable, value);
        let output = command.output().expect("it runs");
        assert_eq!(output.status.code(), Some(3), "no node responds");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let warned = stderr("RINGMASTER_ENDPOINT", "localhost:1");
    let warning = warned.lines().next().unwrap_or_default();
    assert!(
        warning.contains("RINGMASTER_ENDPOINT ") && warning.contains("RINGMASTER_ENDPOINTS"),
        "{warned}"
    );
    for (variable, value) in [
        ("RINGMASTER_READ_ONLY", "1"),
        ("RINGMASTER_SERVICE_HOST", "10.0.0.9"),
        ("RINGMASTER_PORT", "tcp://10.0.0.9:8081"),
        ("RINGMASTER_PORT_8081_TCP", "tcp://10.0.0.9:8081"),
    ] {
        let text = stderr(variable, value);
        assert!(!text.contains(variable), "{text}");
    }
}

#[tokio::test]
async fn a_tilde_is_the_home_directory() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join("ringd.toml");
    fs::write(&file, "[gossip]\nkeyring_file = \"~/keyring\"").expect("written");
    let keyring = home.path().join("keyring");
    // the keyring is missing, and the error message contains its path
    let mut node = Node::new("node-1", home.path());
    node.set_env("HOME", &home.path().display().to_string());
    node.start(&["--config=~/ringd.toml".to_owned()]);
    node.prints(&keyring.display().to_string()).await;
}

#[tokio::test]
async fn another_loopback_address_is_another_node() {
    let cluster = Cluster::start(1).await;
    let port = cluster.nodes[0].port;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut second = Node::new("node-2", dir.path());
    second.port = port;
    second.start(&[
        "--bind=127.0.0.2".to_owned(),
        format!("--seed-node=127.0.0.1:{port}"),
    ]);
    let api = Api::at(http(), &format!("127.0.0.2:{port}"));
    eventually("it joins", GENEROUS, async || {
        if let Some(ended) = second.ended() {
            panic!("{ended}: {}", second.log());
        }
        let members = api.members().await?;
        same("alive_members", &members.alive_members, &2)
    })
    .await;
    cluster.sees_alive(0, 2).await;
    let status = api.status().await.expect("response");
    assert_eq!(status.node.address, format!("127.0.0.2:{port}"));
    assert!(second.stop().await.success());
}

#[tokio::test]
async fn children_of_the_entry_point_are_reaped() {
    let mut cluster = Cluster::empty();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("pid");
    let script = format!(
        r#"sleep 1 & echo $! > '{}'; exec "$0" "$@""#,
        file.display()
    );
    let shell = vec!["sh".to_owned(), "-c".to_owned(), script];
    cluster.add_wrapped(&[], shell, &[]).await;
    let pid = fs::read_to_string(&file).expect("written before the node runs");
    let process = Path::new("/proc").join(pid.trim());
    eventually("the child is reaped", GENEROUS, async || {
        same("the process exists", &process.exists(), &false)
    })
    .await;
}

/// With them, small allocations would take several times their memory.
#[tokio::test]
async fn a_node_runs_without_huge_pages() {
    let cluster = Cluster::start(1).await;
    let status = cluster.api(0).status().await.expect("response");
    let process = format!("/proc/{}/status", status.node.pid);
    let process = fs::read_to_string(process).expect("the process runs");
    assert!(process.contains("THP_enabled:\t0"), "{process}");
}
