//! The shortcut of a restore into absent keys: one request, in which the nodes check that each key has no value, and
//! that no client writes it at the same moment. It changes no key that has a value.
//!
//! Every entry that it does not add, for any reason, takes the [usual way](super::restoring).

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use ringmaster_client::Error;
use ringmaster_shared::{api::data::BatchPutRequest, json_text::JsonText};

use super::{Cluster, restoring::puts};
use crate::archive::Entry;

/// The siblings of one key may be as large as a whole request.
const BATCHED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Whether the shortcut will pay for the next entries.
#[derive(Debug, Default)]
pub(super) struct Forecast {
    most_keys_exist: AtomicBool,
}

impl Forecast {
    /// The keys of a batch were absent so often.
    pub fn note(&self, absent: u64, keys: usize) {
        self.most_keys_exist
            .store(2 * absent < keys as u64, Relaxed);
    }

    fn is_good(&self) -> bool {
        !self.most_keys_exist.load(Relaxed)
    }
}

pub(super) fn fits_a_batch(entry: &Entry) -> bool {
    entry.bytes() <= BATCHED_BYTES_MAX
}

#[derive(Default)]
pub(super) struct Added {
    pub count: u64,
    /// The entries that need a read.
    pub rest: Vec<Entry>,
}

/// If no key of a batch was written, and another node may do better, the whole request has failed.
pub(super) fn fail_over<T>(results: Vec<Result<T, Error>>) -> Result<Vec<Result<T, Error>>, Error> {
    let is_for_next =
        |result: &Result<T, Error>| result.as_ref().is_err_and(Error::may_try_next_node);
    match results.first() {
        Some(Err(error)) if results.iter().all(is_for_next) => Err(error.clone()),
        _ => Ok(results),
    }
}

impl Cluster {
    pub(super) async fn put_if_absent(
        &self,
        request: &BatchPutRequest,
    ) -> Result<Vec<Result<JsonText, Error>>, Error> {
        let put = self
            .client
            .write(|node| async move { fail_over(node.put_batch_if_absent(request).await?) });
        put.await
    }

    pub(super) async fn add_absent(&self, entries: Vec<Entry>) -> Added {
        let mut added = Added::default();
        let is_worthwhile = self.forecast.is_good();
        let (sent, rest): (Vec<_>, _) = entries
            .into_iter()
            .partition(|entry| is_worthwhile && entry.values.len() == 1 && fits_a_batch(entry));
        added.rest = rest;
        if sent.is_empty() {
            return added;
        }
        let entries = sent.iter().flat_map(|entry| puts(entry, None)).collect();
        let results = self.put_if_absent(&BatchPutRequest { entries }).await;
        let results = results.unwrap_or_else(|error| vec![Err(error); sent.len()]);
        for (entry, result) in sent.into_iter().zip(results) {
            // After an unknown outcome, a value that equals the entry's may have been there before. So the key
            // counts as not written, as it does in the next run after an interruption.
            match result {
                Ok(_) => added.count += 1,
                Err(_) => added.rest.push(entry),
            }
        }
        added
    }
}
