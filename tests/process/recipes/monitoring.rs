//! The scrape config of the monitoring page, with the alerts and the dashboard, while all nodes go away.

use serde_json::Value;
use test_support::{
    access::AccessFiles,
    cluster::Cluster,
    markdown::fenced,
    port::free_port,
    process::{self, require},
    prometheus::Prometheus,
};

const PAGE: &str = include_str!("../../../docs/operations/monitoring.md");
const DASHBOARD: &str = include_str!("../../../assets/monitoring/dashboard.json");
const ALERTS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../assets/monitoring/alerts.yaml"
);
const TARGETS: &str = r#""10.0.0.1:8081", "10.0.0.2:8081", "10.0.0.3:8081""#;

/// The titles and queries of the panels that show one number.
fn stat_panels() -> Vec<(String, String)> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let stats = panels.filter(|panel| panel["type"] == "stat").map(|panel| {
        let (title, query) = (
            panel["title"].as_str().expect("a title"),
            &panel["targets"][0],
        );
        // of a range, Grafana would show the last value that it has
        assert_eq!(query["instant"], true, "{title}");
        let missing = &panel["fieldConfig"]["defaults"]["mappings"][0]["options"];
        assert_eq!(missing["match"], "null+nan", "{title}");
        assert_eq!(missing["result"]["color"], "red", "{title}");
        let query = query["expr"].as_str().expect("a query");
        (title.to_owned(), query.replace("$job", "ringd"))
    });
    stats.collect()
}

/// The alerts that are pending or fire. `alerts.test.yaml` checks when they fire.
fn alert(name: &str) -> String {
    format!(r#"ALERTS{{alertname="{name}", job="ringd"}}"#)
}

#[tokio::test]
#[ignore = "needs prometheus"]
async fn alerts_and_dashboard_show_that_all_nodes_are_gone() {
    require("prometheus");
    let files = AccessFiles::create(1);
    files.add_token("ringd", &[]);
    let mut cluster = Cluster::start_secure(1, &files).await;
    let printed = fenced(PAGE, "Prometheus and Grafana", "yaml")[0]
        .replace("/etc/prometheus/ringd-alerts.yaml", ALERTS)
        .replace("/etc/prometheus/ringd-ca.crt", "certs/ca.crt")
        .replace("/etc/prometheus/", "");
    let target = format!(r#""127.0.0.1:{}""#, cluster.nodes[0].port);
    let prometheus = Prometheus::start(
        process::command("prometheus"),
        &files.path(""),
        &format!("127.0.0.1:{}", free_port()),
        &printed.replace(TARGETS, &target),
    );
    prometheus.shows("ringd_access_enforced", &[1.0]).await;
    let panels = stat_panels();
    assert!(panels.iter().any(|(title, _)| title == "Nodes down"));
    for (title, query) in &panels {
        let values = prometheus.values(query).await.expect("response");
        assert_eq!(values.len(), 1, "{title}");
    }
    prometheus
        .shows(r#"ALERTS{severity="critical"}"#, &[])
        .await;

    cluster.nodes[0].kill9();
    prometheus.shows(&alert("RingdAllDown"), &[1.0]).await;
    for (title, query) in &panels {
        let values: &[f64] = if title == "Nodes down" { &[1.0] } else { &[] };
        prometheus.shows(query, values).await;
    }

    // as when service discovery finds no node
    prometheus.reload(&printed.replace(TARGETS, ""));
    prometheus.shows(&alert("RingdNoTargets"), &[1.0]).await;
    for (_, query) in &panels {
        prometheus.shows(query, &[]).await;
    }
}
