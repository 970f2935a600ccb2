use fake_node::{FakeNode, Reply, document, ok, refused};
use ringmaster_client::{Error, ErrorCode, ErrorKind, admin::Node};
use ringmaster_shared::api::{feature::Feature, log::LogResponse};
use serde_json::{Value, json};

use crate::client;

/// Reads a route as if the previous release lacked it.
async fn log(node: Node<'_>) -> Result<LogResponse, Error> {
    let feature = Feature {
        input: "get /api/v1/log",
        ability: "show its log",
    };
    node.using(feature, node.log(None).await).await
}

/// The node has to get exactly one request for each reply.
async fn log_fails(replies: Vec<Reply>) -> Error {
    let node = FakeNode::prepared(replies).await;
    let read = log(client(&[&node.address]).node(&node.address)).await;
    node.asked().await;
    read.expect_err("refused")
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
        assert!(!log(node).await.is_err_and(|error| error.is_unsupported()));
        let unused = node.get::<Value>("k").await;
        assert!(unused.is_ok(), "{unused:?}");
    }
}

#[tokio::test]
async fn a_read_continues_at_a_node_that_has_the_feature() {
    let lacks = vec![refused(ErrorCode::NotFound, "no"), document(&[])];
    let older = FakeNode::prepared(lacks).await;
    let lines = ok(&json!({"node_id": "a", "generation": 1, "lines": []}));
    let newer = FakeNode::prepared(vec![lines]).await;
    let client = client(&[&older.address, &newer.address]);
    client.read(log).await.expect("read");
}
