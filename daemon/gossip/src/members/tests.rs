use proptest::prelude::*;
use rand::{SeedableRng, rngs::SmallRng};

use super::super::{
    GossipConfig,
    testing::{id, member},
};
use super::*;

fn at(ms: u64) -> Now {
    Now { ms, unix_ms: ms }
}

/// The sets and the order of suspicions match the statuses.
fn check(list: &MemberList) -> Result<(), TestCaseError> {
    use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
    for ids in [&list.reachable, &list.gone] {
        for (n, slot) in ids.iter().enumerate() {
            prop_assert_eq!(list.members.at(*slot).map(|m| m.place), Some(n as u32));
        }
    }
    for m in list.iter() {
        let among = |set: &[Slot]| {
            let ids = set.iter().filter_map(|slot| list.members.at(*slot));
            ids.filter(|other| other.state.id == m.state.id).count() == 1
        };
        let (reachable, gone) = (among(&list.reachable), among(&list.gone));
        prop_assert_eq!(reachable, m.state.status.is_reachable());
        prop_assert_eq!(
            gone,
            matches!(m.state.status, MemberStatus::Dead | MemberStatus::Stopped)
        );
        let ends = list.suspicions.iter().filter(|(_, i)| *i == m.state.id);
        let ends: Vec<u64> = ends.map(|(ends, _)| *ends).collect();
        let own = m.suspicion().map(Suspicion::ends_ms);
        prop_assert_eq!(ends, Vec::from_iter(own));
        if let Some(suspicion) = m.suspicion() {
            let others = list.able_to_confirm(&m.state.id);
            let waits = suspicion.confirmations() < suspicion.wanted();
            prop_assert!(!waits || others >= suspicion.wanted() as usize);
        }
    }
    let able = list.iter().filter(|m| m.is_able_to_confirm()).count();
    prop_assert_eq!(list.able, able);
    for status in [Alive, Suspected, Dead, Stopped, Left] {
        let held = list.iter().filter(|m| m.state.status == status).count();
        prop_assert_eq!(list.count(status), held);
    }
    Ok(())
}

proptest! {
    #[test]
    fn sets_match_statuses(
        mult in 2..9u32,
        steps in prop::collection::vec((0..9usize, 0..7usize, 1..3u64), 1..60)
    ) {
        use MemberStatus::{Alive, Dead, Left, Stopped, Suspected};
        let mut list = MemberList::default();
        let config = GossipConfig {
            suspicion_mult: mult,
            ..GossipConfig::default()
        };
        for (n, (index, what, generation)) in steps.into_iter().enumerate() {
            let name = format!("n{index}");
            let status = [Alive, Suspected, Dead, Stopped, Left, Suspected].get(what);
            let Some(status) = status else {
                list.remove(&id(&name));
                check(&list)?;
                continue;
            };
            let mut state = member(&name);
            state.status = *status;
            state.generation = generation;
            let now = at(n as u64);
            let others = list.able_to_confirm(&state.id);
            let begun = Suspicion::begin(&config, 10, others, now);
            let suspicion = (*status == Suspected).then_some(begun);
            list.put(Arc::new(state), now, suspicion);
            check(&list)?;
            match what {
                0 => list.extend_suspicions(now, 3),
                1 => {
                    list.accuse(&id(&name), &id("x"));
                    check(&list)?;
                    list.confirm(&id(&name), &id("y"));
                }
                _ => {}
            }
            check(&list)?;
        }
    }
}

#[test]
fn a_later_generation_starts_without_observations() {
    let mut list = MemberList::default();
    list.put(Arc::new(member("a")), at(1), None);
    let held = list.get_mut(&id("a")).expect("there");
    held.in_rotation = true;
    held.local_record_mut().heartbeat_seq = 9;
    held.local_record_mut().udp_blocked = true;
    let mut later = member("a");
    later.generation = 2;
    list.put(Arc::new(later), at(5), None);
    let held = list.get(&id("a")).expect("there");
    assert_eq!(held.heartbeat_seq(), 0);
    assert_eq!(held.last_seen_ms(), 5);
    assert!(!held.udp_blocked());
    assert!(held.in_rotation, "the rotation still contains it");
}

#[test]
fn picks_are_distinct_and_fit() {
    let mut list = MemberList::default();
    for n in 0..30 {
        list.put(Arc::new(member(&format!("n{n}"))), at(0), None);
    }
    let mut rng = SmallRng::seed_from_u64(1);
    for _ in 0..100 {
        let picked = list.pick_reachable(&mut rng, 3, |m| m.state.id.as_str() != "n7");
        let mut ids: Vec<_> = picked.iter().map(|m| m.state.id.as_str()).collect();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), 3);
        assert!(!ids.contains(&"n7"));
    }
}

#[test]
fn a_member_without_observations_is_small() {
    assert!(size_of::<Option<Member>>() <= 32);
}

#[test]
fn changes_are_recorded_on_request() {
    let mut list = MemberList::default();
    list.put(Arc::new(member("a")), at(1), None);
    assert!(list.take_recorded().is_empty());
    list.record();
    let mut dead = member("a");
    dead.status = MemberStatus::Dead;
    list.put(Arc::new(dead), at(2), None);
    list.remove(&id("a"));
    let held = |status| Some(((1, 0), status));
    let about = id("a");
    let (before, after) = (held(MemberStatus::Alive), held(MemberStatus::Dead));
    let expected = [
        Mutation {
            about: about.clone(),
            before,
            after,
        },
        Mutation {
            about,
            before: after,
            after: None,
        },
    ];
    assert_eq!(list.take_recorded(), expected);
}
