//! Key names can be secrets: a report has only those that the token may read.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    access::AccessFiles,
    client::Api,
    cluster::Cluster,
    wait::{GENEROUS, eventually, holds},
};

#[tokio::test]
async fn reports_name_only_the_keys_that_the_token_may_read() {
    let files = AccessFiles::create(3);
    files.add_token("reader", &["--read", "ours:"]);
    let cluster = Cluster::start_secure(3, &files).await;
    let admin = cluster.api(0);
    let reader = Api::secure(files.client(Some("reader")), cluster.nodes[1].port);
    let lock = json!({"holder": "h", "pid": 1, "command": "c", "since": "2026-01-01T00:00:00Z", "id": "1"});
    let mut watches = Vec::new();
    for key in ["ours:1", "secret:1"] {
        admin.put(key, &lock).await.expect("a response");
        let watch = admin.request(Method::GET, &format!("/api/v1/watch?key={key}"));
        watches.push(watch.send().await.expect("a stream"));
    }
    assert_eq!(
        reader.read("secret:1").await.expect("a response").status,
        403
    );

    for route in ["top", "sizes", "locks"] {
        let path = format!("/api/v1/{route}");
        eventually("both tokens see their keys", GENEROUS, async || {
            for key in ["ours:1", "secret:1"] {
                admin.read(key).await?;
            }
            let (all, own): (Value, Value) = (admin.get(&path).await?, reader.get(&path).await?);
            assert!(!own.to_string().contains("secret"), "{own}");
            holds(
                route != "top" || own["other"]["reads"].as_f64() > Some(0.0),
                &own,
            )?;
            holds(own.to_string().contains("ours:1"), &own)?;
            holds(all.to_string().contains("secret:1"), &all)
        })
        .await;
        let guess = format!("{path}?prefix=secret:");
        let guess = reader.send(Method::GET, &guess, None).await;
        assert_eq!(guess.expect("a response").status, 403, "{route}");
    }
    eventually("the refusal has its token", GENEROUS, async || {
        let report: Value = admin.get("/api/v1/top?token=reader").await?;
        holds(report["requests"][0]["status"] == 403, report)
    })
    .await;
}

#[tokio::test]
async fn a_limit_spares_the_operator_and_hides_its_prefix() {
    let files = AccessFiles::create(1);
    files.add_token("reader", &["--read", "ours:"]);
    let cluster = Cluster::start_secure(1, &files).await;
    let admin = cluster.api(0);
    let reader = Api::secure(files.client(Some("reader")), cluster.nodes[0].port);
    for prefix in ["", "secret:"] {
        let order = json!({"selector": {"prefix": prefix}, "rate": 0, "seconds": 600});
        let set = admin
            .send(Method::POST, "/api/v1/limits", Some(&order))
            .await;
        assert_eq!(set.expect("a response").status, 200);
    }
    assert_eq!(reader.read("ours:1").await.expect("a response").status, 429);
    assert_eq!(admin.read("ours:1").await.expect("a response").status, 404);
    for route in ["limits", "top", "status", "events", "log"] {
        let own: Value = reader
            .get(&format!("/api/v1/{route}"))
            .await
            .expect("a response");
        assert!(!own.to_string().contains("secret:"), "{own}");
    }
}
