//! Leaving: of this node, and of members that do not return.

use super::super::*;
use super::*;

#[test]
fn a_stopping_node_tells_all_members_and_then_sends_nothing() {
    let mut core = core_of("a");
    for name in ["b", "c", "d"] {
        gossip(&mut core, 0, name, vec![]);
    }
    core.take_outputs();
    core.stop(at(100), MemberStatus::Stopped);
    let mut outputs = core.take_outputs();
    outputs.extend(run_until(&mut core, 10_000).into_iter().map(|(_, o)| o));
    let mut told: Vec<&str> = Vec::new();
    for output in &outputs {
        if let Output::Send { packet, .. } = output {
            assert_eq!(
                packet.intro.as_ref().map(|i| i.status),
                Some(MemberStatus::Stopped)
            );
            assert_eq!(packet.from.incarnation, 1);
            told.push(packet.to.as_str());
        }
    }
    told.sort_unstable();
    assert_eq!(told, ["b", "b", "b", "c", "c", "c", "d", "d", "d"]);
    let exchanges = outputs
        .iter()
        .filter(|o| matches!(o, Output::Exchange { .. }));
    assert_eq!(exchanges.count(), 2);
    assert!(core.is_silent());
    core.handle(
        at(10_001),
        source(),
        packet(member("b"), "a", Body::Ping { seq: 1 }, vec![]),
    );
    gossip(
        &mut core,
        10_002,
        "b",
        vec![state("a", 1, 9, MemberStatus::Dead)],
    );
    core.tick(at(99_999));
    assert_eq!(core.take_outputs(), vec![]);
    assert_eq!(core.next_wake(), u64::MAX);
}

/// A dead or stopped member can be marked as left. One that responds cannot, and a later generation
/// joins as a new member.
#[test]
fn only_a_member_that_is_down_can_be_marked_left() {
    use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
    for (status, after) in [
        (Alive, Alive),
        (Suspected, Suspected),
        (Dead, Left),
        (Stopped, Left),
    ] {
        let mut core = core_of("a");
        gossip(&mut core, 0, "x", vec![state("b", 1, 2, status)]);
        core.mark_left(at(5), &id("b"));
        core.mark_left(at(5), &id("stranger"));
        assert_eq!(status_of(&core, "b"), Some(after), "{status:?}");
        gossip(&mut core, 6, "x", vec![state("b", 1, 2, Dead)]);
        assert_eq!(status_of(&core, "b") == Some(Left), after == Left);
        gossip(&mut core, 7, "b", vec![]);
        gossip(&mut core, 8, "x", vec![state("b", 2, 0, Alive)]);
        assert_eq!(status_of(&core, "b"), Some(Alive));
    }
}

/// `hashicorp/consul#8435`: leaving a cluster of thousands takes no longer, and causes no burst.
#[test]
fn leaving_a_large_cluster_is_quick() {
    let mut core = core_of("a");
    let others = (0..5000).map(|n| member(&format!("n{n}")).into());
    core.merge(at(0), &id("x"), others.collect());
    core.take_outputs();
    core.stop(at(100), MemberStatus::Left);
    let mut told = packets(&mut core).len();
    while !core.is_silent() {
        let now = core.next_wake();
        assert!(now <= 1000);
        core.tick(at(now));
        told += packets(&mut core).len();
    }
    assert_eq!(told, 3 * 512);
}

#[test]
fn a_node_dates_its_own_stop() {
    let mut core = core_of("a");
    let since = |core: &Core| core.views(at(9_000))[0].status_since;
    let started = since(&core);
    core.stop(at(5_000), MemberStatus::Stopped);
    assert_eq!(since(&core).duration_since(started).as_millis(), 5_000);
}
