//! Nodes on machines that resolve their own name to a loopback address, as Debian does.

use std::fs;

use test_support::{binaries::binaries, cluster::Cluster, process};

use super::from_files::{ROLLING, edit, install, refuses, succeeds};

#[tokio::test]
#[ignore = "needs root"]
async fn a_rolling_restart_accepts_the_name_of_the_machine_but_no_loopback_address() {
    let mut cluster = Cluster::empty_in_namespaces();
    cluster.install(&binaries().ringd);
    cluster.prepare(3);
    install(&cluster, &binaries().ringd);
    let ip = cluster.network().address(0);
    let advertise = |cluster: &Cluster, host: &str| {
        edit(cluster, |node| match node.id.as_str() {
            "node-1" => format!("bind = '0.0.0.0'\nadvertise = '{host}:{}'", node.port),
            _ => format!("bind = '0.0.0.0'\nadvertise = '{}'", node.address()),
        });
    };
    advertise(&cluster, &ip);
    let hosts = |name: &str, ip: &str| {
        let path = cluster.data_dir(0).with_file_name(name);
        fs::write(&path, format!("127.0.0.1 localhost\n{ip} first\n")).expect("written");
        format!("mount --bind '{}' /etc/hosts", path.display())
    };
    let (own, public) = (hosts("own", "127.0.1.1"), hosts("public", &ip));
    assert!(
        std::env::var_os("RINGD_TEST_ISOLATED").is_some(),
        "it replaces /etc/hosts; use tests/run --system"
    );
    let mounted = process::command("sh").args(["-c", &public]).status();
    assert!(mounted.expect("it runs").success());
    let script = format!(r#"{own} && exec "$0" "$@""#);
    cluster.nodes[0].add_wrapper(
        ["unshare", "--mount", "sh", "-c", &script]
            .map(String::from)
            .into(),
    );
    for i in 0..3 {
        cluster.run(i, &[]).await;
    }
    cluster.agree().await;

    for host in ["localhost", "127.0.1.1", "unknown.invalid"] {
        advertise(&cluster, host);
        refuses(&cluster, &[ROLLING], "correct advertise").await;
    }
    advertise(&cluster, "first");
    succeeds(&cluster, ROLLING).await;
    assert!(
        cluster.statuses().await[0]
            .node
            .address
            .starts_with("first:")
    );
}
