//! `check` and a metric show which edits of a config file endanger the next start, while the node still runs.

use std::fs;

use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster},
    wait::{GENEROUS, eventually, holds},
};

use super::from_files::{edit, install, other_directory, start};

/// Waits until the node's only finding about its settings has this text, and judges it.
async fn reports(cluster: &Cluster, text: &str, is_warning: bool) {
    let all = endpoints(cluster);
    eventually(text, GENEROUS, async || {
        let status = ringmaster(&all, &["status"]).await.out;
        let label = if is_warning { "problem " } else { "note " };
        let mut lines = status
            .lines()
            .filter(|line| line.contains("SETTINGS_NOT_APPLIED"));
        let is_named = lines.any(|line| line.starts_with(label) && line.contains(text));
        let check = ringmaster(&all, &["check"]).await.out;
        let metric = cluster.api(0).metric_sum("ringd_next_start_unsafe").await;
        let alarms = [
            check.contains("FAILED  no_other_problem"),
            metric.expect("a metric") > 0.0,
        ];
        holds(
            is_named && alarms == [is_warning; 2],
            format!("{alarms:?}\n{status}{check}"),
        )
    })
    .await;
}

#[tokio::test]
async fn only_an_edit_that_endangers_the_next_start_fails_the_check() {
    let cluster = start(1).await;
    let moved = other_directory(&cluster.nodes[0]);
    for (line, text, is_warning) in [
        ("gossip.log_level = 'warn'", "unknown key", true),
        ("log_level = 'warn'", "(node-1: log_level)", false),
        ("log_level = 'loud'", "loud", true),
        ("log_level = ", "line 1", true),
        ("bind = '192.0.2.1'", "cannot listen there", true),
        (
            "tls_dir = '/no/tls'\nenforce_access = false",
            "/no/tls",
            true,
        ),
        ("gossip.keyring_file = '/no/keyring'", "/no/keyring", true),
        ("node_id = 'other'", "(node-1: node_id)", true),
        (&moved, "(node-1: data_dir)", true),
    ] {
        edit(&cluster, |_| line.to_owned());
        reports(&cluster, text, is_warning).await;
    }

    fs::remove_file(cluster.data_dir(0).with_extension("toml")).expect("removed");
    reports(&cluster, "is missing", false).await;

    install(&cluster, &binaries().ringd);
    edit(&cluster, |_| "setting_of_the_new_binary = 1".to_owned());
    reports(&cluster, "The running binary of node-1 refuses", false).await;
}
