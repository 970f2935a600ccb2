//! Waits for a single node that got the order to restart. Other members may be down meanwhile.

use std::time::{Duration, Instant};

use ringmaster_client::Client;
use ringmaster_shared::{
    api::ring::ClusterResponse,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{Gate, gate_timeout::GateTimeout, rolling::not_back, runner::poll_pause};
use crate::snapshot::Snapshot;

/// Returns once `node` serves again, or why it does not. `before` was taken before the order.
pub async fn wait_until_back(
    client: &Client,
    before: &Snapshot,
    node: &NodeId,
) -> Result<(), String> {
    let addresses: Vec<String> = before.answering().map(|(t, _)| t.address.clone()).collect();
    let client = client.with_endpoints(&addresses);
    let (began, mut timeout) = (Instant::now(), GateTimeout::new(Duration::ZERO));
    loop {
        let mut now = Snapshot::of_endpoints(&client).await;
        now.targets.clone_from(&before.targets);
        let gate = is_back(before, &now, node);
        if gate.why().is_none() {
            return Ok(());
        }
        if let Some(why) = timeout.ends(&gate, began.elapsed()) {
            return Err(why);
        }
        tokio::time::sleep(poll_pause(began)).await;
    }
}

/// Its new process serves, also in the view of the peers that considered it alive. The next restart depends on that view.
fn is_back(before: &Snapshot, now: &Snapshot, node: &NodeId) -> Gate {
    let old = before.status_of(node).map_or(0, |s| s.node.generation);
    if let Some(gate) = not_back(now, node, old) {
        return gate;
    }
    let alive = |view: &ClusterResponse| {
        let member = view.members.cluster_members.get(node)?;
        (member.status == MemberStatus::Alive).then_some((member.lifecycle, member.generation))
    };
    for (peer, view) in now.answering() {
        let saw_it = before.view_of(peer).ok().and_then(alive).is_some();
        let sees_it = matches!(alive(view), Some((Lifecycle::Serving, new)) if new > old);
        if saw_it && !sees_it {
            return Gate::Waiting(format!("{} does not see {node} serving", peer.id));
        }
    }
    Gate::Met(format!("{node} serves"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::procedure::{id, snapshot};

    #[test]
    fn a_node_is_back_when_the_peers_that_answer_see_its_new_process() {
        let (before, a) = (snapshot(&["a", "b", "c"], &[5, 5, 5]), id("a"));
        let mut now = before.clone();
        now.answers[2].view = Err("refused".into());
        for viewer in 0..2 {
            assert!(is_back(&before, &now, &a).why().is_some());
            let view = now.answers[viewer].view.as_mut().expect("it answers");
            view.status.node.generation += 1;
            let member = view.members.cluster_members.get_mut(&a).expect("listed");
            member.generation = view.status.node.generation;
        }
        assert_eq!(is_back(&before, &now, &a).why(), None);
    }
}
