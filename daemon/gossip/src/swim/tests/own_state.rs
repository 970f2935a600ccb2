//! This node's own state, and how it reacts to what others claim about it.

use super::super::*;
use super::*;

#[test]
fn claims_against_this_generation_are_refuted() {
    use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
    for (claimed, incarnation, own_after) in [
        (Suspected, 0, 1),
        (Dead, 7, 8),
        (Left, 3, 4),
        (Stopped, 0, 1),
        (Alive, 5, 6), // another node knows a higher one: go above it
        (Alive, 0, 0),
    ] {
        let mut core = core_of("a");
        gossip(&mut core, 0, "x", vec![state("a", 1, incarnation, claimed)]);
        assert_eq!(
            core.local.incarnation, own_after,
            "{claimed:?}@{incarnation}"
        );
        assert_eq!(core.local.status, Alive);
        let refuted = events(&mut core)
            .iter()
            .any(|h| matches!(h, MembershipEvent::SelfRefuted { .. }));
        assert_eq!(refuted, claimed != Alive, "{claimed:?}");
    }
    // an outdated claim changes nothing
    let mut core = core_of("a");
    gossip(&mut core, 0, "x", vec![state("a", 1, 4, Dead)]);
    gossip(&mut core, 0, "x", vec![state("a", 1, 4, Dead)]);
    assert_eq!(core.local.incarnation, 5, "refuted once");
}

#[test]
fn a_later_generation_supersedes_this_node_and_an_earlier_one_does_not() {
    let mut core = core_of("a");
    Arc::make_mut(&mut core.local).generation = 10;
    gossip(
        &mut core,
        0,
        "x",
        vec![state("a", 9, 50, MemberStatus::Dead)],
    );
    core.merge(
        at(0),
        &id("x"),
        vec![state("a", 9, 50, MemberStatus::Alive).into()],
    );
    let told = events(&mut core);
    assert!(
        !told.iter().any(|h| matches!(
            h,
            MembershipEvent::Superseded { .. } | MembershipEvent::SelfRefuted { .. }
        )),
        "an earlier generation of this node: {told:?}"
    );
    for _ in 0..3 {
        gossip(
            &mut core,
            1,
            "x",
            vec![state("a", 11, 0, MemberStatus::Alive)],
        );
    }
    let told = events(&mut core);
    let superseded = told
        .iter()
        .filter(|h| matches!(h, MembershipEvent::Superseded { .. }));
    assert_eq!(superseded.count(), 1, "reported once");
}

#[test]
fn a_process_can_outrank_a_later_one() {
    let mut core = core_of("a");
    let later = || vec![state("a", 5000, 3, MemberStatus::Alive)];
    gossip(&mut core, 0, "x", later());
    assert_eq!(core.superseded_by, Some(5000));
    core.outrank(5000);
    assert_eq!((core.local.generation, core.local.incarnation), (5001, 0));
    events(&mut core);
    gossip(&mut core, 1, "x", later());
    assert!(core.superseded_by.is_none() && events(&mut core).is_empty());
    core.outrank(17);
    assert_eq!(core.local.generation, 5001, "it never goes back");
    // and it learns of the next one
    gossip(
        &mut core,
        2,
        "x",
        vec![state("a", 9000, 0, MemberStatus::Alive)],
    );
    assert_eq!(core.superseded_by, Some(9000));
}

#[test]
fn processes_with_the_same_id_detect_each_other() {
    let (mut older, mut younger) = (core_of("a"), core_of("a"));
    Arc::make_mut(&mut younger.local).generation = 2;
    let ping = packet(older.local.clone(), "a", Body::Ping { seq: 1 }, vec![]);
    younger.handle(at(0), source(), ping);
    let answer = packets(&mut younger).pop().expect("an answer").1;
    older.handle(at(0), source(), answer);
    assert!(
        events(&mut older)
            .iter()
            .any(|h| matches!(h, MembershipEvent::Superseded { generation: 2, .. }))
    );
    assert!(younger.superseded_by.is_none());
}

