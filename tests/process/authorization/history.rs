//! What a token sees of the history of keys.

use reqwest::Method;
use serde_json::json;
use test_support::{access::AccessFiles, client::Api, cluster::Cluster};

#[tokio::test]
async fn earlier_values_need_the_permission_to_write() {
    let files = AccessFiles::create(1);
    files.add_token("reader", &["--read", "ours:"]);
    files.add_token("writer", &["--write", "ours:"]);
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_HISTORY_PREFIXES", "*");
    cluster.form_secure(1, &files).await;
    let api = |token| Api::secure(files.client(Some(token)), cluster.nodes[0].port);
    for value in ["leaked", "rotated"] {
        api("writer")
            .put("ours:1", &json!(value))
            .await
            .expect("sent");
    }
    for (token, query, status, shows_value) in [
        ("reader", "key=ours:1", 200, false),
        ("reader", "prefix=ours:", 200, false),
        ("reader", "key=ours:1&values=true", 403, false),
        ("writer", "prefix=ours:&values=true", 200, true),
        ("writer", "prefix=our", 403, false),
        ("writer", "key=theirs", 403, false),
    ] {
        let path = format!("/api/v1/versions?{query}");
        let reply = api(token)
            .send(Method::GET, &path, None)
            .await
            .expect("sent");
        let text = reply.text();
        assert_eq!(
            (reply.status, text.contains("leaked")),
            (status, shows_value),
            "{token} {query}"
        );
        assert_eq!(
            text.contains(r#""token":"writer""#),
            status == 200,
            "{text}"
        );
    }
}
