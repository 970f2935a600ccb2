//! What the task of one request works with.

use ringmaster_client::Client;
use ringmaster_ops::cluster::link::ClusterIds;
use tokio::sync::mpsc;

use crate::tui::message::Msg;

pub struct Task {
    pub id: u64,
    pub endpoint: String,
    pub client: Client,
    pub cluster_ids: ClusterIds,
    pub sender: mpsc::Sender<Msg>,
}

impl Task {
    /// A client that never fails over to another endpoint.
    pub fn pinned_client(&self) -> Client {
        self.client
            .with_endpoints(std::slice::from_ref(&self.endpoint))
    }

    pub async fn send(&self, msg: Msg) {
        let _ = self.sender.send(msg).await;
    }

    /// Fails unless the endpoint responds as a node of the console's cluster.
    pub async fn check_cluster(&self) -> Result<(), String> {
        let status = self.client.node(&self.endpoint).status().await;
        let status = status.map_err(|error| error.why().to_owned())?;
        self.cluster_ids.check(&status.cluster.cluster_id)
    }
}