#[test]
fn a_new_lifecycle_raises_the_incarnation_and_load_does_not() {
    let mut core = core_of("a");
    let ring = RingStamp {
        epoch: 3,
        digest: 9,
    };
    let load = Load {
        keys: 5,
        ..Load::default()
    };
    core.set_local(Lifecycle::Serving, RingStamp::default(), load);
    assert_eq!((core.local.incarnation, core.local.load.keys), (0, 5));
    core.set_local(Lifecycle::Draining, ring, load);
    assert_eq!((core.local.incarnation, core.local.ring), (1, ring));
    // load is updated without a rumor
    let mut other = core_of("b");
    let ack = |core: &Core| packet(core.local.clone(), "b", Body::Ack { seq: 0 }, vec![]);
    other.handle(at(0), source(), ack(&core));
    let revision = other.revision();
    core.set_local(Lifecycle::Draining, ring, Load { keys: 6, ..load });
    other.handle(at(1), source(), ack(&core));
    assert_eq!(
        other.members.get(&id("a")).map(|m| m.state.load.keys),
        Some(6)
    );
    assert_eq!(other.revision(), revision);
}

/// `habitat-sh/habitat#5581`: a restart at incarnation 0, among nodes that remember the earlier
/// generation, causes no storm of refutations.
#[test]
fn claims_about_an_earlier_generation_are_answered_by_one_rumor() {
    let mut core = core_of("a");
    Arc::make_mut(&mut core.local).generation = 10;
    for n in 0..100 {
        let from = format!("n{n}");
        gossip(
            &mut core,
            n,
            &from,
            vec![state("a", 9, 500, MemberStatus::Dead)],
        );
    }
    assert_eq!(core.local.incarnation, 0);
    assert_eq!(
        core.rumors().iter().filter(|r| r.about == id("a")).count(),
        1
    );
    assert_eq!(core.status(0).health_score, 0, "nor does its health suffer");
}

/// The node whose list marks this one dead is named as the accuser.
#[test]
fn a_list_that_marks_this_node_dead_is_refuted() {
    let mut core = core_of("a");
    let listed = vec![state("a", 1, 3, MemberStatus::Dead).into()];
    core.merge(at(1), &id("x"), listed);
    let expected = MembershipEvent::SelfRefuted {
        by: id("x"),
        claimed: MemberStatus::Dead,
        incarnation: 4,
    };
    assert_eq!(events(&mut core), [expected]);
}

/// There is nothing above the highest incarnation, so the same process refutes with a later
/// generation.
#[test]
fn a_claim_at_the_highest_incarnation_is_refuted() {
    use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
    for claimed in [Alive, Suspected, Dead, Stopped, Left] {
        for incarnation in [claim::INCARNATION_MAX - 1, claim::INCARNATION_MAX] {
            let accusation = state("a", 1, incarnation, claimed);
            let (mut core, mut other) = (core_of("a"), core_of("b"));
            other.merge(at(0), &id("a"), vec![core.local.clone()]);
            gossip(&mut other, 0, "x", vec![accusation.clone()]);
            gossip(&mut core, 0, "x", vec![accusation.clone()]);
            let own = core.local.clone();
            assert!(claim::beats(&own, &accusation), "{accusation:?}: {own:?}");
            other.handle(
                at(1),
                source(),
                packet(own.clone(), "b", Body::Gossip, vec![]),
            );
            assert_eq!(freshness_of(&other, "a"), claim::freshness(&own));
            assert_eq!(status_of(&other, "a"), Some(Alive), "{accusation:?}");
            let told = events(&mut core);
            let ends = told
                .iter()
                .any(|h| matches!(h, MembershipEvent::Superseded { .. }));
            assert!(!ends && core.superseded_by.is_none(), "{told:?}");
        }
    }
}

/// Generations are Unix milliseconds. Forged claims must not push them ahead of the clock, or the
/// next start of the process would pass for an earlier one.
#[test]
fn a_process_takes_later_generations_at_a_limited_rate() {
    let mut core = core_of("a");
    for now in 0..10_000 {
        let generation = core.local.generation;
        let accusation = state("a", generation, claim::INCARNATION_MAX, MemberStatus::Dead);
        gossip(&mut core, now, "x", vec![accusation]);
    }
    assert_eq!(claim::freshness(&core.local), (11, 0));
}

