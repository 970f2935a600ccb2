//! Deletes keys with the contexts of their reads. So a repeated delete supersedes nothing that a client wrote in between.

use std::{sync::Mutex, time::Duration};

use futures_util::{StreamExt, stream};
use ringmaster_client::{
    Client,
    admin::{KeyAnswer, Retry},
};
use ringmaster_shared::api::data::BatchDelete;

use super::{AT_ONCE, BATCH_BYTES, Cluster, Saved, Tally};
use crate::pipeline::{Failure, Round, cut, repeat};

/// The response to one batch is the health check for the next.
const CHECK_AFTER: Duration = Duration::from_millis(100);

/// Returns the keys whose deletes are confirmed, also after an error.
pub(crate) async fn delete_versions(
    client: &Client,
    retry: &Retry,
    versions: Vec<BatchDelete>,
) -> (Vec<String>, anyhow::Result<()>) {
    let (client, deleted) = (&client.checking_after(CHECK_AFTER), &Mutex::new(Vec::new()));
    let round = |open: Vec<BatchDelete>| async move {
        let batches = cut(stream::iter(open).map(Ok), BATCH_BYTES, |_| (1, 0));
        let send = |batch: anyhow::Result<Vec<BatchDelete>>| async move {
            let batch = batch?;
            let answers = client.delete_batch(&batch).await;
            anyhow::Ok(batch.into_iter().zip(answers))
        };
        let (mut open, mut failure) = (Vec::new(), None::<Failure>);
        for batch in batches
            .map(send)
            .buffered(AT_ONCE)
            .collect::<Vec<_>>()
            .await
        {
            for (version, answer) in batch? {
                let error = match answer {
                    KeyAnswer::Answered(Ok(_)) => {
                        deleted.lock().expect("not poisoned").push(version.key);
                        continue;
                    }
                    KeyAnswer::Answered(Err(error))
                    | KeyAnswer::RequestFailed(error)
                    | KeyAnswer::NotSent(error) => error,
                };
                if failure
                    .as_ref()
                    .is_none_or(|first| Failure::may_pass(&first.error))
                {
                    let key = version.key.clone();
                    failure = Some(Failure { key, error });
                }
                open.push(version);
            }
        }
        Ok(Round { open, failure })
    };
    let result = repeat(retry, "delete", versions, round).await;
    (
        std::mem::take(&mut *deleted.lock().expect("not poisoned")),
        result,
    )
}

impl Cluster {
    /// Deletes the keys that still have the version that was saved.
    pub async fn delete_saved(&self, keys: Vec<String>, saved: &Saved) -> anyhow::Result<Tally> {
        let (mut tally, mut versions) = (Tally::default(), Vec::new());
        let found = self.get(&keys).await?;
        for (key, found) in keys.into_iter().zip(found) {
            let (values, context) = found.readable(&key)?;
            if values.is_empty() {
                tally.deleted += 1;
            } else if saved.has(&key, &context) {
                let context = Some(context);
                versions.push(BatchDelete { key, context });
            } else {
                tally.changed += 1;
            }
        }
        let (deleted, result) = delete_versions(&self.client, &self.retry, versions).await;
        tally.deleted += deleted.len() as u64;
        result.map(|()| tally)
    }
}
