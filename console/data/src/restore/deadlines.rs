//! What a restore settles about values that expire, before it writes anything.

use jiff::Timestamp;
use ringmaster_ops::format;
use ringmaster_shared::api::ring::RingResponse;

use super::Plan;
use crate::{
    archive::Input,
    bulk::{Clock, Cluster, Observer},
};

/// The clock by which the values of the input are due.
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
    Ok(clock)
}
