//! The one way in which the console learns that a node lacks a feature.
//!
//! The console sends the request. If the node refuses it, the node's `OpenAPI` document decides whether it lacks the
//! feature. So a current node costs no extra request, and no cached answer outlives an upgrade.

use ringmaster_shared::api::feature::{DOCUMENT_PATH, Feature};
use serde_json::Value;

use super::{Client, ClientError};

impl Client {
    /// Runs a request to `endpoint` that uses `feature`. Fails with [`ClientError::Unsupported`] if the node lacks it.
    pub async fn using<T>(
        &self,
        feature: Feature,
        endpoint: &str,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        match request.await {
            Err(error) => Err(self.explain(feature, endpoint, error).await),
            answer => answer,
        }
    }

    async fn explain(&self, feature: Feature, endpoint: &str, error: ClientError) -> ClientError {
        // any other answer is of a node that understood the request, or is too busy for a second one
        if !matches!(
            error,
            ClientError::Refused {
                status: 400 | 404 | 405,
                ..
            }
        ) {
            return error;
        }
        let document = self.get::<Value>(endpoint, DOCUMENT_PATH).await;
        match document.ok().and_then(|document| feature.is_in(&document)) {
            Some(false) => ClientError::Unsupported {
                endpoint: endpoint.to_owned(),
                why: format!(
                    "the node's version cannot {}; upgrade the node",
                    feature.ability
                ),
            },
            Some(true) | None => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::error::ErrorCode;
    use serde_json::json;

    use super::*;
    use crate::fixture::server::{FakeNode, Reply, document, ok, refused};

    /// The node has to get exactly one request for each reply.
    async fn log_of(replies: Vec<Reply>) -> Result<Value, ClientError> {
        let node = FakeNode::prepared(replies).await;
        let (client, at) = (Client::new().expect("a client"), &node.address);
        let answer = client.using(Feature::LOG, at, client.get(at, "/api/v1/log"));
        let answer = answer.await;
        node.asked().await;
        answer
    }

    #[tokio::test]
    async fn the_document_decides_whatever_the_error_code() {
        for code in [
            ErrorCode::NotFound,
            ErrorCode::BadRequest,
            ErrorCode::BadBody,
        ] {
            let no = || refused(code, "no");
            let error = log_of(vec![no(), document(&[])])
                .await
                .expect_err("refused");
            assert!(error.is_unsupported(), "{error:?}");
            let why = "the node's version cannot show its log; upgrade the node";
            assert_eq!(error.why(), why);
            for second in [document(&["/api/v1/log"]), Reply::Dies, ok(&json!({}))] {
                let error = log_of(vec![no(), second]).await.expect_err("refused");
                assert!(error.is(code), "{error:?}");
            }
        }
    }

    #[tokio::test]
    async fn only_a_request_that_may_be_unknown_costs_a_second_one() {
        for first in [
            ok(&json!(1)),
            refused(ErrorCode::Conflict, "taken over"),
            refused(ErrorCode::TooBusy, "busy"),
            refused(ErrorCode::NotServing, "starting"),
        ] {
            let node = FakeNode::prepared(vec![first, document(&[])]).await;
            let (client, at) = (Client::new().expect("a client"), &node.address);
            let answer = client.using(Feature::LOG, at, client.get::<Value>(at, "/api/v1/log"));
            assert!(!answer.await.is_err_and(|error| error.is_unsupported()));
            let unused = client.get::<Value>(at, DOCUMENT_PATH).await;
            assert!(unused.is_ok(), "{unused:?}");
        }
    }
}
