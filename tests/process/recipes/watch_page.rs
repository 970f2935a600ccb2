//! The live page of the recipes, in a real browser behind a real nginx, while nodes restart.

use std::fs;

use reqwest::Method;
use serde_json::json;
use test_support::{
    access::AccessFiles,
    balancer::Balanced,
    markdown::{blocks_in, fenced},
    port::free_port,
    process::require,
    wait::{GENEROUS, eventually, holds},
};

use super::browser::Browser;

const PAGE: &str = include_str!("../../../docs/using/recipes.md");
const HEADING: &str = "A live page in a browser";

/// Three nodes behind nginx, which serves the page at this port too, without TLS.
async fn site(port: u16) -> Balanced {
    let files = AccessFiles::create(3);
    let create: Vec<&str> = blocks_in(PAGE, HEADING)[0].split_whitespace().collect();
    let token = files.ringmaster(&create[1..]);
    let html = fenced(PAGE, HEADING, "html")[0];
    fs::write(files.path("config.html"), html).expect("written");
    let dir = files.path("").display().to_string();
    let locations = fenced(PAGE, HEADING, "nginx")[0]
        .replace("/srv/www", &dir)
        .replace("TOKEN", token.trim());
    let more = format!("listen 127.0.0.1:{port};\n{locations}");
    Balanced::start_with(3, files, &more).await
}

#[tokio::test]
#[ignore = "needs chromium and nginx"]
async fn a_page_follows_a_prefix_across_restarts() {
    require("chromium");
    let port = free_port();
    let mut site = site(port).await;
    let cluster = &mut site.cluster;
    for key in ["config%2Fa", "config%2Fb", "secret"] {
        cluster.write(0, key, &json!(1), GENEROUS).await;
    }
    let mut page = Browser::open(&format!("http://127.0.0.1:{port}/config.html")).await;
    page.shows("keys", "config/a = 1\nconfig/b = 1").await;
    cluster.write(1, "config%2Fa", &json!(2), GENEROUS).await;
    page.shows("keys", "config/a = 2\nconfig/b = 1").await;

    // nothing changes while its node is away, so the browser resumes without a reset
    let record = "window.types = []; source.addEventListener('message', e => types.push(JSON.parse(e.data).type))";
    page.evaluate(record).await.expect("it runs");
    let first = cluster.node_with_watcher().await;
    cluster.api(first).restart().await;
    let types = eventually("the browser resumes", GENEROUS, async || {
        let types = page.evaluate("types.join()").await?;
        holds(types.contains("error") && types.ends_with("synced"), &types)?;
        Ok(types)
    })
    .await;
    assert!(!types.contains("reset"), "{types}");

    // nginx answers 502, after which the page must open another `EventSource`
    for node in &mut cluster.nodes {
        node.kill9();
    }
    page.evaluate("window.old = source; 0")
        .await
        .expect("it runs");
    eventually("the browser stops reconnecting", GENEROUS, async || {
        let state = page.evaluate("old.readyState == EventSource.CLOSED");
        holds(state.await? == "true", "it goes on")
    })
    .await;
    page.shows("state", "connecting").await;
    let seeds = cluster.seeds(&cluster.members());
    for node in &mut cluster.nodes {
        node.start(&seeds);
    }
    cluster.write(0, "config%2Fc", &json!("é"), GENEROUS).await;
    let api = cluster.api(0);
    eventually("a delete", GENEROUS, async || {
        let reply = api
            .send(Method::DELETE, "/api/v1/data/config%2Fb", None)
            .await?;
        holds(reply.status == 200, reply.text())
    })
    .await;
    page.shows("keys", "config/a = 2\nconfig/c = \"é\"").await;
    page.shows("state", "live").await;
}
