//! A backup copies what the cluster serves, so it cannot show by itself that a node has lost keys.

use std::time::Duration;

use ringmaster_client::Client;

use crate::collect::{Collector, Probes};

/// A member that is slower is left out, so that it does not hold up a backup.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// A clause for each member that serves despite a loss.
pub async fn reported_losses(client: &Client) -> Vec<String> {
    let collector = Collector::new(&client.with_timeout(ANSWER_TIME));
    let Ok(snapshot) = collector.snapshot(Probes::None).await else {
        return Vec::new();
    };
    let losses = snapshot.statuses().filter_map(|own| {
        let what = own.storage.loss.as_ref()?;
        Some(format!("{} serves although {what}", own.node.id))
    });
    losses.collect()
}
