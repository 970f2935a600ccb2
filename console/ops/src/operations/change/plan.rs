//! Fetches the plan of a change, and checks what the daemon cannot know.

use std::time::Duration;

use ringmaster_client::{Client, Error as ClientError, admin::PATIENT_TIMEOUT};
use ringmaster_shared::{
    api::ring::{Change, PlanResponse},
    id::NodeId,
};

use crate::{
    cluster::paths::takes_part,
    collect::{Collector, Probes, Snapshot, snapshot::visibility::rank_endpoints},
};

/// For a member to answer. Those that should be down are asked, too.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// The first plan that an endpoint can make, and a client that begins at that endpoint.
///
/// A node that sees only itself is asked last, because it would consider all others down.
pub async fn plan(client: &Client, change: &Change) -> Result<(PlanResponse, Client), ClientError> {
    let ranked = rank_endpoints(client).await;
    let one_by_one = ranked.without_hedging().with_timeout(PATIENT_TIMEOUT);
    let answer =
        one_by_one.read(|node| async move { Ok((node.plan(change).await?, node.address())) });
    let (mut plan, planner) = answer.await?;
    let quick = client.with_timeout(ANSWER_TIME);
    let asked = Collector::new(&quick).endpoints().await;
    let collector = Collector::new(&quick.with_endpoints(&endpoints_beside(&asked, planner)));
    // the node has just answered; if it is slow now, its plan counts as it is
    if let Ok(snapshot) = collector.snapshot(Probes::All).await {
        plan.obstacles.extend(obstacle(&snapshot, change));
    }
    Ok((plan, one_by_one))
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

fn obstacle(snapshot: &Snapshot, change: &Change) -> Option<String> {
    // during the change, writes need a quorum of the new replicas, too
    let cut = |joining: &[NodeId]| snapshot.cluster().cut_path_message(joining);
    match change {
        Change::Cancel {} => None,
        Change::Remove { node } => still_runs(snapshot, node).or_else(|| cut(&[])),
        Change::Replace { dead, with } => {
            still_runs(snapshot, dead).or_else(|| cut(std::slice::from_ref(with)))
        }
        Change::Join { nodes } => cut(nodes),
        Change::Leave { node } => snapshot
            .foreign([node])
            .map(|error| error.to_string())
            .or_else(|| cut(&[])),
        Change::Rebalance {} => cut(&[]),
    }
}

/// A member that the others consider dead may still run and answer this console. Then it is only cut off, and
/// would go on with its old ring.
fn still_runs(snapshot: &Snapshot, node: &NodeId) -> Option<String> {
    let target = snapshot.target(node)?;
    let lifecycle = snapshot.status_of(node)?.node.lifecycle;
    let others = snapshot.answering().map(|(_, view)| view);
    let mut others = others.filter(|other| other.status.node.id != *node);
    let is_cut = others.any(|other| {
        let seen = other.members.cluster_members.get(node);
        !seen.is_some_and(|m| m.status.is_reachable())
    });
    // if all others reach it, the plan itself refuses to remove it
    (takes_part(lifecycle) && is_cut).then(|| {
        format!(
            "{node} runs at {} and answers this console: only the path to the other nodes is cut. Open it, or \
             stop the node first",
            target.address
        )
    })
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::member::MemberStatus;

    use super::*;
    use crate::fixture::procedure::{cut, id, no_answer, snapshot};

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
