//! The verbs with a single request: status, members, ring, quorum, check, get, put, del.

mod answer;
mod cluster;
pub(super) mod data;
mod quorum;
mod ring;

use ringmaster_client::{Client, admin::Mutation};
use ringmaster_shared::api::data::Consistency;

use super::{Output, explain};
use crate::exit::Exit;
use answer::Failure;
use data::for_keys;

#[derive(Debug, Clone)]
pub enum Verb {
    Status,
    Members,
    /// The ring, or the replicas of a key.
    Ring {
        key: Option<String>,
    },
    Quorum,
    Check,
    Get {
        key: String,
        consistency: Consistency,
        /// Print only the stored bytes.
        raw: bool,
    },
    Write {
        key: String,
        mutation: Mutation,
        consistency: Consistency,
    },
}

pub async fn run(
    client: &Client,
    endpoints: &[String],
    verb: Verb,
    output: Output,
) -> anyhow::Result<Exit> {
    let result = match verb {
        Verb::Status => cluster::status(client, endpoints, output).await,
        Verb::Members => cluster::members(client, endpoints, output).await,
        Verb::Ring { key: None } => ring::ring(client, endpoints, output).await,
        Verb::Ring { key: Some(key) } => ring::locate(client, endpoints, &key, output).await,
        Verb::Quorum => quorum::quorum(client, endpoints, output).await,
        Verb::Check => cluster::check(client, endpoints, output).await,
        Verb::Get {
            key,
            consistency,
            raw: true,
        } => data::get_raw(&for_keys(client, consistency), &key).await,
        Verb::Get {
            key, consistency, ..
        } => data::get(&for_keys(client, consistency), &key, output).await,
        Verb::Write {
            key,
            mutation,
            consistency,
        } => data::write(&for_keys(client, consistency), &key, &mutation, output).await,
    };
    match result {
        Ok(code) => Ok(code),
        Err(Failure::Client(e)) => Ok(explain(&e)),
        Err(Failure::Other(e)) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use fake_node::{FakeNode, Reply, nobody};
    use serde_json::json;

    use super::*;
    use crate::exit;
    use ringmaster_ops::fixture::client;

    fn write() -> Verb {
        Verb::Write {
            key: "k".into(),
            mutation: Mutation::put(ringmaster_shared::json_text::JsonText::string("v"))
                .with_condition(Some(ringmaster_client::admin::Condition::Absent)),
            consistency: Consistency::Quorum,
        }
    }

    fn read() -> Verb {
        Verb::Get {
            key: "k".into(),
            consistency: Consistency::Quorum,
            raw: false,
        }
    }

    /// The exit code of a verb whose endpoint gives this one answer.
    async fn ends(verb: Verb, reply: Reply) -> Exit {
        let node = FakeNode::prepared(vec![reply]).await;
        let all = [node.address.clone(), nobody()];
        let exit = run(&client(&all), &all, verb, Output::Table).await;
        node.asked().await;
        exit.expect("explained")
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
            let del = Verb::Write {
                key: "k".into(),
                mutation: Mutation::delete(),
                consistency: Consistency::Quorum,
            };
            for verb in [write(), del] {
                assert_eq!(
                    ends(verb.clone(), reply.clone()).await,
                    want,
                    "{verb:?} {reply:?}"
                );
            }
        }
        assert_eq!(ends(read(), Reply::Dies).await, exit::UNREACHABLE);
        let all = [nobody()];
        let exit = run(&client(&all), &all, write(), Output::Table).await;
        assert_eq!(exit.expect("explained"), exit::UNREACHABLE);
    }

    #[tokio::test]
    async fn a_node_that_does_not_serve_is_skipped() {
        let refusal = || Reply::refusal(503, "NOT_SERVING", &json!({}));
        let key = json!({"error": "no", "code": "KEY_NOT_FOUND"}).to_string();
        for verb in [read(), write()] {
            let first = FakeNode::prepared(vec![refusal()]).await;
            let second = FakeNode::prepared(vec![Reply::text(404, &key)]).await;
            let all = [first.address.clone(), second.address.clone()];
            let exit = run(&client(&all), &all, verb, Output::Table).await;
            assert_eq!(exit.expect("explained"), exit::FAILED);
            first.asked().await;
            assert_eq!(second.asked().await.len(), 1, "it was asked");
        }
        // without another endpoint, its refusal is the result
        assert_eq!(ends(write(), refusal()).await, exit::FAILED);
    }
}
