//! After a start, gossip needs a moment to find the other members. Requests through this node would fail until
//! it knows a quorum, so it serves only then.

use std::time::Duration;

use ringd_base::lifecycle::Control;
use ringd_gossip::Members;
use ringmaster_shared::api::health::WaitingCause;
use tokio::{sync::watch, time::timeout};

use crate::{
    SharedNode, control::driver, lifecycle::state::Input, membership::SETTLE_MS, stage::Running,
};

/// The node runs, and serves as soon as it knows a quorum. If there is none, it serves after a moment and
/// reports that: clients then get the reason, and this node takes part in the cluster like any other.
pub fn spawn(node: &SharedNode, running: &Running) {
    let members = running.gossip.watch();
    let missing = node.views().quorum.awaited();
    node.control
        .update(|facts| facts.wait_for(WaitingCause::Other, missing));
    driver::notify(node, Input::Started);
    let shared = node.clone();
    node.spawn_worker("first_quorum", async move {
        find(&shared.control, members, || shared.views().quorum.awaited()).await;
    });
}

/// `missing` names the members that a quorum lacks.
async fn find(
    control: &Control,
    mut members: watch::Receiver<Members>,
    missing: impl Fn() -> Option<String>,
) {
    let waits_for = |missing: Option<String>| {
        control.update(|facts| facts.wait_for(WaitingCause::Other, missing));
    };
    let found = async {
        while let Some(names) = missing() {
            waits_for(Some(names));
            if members.changed().await.is_err() {
                return;
            }
        }
    };
    // after the limit, the lost quorum is reported as such
    let _ = timeout(Duration::from_millis(SETTLE_MS), found).await;
    waits_for(None);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::fixtures::gossip::member_view;
    use ringd_base::lifecycle::facts::{ProcessPhase, RingPlace};
    use ringmaster_shared::member::{Lifecycle, MemberStatus};
    use tokio::time::Instant;

    use super::*;

    fn settled() -> Control {
        let control = Control::new(ProcessPhase::Running);
        control.update(|facts| facts.place = RingPlace::Settled);
        control
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_serves_as_soon_as_it_knows_a_quorum() {
        let control = settled();
        let (sender, members) = watch::channel(Members::default());
        let seen = sender.subscribe();
        let missing = || seen.borrow().is_empty().then(|| "b".to_owned());
        let begun = Instant::now();
        let finds = async {
            let mut states = control.lifecycle().watch();
            let waits = states.wait_for(|s| s.waiting_for.as_deref() == Some("b"));
            let lifecycle = waits.await.expect("open").lifecycle;
            assert_eq!(lifecycle, Lifecycle::Joining);
            let b = member_view("b", MemberStatus::Alive, Lifecycle::Serving);
            sender.send_replace(Arc::new(vec![b]));
        };
        tokio::join!(find(&control, members, missing), finds);
        assert_eq!(control.lifecycle().get(), Lifecycle::Serving);
        assert_eq!(begun.elapsed(), Duration::ZERO, "nothing else is awaited");
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_quorum_it_serves_after_a_moment() {
        let control = settled();
        let (_sender, members) = watch::channel(Members::default());
        let begun = Instant::now();
        find(&control, members, || Some("b".to_owned())).await;
        assert_eq!(control.lifecycle().get(), Lifecycle::Serving);
        assert!(begun.elapsed() >= Duration::from_millis(SETTLE_MS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_stops_keeps_its_reason() {
        let control = settled();
        let (_sender, members) = watch::channel(Members::default());
        control.update(|facts| {
            facts.phase = ProcessPhase::Stopping;
            facts.stop_reason = Some("stopping".to_owned());
        });
        find(&control, members, || Some("b".to_owned())).await;
        let why = control.lifecycle().state().waiting_for;
        assert_eq!(why.as_deref(), Some("stopping"));
    }
}
