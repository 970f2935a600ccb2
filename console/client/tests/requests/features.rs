use fake_node::{FakeNode, Reply, document, ok, refused};
use ringmaster_client::{Error, ErrorCode, ErrorKind};
use serde_json::{Value, json};

use crate::client;

/// The node has to get exactly one request for each reply.
async fn log_fails(replies: Vec<Reply>) -> Error {
    let node = FakeNode::prepared(replies).await;
    let log = client(&[&node.address]).node(&node.address).log(None).await;
    node.asked().await;
    log.expect_err("refused")
}

#[tokio::test]
async fn the_document_decides_whatever_the_error_code() {
    for code in [
        ErrorCode::NotFound,
        ErrorCode::BadRequest,
        ErrorCode::BadBody,
    ] {
        let no = || refused(code, "no");
        let error = log_fails(vec![no(), document(&[])]).await;
        assert_eq!(error.kind(), ErrorKind::Unsupported);
        assert_eq!(
            error.why(),
            "the node's version cannot show its log; upgrade the node"
        );
        for second in [document(&["/api/v1/log"]), Reply::Dies, ok(&json!({}))] {
            let error = log_fails(vec![no(), second]).await;
            assert!(error.is(code), "{error:?}");
        }
    }
}

#[tokio::test]
async fn only_a_request_that_may_be_unknown_costs_a_second_one() {
    for first in [
        ok(&json!({"node_id": "a", "generation": 1, "lines": []})),
        refused(ErrorCode::Conflict, "taken over"),
        refused(ErrorCode::TooBusy, "busy"),
        refused(ErrorCode::NotServing, "starting"),
    ] {
        let fake = FakeNode::prepared(vec![first, document(&[])]).await;
        let client = client(&[&fake.address]);
        let node = client.node(&fake.address);
        assert!(
            !node
                .log(None)
                .await
                .is_err_and(|error| error.is_unsupported())
        );
        let unused = node.get::<Value>("k").await;
        assert!(unused.is_ok(), "{unused:?}");
    }
}
