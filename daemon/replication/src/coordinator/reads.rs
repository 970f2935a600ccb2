//! Reads keys for clients and watches. No result has a value that is due: the read expires or hides it first.

use std::{slice, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use ringmaster_shared::{
    api::data::Consistency::{self, Quorum},
    id::NodeId,
    key::Key,
    version::Record,
};
use tokio::time::Instant;

use super::{
    Coordinator, Inner, ReadOutcome, ReadResult, ReadResults, ReplicationError, SINGLES_AT_ONCE,
    combining::due_values, driver::reading, interrupted, protocol::in_place::AfterRead,
};

fn deadline_of(result: &ReadResult) -> Option<u64> {
    result.as_ref().ok()?.record.earliest_deadline()
}

impl Coordinator {
    pub async fn read(&self, key: Key, consistency: Consistency, timeout: Duration) -> ReadResult {
        let (inner, _slot) = (&self.inner, self.inner.admit()?);
        let read = inner
            .read(&key, consistency, Instant::now() + timeout)
            .await?;
        inner.note_read(&read);
        Ok(read)
    }

    /// As [`Self::read`] for at most `BATCH_MAX` keys, with one message for each replica. They count as one operation.
    pub async fn read_batch(
        &self,
        keys: &[Key],
        consistency: Consistency,
        timeout: Duration,
    ) -> ReadResults {
        let (inner, _slot) = (&self.inner, self.inner.admit()?);
        let until = Instant::now() + timeout;
        let results = inner.read_each(keys, consistency, None, until).await?;
        for read in results.iter().flatten().flatten() {
            inner.note_read(read);
        }
        Ok(results)
    }

    /// As [`Self::read_batch`] with a quorum that includes `replica`, for watches. They limit their reads themselves,
    /// and a node that stops need not wait for them.
    pub(crate) async fn read_including(
        &self,
        replica: NodeId,
        keys: &[Key],
        timeout: Duration,
    ) -> ReadResults {
        let (inner, until) = (&self.inner, Instant::now() + timeout);
        inner.read_each(keys, Quorum, Some(replica), until).await
    }

    /// A quorum read for which a node that stops need not wait.
    pub(crate) async fn read_in_background(&self, key: &Key, timeout: Duration) -> ReadResult {
        self.inner.read(key, Quorum, Instant::now() + timeout).await
    }

    /// As [`Self::read_including`], but the records keep their due values.
    pub(crate) async fn read_without_expiry(
        &self,
        replica: NodeId,
        keys: &[Key],
        timeout: Duration,
    ) -> ReadResults {
        let until = Instant::now() + timeout;
        reading::read(&self.inner, keys, Quorum, Some(replica), until).await
    }
}

impl Inner {
    fn note_read(&self, read: &ReadOutcome) {
        tracing::trace!(partition = read.partition, by = ?read.responded, "read");
        self.report_many_siblings(read.partition, &read.record);
    }

    pub async fn read(
        self: &Arc<Self>,
        key: &Key,
        consistency: Consistency,
        until: Instant,
    ) -> ReadResult {
        let mut results = self
            .read_each(slice::from_ref(key), consistency, None, until)
            .await?;
        // only one of several keys is ever skipped
        results.pop().flatten().ok_or_else(interrupted)?
    }

    /// `including` must be among the replicas that answer.
    pub async fn read_each(
        self: &Arc<Self>,
        keys: &[Key],
        consistency: Consistency,
        including: Option<NodeId>,
        until: Instant,
    ) -> ReadResults {
        let mut results = reading::read(self, keys, consistency, including, until).await?;
        if results
            .iter()
            .flatten()
            .any(|result| deadline_of(result).is_some())
        {
            // boxed: its state would enlarge the future of every read
            Box::pin(self.remove_due(keys, &mut results, consistency, until)).await;
        }
        Ok(results)
    }

    /// Takes the values that are due out of the results of reads.
    async fn remove_due(
        self: &Arc<Self>,
        keys: &[Key],
        results: &mut [Option<ReadResult>],
        consistency: Consistency,
        until: Instant,
    ) {
        let first = results.iter().flatten().filter_map(deadline_of).min();
        let time = match self.remembered_time() {
            Some(now) if first > Some(now) => return,
            Some(now) if consistency == Consistency::One => Ok(now),
            None if consistency == Consistency::One => Ok(self.time_to_show()),
            _ => self.ask_time(until).await.map(|time| time.earlier),
        };
        let mut expiring = Vec::new();
        for (key, result) in keys.iter().zip(results) {
            let Some(result) = result
                .as_mut()
                .filter(|result| deadline_of(result).is_some())
            else {
                continue;
            };
            match (&time, &mut *result) {
                (Ok(now), Ok(found)) => match AfterRead::of(&found.record, consistency, *now) {
                    AfterRead::Answer => {}
                    AfterRead::Hide(record) => found.record = Arc::new(record),
                    AfterRead::Expire => {
                        expiring.push(async move {
                            let (found, began) = (result.clone(), Instant::now());
                            let record = self.expire_for_read(key, consistency, *now, until).await;
                            *result = found.and_then(|found| {
                                let (record, waited) = (record?, began.elapsed());
                                Ok(ReadOutcome {
                                    record,
                                    waited,
                                    ..found
                                })
                            });
                        });
                    }
                },
                (Err(error), _) => *result = Err(error.clone()),
                (Ok(_), Err(_)) => {}
            }
        }
        stream::iter(expiring)
            .buffer_unordered(SINGLES_AT_ONCE)
            .collect::<()>()
            .await;
    }

    /// The record of a key, once nothing in it is due at `now`.
    async fn expire_for_read(
        self: &Arc<Self>,
        key: &Key,
        consistency: Consistency,
        now: u64,
        until: Instant,
    ) -> Result<Arc<Record>, ReplicationError> {
        loop {
            if let Some(record) = due_values::expire_once(self, key, now, until).await? {
                return Ok(record);
            }
            let read = reading::read(self, slice::from_ref(key), consistency, None, until).await;
            let record = read?.pop().flatten().ok_or_else(interrupted)??.record;
            if AfterRead::of(&record, consistency, now) == AfterRead::Answer {
                return Ok(record);
            }
        }
    }
}
