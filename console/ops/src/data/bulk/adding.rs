//! The shortcut of a restore into absent keys: one request, in which the nodes check that each key has no value, and
//! that no client writes it at the same moment. It changes no key that has a value.
//!
//! Every entry that it does not add, for any reason, takes the [usual way](super::restoring).

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use ringmaster_client::{Error, Outcome, admin::Content};
use ringmaster_shared::{
    api::{data::BatchPutRequest, ring::RingResponse},
    json_text::JsonText,
};

use super::{Cluster, restoring::puts};
use crate::data::archive::Entry;

/// The siblings of one key may be as large as a whole request.
const BATCHED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Whether the shortcut will pay for the next entries.
#[derive(Debug, Default)]
pub(super) struct Forecast {
    is_unsupported: AtomicBool,
    most_keys_exist: AtomicBool,
    /// Nodes before 0.4.0 take none in a batch.
    takes_bytes: AtomicBool,
}

impl Forecast {
    /// The keys of a batch were absent so often.
    pub fn note(&self, absent: u64, keys: usize) {
        self.most_keys_exist
            .store(2 * absent < keys as u64, Relaxed);
    }

    pub fn is_batched(&self, entry: &Entry) -> bool {
        let has_bytes = || {
            entry
                .values
                .iter()
                .any(|value| matches!(value.content, Content::Raw(_)))
        };
        entry.bytes() <= BATCHED_BYTES_MAX && (self.takes_bytes.load(Relaxed) || !has_bytes())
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
    /// Lets raw bytes share a request if the cluster takes them so.
    pub fn note_ring(&self, ring: &RingResponse) {
        self.forecast
            .takes_bytes
            .store(ring.accepts_anchors, Relaxed);
    }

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
        let is_worthwhile = self.forecast.is_good();
        let (sent, rest): (Vec<_>, _) = entries.into_iter().partition(|entry| {
            is_worthwhile && entry.values.len() == 1 && self.forecast.is_batched(entry)
        });
        added.rest = rest;
        if sent.is_empty() {
            return added;
        }
        let entries = sent.iter().flat_map(|entry| puts(entry, None)).collect();
        let results = self.put_if_absent(&BatchPutRequest { entries }).await;
        let results = results.unwrap_or_else(|error| vec![Err(error); sent.len()]);
        for (entry, result) in sent.into_iter().zip(results) {
            let Err(error) = result else {
                added.count += 1;
                continue;
            };
            // After an unknown outcome, a value that equals the entry's may have been there before. So the key
            // counts as not written, as it does in the next run after an interruption.
            if error.outcome() == Outcome::Stored {
                added.concurrent.push(entry.key.clone());
            }
            added.rest.push(entry);
        }
        added
    }
}
