//! Listings with a delimiter, through HTTP, the client and the console.

use futures_util::TryStreamExt;
use reqwest::Method;
use ringmaster_client::{Client, Listed};
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::ringmaster,
    wait::{GENEROUS, eventually},
};

const KEYS: [&str; 8] = [
    "a",
    "cart:1",
    "cart:2",
    "config/prod/api",
    "config/prod/web",
    "config/x",
    "gone/1",
    "z",
];

async fn filled() -> Cluster {
    let cluster = Cluster::start(3).await;
    for (n, key) in KEYS.iter().enumerate() {
        cluster
            .write(n % 3, &key.replace('/', "%2F"), &json!(key), GENEROUS)
            .await;
    }
    let api = cluster.api(0);
    let deleted = api
        .send(Method::DELETE, "/api/v1/data/gone%2F1", None)
        .await;
    assert_eq!(deleted.expect("response").status, 200);
    cluster
}

#[tokio::test]
async fn keys_are_grouped_counted_and_paged() {
    let cluster = filled().await;
    let list = async |node: usize, query: &str| -> Value {
        let path = format!("/api/v1/data?{query}");
        cluster.api(node).get(&path).await.expect("listed")
    };
    assert_eq!(
        list(0, "delimiter=/").await,
        json!({"keys": ["a", "cart:1", "cart:2", "z"], "folders": [{"prefix": "config/"}]})
    );
    assert_eq!(
        list(1, "prefix=config/&delimiter=%2F&counts=true").await,
        json!({"keys": ["config/x"], "folders": [{"prefix": "config/prod/", "count": 2}]})
    );
    assert_eq!(
        list(2, "prefix=cart&delimiter=").await,
        json!({"keys": ["cart:1", "cart:2"]})
    );
    // a size needs a quorum of replicas that have the key, and the third may still be storing it
    eventually("the sizes", GENEROUS, async || {
        let page = list(0, "prefix=c&delimiter=/&sizes=true").await;
        anyhow::ensure!(page["sizes"] == json!([8, 8]), "{page}");
        Ok(())
    })
    .await;

    let (mut names, mut cursor) = (Vec::new(), String::new());
    for node in (0..3).cycle().take(10) {
        let page = list(node, &format!("delimiter=:&delimiter=/&limit=1{cursor}")).await;
        let name = page["keys"][0]
            .as_str()
            .or(page["folders"][0]["prefix"].as_str());
        names.extend(name.map(str::to_owned));
        let Some(next) = page["cursor"].as_str() else {
            break;
        };
        assert!(next.len() < 20, "{next}");
        cursor = format!("&cursor={next}");
    }
    assert_eq!(names, ["a", "cart:", "config/", "z"]);

    let api = cluster.api(0);
    let path = format!("/api/v1/data?{}", "delimiter=x&".repeat(9));
    let refused = api.send(Method::GET, &path, None).await.expect("response");
    assert_eq!(refused.status, 400, "{}", refused.text());
}

#[tokio::test]
async fn the_client_and_the_console_list_folders() {
    let cluster = filled().await;
    let endpoint = cluster.nodes[0].address();
    let client = Client::new([&endpoint]).expect("a client");
    let listed: Vec<Listed> = client
        .list_folder("", &[":", "/"])
        .try_collect()
        .await
        .expect("listed");
    let expected = [
        Listed::Key("a".into()),
        Listed::Folder("cart:".into()),
        Listed::Folder("config/".into()),
        Listed::Key("z".into()),
    ];
    assert_eq!(listed, expected);

    let printed = ringmaster(&[endpoint], &["list", "-d", ":", "-d", "/", "--counts"]).await;
    assert_eq!(printed.out, "a\ncart:\t2\nconfig/\t3\nz\n", "{printed:?}");
}

#[tokio::test]
async fn in_an_outage_a_partial_listing_has_the_keys_that_can_be_read() {
    let mut cluster = Cluster::start(4).await;
    let keys: Vec<String> = (10..50).map(|n| format!("k{n}")).collect();
    for key in &keys {
        cluster.write(0, key, &json!(1), GENEROUS).await;
    }
    let api = cluster.api(0);
    let whole: Value = api.get("/api/v1/data?partial=true").await.expect("listed");
    assert_eq!(whole, json!({"keys": keys}));
    cluster.nodes[2].kill9();
    cluster.nodes[3].kill9();
    let page: Value = eventually("both nodes are skipped", GENEROUS, async || {
        api.get("/api/v1/data?partial=true").await
    })
    .await;
    let mut readable = Vec::new();
    for key in &keys {
        let status = api.read(key).await.expect("a response").status;
        readable.extend((status == 200).then_some(key.as_str()));
    }
    assert!((1..keys.len()).contains(&readable.len()), "{readable:?}");
    assert_eq!(page, json!({"keys": readable, "partial": true}));
    let strict = api.send(Method::GET, "/api/v1/data", None).await;
    assert_eq!(strict.expect("a response").status, 503);

    let printed = ringmaster(&[cluster.nodes[0].address()], &["list"]).await;
    assert_eq!(
        (printed.code, printed.out.lines().collect::<Vec<_>>()),
        (Some(3), readable)
    );
    assert!(printed.err.contains("no quorum"), "{printed:?}");
}
