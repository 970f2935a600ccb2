//! The console behind nginx with the path prefix of the manual, where it reaches nothing else.

use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    dashboard::{COLUMNS, ROWS, is_well},
    markdown::fenced,
    network::Traffic,
    process::{self, require},
    program::Program,
    pty::Terminal,
    wait::GENEROUS,
};

const PAGE: &str = include_str!("../../../docs/operations/load-balancer.md");

#[tokio::test]
#[ignore = "needs root and nginx"]
async fn the_console_works_through_a_proxy_alone() {
    require("nginx");
    let mut cluster = Cluster::in_namespaces(3, &[]).await;
    let (node, dir) = (
        cluster.nodes[0].address(),
        tempfile::tempdir().expect("a directory"),
    );
    let network = cluster.network();
    let (proxy, workstation) = (network.add_host(), network.add_host());
    for node in 0..3 {
        network.cut(workstation, node, Traffic::All);
    }
    let locations = fenced(PAGE, "A path prefix", "nginx")[0].replace("https:", "http:");
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
         http {{ access_log off; upstream ring {{ server {node}; }} server {{ listen 80; proxy_http_version 1.1;
         proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection; {locations}
         location /plain/ {{ proxy_pass http://ring/; }} }} }}"
    );
    std::fs::write(dir.path().join("nginx.conf"), config).expect("written");
    let there = network.wrapper(proxy);
    let mut nginx = process::command(&there[0]);
    nginx
        .args(&there[1..])
        .args(["nginx", "-c", "nginx.conf", "-p"])
        .arg(dir.path());
    let _nginx = Program::start(&mut nginx, &dir.path().join("log"));

    let address = network.address(proxy);
    let mut line = network.wrapper(workstation);
    line.extend([
        binaries().ringmaster.display().to_string(),
        format!("--endpoint=http://{address}/ring"),
    ]);
    let words: Vec<&str> = line[1..].iter().map(String::as_str).collect();
    let mut console = Terminal::spawn(line[0].as_ref(), &words, ROWS, COLUMNS);
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    cluster
        .write(1, "config%2Fhost", &json!("db-7"), GENEROUS)
        .await;
    console.press_until(":get config/host\r", "the value", GENEROUS, |s| {
        s.contains("db-7")
    });
    let mut decoded = process::command(&line[0]);
    decoded
        .args(&line[1..line.len() - 1])
        .arg(format!("--endpoint=http://{address}/plain"));
    let refused = decoded.args(["put", "/k", "1"]).output().expect("it runs");
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("a proxy has decoded"),
        "{refused:?}"
    );
    console.press(":put config/port 5432\r");
    cluster.reads(2, "config%2Fport", &json!(5432)).await;

    for (node, code, reason) in [
        ("node-2", 4, "no endpoint leads to node-2"),
        ("node-1", 0, ""),
    ] {
        let drain = process::command(&line[0])
            .args(&words)
            .args(["drain", node])
            .output()
            .expect("it runs");
        assert!(
            drain.status.code() == Some(code)
                && String::from_utf8_lossy(&drain.stderr).contains(reason),
            "{drain:?}"
        );
    }
}
