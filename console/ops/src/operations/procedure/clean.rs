//! The plan of a clean restart, and the reasons to refuse it. Pure, like its [`gates`].
//!
//! **All** members must be in standby before **any** gossip state is cleared, and it must be cleared on
//! all before any starts. A single survivor would spread the old state again (`scylladb#14991`,
//! `#3192`).

pub mod gates;

use std::collections::BTreeMap;

use ringmaster_shared::{
    api::health::StatusResponse,
    id::{ClusterId, Epoch, NodeId},
    member::Lifecycle,
};

use super::{Gate, Refusal, lease::LEASE_SECONDS, not_serving, preflight};
use crate::cluster::{Cluster, Target, change::transition};

#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub cluster_id: String,
    /// The bootstrap node first, then by ID.
    pub order: Vec<Target>,
    pub epoch: Epoch,
    /// Problems that do not prevent the restart.
    pub notes: Vec<String>,
}

impl Plan {
    pub fn bootstrap(&self) -> &Target {
        &self.order[0]
    }

    /// One sentence a step.
    pub fn steps(&self) -> Vec<String> {
        let names: Vec<&str> = self.order.iter().map(|t| t.id.as_str()).collect();
        let all = names.join(", ");
        let mut steps = vec![
            format!("put in standby: {all}; continue only when all have confirmed it"),
            format!("clear gossip state on {all}; identity, ring and data are kept"),
            format!(
                "start {} without a seed, from the ring on its disk",
                self.bootstrap().id
            ),
        ];
        let seed = &self.bootstrap().advertised;
        steps.extend(
            self.order
                .iter()
                .skip(1)
                .map(|t| format!("start {} at the same time, with seed {seed}", t.id)),
        );
        steps.push(
            "verify: the same members and epoch everywhere, quorum, a write and a read through every node"
                .to_owned(),
        );
        steps
    }

    /// What clients will notice, and existing problems.
    pub fn effects(&self) -> Vec<String> {
        let mut effects = vec![
            "reads and writes are refused from the first step until a quorum is back".to_owned(),
            format!(
                "without contact to this console, nodes start automatically after {LEASE_SECONDS} s"
            ),
        ];
        effects.extend(self.notes.iter().cloned());
        effects
    }
}

/// Makes the plan, or returns why there is none. `own` is the ID of the procedure if it took over from
/// another console: the nodes may then be in any state between serving and standby.
pub fn plan(cluster: &Cluster, own: Option<&str>) -> Result<Plan, Refusal> {
    preflight(cluster, own)?;
    let roster = cluster.roster().into_iter();
    let missing: Vec<String> = roster
        .filter_map(|(t, own)| own.err().map(|why| format!("{} ({why})", t.id)))
        .collect();
    if !missing.is_empty() {
        return Err(Refusal(format!(
            "a clean restart needs every member, because a missing one would restore the old gossip state: no answer from {}",
            missing.join(", ")
        )));
    }
    let statuses: Vec<&StatusResponse> = cluster.statuses().collect();
    let mut ids = statuses.iter().map(|status| &status.cluster.cluster_id);
    let Some(cluster_id) = ids.find(|id| ClusterId::new(id.as_str()).is_ok()) else {
        return Err(Refusal(cluster.no_cluster_message()));
    };
    if transition(cluster).is_some() {
        let why = "a ring change is under way; wait until it is done";
        return Err(Refusal(why.to_owned()));
    }
    for status in &statuses {
        let id = &status.node.id;
        if status.cluster.cluster_id != *cluster_id {
            return Err(Refusal(format!("{id} does not belong to a cluster yet")));
        }
        let unready = not_serving(id, status).filter(|_| own.is_none());
        if let Some(why) = unready.as_ref().and_then(Gate::why) {
            return Err(Refusal(why.to_owned()));
        }
    }
    let strangers = outside(cluster, &statuses);
    if !strangers.is_empty() {
        return Err(Refusal(format!(
            "a clean restart needs every node down at the same time, but can only stop members of the ring: {}",
            strangers.join("; ")
        )));
    }
    let epochs = || statuses.iter().map(|status| status.cluster.ring_epoch);
    let epoch = epochs().max().unwrap_or(0);
    // `statuses` is sorted by ID, so of several with the newest ring the lowest ID bootstraps
    let bootstrap = epochs().position(|own| own == epoch);
    let mut order = cluster.targets();
    order[..=bootstrap.unwrap_or(0)].rotate_right(1);
    Ok(Plan {
        cluster_id: cluster_id.clone(),
        order,
        epoch,
        notes: notes(&statuses),
    })
}

/// Reachable nodes outside the ring, and what to do about each. If one kept running, it would spread the
/// old gossip state to the restarted members.
fn outside(cluster: &Cluster, members: &[&StatusResponse]) -> Vec<String> {
    let mut outside = BTreeMap::new();
    for list in cluster.member_lists() {
        for (id, member) in &list.cluster_members {
            let in_ring = members.iter().any(|own| own.node.id == *id);
            if member.status.is_reachable() && !in_ring {
                outside.insert(id, member.lifecycle);
            }
        }
    }
    let says = |(id, lifecycle): (&NodeId, Lifecycle)| match lifecycle {
        Lifecycle::Candidate => {
            format!("{id} is a candidate: stop it first, or add it to the ring")
        }
        Lifecycle::Joining => format!("{id} is joining: stop it first, or wait until it serves"),
        other => format!(
            "{id} is {} and not in the ring: stop it first",
            other.as_str()
        ),
    };
    outside.into_iter().map(says).collect()
}