/// If the generation is ahead of the clock, the next start relies on the generations leased on
/// disk.
#[test]
fn generations_ahead_of_the_clock_stay_within_the_lease() {
    let day_ms = 24 * 3600 * 1000;
    let leased = ringd_base::identity::GENERATIONS_LEASED;
    for (ahead_ms, generations) in [(0, leased + 100), (day_ms, leased)] {
        let begun = YEAR_2026 + ahead_ms;
        let me = state("a", begun, 0, MemberStatus::Alive);
        let rng = SmallRng::seed_from_u64(7);
        let config = GossipConfig::default();
        let mut core = Core::new(config, cluster(), me, [], rng, at(0));
        for second in 1..=leased + 100 {
            let most = claim::INCARNATION_MAX;
            let accusation = state("a", core.local.generation, most, MemberStatus::Dead);
            gossip(&mut core, second * 1000, "x", vec![accusation]);
        }
        assert_eq!(
            core.local.generation,
            begun + generations,
            "{ahead_ms} ms ahead"
        );
        let accused = state(
            "a",
            begun + generations,
            claim::INCARNATION_MAX,
            MemberStatus::Dead,
        );
        Arc::make_mut(&mut core.local).incarnation = claim::INCARNATION_MAX;
        core.set_local(Lifecycle::Draining, RingStamp::default(), Load::default());
        assert_eq!(core.local.lifecycle, Lifecycle::Draining);
        core.stop(at(leased * 2000), MemberStatus::Stopped);
        assert!(claim::beats(&core.local, &accused), "{:?}", core.local);
    }
}

#[test]
fn state_changes_at_the_highest_incarnation_are_acceptable() {
    let mut core = core_of("a");
    Arc::make_mut(&mut core.local).incarnation = claim::INCARNATION_MAX;
    let before = core.local.clone();
    core.set_local(Lifecycle::Draining, RingStamp::default(), Load::default());
    assert!(claim::is_acceptable(&core.local, YEAR_2026) && claim::beats(&core.local, &before));
    Arc::make_mut(&mut core.local).incarnation = claim::INCARNATION_MAX;
    let before = core.local.clone();
    core.stop(at(0), MemberStatus::Stopped);
    assert!(claim::is_acceptable(&core.local, YEAR_2026) && claim::beats(&core.local, &before));
}

#[test]
fn a_cluster_recovers_from_a_forged_death_at_the_highest_incarnation() {
    let mut world = world::World::of(5, &GossipConfig::default());
    for idx in [0, 1, 2] {
        let forged = state("n4", 1, claim::INCARNATION_MAX, MemberStatus::Dead);
        let by = packet(member("n3"), &format!("n{idx}"), Body::Gossip, vec![forged]);
        let now = at(world.now);
        world.cores[idx].handle(now, source(), by);
    }
    let healed = world.comes(60_000, |w| {
        let others = w.cores[..4].iter();
        let mut held = others.map(|c| (freshness_of(c, "n4"), status_of(c, "n4")));
        held.all(|held| held == ((2, 0), Some(MemberStatus::Alive)))
    });
    assert!(healed, "{:?}", world.happened);
}

/// A generation that no claim may have does not stop this node either.
#[test]
fn a_process_from_the_far_future_is_ignored() {
    let year_ms = 365 * 24 * 3600 * 1000;
    for (ahead, believed) in [(year_ms, true), (year_ms + 1, false), (2 * year_ms, false)] {
        for told in [true, false] {
            let mut core = core_of("a");
            let later = state("a", YEAR_2026 + ahead, 0, MemberStatus::Alive);
            let mut forged = packet(later, "a", Body::Gossip, vec![]);
            forged.intro = forged.intro.filter(|_| told);
            core.handle(at(0), source(), forged);
            let happened = events(&mut core);
            let ends = happened
                .iter()
                .any(|h| matches!(h, MembershipEvent::Superseded { .. }));
            assert_eq!(ends, believed, "{ahead} ms ahead: {happened:?}");
            assert_eq!(core.rejected.sum(), 1, "counted");
        }
    }
}
