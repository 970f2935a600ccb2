//! What the doctor finds in the answers of all members. Restarts wait for it, so a new rule of the doctor
//! holds them up, too, if it fails one of the [checks](NEEDED) that they need. Pure.

use jiff::Timestamp;

use super::survey::{Survey, newest_of};
use crate::{
    cluster::{Arrival, Cluster, NodeReport, Report},
    doctor::{
        Finding,
        code::{Check, Code},
        diagnose,
    },
    link::LinkView,
};

/// The checks that must pass before a node restarts. What fails the others is cured by a restart, or does
/// not get worse: a node that cannot write, UDP that is blocked, an upgrade that was interrupted.
const NEEDED: [Check; 4] = [
    Check::MembersAnswer,
    Check::MembersServe,
    Check::EpochsAgree,
    Check::Quorum,
];

/// The answers do not get older while they are judged.
const INTERVAL_MS: u64 = 60_000;

/// The most urgent finding that forbids restarts.
pub fn obstacle(survey: &Survey) -> Option<Finding> {
    findings(survey).into_iter().find(is_obstacle)
}

fn is_obstacle(finding: &Finding) -> bool {
    // nodes may need a restart to take writes again, with another limit for their disks
    finding.code != Code::WriteQuorumLost
        && finding.check().is_some_and(|check| NEEDED.contains(&check))
}

fn findings(survey: &Survey) -> Vec<Finding> {
    let Some(newest) = newest_of(survey.views.iter().flatten()) else {
        return Vec::new();
    };
    let at = Arrival {
        now_ms: 0,
        utc: Timestamp::from_second(newest.status.timestamp).unwrap_or_default(),
    };
    let mut cluster = Cluster::default();
    let picture = Report::ClusterState {
        picture: Box::new(newest.clone()),
        interval_ms: INTERVAL_MS,
    };
    cluster.apply(picture, at);
    for (target, view) in survey.targets.iter().zip(&survey.views) {
        let report = NodeReport {
            address: target.address.clone(),
            result: view
                .as_ref()
                .map(|v| v.status.clone())
                .map_err(Clone::clone),
            rtt_ms: 0,
            interval_ms: INTERVAL_MS,
        };
        cluster.apply(Report::Node(Box::new(report)), at);
    }
    let addresses: Vec<String> = survey.targets.iter().map(|t| t.address.clone()).collect();
    let link = LinkView::without_feed(newest.status.node.address.clone(), &addresses);
    diagnose(&cluster, &link, at.now_ms, at.utc)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::procedure::fixture::survey;

    #[test]
    fn nodes_that_take_no_writes_may_restart() {
        let mut survey = survey(&["a", "b", "c"], &[5, 5, 5]);
        for view in survey.views.iter_mut().skip(1).flatten() {
            view.status.storage.read_only = true;
        }
        let found = findings(&survey);
        assert!(found.iter().any(|f| f.code == Code::WriteQuorumLost));
        assert_eq!(obstacle(&survey), None);
    }
}
