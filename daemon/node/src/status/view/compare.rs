//! Whether two views differ in anything but time.

use jiff::Timestamp;
use ringmaster_shared::api::{
    health::StatusResponse,
    membership::{MemberInfo, MembersResponse},
};

pub fn same_status(a: &StatusResponse, b: &StatusResponse) -> bool {
    let timeless = |s: &StatusResponse| {
        let mut s = s.clone();
        s.timestamp = 0;
        s.node.uptime_seconds = 0;
        s.replication.copying = None;
        // a failed job is also a problem
        s.background = None;
        s.node.pauses = None;
        s.node.usage = None;
        // they change with each request
        s.storage.sync_us = None;
        s.replication.refused_per_s = 0;
        if let Some(failures) = &mut s.replication.failures {
            failures.by_code.values_mut().for_each(|count| *count = 0);
            (failures.served, failures.last) = (0, Timestamp::UNIX_EPOCH);
        }
        for backlog in &mut s.storage.stalled {
            (backlog.count, backlog.was, backlog.seconds) = (0, 0, 0);
        }
        if let Some(procedure) = &mut s.node.procedure {
            procedure.lease_ms = 0;
        }
        s
    };
    timeless(a) == timeless(b)
}

pub fn same_members(a: &MembersResponse, b: &MembersResponse) -> bool {
    let timeless = |m: &MemberInfo| MemberInfo {
        last_seen: Timestamp::UNIX_EPOCH,
        heartbeat_seq: 0,
        ..m.clone()
    };
    a.cluster_id == b.cluster_id
        && a.membership_digest == b.membership_digest
        && a.alive_members == b.alive_members
        && a.cluster_members.len() == b.cluster_members.len()
        && a.cluster_members
            .iter()
            .all(|(id, m)| b.cluster_members.get(id).map(timeless) == Some(timeless(m)))
}

#[cfg(test)]
mod tests {
    use crate::fixtures::gossip::member_view;
    use ringmaster_shared::{
        api::health::{BacklogKind, FailedRequests, StalledBacklog},
        member::{Lifecycle, MemberStatus},
    };

    use super::*;
    use crate::{
        status::{health::history::HealthHistory, view::build},
        testing::{facts, look},
    };

    #[test]
    fn failures_and_stalled_backlogs_are_a_change_only_when_they_begin_or_end() {
        let quiet = build(&facts(), &look(None, None), &mut HealthHistory::default()).status;
        let failing = |n: u64| {
            let mut status = quiet.clone();
            status.replication.failures = Some(FailedRequests {
                by_code: [("TOO_BUSY".to_owned(), n)].into(),
                served: n,
                seconds: 30,
                last: Timestamp::from_second(n.cast_signed()).expect("valid"),
            });
            status
        };
        let stalled = |n: u64| {
            let mut status = quiet.clone();
            status.storage.stalled.push(StalledBacklog {
                kind: BacklogKind::Tombstones,
                node_id: None,
                count: n,
                was: n,
                seconds: n,
            });
            status
        };
        assert!(same_status(&failing(1), &failing(2)) && !same_status(&quiet, &failing(1)));
        assert!(same_status(&stalled(1), &stalled(2)) && !same_status(&quiet, &stalled(1)));
    }

    #[test]
    fn time_alone_is_no_change() {
        let members = vec![member_view("a", MemberStatus::Alive, Lifecycle::Serving)];
        let before = build(
            &facts(),
            &look(None, Some(members)),
            &mut HealthHistory::default(),
        );
        let mut after = before.clone();
        after.status.timestamp += 5;
        after.status.node.uptime_seconds += 5;
        let a = after.members.cluster_members.values_mut().next();
        let a = a.expect("one member");
        a.heartbeat_seq += 9;
        a.last_seen = Timestamp::from_second(9).expect("valid");
        assert!(same_status(&before.status, &after.status));
        assert!(same_members(&before.members, &after.members));

        let a = after.members.cluster_members.values_mut().next();
        a.expect("one member").lifecycle = Lifecycle::Draining;
        after.status.storage.key_count += 1;
        assert!(!same_status(&before.status, &after.status));
        assert!(!same_members(&before.members, &after.members));
    }
}
