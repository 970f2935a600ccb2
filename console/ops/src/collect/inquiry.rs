//! Requests the reports that may explain the doctor's findings, and those that describe the sides of a split brain.

use std::time::Duration;

use futures_util::future::join3;
use ringmaster_client::{Client, Error as ClientError, admin::Identity};
use ringmaster_shared::api::top::{ROWS_DEFAULT, ROWS_MAX, TopQuery};
use tokio::time::timeout;

use crate::{
    cluster::{
        Report,
        locks::Locks,
        side::{SideUsage, Traffic},
    },
    doctor::culprits::Inquiry,
};

const TIMEOUT: Duration = Duration::from_secs(3);

impl Inquiry {
    /// The reports that the node sends within some seconds. Errors are dropped.
    pub async fn ask(self, client: &Client, endpoint: &str) -> Vec<Report> {
        let client = client.with_timeout(TIMEOUT);
        let (node, all) = (client.node(endpoint), TopQuery::default());
        let top = optional(self.top, node.top(&all));
        let sizes = optional(self.sizes, node.sizes("", ROWS_DEFAULT));
        let locks = optional(self.locks, Locks::read(&client, endpoint, ""));
        let (top, sizes, locks) = Box::pin(join3(top, sizes, locks)).await;
        let reports = [
            top.map(Report::Top),
            sizes.map(Report::Sizes),
            locks.map(|locks| Report::Locks(*locks)),
        ];
        reports.into_iter().flatten().collect()
    }
}

impl SideUsage {
    /// Of the cluster with this ID, through its node at `endpoint`.
    pub async fn ask(client: &Client, endpoint: &str, cluster_id: &str) -> Self {
        let client = client.with_timeout(TIMEOUT);
        let node = client
            .node(endpoint)
            .expecting(Identity::of_cluster(cluster_id));
        let query = TopQuery {
            limit: Some(ROWS_MAX),
            ..TopQuery::default()
        };
        let (figures, top, locks) = Box::pin(join3(
            optional(true, node.figures()),
            optional(true, node.top(&query)),
            optional(true, Locks::read(&client, endpoint, "")),
        ))
        .await;
        Self {
            keys: figures.and_then(|figures| figures.keys),
            locks: locks
                .filter(|locks| !locks.is_partial)
                .map(|locks| locks.held.len()),
            traffic: top.map(|top| Traffic {
                requests_per_s: top.total.requests,
                clients: top.clients.len(),
                is_partial: !top.missing.is_empty() || top.clients.len() == ROWS_MAX,
            }),
        }
    }
}

async fn optional<T>(
    is_wanted: bool,
    request: impl Future<Output = Result<T, ClientError>>,
) -> Option<Box<T>> {
    if !is_wanted {
        return None;
    }
    timeout(TIMEOUT, request).await.ok()?.ok().map(Box::new)
}
