//! Fetches the plan of a change, and checks what the daemon cannot know.

use std::time::Duration;

use ringmaster_client::{Client, Error as ClientError, admin::PATIENT_TIMEOUT};
use ringmaster_shared::{
    api::ring::{Change, PlanResponse},
    id::NodeId,
};

use crate::{
    cluster::{Cluster, release::Unsupported},
    collect::{Collector, Probes, Snapshot, snapshot::visibility::rank_endpoints},
    doctor::needs::{Need, OperationKind, Request},
};

/// For a member to answer. Those that should be down are asked, too.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// The first plan that an endpoint can make, and a client that begins at that endpoint.
///
/// A node that sees only itself is asked last, because it would consider all others down.
pub async fn plan(client: &Client, change: &Change) -> Result<(PlanResponse, Client), ClientError> {
    let quick = client.with_timeout(ANSWER_TIME);
    let first_look = Collector::new(&quick);
    // both can take seconds, which must not fall between the plan and the member list of the snapshot
    let (ranked, asked) = tokio::join!(rank_endpoints(client), first_look.endpoints());
    let one_by_one = ranked.without_hedging().with_timeout(PATIENT_TIMEOUT);
    let answer =
        one_by_one.read(|node| async move { Ok((node.plan(change).await?, node.address())) });
    let (mut plan, planner) = answer.await?;
    let collector = Collector::new(&quick.with_endpoints(&endpoints_beside(&asked, planner)));
    // the node has just answered; if it is slow now, its plan counts as it is
    if let Ok(snapshot) = collector.snapshot(Probes::All).await {
        let answering: Vec<_> = snapshot.answering().map(|(target, _)| &target.id).collect();
        if let Change::Leave { node } = change
            && answering == [node]
        {
            plan.risks.push(format!(
                "this console reaches only {node}, so it may not see the end of the change"
            ));
        }
        // its own obstacles name the receivers that it knows to be down
        let receivers = plan
            .copies
            .iter()
            .filter(|(_, copies)| **copies > 0 && plan.obstacles.is_empty());
        let receivers = receivers.map(|(id, _)| id.clone()).collect();
        plan.obstacles
            .extend(obstacle(&snapshot, change, receivers));
        if plan.obstacles.is_empty() && *change != (Change::Cancel {}) {
            let why = lost_quorum(&snapshot.cluster(), moving_replicas(&plan));
            plan.obstacles.extend(why);
        }
    }
    Ok((plan, one_by_one))
}

/// Why no change may be applied to this cluster, for a caller that has no plan with its obstacles.
pub async fn unsupported(client: &Client) -> Option<Unsupported> {
    let collector = Collector::new(&client.with_timeout(ANSWER_TIME));
    let snapshot = collector.snapshot(Probes::None).await.ok()?;
    snapshot.cluster().unsupported()
}

/// The planner and the other endpoints of its cluster. Behind forwarded ports, members answer only there.
fn endpoints_beside(asked: &Snapshot, planner: &str) -> Vec<String> {
    let answer = asked.all_views().find(|(at, _)| *at == planner);
    let own = answer.map(|(_, view)| &view.status.cluster.cluster_id);
    let others = asked.all_views().filter(|(at, _)| *at != planner);
    let others = others.filter(|(_, view)| Some(&view.status.cluster.cluster_id) == own);
    let all = std::iter::once(planner).chain(others.map(|(at, _)| at));
    all.map(str::to_owned).collect()
}

fn obstacle(snapshot: &Snapshot, change: &Change, receivers: Vec<NodeId>) -> Option<String> {
    let (kind, nodes) = match change.clone() {
        Change::Cancel {} => return None,
        Change::Remove { node } => (OperationKind::Remove, vec![node]),
        Change::Replace { dead, with } => (OperationKind::Remove, vec![dead, with]),
        Change::Join { nodes } => (OperationKind::Join, nodes),
        Change::Leave { node } => (OperationKind::Leave, vec![node]),
        Change::Rebalance {} => (OperationKind::Rebalance, Vec::new()),
        Change::Replicas { .. } => (OperationKind::Replicas, Vec::new()),
    };
    let foreign = snapshot.foreign(nodes.iter().filter(|_| kind == OperationKind::Leave));
    let (request, cluster) = (
        Request {
            receivers,
            ..Request::new(kind, nodes)
        },
        snapshot.cluster(),
    );
    // the node has judged the other needs, and knows which partitions move
    let unmet = request.unmet(&cluster).find(|unmet| {
        matches!(
            unmet.need,
            Need::SupportedRelease | Need::NotCutOff | Need::OpenPaths | Need::ReceiversRun
        )
    });
    foreign
        .map(|error| error.to_string())
        .or(unmet.map(|unmet| unmet.why))
}

