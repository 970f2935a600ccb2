//! The sizes of the cluster's folders: the fullest replica of each partition reports, and the reports are added up.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use ringmaster_shared::{
    api::{
        contents::{PrefixSize, Size, SizesResponse},
        top::Absence,
    },
    id::{NodeId, PartitionId},
    topology::Topology,
};

use super::{
    members::{self, Question},
    size_sample::{Report, TIME_MAX, keep_largest, scaled},
};
use crate::{SharedNode, queries::figures, stage::Running, usage::Scope};

const ANSWER_TIME: Duration = TIME_MAX.saturating_add(Duration::from_secs(1));
/// In each further attempt, other replicas stand in for those that have failed.
const ATTEMPTS: usize = 3;

/// Fails with the missing members if none has reported.
pub async fn of_cluster(
    node: &SharedNode,
    (running, ring): (&Running, &Topology),
    scope: Scope,
    rows: usize,
) -> Result<SizesResponse, BTreeMap<NodeId, Absence>> {
    let members = ring.members.iter().map(|member| member.id.clone());
    let dead = members.filter(|id| !members::is_alive(running, id));
    let mut missing: BTreeMap<_, _> = dead.map(|id| (id, Absence::Unreachable)).collect();
    let all = usize::from(ring.partition_count());
    let mut open: Vec<PartitionId> = (0..ring.partition_count()).collect();
    let mut reports = Vec::new();
    // a replica with a full disk lacks the very keys that an operator looks for
    let keys = figures::keys_by_member(node).await;
    let keys_in = |id: &NodeId, partition| keys.get(id)?.get(usize::from(partition));
    for _ in 0..ATTEMPTS {
        let mut assigned: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for &partition in &open {
            let replicas = ring.replicas(partition).into_iter();
            let replicas = replicas.filter(|id| !missing.contains_key(id));
            if let Some(id) = replicas.min_by_key(|id| Reverse(keys_in(id, partition))) {
                assigned.entry(id).or_default().push(partition);
            }
        }
        let questions = assigned.iter().map(|(id, partitions)| {
            let question = Question::Sizes {
                scope: scope.clone(),
                partitions: partitions.clone(),
                // a folder near the end of the sum may be further down on each member
                rows: 2 * rows,
            };
            (id.clone(), question)
        });
        let answers = members::ask::<Report>(node, running, questions.collect(), ANSWER_TIME).await;
        missing.extend(answers.missing);
        for (id, report) in answers.reports {
            open.retain(|partition| !assigned[&id].contains(partition));
            reports.push(report);
        }
    }
    if reports.is_empty() {
        return Err(missing);
    }
    Ok(SizesResponse {
        missing,
        ..merged(reports, (all - open.len(), all), rows)
    })
}

/// The reports cover some of all partitions.
pub(super) fn merged(
    reports: Vec<Report>,
    (covered, all): (usize, usize),
    rows: usize,
) -> SizesResponse {
    let mut sum = SizesResponse::default();
    let incomplete = reports.iter().filter(|report| !report.lists_all).count();
    // with the number of incomplete reports that list the folder
    let mut folders: BTreeMap<String, (Size, usize)> = BTreeMap::new();
    for Report { sizes, lists_all } in reports {
        sum.total += sizes.total;
        sum.other += sizes.other;
        sum.largest.extend(sizes.largest);
        for row in sizes.prefixes {
            let (size, listed) = folders.entry(row.prefix).or_default();
            *size += row.size;
            *listed += usize::from(!lists_all);
        }
    }
    for (prefix, (size, listed)) in folders {
        let mut size = scaled(size, covered, all);
        size.estimated |= listed < incomplete;
        sum.prefixes.push(PrefixSize { prefix, size });
    }
    sum.total = scaled(sum.total, covered, all);
    sum.other = scaled(sum.other, covered, all);
    keep_largest(&mut sum, rows);
    sum
}
