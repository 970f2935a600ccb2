//! Fetches the plan of a change, and checks what the daemon cannot know.

use std::time::Duration;

use ringmaster_client::{Client, Error as ClientError};
use ringmaster_shared::{
    api::ring::{Change, PlanResponse},
    id::NodeId,
};

use crate::{cluster::paths::takes_part, procedure::survey::Survey};

/// For a member to answer. Those that should be down are asked, too.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// Asks a node for the plan of a change, and the members whether they reach each other.
pub async fn plan_change(
    client: &Client,
    endpoint: &str,
    change: &Change,
) -> Result<PlanResponse, ClientError> {
    let mut plan = client.node(endpoint).plan(change).await?;
    let quick = client.with_timeout(ANSWER_TIME);
    let endpoints = [endpoint.to_owned()];
    // the node has just answered; if it is slow now, its plan counts as it is
    if let Ok(survey) = Survey::take_and_try(&quick, &endpoints).await {
        plan.obstacles.extend(obstacle(&survey, change));
    }
    Ok(plan)
}

fn obstacle(survey: &Survey, change: &Change) -> Option<String> {
    match change {
        Change::Cancel {} => None,
        Change::Remove { node } | Change::Replace { dead: node, .. } => still_runs(survey, node),
        Change::Join { .. } | Change::Leave { .. } | Change::Rebalance {} => survey.cut(),
    }
}

/// A member that the others consider dead may still run and answer this console. Then it is only cut off, and
/// would go on with its old ring.
fn still_runs(survey: &Survey, node: &NodeId) -> Option<String> {
    let mut members = survey.targets.iter().zip(&survey.views);
    let (target, view) = members.find(|(target, _)| target.id == *node)?;
    let lifecycle = view.as_ref().ok()?.status.node.lifecycle;
    let others = survey.views.iter().flatten();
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
    use crate::procedure::fixture::{cut, id, survey};

    #[test]
    fn a_cut_path_prevents_a_change() {
        let mut three = survey(&["a", "b", "c"], &[5, 5, 5]);
        let leave = Change::Leave { node: id("c") };
        assert_eq!(obstacle(&three, &leave), None);
        cut(&mut three, "a", "b");
        assert!(obstacle(&three, &leave).is_some());
        assert_eq!(obstacle(&three, &Change::Cancel {}), None);
        let remove = Change::Remove { node: id("b") };
        assert_eq!(obstacle(&three, &remove), None, "the node refuses the plan");
        let view = three.views[2].as_mut().expect("a view");
        let member = view.members.cluster_members.get_mut(&id("b"));
        member.expect("a member").status = MemberStatus::Dead;
        let why = obstacle(&three, &remove).expect("it runs");
        assert!(why.starts_with("b runs at b:1"), "{why}");
        three.views[1] = Err("connection refused".to_owned());
        assert_eq!(obstacle(&three, &remove), None, "it is down");
    }
}
