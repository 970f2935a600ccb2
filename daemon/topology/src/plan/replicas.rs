//! The plan for another replication factor: when it is possible, and what it means for the operator.

use ringd_base::{list, plural::plural};
use ringmaster_shared::{
    quorum::{quorum_size, spare_replicas},
    topology::{REPLICATION_FACTOR_MAX, Topology},
};

use super::{PlanInput, bytes, risks::size};
use crate::steps;

/// The first step, or why there is none.
pub(super) fn draft(input: &PlanInput<'_>, count: u8) -> Result<Topology, String> {
    let (ring, wanted) = (input.topology, usize::from(count));
    if !(1..=REPLICATION_FACTOR_MAX).contains(&count) {
        return Err(format!("a key has 1 to {REPLICATION_FACTOR_MAX} replicas"));
    }
    if count == ring.replication_factor {
        return Err(format!("the replication factor is {count} already"));
    }
    if count > ring.replication_factor && wanted > ring.members.len() {
        return Err(format!(
            "{count} replicas need {count} members, and the ring has {}: first add {}",
            ring.members.len(),
            plural(wanted - ring.members.len(), "node"),
        ));
    }
    let mut ids = ring.members.iter().map(|member| &member.id);
    if let Some(id) = ids.find(|id| !input.answers(id)) {
        return Err(format!(
            "{id} is {}, and the change needs every member: first start it, or remove it",
            input.state_of(id)
        ));
    }
    Ok(steps::with_factor(ring, count))
}

/// The replicas that each key has before the change, and after it.
fn counts(next: &Topology) -> (usize, usize) {
    let length = |table: &[Vec<u16>]| table.first().map_or(0, Vec::len);
    (length(&next.table), length(super::target(next)))
}

/// `copied`: the partitions that all nodes gain together.
pub(super) fn summary(input: &PlanInput<'_>, next: &Topology, copied: usize) -> String {
    let (before, after) = counts(next);
    if before == after {
        return format!(
            "the replication factor changes from {} to {}; each key keeps its {}",
            input.topology.replication_factor,
            next.replication_factor,
            plural(after, "replica")
        );
    }
    let dropped = copied + before * next.table.len() - after * next.table.len();
    let work = [(copied, "made"), (dropped, "dropped")].into_iter();
    let work = work.filter(|(count, _)| *count > 0).map(|(count, verb)| {
        let are = if count == 1 { "copy is" } else { "copies are" };
        format!("{count} {are} {verb} (about {})", size(bytes(input, count)))
    });
    format!(
        "each key gets {}, not {before}: {}; then a request needs {}, and {} may fail",
        plural(after, "replica"),
        list::with_commas(work),
        plural(quorum_size(after, after), "replica"),
        failures(after),
    )
}

/// `2 nodes`, `no node`.
fn failures(replicas: usize) -> String {
    match spare_replicas(replicas) {
        0 => "no node".to_owned(),
        spare => plural(spare, "node"),
    }
}

/// The most important first.
pub(super) fn risks(next: &Topology) -> Vec<String> {
    let (before, after) = counts(next);
    let risks = [
        (
            after == 1 && before > 1,
            "each key is then on a single disk, and is lost with it".to_owned(),
        ),
        (
            spare_replicas(after) < spare_replicas(before),
            format!(
                "from the start of the change, {} may fail or restart, not {}",
                failures(after),
                spare_replicas(before)
            ),
        ),
        (
            after != before && after % 2 == 0,
            format!(
                "{after} replicas tolerate no more failures than {}; prefer an odd number",
                after - 1
            ),
        ),
        (
            after > 3 && before <= 3,
            "conditional writes then take one more round trip between nodes".to_owned(),
        ),
        (
            after < before,
            "the remaining replicas first read all data, which takes about as long as a join"
                .to_owned(),
        ),
    ];
    let found = risks.into_iter().filter(|(applies, _)| *applies);
    found.map(|(_, risk)| risk).collect()
}
