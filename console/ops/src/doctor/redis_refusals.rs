//! The unsupported features that clients of the Redis port have used at any member.

use std::{cmp::Reverse, collections::BTreeMap};

use ringmaster_shared::api::health::{RedisRefusal, StatusResponse};

use crate::format;

/// One for each client and need, the most frequent first.
pub fn merged<'a>(members: impl Iterator<Item = &'a StatusResponse>) -> Vec<RedisRefusal> {
    let mut all = BTreeMap::new();
    for refusal in members.flat_map(|status| &status.redis_refusals) {
        all.entry((&refusal.client, &refusal.lacks))
            .and_modify(|sum: &mut RedisRefusal| {
                sum.count += refusal.count;
                sum.last = sum.last.max(refusal.last);
            })
            .or_insert_with(|| refusal.clone());
    }
    let mut all: Vec<_> = all.into_values().collect();
    all.sort_by_key(|refusal| Reverse(refusal.count));
    all
}

/// `ioredis at 10.0.0.7: LPUSH; 12 refusals`
pub fn describe(refusal: &RedisRefusal) -> String {
    let (name, address) = (refusal.client.name(), &refusal.client.address);
    let times = format::plural(refusal.count as usize, "refusal");
    format::printable(&format!("{name} at {address}: {}; {times}", refusal.lacks))
}
