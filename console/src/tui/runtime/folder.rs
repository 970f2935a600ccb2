//! Counts or deletes the keys of a folder.

use std::time::Duration;

use anyhow::anyhow;
use ringmaster_client::admin::Retry;
use ringmaster_data::{
    delete::{self, Prefix, Tally},
    history,
};
use tokio::sync::watch;

use super::task::Task;
use crate::tui::message::{
    Msg,
    folder::{FolderAnswer, FolderOp, FolderRequest},
};

/// How long a request of a delete is repeated. It is short, because the operator waits and sees no reason.
const PATIENCE: Duration = Duration::from_secs(10);

/// Returns the last answer, also if `stop` ends the work early.
pub async fn run(task: &Task, request: FolderRequest, mut stop: watch::Receiver<()>) -> Msg {
    let mut tally = Tally::default();
    let why = tokio::select! {
        ended = walk(task, &request, &mut tally) => ended.err().map(|error| format!("{error:#}")),
        _ = stop.changed() => Some("stopped by the operator".to_owned()),
    };
    Msg::Folder(task.id, request, Box::new(FolderAnswer::Ended(tally, why)))
}

async fn walk(task: &Task, request: &FolderRequest, tally: &mut Tally) -> anyhow::Result<()> {
    let prefix = Prefix::new(&request.prefix).map_err(|why| anyhow!(why))?;
    let before_batch = |keys| async move {
        let progress = Box::new(FolderAnswer::Progress(keys));
        let progress = Msg::Folder(task.id, request.clone(), progress);
        let _ = task.sender.try_send(progress);
        // Another cluster may take over the address at any time.
        task.check_cluster().await.map_err(|why| anyhow!(why))
    };
    let (applies, retry) = (request.op == FolderOp::Delete, Retry::new(PATIENCE));
    let client = task.pinned_client();
    delete::in_batches(&client, &prefix, applies, &retry, tally, before_batch).await?;
    if !applies && tally.keys > 0 {
        tally.outlook = history::outlook(&client, prefix.as_str(), tally.keys).await;
    }
    Ok(())
}
