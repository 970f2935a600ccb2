//! The connection states of the dashboard: Connected, Fallback Mode, Disconnected.

use serde_json::json;
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{LONG, endpoints},
    dashboard::{connected_to, footer, is_outdated, is_well, open, quits, state},
    feed_proxy::FeedProxy,
    wait::GENEROUS,
};

#[tokio::test]
async fn it_switches_nodes_and_survives_the_loss_of_all() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    let mut console = open(&all);
    let seen = console.wait_for("three nodes serving", GENEROUS, |s| is_well(s, 3));
    assert!(console.is_fullscreen());
    for node in &cluster.nodes {
        assert!(seen.contains(&node.id), "{} is not shown: {seen}", node.id);
    }
    let first = connected_to(&seen).expect("connected somewhere");
    let killed = all
        .iter()
        .position(|e| *e == first)
        .expect("one of the endpoints");
    cluster.nodes[killed].kill9();
    let other = |s: &str| connected_to(s).is_some_and(|e| e != first && all.contains(&e));
    console.wait_for("another node", GENEROUS, other);
    let degraded = |s: &str| other(s) && s.contains("dead") && s.contains("DEGRADED");
    console.wait_for("the dead node", GENEROUS, degraded);

    for node in &mut cluster.nodes {
        node.kill9();
    }
    let cut = console.wait_for("Disconnected", GENEROUS, |s| {
        state(s) == Some("Disconnected") && is_outdated(s)
    });
    for node in &cluster.nodes {
        assert!(cut.contains(&node.id), "the last state is missing: {cut}");
    }
    let is_judged = ["● HEALTHY", "▲ DEGRADED", "✖ UNAVAILABLE"]
        .iter()
        .any(|word| cut.to_lowercase().contains(word));
    assert!(!is_judged, "old health shown as current: {cut}");
    console.press("2");
    console.wait_for("another stale screen", GENEROUS, |s| {
        s.contains("sees them") && is_outdated(s)
    });
    console.press("1");
    assert!(console.is_running());

    for i in 0..3 {
        cluster.nodes[i].start(&[]);
    }
    console.wait_for("all nodes", LONG, |s| is_well(s, 3));
    assert!(!is_outdated(&console.text()));
    quits(&mut console);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_states_through_a_proxy_that_blocks_the_feed() {
    let proxy = FeedProxy::bind().await;
    let front = format!("localhost:{}", proxy.port);
    // otherwise the console would learn the node's address and bypass the proxy
    let advertise = [("RINGD_ADVERTISE", front.as_str())];
    let mut cluster = Cluster::start_with(1, &advertise).await;
    proxy.pass_to(cluster.nodes[0].port);
    proxy.allow_feed(false);
    let mut console = open(std::slice::from_ref(&front));
    let in_fallback = |s: &str| state(s) == Some("Fallback Mode") && s.contains(&front);
    let seen = console.wait_for("polling", GENEROUS, |s| {
        in_fallback(s) && s.contains("1 of 3 copies") && s.contains("node-1")
    });
    let footer = footer(&seen);
    assert!(
        footer.contains("age") && footer.contains("ws try"),
        "{footer}"
    );
    assert!(!is_outdated(&seen), "fresh data shown as stale: {seen}");

    proxy.allow_feed(true);
    console.wait_for("the feed", GENEROUS, |s| is_well(s, 1));
    proxy.allow_feed(false);
    console.wait_for("polling again", GENEROUS, in_fallback);
    // changes also arrive by polling
    console.press("5");
    cluster.write(0, "by-poll", &json!(1), GENEROUS).await;
    console.press(":get by-poll\r");
    console.wait_for("a value", GENEROUS, |s| {
        s.contains("by-poll") && s.contains("JSON · 1 B")
    });
    console.press("1");

    cluster.nodes[0].kill9();
    console.wait_for("Disconnected", GENEROUS, |s| {
        state(s) == Some("Disconnected") && is_outdated(s) && s.contains("node-1")
    });
    cluster.run(0, &[]).await;
    console.wait_for("polling after the restart", GENEROUS, in_fallback);
    proxy.allow_feed(true);
    console.wait_for("the feed after the restart", GENEROUS, |s| is_well(s, 1));
    assert!(console.is_running());
    quits(&mut console);
}

#[tokio::test]
async fn it_starts_without_nodes_and_connects_when_one_starts() {
    let mut cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    assert!(cluster.nodes[0].stop().await.success());
    let mut console = open(&all);
    console.wait_for("the endpoint that it tries", GENEROUS, |s| {
        state(s) == Some("Disconnected")
            && s.contains("No node has answered yet")
            && s.contains(&all[0])
    });
    cluster.run(0, &[]).await;
    console.wait_for("the node", GENEROUS, |s| is_well(s, 1));
    // a refresh must not break the connection
    console.press("r");
    assert!(console.is_running());
    quits(&mut console);
}
