//! What a restore settles about values that expire, before it writes anything.

use anyhow::ensure;
use jiff::Timestamp;
use ringmaster_shared::api::ring::RingResponse;
use thiserror::Error;
use tokio::task::spawn_blocking;

use super::Plan;
use crate::{
    data::{
        archive::Input,
        backup::observer::Observer,
        bulk::{Clock, Cluster, Tally},
    },
    format,
};

/// The cluster would not take the values of the input that expire. Nothing was written.
#[derive(Debug, Error)]
#[error(
    "{0:?} expires, and this cluster accepts no deadlines until all its nodes have run 0.3.0 or later for an hour; \
     --skip-expiring leaves such values out"
)]
pub struct DeadlinesRefused(String);

/// The clock by which the values of the input are due. Fails if the cluster would refuse one that is not.
pub(super) async fn clock_for(
    cluster: &Cluster,
    ring: &RingResponse,
    input: &Input,
    plan: &Plan,
    observer: Observer,
) -> anyhow::Result<Clock> {
    if plan.skip_expiring {
        return Ok(Clock::at(Timestamp::MAX));
    }
    if !input.has_deadlines() {
        return Ok(Clock::at(Timestamp::MIN));
    }
    let clock = cluster.clock(ring).await?;
    if let Some(error) = clock.own_error() {
        (observer.notice)(&format!(
            "warning: the clock of this machine is {} from the cluster's; deadlines are judged by the cluster's",
            format::age(error)
        ));
    }
    if !ring.accepts_deadlines {
        let (entries, selection) = (input.entries()?, plan.selection.clone());
        let check = move || {
            for entry in entries {
                let mut entry = entry?;
                let is_written = selection.contains(&entry.key)
                    && Tally::default().admits(&mut entry, clock.now());
                ensure!(
                    !(is_written && entry.has_deadline()),
                    DeadlinesRefused(entry.key)
                );
            }
            Ok(())
        };
        spawn_blocking(check).await??;
    }
    Ok(clock)
}
