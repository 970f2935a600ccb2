//! The keys that a cluster has before a measurement.

use std::ops::Range;

use futures_util::future::try_join_all;

use crate::client::{BATCH, Client, Operation, Target};

const CONNECTIONS: u64 = 8;

/// Key number `n`. Consecutive numbers are far apart in the order of keys.
pub fn stored(n: u64) -> String {
    format!("user:{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

pub fn stored_range(first: u64, count: u64) -> Vec<String> {
    (first..first + count).map(stored).collect()
}

/// Writes the first `count` keys, in batches.
pub async fn preload(target: &Target, count: u64, value_bytes: usize) -> anyhow::Result<()> {
    in_batches(target, 0..count, value_bytes, Operation::PutAll).await
}

pub async fn delete(target: &Target, count: u64) -> anyhow::Result<()> {
    in_batches(target, 0..count, 0, Operation::DeleteAll).await
}

pub async fn in_batches(
    target: &Target,
    numbers: Range<u64>,
    value_bytes: usize,
    operation: impl Fn(Vec<String>) -> Operation,
) -> anyhow::Result<()> {
    let write = async |connection: u64| {
        let mut client = Client::connect(target, connection as usize, value_bytes).await?;
        for first in (numbers.start + connection * BATCH..numbers.end)
            .step_by((CONNECTIONS * BATCH) as usize)
        {
            let batch = operation(stored_range(first, BATCH.min(numbers.end - first)));
            client.send_until_done(&batch).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..CONNECTIONS).map(write)).await?;
    Ok(())
}
