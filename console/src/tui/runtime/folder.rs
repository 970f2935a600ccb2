//! Runs the requests of the data screen that concern a whole folder.

use std::time::Duration;

use anyhow::anyhow;
use ringmaster_client::{Client, admin::Retry};
use ringmaster_ops::{
    cluster::link::ClusterIds,
    data::delete::{self, Prefix, Tally},
};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};

use super::data::{Latest, check_cluster};
use crate::tui::message::{
    Msg,
    folder::{FolderAnswer, FolderOp, FolderRequest},
};

/// The largest subfolders of one folder get a size.
const SIZES_MAX: usize = 1_000;
/// How long a request of a delete is repeated. It is short, because the operator waits and sees no reason.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Folders {
    sizes: Latest,
    /// Dropping it stops the count or the delete, which still reports how far it came.
    running: Option<oneshot::Sender<()>>,
}

impl Folders {
    pub fn start(
        &mut self,
        request: FolderRequest,
        tasks: &mut JoinSet<()>,
        client: &Client,
        ids: &ClusterIds,
        sender: mpsc::Sender<Msg>,
    ) {
        let client = client.with_endpoints(std::slice::from_ref(&request.endpoint));
        if request.op == FolderOp::Sizes {
            return self.sizes.spawn(tasks, sizes(client, request, sender));
        }
        let (running, stopped) = oneshot::channel();
        self.running = Some(running);
        let ids = ids.clone();
        tasks.spawn(async move {
            let mut tally = Tally::default();
            let why = tokio::select! {
                ended = walk(&client, &ids, &request, &sender, &mut tally) => {
                    ended.err().map(|error| format!("{error:#}"))
                }
                _ = stopped => Some("stopped by the operator".to_owned()),
            };
            let answer = FolderAnswer::Ended(tally, why);
            let _ = sender.send(Msg::Folder(request, Box::new(answer))).await;
        });
    }

    pub fn stop(&mut self) {
        self.running = None;
    }
}

async fn sizes(client: Client, request: FolderRequest, sender: mpsc::Sender<Msg>) {
    let node = client.node(&request.endpoint);
    let answer = match node.sizes(&request.prefix, SIZES_MAX).await {
        Err(error) if error.is_unsupported() => FolderAnswer::NoSizes,
        sizes => FolderAnswer::Sizes(sizes.unwrap_or_default().prefixes),
    };
    let _ = sender.send(Msg::Folder(request, Box::new(answer))).await;
}

async fn walk(
    client: &Client,
    ids: &ClusterIds,
    request: &FolderRequest,
    sender: &mpsc::Sender<Msg>,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    let prefix = Prefix::new(&request.prefix).map_err(|why| anyhow!(why))?;
    let before_batch = |keys| async move {
        let progress = Box::new(FolderAnswer::Progress(keys));
        let _ = sender.try_send(Msg::Folder(request.clone(), progress));
        // Another cluster may take over the address at any time.
        let checked = check_cluster(client, &request.endpoint, ids).await;
        checked.map_err(|failure| anyhow!(failure.message))
    };
    let (applies, retry) = (request.op == FolderOp::Delete, Retry::new(PATIENCE));
    delete::in_batches(client, &prefix, applies, &retry, tally, before_batch).await
}
