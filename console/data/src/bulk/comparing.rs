//! Reads the keys of a source, and passes them to the [comparison](crate::pipeline::judge).

use futures_util::{Stream, TryStreamExt};

use super::{AT_ONCE, BATCH_BYTES, Clock, Cluster, Found};
use crate::pipeline::{Compared, Wanted, cut};

#[derive(Debug, thiserror::Error)]
#[error("cannot read {key:?}: {why}")]
pub struct Unreadable {
    pub key: String,
    pub why: String,
}

impl Found {
    /// Its siblings and its context.
    pub fn readable(self, key: &str) -> Result<(Vec<crate::archive::Value>, String), Unreadable> {
        match self {
            Self::Values(values, context) => Ok((values, context)),
            Self::Nothing(context) => Ok((Vec::new(), context)),
            Self::Unreadable(why) => Err(Unreadable {
                key: key.to_owned(),
                why,
            }),
        }
    }
}

impl Cluster {
    /// The results of each request, in the order of the source.
    pub fn compare(
        &self,
        source: impl Stream<Item = anyhow::Result<Wanted>>,
        clock: Clock,
    ) -> impl Stream<Item = anyhow::Result<Vec<Result<Compared, Unreadable>>>> {
        let size = |wanted: &Wanted| {
            let values = wanted.target.iter();
            (1, values.map(|value| value.content.stored_bytes()).sum())
        };
        let batches = cut(source, BATCH_BYTES, size);
        let reads = batches.map_ok(move |batch| self.compare_batch(batch, clock));
        reads.try_buffered(AT_ONCE)
    }

    pub async fn compare_batch(
        &self,
        batch: Vec<Wanted>,
        clock: Clock,
    ) -> anyhow::Result<Vec<Result<Compared, Unreadable>>> {
        let keys: Vec<String> = batch.iter().map(|wanted| wanted.key.clone()).collect();
        let (found, now) = (self.get(&keys).await?, clock.now());
        let compared = batch.into_iter().zip(found).map(|(wanted, found)| {
            let (values, context) = found.readable(&wanted.key)?;
            Ok(wanted.compared(values, context, now))
        });
        Ok(compared.collect())
    }
}
