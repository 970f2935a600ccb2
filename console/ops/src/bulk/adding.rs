//! The shortcut of a restore into absent keys: one request, in which the nodes check that each key has no value, and
//! that no client writes it at the same moment. It changes no key that has a value.
//!
//! Every entry that it does not add, for any reason, takes the [usual way](super::restoring).

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use ringmaster_client::{Error, Outcome, admin::Content};
use ringmaster_shared::{
    api::data::{BatchPut, BatchPutRequest},
    json_text::JsonText,
};

use super::{Cluster, restoring::BATCHED_BYTES_MAX};
use crate::archive::{Entry, Value};

/// Whether the shortcut will pay for the next entries.
#[derive(Debug, Default)]
pub(super) struct Forecast {
    is_unsupported: AtomicBool,
    most_keys_exist: AtomicBool,
}

impl Forecast {
    /// The keys of a batch were absent so often.
    pub fn note(&self, absent: u64, keys: usize) {
        self.most_keys_exist
            .store(2 * absent < keys as u64, Relaxed);
    }

    pub fn is_supported(&self) -> bool {
        !self.is_unsupported.load(Relaxed)
    }

    fn is_good(&self) -> bool {
        self.is_supported() && !self.most_keys_exist.load(Relaxed)
    }
}

#[derive(Default)]
pub(super) struct Added {
    pub count: u64,
    /// The entries that need a read.
    pub rest: Vec<Entry>,
    /// Their keys that were stored at the same moment as a client's write, by a node of 0.4.0 or earlier.
    pub concurrent: Vec<String>,
}

impl Cluster {
    pub(super) async fn put_if_absent(
        &self,
        request: &BatchPutRequest,
    ) -> Result<Vec<Result<JsonText, Error>>, Error> {
        let writing = self.client.write(|node| node.put_batch_if_absent(request));
        writing.await.inspect_err(|error| {
            self.forecast
                .is_unsupported
                .fetch_or(error.is_unsupported(), Relaxed);
        })
    }

    pub(super) async fn add_absent(&self, entries: Vec<Entry>) -> Added {
        let mut added = Added::default();
        let mut request = BatchPutRequest {
            entries: Vec::new(),
        };
        let is_worthwhile = self.forecast.is_good();
        for entry in entries {
            let fits = is_worthwhile && entry.bytes() <= BATCHED_BYTES_MAX;
            match &entry.values[..] {
                [
                    Value {
                        content: Content::Json(value),
                        expires_at,
                    },
                ] if fits => request.entries.push(BatchPut {
                    value: value.clone(),
                    raw: false,
                    key: entry.key,
                    context: None,
                    ttl: None,
                    expires_at: *expires_at,
                }),
                _ => added.rest.push(entry),
            }
        }
        if request.entries.is_empty() {
            return added;
        }
        let results = self.put_if_absent(&request).await;
        let results = results.unwrap_or_else(|error| vec![Err(error); request.entries.len()]);
        for (put, result) in request.entries.into_iter().zip(results) {
            let Err(error) = result else {
                added.count += 1;
                continue;
            };
            // After an unknown outcome, a value that equals the entry's may have been there before. So the key
            // counts as not written, as it does in the next run after an interruption.
            if error.outcome() == Outcome::Stored {
                added.concurrent.push(put.key.clone());
            }
            let value = Value {
                content: Content::Json(put.value),
                expires_at: put.expires_at,
            };
            added.rest.push(Entry {
                key: put.key,
                values: vec![value],
            });
        }
        added
    }
}
