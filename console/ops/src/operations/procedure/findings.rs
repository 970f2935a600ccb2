//! What the doctor finds in the answers of all members. Restarts wait for it, so a new rule of the doctor
//! holds them up, too, if it fails one of the [checks](NEEDED) that they need. Pure.

use crate::{
    cluster::Cluster,
    doctor::{
        Finding,
        code::{Check, Code},
        findings,
    },
};

/// The checks that must pass before a node restarts. What fails the others is cured by a restart, or does
/// not get worse: a node that cannot write, UDP that is blocked, an upgrade that was interrupted.
const NEEDED: [Check; 4] = [
    Check::MembersAnswer,
    Check::MembersServe,
    Check::EpochsAgree,
    Check::Quorum,
];

/// The most urgent finding that forbids restarts.
pub fn obstacle(cluster: &Cluster) -> Option<Finding> {
    findings(cluster).into_iter().find(is_obstacle)
}

fn is_obstacle(finding: &Finding) -> bool {
    // nodes may need a restart to take writes again, with another limit for their disks
    finding.code != Code::WriteQuorumLost
        && finding.check().is_some_and(|check| NEEDED.contains(&check))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::procedure::snapshot;

    #[test]
    fn nodes_that_take_no_writes_may_restart() {
        let mut snapshot = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        for view in snapshot.answers[1..].iter_mut().flat_map(|a| &mut a.view) {
            view.status.storage.read_only = true;
        }
        let found = findings(&snapshot.cluster());
        assert!(found.iter().any(|f| f.code == Code::WriteQuorumLost));
        assert_eq!(obstacle(&snapshot.cluster()), None);
    }
}