fn notes(statuses: &[&StatusResponse]) -> Vec<String> {
    let mut notes = Vec::new();
    let mut pairs = statuses.windows(2).map(|w| (&w[0].cluster, &w[1].cluster));
    if pairs
        .clone()
        .any(|(a, b)| a.membership_digest != b.membership_digest)
    {
        notes.push(
            "the members disagree about which nodes are alive; the clean restart resolves that"
                .into(),
        );
    }
    if pairs.any(|(a, b)| a.ring_epoch != b.ring_epoch) {
        notes.push("not all members know the newest ring yet; they will learn it".into());
    }
    notes
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::{api::ring::ClusterResponse, member::MemberStatus};

    use super::*;
    use crate::collect::Snapshot;
    use crate::fixture::procedure::{CLUSTER, cut, heard, id, members, no_answer, snapshot};

    fn plan(snapshot: &Snapshot, own: Option<&str>) -> Result<Plan, Refusal> {
        super::plan(&snapshot.cluster(), own)
    }

    #[test]
    fn the_newest_ring_bootstraps_then_the_lowest_id() {
        let same = plan(&snapshot(&["a", "b", "c"], &[5, 5, 5]), None).expect("a plan");
        assert_eq!(same.bootstrap().id, id("a"));
        let newer = plan(&snapshot(&["a", "b", "c"], &[5, 6, 6]), None).expect("a plan");
        let order: Vec<&str> = newer.order.iter().map(|t| t.id.as_str()).collect();
        assert_eq!((order, newer.epoch), (vec!["b", "a", "c"], 6));
        assert_eq!(newer.steps()[4], "start c at the same time, with seed b:1");
        assert_eq!(newer.notes.len(), 1);
    }

    #[test]
    fn a_cut_path_refuses_it() {
        let mut three = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        cut(&mut three, "b", "a");
        let why = plan(&three, None).expect_err("refused").0;
        assert!(
            why.starts_with("b does not reach a at a:1 over TCP"),
            "{why}"
        );
        assert!(
            plan(&three, Some("own")).is_ok(),
            "the nodes are restarting"
        );
    }

    type Edit = fn(&mut ClusterResponse);

    #[test]
    fn it_is_refused_if_a_member_is_missing_changing_or_foreign() {
        let mut split = snapshot(&["a"], &[5]);
        split
            .answers
            .extend([heard("z:1", "z", &CLUSTER.replace('0', "1"))]);
        let why = plan(&split, None).expect_err("refused").0;
        assert!(why.contains("z:1 (z)"), "{why}");

        let mut missing = snapshot(&["a", "b"], &[5, 5]);
        missing.answers[1].view = Err(no_answer());
        let why = plan(&missing, None).expect_err("refused").0;
        assert!(why.contains("no answer from b ("), "{why}");

        let edits: [(Edit, &str); 4] = [
            (
                |v| v.status.cluster.cluster_id = CLUSTER.replace('0', "1"),
                "ringmaster adopt",
            ),
            (|v| v.status.cluster.cluster_id.clear(), "b does not belong"),
            (
                |v| v.status.node.lifecycle = Lifecycle::Draining,
                "b is not serving but draining; resume it",
            ),
            (
                |v| {
                    v.ring.epoch += 1;
                    v.ring.transition = Some(ringmaster_shared::api::ring::TransitionInfo {
                        kind: ringmaster_shared::topology::ChangeKind::Join,
                        step: ringmaster_shared::topology::Step::Filling,
                        joining: vec![],
                        leaving: vec![],
                        moving: 1,
                        target: v.ring.table.clone(),
                    });
                },
                "ring change",
            ),
        ];
        for (edit, want) in edits {
            let mut bad = snapshot(&["a", "b"], &[5, 5]);
            if let Ok(view) = &mut bad.answers[1].view {
                edit(view);
            }
            let why = plan(&bad, None).expect_err("refused").0;
            assert!(why.contains(want), "{why}");
        }
    }

    #[test]
    fn it_is_refused_while_a_node_outside_the_ring_is_up() {
        let with = |status, lifecycle| {
            let mut s = snapshot(&["a", "b"], &[5, 5]);
            let stranger = members("b", &[("e", status, lifecycle)]);
            // one view is enough
            if let Ok(view) = &mut s.answers[1].view {
                let all = &mut view.members.cluster_members;
                all.extend(stranger.cluster_members);
            }
            plan(&s, None)
        };
        let alive = MemberStatus::Alive;
        let cases = [
            (alive, Lifecycle::Candidate, "e is a candidate: stop it"),
            (
                MemberStatus::Suspected,
                Lifecycle::Candidate,
                "e is a candidate: stop it",
            ),
            (alive, Lifecycle::Joining, "e is joining: stop it first"),
            (
                alive,
                Lifecycle::Draining,
                "e is draining and not in the ring",
            ),
        ];
        for (status, lifecycle, want) in cases {
            let why = with(status, lifecycle).expect_err("refused").0;
            assert!(why.contains(want), "{why}");
            assert!(why.contains("every node down"), "{why}");
        }
        for gone in [
            MemberStatus::Dead,
            MemberStatus::Stopped,
            MemberStatus::Left,
        ] {
            assert!(with(gone, Lifecycle::Candidate).is_ok(), "{gone:?}");
        }
    }
}
