//! Whether the cluster has the Redis types and databases of a restore's input.

use anyhow::ensure;
use ringmaster_shared::{
    api::ring::RingResponse, collection::NOT_YET_ACCEPTED, database::RESERVED_PREFIX,
};
use tokio::task::spawn_blocking;

use crate::data::{archive::Input, backup::observer::Observer};

/// Only warns of databases, because earlier releases took any key with their prefix.
pub(super) async fn check(
    ring: &RingResponse,
    input: &Input,
    observer: Observer,
) -> anyhow::Result<()> {
    ensure!(
        ring.accepts_format_6 || !input.has_collections(),
        NOT_YET_ACCEPTED
    );
    if ring.has_redis_databases {
        return Ok(());
    }
    let mut entries = input.entries()?.map_while(Result::ok);
    let has_prefix = move || entries.any(|entry| entry.key.starts_with(RESERVED_PREFIX));
    if spawn_blocking(has_prefix).await? {
        (observer.notice)(&format!(
            "warning: the keys that begin with {RESERVED_PREFIX} belong to Redis databases, which this cluster lacks; \
             run `ringmaster enable-databases` before you write them"
        ));
    }
    Ok(())
}
