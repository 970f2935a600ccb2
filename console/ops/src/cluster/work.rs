//! The background work of all members, summed up from their statuses.

use std::{collections::BTreeMap, time::Duration};

use ringmaster_shared::{
    api::{
        background::{ANTI_ENTROPY, JobState, JobStatus},
        health::StatusResponse,
        top::Absence,
    },
    id::NodeId,
    member::MemberStatus,
};

use crate::{
    cluster::{Cluster, natural},
    format::capitalised,
};

#[derive(Debug, Default)]
pub struct Work<'a> {
    /// The members that respond.
    pub statuses: Vec<(&'a NodeId, &'a StatusResponse)>,
    /// The members whose jobs are unknown.
    pub missing: BTreeMap<NodeId, Absence>,
}

/// A job on all nodes where it has the same state.
#[derive(Debug, PartialEq)]
pub struct Activity<'a> {
    pub job: &'a str,
    pub has_failed: bool,
    pub nodes: Vec<&'a NodeId>,
    /// Done and in all, if each node knows what is left.
    pub progress: Option<(u64, u64)>,
    /// Of the slowest node, if each has an estimate.
    pub left: Option<Duration>,
}

impl<'a> Work<'a> {
    pub fn of(cluster: &'a Cluster, now_ms: u64) -> Self {
        let mut work = Self::default();
        let members = cluster.members.iter();
        let members = members.flat_map(|known| &known.value.cluster_members);
        for (id, _) in members.filter(|(_, member)| member.status != MemberStatus::Left) {
            let Some(status) = cluster.answer_of(id, now_ms) else {
                work.missing.insert(id.clone(), Absence::Unreachable);
                continue;
            };
            work.statuses.push((id, status));
        }
        work.statuses.sort_by(|a, b| natural(a.0, b.0));
        work
    }

    fn jobs(&self) -> impl Iterator<Item = (&'a NodeId, &'a str, &'a JobStatus)> {
        self.statuses.iter().flat_map(|&(id, status)| {
            let jobs = status.background.iter().flat_map(|all| &all.jobs);
            jobs.map(move |(name, job)| (id, name.as_str(), job))
        })
    }

    /// The jobs that have failed, then those that run.
    pub fn activities(&self) -> Vec<Activity<'a>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (id, name, job) in self.jobs() {
            let runs = matches!(job.state, JobState::Running | JobState::Throttled);
            if runs || job.state == JobState::Failed {
                let progress = job.progress.as_ref();
                groups.entry((runs, name)).or_default().push((id, progress));
            }
        }
        let activities = groups.into_iter().map(|((runs, job), nodes)| {
            let mut progress = nodes.iter().map(|(_, progress)| *progress);
            let left = (progress.clone()).try_fold(0, |most, p| Some(p?.seconds_left?.max(most)));
            Activity {
                job,
                has_failed: !runs,
                nodes: nodes.iter().map(|(id, _)| *id).collect(),
                progress: progress.try_fold((0, 0), |(done, all), p| {
                    Some((done + p?.done, all + p?.done + p?.left?))
                }),
                left: left.map(Duration::from_secs),
            }
        });
        activities.collect()
    }

    /// The rounds of anti-entropy that every node has ended since it started.
    pub fn repair_rounds(&self) -> Option<u64> {
        let repairs = self.jobs().filter(|(_, name, _)| *name == ANTI_ENTROPY);
        repairs.map(|(.., job)| job.runs).min()
    }

    pub fn sum(&self, figure: impl Fn(&StatusResponse) -> u64) -> u64 {
        self.statuses.iter().map(|(_, status)| figure(status)).sum()
    }
}

/// `Hint replay` for `hint_replay`.
pub fn title(job: &str) -> String {
    match job {
        ANTI_ENTROPY => "Repair".to_owned(),
        "tombstone_gc" => "Tombstone GC".to_owned(),
        _ => capitalised(&job.replace('_', " ")),
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::api::background::{BackgroundStatus, JobProgress};

    use super::*;
    use crate::fixture::{self, NOW_MS, id};

    fn compacts(cluster: &mut Cluster, node: &str, left: Option<u64>) {
        let job = JobStatus {
            state: JobState::Throttled,
            progress: Some(JobProgress {
                unit: "bytes".to_owned(),
                done: 10,
                left,
                seconds_left: left,
            }),
            ..JobStatus::default()
        };
        let node = cluster.nodes.get_mut(&id(node)).expect("a node");
        node.status.as_mut().expect("known").value.background = Some(BackgroundStatus {
            share: 10,
            jobs: [("compaction".to_owned(), job)].into(),
        });
    }

    #[test]
    fn progress_is_summed_only_if_every_node_knows_it() {
        let mut cluster = fixture::cluster(3);
        compacts(&mut cluster, "node-1", Some(30));
        compacts(&mut cluster, "node-2", Some(50));
        let work = Work::of(&cluster, NOW_MS);
        let compaction = &work.activities()[0];
        assert_eq!(compaction.progress, Some((20, 100)));
        assert_eq!(compaction.left, Some(Duration::from_secs(50)));

        compacts(&mut cluster, "node-3", None);
        let work = Work::of(&cluster, NOW_MS);
        let compaction = &work.activities()[0];
        assert_eq!((compaction.progress, compaction.left), (None, None));
    }

    #[test]
    fn an_old_status_reports_no_work() {
        let mut cluster = fixture::cluster(1);
        compacts(&mut cluster, "node-1", Some(30));
        let work = Work::of(&cluster, NOW_MS + 60_000);
        assert_eq!(work.activities(), []);
        assert_eq!(work.missing, [(id("node-1"), Absence::Unreachable)].into());
    }
}
