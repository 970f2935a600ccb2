use std::time::{Duration, SystemTime};

use fake_node::{FakeNode, Reply, nobody, ok, refused};
use ringmaster_client::{Consistency, ErrorCode, ErrorKind, Outcome};
use serde_json::{Value, json};

use crate::{client, patient, read, written};

const TTL: Duration = Duration::from_millis(1500);
const DEADLINE: &str = "1970-01-01T00:01:00.25Z";

fn deadline() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(60_250)
}

fn renewed() -> Reply {
    ok(&json!({"key": "k", "ttl": 1.5, "expires_at": DEADLINE, "context": "c", "fence": 7}))
}

#[tokio::test]
async fn json_has_its_expiry_in_the_body_and_bytes_have_it_in_the_query() {
    let node = FakeNode::prepared(vec![written(); 6]).await;
    let client = client(&[&node.address]);
    let all = client.with_consistency(Consistency::All);
    for write in [
        client.put("k", &1).ttl(TTL),
        client.put("k", &1).expires_at(deadline()),
        client.put_bytes("k", [1]).ttl(TTL),
        all.put_bytes("k", [1]).expires_at(deadline()),
        client.put("k", &1).ttl(TTL).keep_ttl(),
        client.put_bytes("k", [1]).keep_ttl(),
    ] {
        write.await.expect("written");
    }
    let delete = client.delete("k").ttl(TTL).await.expect_err("no value");
    assert_eq!(delete.kind(), ErrorKind::InvalidInput);
    let asked = node.asked().await;
    let parts = [
        r#"{"value":1,"ttl":1.5}"#.to_owned(),
        format!(r#"{{"value":1,"expires_at":"{DEADLINE}"}}"#),
        "PUT /api/v1/data/k?ttl=1.5 ".to_owned(),
        format!("PUT /api/v1/data/k?consistency=all&expires_at={DEADLINE} "),
        r#"{"value":1,"keep_ttl":true}"#.to_owned(),
        "PUT /api/v1/data/k?keep_ttl=true ".to_owned(),
    ];
    for (request, part) in asked.iter().zip(parts) {
        assert!(request.contains(&part), "{part} is not in {request}");
    }
}

#[tokio::test]
async fn a_renewal_is_repeated_after_an_unknown_outcome() {
    let node = FakeNode::prepared(vec![Reply::Dies, renewed()]).await;
    let context = "c".to_owned().into();
    let patient = patient(&[&node.address]);
    let renewal = patient.renew("k", TTL).if_match(&context);
    let renewal = renewal.await.expect("renewed");
    assert_eq!(
        (renewal.ttl, renewal.expires_at, renewal.fence),
        (TTL, deadline(), 7)
    );
    assert!(node.asked().await[1].contains("if-match: \"c\"\r\n"));

    let node = FakeNode::prepared(vec![Reply::Dies]).await;
    let failed = client(&[&node.address, &nobody()]).renew("k", TTL).await;
    assert_eq!(failed.expect_err("died").outcome(), Outcome::Unknown);
}

#[tokio::test]
async fn an_update_keeps_the_deadline_and_sets_one_only_for_a_new_value() {
    let expiring = ok(&json!({"value": 1, "context": "c", "ttl": 9, "expires_at": DEADLINE}));
    let absent = refused(ErrorCode::KeyNotFound, "key not found");
    let reads = [expiring.clone(), expiring, absent, read(&json!(1))];
    let replies = reads.into_iter().flat_map(|read| [read, written()]);
    let node = FakeNode::prepared(replies.collect()).await;
    let client = client(&[&node.address]);
    client.update("k", |_| 2).await.expect("updated");
    for _ in 0..3 {
        let update = client.update_expiring("k", TTL, |_| 2);
        update.await.expect("updated");
    }
    let asked = node.asked().await;
    let kept = r#"{"value":2,"keep_ttl":true}"#;
    assert!(asked[1].ends_with(kept), "{asked:?}");
    assert!(asked[3].ends_with(kept), "{asked:?}");
    assert!(asked[5].ends_with(r#"{"value":2,"ttl":1.5}"#), "{asked:?}");
    assert!(asked[7].ends_with(r#"{"value":2}"#), "{asked:?}");
}

#[tokio::test]
async fn merged_siblings_live_as_long_as_the_longest_of_them() {
    let early = json!({"value": 1, "expires_at": "1970-01-01T00:00:01Z"});
    let late = json!({"value": 2, "expires_at": DEADLINE});
    for (siblings, expected) in [
        (json!([early, late, {}]), Some(deadline())),
        (json!([early, {"value": 3}]), None),
    ] {
        let read = ok(&json!({"value": 1, "siblings": siblings, "context": "c"}));
        let node = FakeNode::prepared(vec![read]).await;
        let read = client(&[&node.address]).get_siblings::<Value>("k").await;
        assert_eq!(read.expect("read").expires_at, expected);
    }
}
