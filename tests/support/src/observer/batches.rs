//! Batches. The result of each key is one operation of its history, with the times of the whole batch.

use reqwest::Method;
use ringmaster_shared::api::data::BatchResponse;
use serde_json::json;

use super::{CausalContext, Change, Observer, new_write};
use crate::client::{Api, Reply};

impl Observer<'_> {
    /// Reads the keys, and returns how many reads succeeded.
    pub async fn read_batch(self, node: &str, api: &Api, keys: &[String]) -> usize {
        let Some(cluster) = self.recorder.cluster(api).await else {
            return 0;
        };
        let body = json!({"keys": keys});
        let called = self.recorder.now();
        let result = api
            .send(Method::POST, "/api/v1/batch/get", Some(&body))
            .await;
        let times = (called, self.recorder.now());
        let replies = replies_by_key(&result, keys).unwrap_or_default();
        let reads = keys.iter().zip(&replies);
        reads
            .filter_map(|(key, reply)| self.record_read(cluster, node, key, reply, times))
            .count()
    }

    /// Writes a unique value to each key or deletes it, and returns how many writes were acknowledged.
    pub async fn write_batch(
        self,
        node: &str,
        api: &Api,
        change: Change,
        entries: &[(String, Option<CausalContext>)],
    ) -> usize {
        let Some(cluster) = self.recorder.cluster(api).await else {
            return 0;
        };
        let (mut keys, mut writes, mut sent) = (Vec::new(), Vec::new(), Vec::new());
        for (key, context) in entries {
            let write = new_write(change, context.as_ref());
            let mut entry = json!({"key": key});
            if change == Change::Put {
                entry["value"] = write.id.into();
            }
            if let Some(context) = context {
                entry["context"] = context.token.as_str().into();
            }
            keys.push(key.clone());
            writes.push(write);
            sent.push(entry);
        }
        let body = json!({"entries": sent});
        let path = match change {
            Change::Put => "/api/v1/batch/put",
            Change::Delete => "/api/v1/batch/delete",
        };
        let called = self.recorder.now();
        let result = api.send(Method::POST, path, Some(&body)).await;
        let times = (called, self.recorder.now());
        let replies = replies_by_key(&result, &keys);
        let mut acknowledged = 0;
        for (n, write) in writes.into_iter().enumerate() {
            // the failure of a whole batch is that of each key
            let of_key = replies.as_ref().map_or(result.as_ref(), |all| Ok(&all[n]));
            let context = self.record_write(cluster, node, &keys[n], write, of_key, times);
            acknowledged += usize::from(context.is_some());
        }
        acknowledged
    }
}

/// The responses that single requests would have had; `None` if the whole batch failed.
pub(crate) fn replies_by_key(
    result: &reqwest::Result<Reply>,
    keys: &[String],
) -> Option<Vec<Reply>> {
    let batch = result.as_ref().ok().filter(|reply| reply.status == 200)?;
    let response: BatchResponse = batch.json().expect("a valid response");
    let answered = response.results.iter().map(|result| &result.key);
    assert!(answered.eq(keys), "asked for {keys:?}: {}", batch.text());
    let replies = response.results.iter().map(|result| Reply {
        status: result.status,
        headers: batch.headers.clone(),
        body: serde_json::to_vec(&result.answer).expect("JSON"),
    });
    Some(replies.collect())
}
