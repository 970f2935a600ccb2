//! Whether the cluster has the Redis databases of a restore's input.

use ringmaster_shared::{
    api::{health::StatusResponse, ring::RingResponse},
    database::RESERVED_PREFIX,
};
use tokio::task::spawn_blocking;

use crate::{archive::Input, bulk::Observer};

/// Only warns, because a cluster without databases takes any key with their prefix.
pub(super) async fn check(
    ring: &RingResponse,
    status: &StatusResponse,
    input: &Input,
    observer: Observer,
) -> anyhow::Result<()> {
    let is_foreign = matches!(input, Input::Backup(backup) if backup.manifest.origin.cluster_id.as_str() != status.cluster.cluster_id);
    if ring.has_redis_databases && !(is_foreign && status.node.redis_port.is_some()) {
        return Ok(());
    }
    let mut entries = input.entries()?.map_while(Result::ok);
    let has_prefix = move || entries.any(|entry| entry.key.starts_with(RESERVED_PREFIX));
    let has_prefix = spawn_blocking(has_prefix).await?;
    if ring.has_redis_databases && !has_prefix {
        (observer.notice)(
            "warning: all keys of the backup are in Redis database 0, and this cluster keeps databases apart; \
             an application whose URL names another one finds its keys only after you set it to database 0",
        );
    } else if !ring.has_redis_databases && has_prefix {
        (observer.notice)(&format!(
            "warning: the keys that begin with {RESERVED_PREFIX} belong to Redis databases, which this cluster lacks; \
             run `ringmaster enable-databases` before you write them"
        ));
    }
    Ok(())
}