/// The old and the new replicas of each partition that moves.
fn moving_replicas(plan: &PlanResponse) -> impl Iterator<Item = Vec<&NodeId>> {
    let pairs = plan.table.iter().zip(&plan.target);
    let sets = pairs
        .filter(|(old, new)| old != new)
        .flat_map(<[_; 2]>::from);
    sets.map(|set| {
        set.iter()
            .filter_map(|n| plan.members.get(usize::from(*n)))
            .collect()
    })
}

/// The planner counts on every member that is not marked dead yet.
fn lost_quorum<'a>(
    cluster: &Cluster,
    mut sets: impl Iterator<Item = Vec<&'a NodeId>>,
) -> Option<String> {
    let id = sets.find_map(|set| {
        let silent = set.iter().filter(|id| cluster.is_silent_to_all(id));
        let silent: Vec<&NodeId> = silent.copied().collect();
        silent
            .first()
            .copied()
            .filter(|_| silent.len() * 2 >= set.len())
    })?;
    Some(format!(
        "{id} is needed for a quorum, but answers neither this console nor the other members"
    ))
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::member::MemberStatus;

    use super::*;
    use crate::fixture::procedure::{cut, id, no_answer, snapshot};

    fn obstacle(snapshot: &Snapshot, change: &Change) -> Option<String> {
        super::obstacle(snapshot, change, Vec::new())
    }

    #[test]
    fn a_receiver_that_has_just_ended_prevents_a_change() {
        let (mut three, leave) = (
            snapshot(&["a", "b", "c"], &[5, 5, 5]),
            Change::Leave { node: id("c") },
        );
        three.answers[1].view = Err(no_answer());
        cut(&mut three, "a", "b");
        cut(&mut three, "c", "another");
        assert_eq!(
            super::obstacle(&three, &leave, vec![id("b")]),
            None,
            "c reaches it"
        );
        cut(&mut three, "c", "b");
        let why = super::obstacle(&three, &leave, vec![id("b")]).expect("it has ended");
        assert!(why.starts_with("b would take over"), "{why}");
    }

    #[test]
    fn a_member_that_has_just_ended_does_not_count_for_the_quorum() {
        let mut three = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        let all = ["a", "b", "c"].map(id);
        let of = |snapshot: &Snapshot, replicas: &[NodeId]| {
            lost_quorum(&snapshot.cluster(), [replicas.iter().collect()].into_iter())
        };
        three.answers[1].view = Err(no_answer());
        cut(&mut three, "a", "b");
        cut(&mut three, "c", "another");
        assert_eq!(of(&three, &all[1..]), None, "c reaches it");
        cut(&mut three, "c", "b");
        assert_eq!(of(&three, &all), None, "two of three are enough");
        let why = of(&three, &all[1..]).expect("it has ended");
        assert!(why.starts_with("b is needed for a quorum"), "{why}");
    }

    #[test]
    fn a_cut_path_prevents_a_change() {
        let mut three = snapshot(&["a", "b", "c"], &[5, 5, 5]);
        let leave = Change::Leave { node: id("c") };
        assert_eq!(obstacle(&three, &leave), None);
        cut(&mut three, "a", "b");
        assert!(obstacle(&three, &leave).is_some());
        assert_eq!(obstacle(&three, &Change::Cancel {}), None);
        let remove = Change::Remove { node: id("b") };
        assert!(obstacle(&three, &remove).is_some());
        let view = three.answers[2].view.as_mut().expect("a view");
        let member = view.members.cluster_members.get_mut(&id("b"));
        member.expect("a member").status = MemberStatus::Dead;
        let why = obstacle(&three, &remove).expect("it runs");
        assert!(why.starts_with("b runs at b:1"), "{why}");
        three.answers[1].view = Err(no_answer());
        assert_eq!(obstacle(&three, &remove), None, "it is down");
    }
}
