//! One turn of direct requests to a node. Whatever fails, the driver gets the result of the status request.

use ringmaster_client::{
    Client,
    admin::{EventMark, ObservationScope},
};
use tokio::sync::mpsc;

use super::seen::TaskReport;
use crate::{
    cluster::{Report, link::ClusterIds},
    collect::collector::survey::timed_status,
};

/// What to request with the status of a node.
pub(super) struct Wanted {
    /// A node of another cluster is asked only for its status, which shows a split brain.
    pub cluster_ids: ClusterIds,
    /// Events after this one.
    pub mark: EventMark,
    /// The membership views, and with them the figures of all members.
    pub observe: Option<ObservationScope>,
    /// Its load in the last hour.
    pub history: bool,
}

/// Requests a node's status and what else is wanted.
pub(super) async fn ask(
    client: Client,
    address: String,
    wanted: Wanted,
    interval_ms: u64,
    seen: mpsc::Sender<TaskReport>,
) {
    let mut report = Box::new(timed_status(&client, &address).await);
    report.interval_ms = interval_ms;
    let node = client.node(&address);
    let mut events = None;
    let own = report.result.as_ref().ok();
    let own = own.filter(|status| wanted.cluster_ids.includes(&status.cluster.cluster_id));
    if let Some(status) = own {
        let new = node.events(status.node.generation, wanted.mark);
        events = new.await.ok();
        if let Some(which) = wanted.observe
            && let Ok(observations) = node.observations(which).await
        {
            let report = Report::Observations {
                observations: Box::new(observations),
                interval_ms,
            };
            let _ = seen.send(TaskReport::Observed(report)).await;
        }
    }
    let is_own = own.is_some();
    let _ = seen.send(TaskReport::Asked { report, events }).await;
    // only now the console knows the node for sure
    if !is_own {
        return;
    }
    if wanted.observe.is_some()
        && let Ok(figures) = node.figures().await
    {
        let report = Report::Figures {
            figures: Box::new(figures),
            interval_ms,
        };
        let _ = seen.send(TaskReport::Observed(report)).await;
    }
    if wanted.history
        && let Ok(history) = node.history().await
    {
        let history = Box::new(history);
        let _ = seen.send(TaskReport::History { address, history }).await;
    }
}
