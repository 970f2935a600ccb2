//! Which replicas can be asked, and why the others cannot. Pure: the member list and the time are
//! arguments.

use std::collections::BTreeMap;

use jiff::Timestamp;
use ringd_gossip::MemberView;
use ringmaster_shared::{
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

/// The unreachable ones of `replicas`, each with the reason, as in "node-2 (dead for 4 s)".
pub fn unreachable(
    members: &[MemberView],
    me: (&NodeId, Lifecycle),
    replicas: &[NodeId],
    now: Timestamp,
) -> BTreeMap<NodeId, String> {
    replicas
        .iter()
        .filter_map(|id| {
            let why = if id == me.0 {
                lifecycle_reason(me.1)
            } else {
                match members.iter().find(|m| &m.state.id == id) {
                    Some(view) => unreachable_reason(view, now),
                    None => Some("not in this node's member list".to_owned()),
                }
            };
            why.map(|why| (id.clone(), why))
        })
        .collect()
}

/// Whether requests to this member are worth sending.
pub fn is_reachable(view: &MemberView) -> bool {
    view.state.status.is_reachable() && view.state.lifecycle.replicates()
}

fn unreachable_reason(view: &MemberView, now: Timestamp) -> Option<String> {
    let seconds = now
        .as_second()
        .saturating_sub(view.status_since.as_second());
    match view.state.status {
        MemberStatus::Alive | MemberStatus::Suspected => lifecycle_reason(view.state.lifecycle),
        MemberStatus::Dead => Some(format!("dead for {} s", seconds.max(0))),
        MemberStatus::Stopped => Some(format!("stopped for {} s", seconds.max(0))),
        MemberStatus::Left => Some("no longer a member".to_owned()),
    }
}

fn lifecycle_reason(lifecycle: Lifecycle) -> Option<String> {
    (!lifecycle.replicates()).then(|| match lifecycle {
        Lifecycle::Standby => "in standby".to_owned(),
        other => other.as_str().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use crate::gossip_fixtures::member_view;
    use test_base::ids::id;

    use super::*;

    fn view(name: &str, status: MemberStatus, lifecycle: Lifecycle) -> MemberView {
        let at = Timestamp::from_second(100).expect("valid");
        MemberView {
            last_seen: at,
            status_since: at,
            ..member_view(name, status, lifecycle)
        }
    }

    #[test]
    fn unreachable_replicas_have_a_reason() {
        let cases = [
            (MemberStatus::Alive, Lifecycle::Serving, None),
            (MemberStatus::Suspected, Lifecycle::Serving, None),
            (MemberStatus::Alive, Lifecycle::Recovering, None),
            (MemberStatus::Alive, Lifecycle::Standby, Some("in standby")),
            (
                MemberStatus::Dead,
                Lifecycle::Serving,
                Some("dead for 14 s"),
            ),
            (
                MemberStatus::Stopped,
                Lifecycle::Stopped,
                Some("stopped for 14 s"),
            ),
        ];
        let now = Timestamp::from_second(114).expect("valid");
        let replicas = [id("other")];
        for (status, lifecycle, want) in cases {
            let members = [view("other", status, lifecycle)];
            let off = unreachable(&members, (&id("me"), Lifecycle::Serving), &replicas, now);
            assert_eq!(off.get(&id("other")).map(String::as_str), want);
            assert_eq!(is_reachable(&members[0]), want.is_none());
        }
        let off = unreachable(
            &[],
            (&id("me"), Lifecycle::Standby),
            &[id("me"), id("x")],
            now,
        );
        assert_eq!(off.len(), 2);
    }
}
