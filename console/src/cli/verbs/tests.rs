//! Command lines against scripted nodes.

use crate::ops_fixture::client;
use clap::Parser;
use fake_node::{FakeNode, Reply, nobody};
use serde_json::json;

use super::*;
use crate::cli::args::{Cli, Verb};

const READ: &str = "get k";
const WRITE: &str = "put k v --if-absent";

/// The exit code of a command line, without the checks around its verb.
pub(super) async fn exit_code(endpoints: &[String], line: &str) -> Exit {
    let words = std::iter::once("ringmaster").chain(line.split_whitespace());
    let cli = Cli::try_parse_from(words).expect(line);
    let Some(Verb::Batch(verb)) = &cli.verb else {
        panic!("{line} needs no cluster")
    };
    let client = client(endpoints);
    match call(&client, &cli.common, verb).work.await {
        Err(CliError::Other(error)) => panic!("{line}: {error:#}"),
        ended => exit_of(ended),
    }
}

/// The exit code of a verb whose endpoint gives this one answer.
async fn ends(verb: &str, reply: Reply) -> Exit {
    let node = FakeNode::prepared(vec![reply]).await;
    let exit = exit_code(&[node.address.clone(), nobody()], verb).await;
    node.asked().await;
    exit
}

#[test]
fn read_only_refuses_changes_and_allows_plans() {
    let changes = |line: &str| {
        let cli = Cli::try_parse_from(line.split_whitespace()).expect(line);
        match cli.verb {
            Some(Verb::Batch(verb)) => call(&client(&[]), &cli.common, &verb).changes,
            other => panic!("{line}: {other:?}"),
        }
    };
    for shows in [
        "ringmaster status",
        "ringmaster restart --clean",
        "ringmaster restart --rolling",
        "ringmaster restart node-1",
        "ringmaster leave node-1",
        "ringmaster keyring list",
        "ringmaster get k",
        "ringmaster wait --members 3",
    ] {
        assert!(!changes(shows), "{shows}");
    }
    for acts in [
        "ringmaster restart --clean --yes",
        "ringmaster restart --rolling --yes",
        "ringmaster restart node-1 --yes",
        "ringmaster leave node-1 --yes",
        "ringmaster keyring use aabbccddeeff",
        "ringmaster put k v",
        "ringmaster del k",
        "ringmaster repair",
    ] {
        assert!(changes(acts), "{acts}");
    }
}

#[tokio::test]
async fn refused_and_unreachable_mean_that_nothing_was_stored() {
    let conflict = |outcome| {
        let details = json!({"outcome": outcome});
        Reply::refusal(409, "CONFLICT", &details)
    };
    let failed = json!({"exists": true, "outcome": "none"});
    let failed = Reply::refusal(412, "PRECONDITION_FAILED", &failed);
    let cases = [
        (Reply::Dies, exit::FAILED),
        (conflict("stored"), exit::FAILED),
        (conflict("none"), exit::REFUSED),
        (failed, exit::REFUSED),
        (Reply::text(502, "<html>"), exit::FAILED),
    ];
    for (reply, want) in cases {
        for verb in [WRITE, "del k -o json"] {
            assert_eq!(ends(verb, reply.clone()).await, want, "{verb:?} {reply:?}");
        }
    }
    assert_eq!(ends(READ, Reply::Dies).await, exit::UNREACHABLE);
    let all = [nobody()];
    let exit = exit_code(&all, WRITE).await;
    assert_eq!(exit, exit::UNREACHABLE);
}

#[tokio::test]
async fn a_node_that_does_not_serve_is_skipped() {
    let refusal = || Reply::refusal(503, "NOT_SERVING", &json!({}));
    let key = json!({"error": "no", "code": "KEY_NOT_FOUND"}).to_string();
    for verb in [READ, WRITE] {
        let first = FakeNode::prepared(vec![refusal()]).await;
        let second = FakeNode::prepared(vec![Reply::text(404, &key)]).await;
        let all = [first.address.clone(), second.address.clone()];
        let exit = exit_code(&all, verb).await;
        assert_eq!(exit, exit::FAILED);
        first.asked().await;
        assert_eq!(second.asked().await.len(), 1, "it was asked");
    }
    // without another endpoint, its refusal is the result
    assert_eq!(ends(WRITE, refusal()).await, exit::FAILED);
}
