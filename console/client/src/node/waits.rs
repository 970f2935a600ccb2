//! A request for keys outlasts the node's wait for its replicas, so that the node's own error arrives first.

use std::time::Duration;

use futures_util::future::join;
use ringmaster_shared::{api::health::StatusResponse, time};
use tokio::time::sleep;

use super::{Node, get};
use crate::{
    Error, Outcome, Result,
    http::{Request, Response},
};

/// The routes that wait for up to `limits.request_timeout`.
const ROUTES: [&str; 5] = [
    "/api/v1/change-sets?",
    "/api/v1/data",
    "/api/v1/batch/",
    "/api/v1/records",
    "/api/v1/versions?",
];
const REQUEST_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// For the network, and for the node's own work.
const MARGIN: Duration = Duration::from_secs(3);

pub(super) fn waits_for_replicas(request: &Request) -> bool {
    ROUTES.iter().any(|route| request.path.starts_with(route))
}

impl Node<'_> {
    pub(super) async fn outlast(self, request: &Request) -> Result<Response> {
        let usual = self.timeout.max(REQUEST_TIMEOUT_DEFAULT + MARGIN);
        // only a request that is about to time out costs a second one
        let extended = async {
            sleep(usual.saturating_sub(MARGIN)).await;
            if let Some(setting) = self.request_timeout().await {
                sleep(setting.saturating_sub(REQUEST_TIMEOUT_DEFAULT) + MARGIN).await;
            }
        };
        tokio::select! {
            response = self.with_timeout(Duration::MAX).within_timeout(request) => response,
            _ = join(sleep(usual), extended) => Err(Error::timeout(self.address, Outcome::Unknown)),
        }
    }

    async fn request_timeout(self) -> Option<Duration> {
        let request = get("/api/v1/status");
        let response = self
            .transport
            .send(self.address, &request, MARGIN)
            .await
            .ok()?;
        let status: StatusResponse = self.parse(&response).ok()?;
        time::duration(status.node.uniform.get("limits.request_timeout")?).ok()
    }
}
