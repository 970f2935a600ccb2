//! Reads the values of a listing in batches, so that each key has a result of its own, in bounded memory.
//!
//! The size of a value is unknown until it is read, so the answers so far decide how many keys the next request has.

use std::collections::VecDeque;

use futures_util::{
    FutureExt,
    stream::{self, FuturesOrdered, Stream, StreamExt, TryStreamExt},
};
use ringmaster_shared::api::data::BATCH_MAX;

use crate::{Client, Result, batch::KeyAnswer};

/// The intended size of a response. If the values grow suddenly, the node's limit bounds it.
const RESPONSE_BYTES: usize = 2 * 1024 * 1024;
const REQUESTS_AT_ONCE: usize = 4;
const FIRST_KEYS: usize = 2;
/// A few small values do not show that the next ones are small.
const GROWTH_MAX: usize = 4;

/// `F` is a request.
struct ReadAhead<P, F: Future> {
    pages: stream::Fuse<P>,
    /// Listed, but not answered. The requests have the first `requested` of them.
    keys: VecDeque<String>,
    requested: usize,
    requests: FuturesOrdered<F>,
    keys_per_request: usize,
}

impl Client {
    /// See [`crate::admin`].
    #[doc(hidden)]
    pub fn read_pages<P: Stream<Item = Result<Vec<String>>> + Unpin>(
        &self,
        pages: P,
    ) -> impl Stream<Item = Result<Vec<(String, KeyAnswer)>>> + use<P> {
        let client = self.clone();
        let state = ReadAhead {
            pages: pages.fuse(),
            keys: VecDeque::new(),
            requested: 0,
            requests: FuturesOrdered::new(),
            keys_per_request: FIRST_KEYS,
        };
        stream::try_unfold((client, state), |(client, mut state)| async move {
            while state.requests.len() < REQUESTS_AT_ONCE
                && let Some(keys) = state.next_request().await?
            {
                let client = client.clone();
                let read = async move { (keys.len(), client.read_leading(&keys).await) };
                state.requests.push_back(read.boxed());
            }
            let response = state.requests.next().await;
            Ok(response.map(|(asked, answers)| (state.take(asked, answers), (client, state))))
        })
    }
}

impl<P: Stream<Item = Result<Vec<String>>> + Unpin, F: Future> ReadAhead<P, F> {
    async fn next_request(&mut self) -> Result<Option<Vec<String>>> {
        while self.keys.len() < self.requested + self.keys_per_request
            && let Some(page) = self.pages.try_next().await?
        {
            self.keys.extend(page);
        }
        let waiting = self.keys.range(self.requested..);
        let keys: Vec<String> = waiting.take(self.keys_per_request).cloned().collect();
        self.requested += keys.len();
        Ok((!keys.is_empty()).then_some(keys))
    }

    fn take(&mut self, asked: usize, answers: Vec<KeyAnswer>) -> Vec<(String, KeyAnswer)> {
        if answers.len() < asked {
            // the later requests are too large as well, and would leave a gap
            self.requests = FuturesOrdered::new();
            self.requested = 0;
        } else {
            self.requested -= asked;
        }
        let bytes = answers.iter().map(|answer| match answer {
            KeyAnswer::Answered(Ok(text)) => text.as_str().len(),
            _ => 0,
        });
        let fitting = RESPONSE_BYTES * answers.len() / bytes.sum::<usize>().max(1);
        let grown = GROWTH_MAX * self.keys_per_request;
        self.keys_per_request = fitting.clamp(1, grown.min(BATCH_MAX));
        self.keys.drain(..answers.len()).zip(answers).collect()
    }
}
