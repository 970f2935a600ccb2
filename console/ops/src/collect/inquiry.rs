//! Requests the reports that may explain the doctor's findings.

use std::time::Duration;

use futures_util::future::join3;
use ringmaster_client::{Client, Error as ClientError};
use ringmaster_shared::api::top::{ROWS_DEFAULT, TopQuery};
use tokio::time::timeout;

use crate::{
    cluster::{Report, locks::Locks},
    doctor::culprits::Inquiry,
};

const TIMEOUT: Duration = Duration::from_secs(3);

impl Inquiry {
    /// The reports that the node sends within some seconds. Errors are dropped.
    pub async fn ask(self, client: &Client, endpoint: &str) -> Vec<Report> {
        async fn optional<T>(
            is_wanted: bool,
            request: impl Future<Output = Result<T, ClientError>>,
        ) -> Option<Box<T>> {
            if !is_wanted {
                return None;
            }
            timeout(TIMEOUT, request).await.ok()?.ok().map(Box::new)
        }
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
