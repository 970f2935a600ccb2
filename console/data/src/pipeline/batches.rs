//! Divides keys into requests.

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use ringmaster_shared::api::data::BATCH_MAX;

/// `size` gives the entries that an item takes in a request, and its bytes. A batch has at most [`BATCH_MAX`] entries
/// unless it is one item, and ends with the item that takes it past `bytes_max`.
pub fn cut<T>(
    items: impl Stream<Item = anyhow::Result<T>>,
    bytes_max: usize,
    size: fn(&T) -> (usize, usize),
) -> impl Stream<Item = anyhow::Result<Vec<T>>> {
    let start = (Box::pin(items.fuse()), None);
    stream::try_unfold(start, move |(mut items, mut left_over)| async move {
        let (mut batch, mut entries, mut bytes) = (Vec::new(), 0, 0);
        while bytes < bytes_max && entries < BATCH_MAX {
            if left_over.is_none() {
                left_over = items.try_next().await?;
            }
            let fits = |item: &mut T| entries == 0 || entries + size(item).0 <= BATCH_MAX;
            let Some(item) = left_over.take_if(fits) else {
                break;
            };
            let own = size(&item);
            (entries, bytes) = (entries + own.0, bytes + own.1);
            batch.push(item);
        }
        Ok((!batch.is_empty()).then_some((batch, (items, left_over))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_batch_fits_into_one_request_and_no_item_is_lost() {
        let items: Vec<(usize, usize)> = (0..1000).map(|n| (1 + n % 3, n)).collect();
        let batches = cut(stream::iter(items.clone()).map(Ok), 50_000, |item| *item);
        let batches: Vec<Vec<_>> = batches.try_collect().await.expect("no error");
        assert_eq!(batches.concat(), items);
        for batch in batches {
            assert!(batch.iter().map(|item| item.0).sum::<usize>() <= BATCH_MAX);
            assert!(batch.iter().rev().skip(1).map(|item| item.1).sum::<usize>() < 50_000);
        }
    }
}
