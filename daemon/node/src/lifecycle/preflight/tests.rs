use ringd_base::identity::ClusterMerge;
use ringmaster_shared::id::DirectoryId;

use super::{RestartKind::*, *};
use crate::lifecycle::{
    fixtures::{self, cluster},
    judge::Lack,
};

const KINDS: [RestartKind; 8] = [
    StartCommand,
    Single,
    IntoStandby,
    FromStandby,
    Rolling,
    Clean,
    Merge,
    Unapproved,
];
const ALONE: &[RestartKind] = &[Single, IntoStandby, FromStandby, StartCommand];
const WITH_REPLICAS: &[RestartKind] = &[Single, IntoStandby, FromStandby, StartCommand, Rolling];

fn member() -> Known {
    Known {
        address: "h:1".into(),
        has_cluster: true,
        has_ring: true,
        listed_at: Some("h:1".into()),
        ..Known::default()
    }
}

#[test]
fn each_start_that_could_do_harm_is_refused() {
    use {FoundingRefusal::*, StartRefusal::*};
    type Case = (fn(&mut Known), Result<Step, StartRefusal>);
    fn departure() -> Departure {
        Departure {
            cluster_id: cluster(1),
            epoch: 4,
            as_asked: false,
        }
    }
    fn successor() -> Successor {
        Successor {
            directory: DirectoryId::new(7),
            address: "new:1".into(),
            epoch: 3,
        }
    }
    let cases: [Case; 12] = [
        (
            |k| k.intended_directory = Some(IntendedDirectory::Volume("/data".into())),
            Err(Misplaced(IntendedDirectory::Volume("/data".into()))),
        ),
        (|_| {}, Ok(Step::Return)),
        (|k| k.adopt = true, Err(AdoptWithoutSeed)),
        (
            |k| (k.listed_at, k.namesake) = (Some("old:1".into()), Some(true)),
            Err(Copy("old:1".into())),
        ),
        (
            |k| k.successor = Some(successor()),
            Err(Outdated(successor())),
        ),
        (
            |k| k.departure = Some(departure()),
            Err(Departed(departure())),
        ),
        (
            |k| (k.departure, k.wait_after_leave) = (Some(departure()), true),
            Ok(Step::Wait(departure())),
        ),
        (
            |k| (k.existing_cluster, k.was_member) = (true, true),
            Ok(Step::Return),
        ),
        (|k| *k = Known::default(), Ok(Step::Found)),
        (
            |k| (k.has_ring, k.existing_cluster) = (false, true),
            Err(Founding(ExistingCluster)),
        ),
        (
            |k| (k.has_ring, k.was_member) = (false, true),
            Err(Founding(WasMember)),
        ),
        (
            |k| (k.has_ring, k.was_member, k.seeds) = (false, true, vec!["s:1".into()]),
            Ok(Step::Join(vec!["s:1".into()])),
        ),
    ];
    for (change, wanted) in cases {
        let mut known = member();
        change(&mut known);
        assert_eq!(start(&known), wanted, "{known:?}");
    }

    let mut merging = Known {
        successor: Some(successor()),
        merge: Some(ClusterMerge::Ordered {
            seeds: vec!["s:1".into()],
        }),
        ..member()
    };
    assert!(
        matches!(start(&merging), Ok(Step::AskSeeds { .. })),
        "a merge may save its data"
    );
    merging.stays = true;
    assert_eq!(start(&merging), Err(Outdated(successor())));
}

fn next(check: &mut Check) -> &mut Start {
    check.next.as_mut().expect("it starts")
}

/// The next start names a complete copy that was made during this generation.
fn copy(check: &mut Check) {
    next(check).directory = Some((1, 2));
    next(check)
        .settings
        .insert("data_dir".into(), "/new".into());
}

fn empty(check: &mut Check) {
    (next(check).directory, next(check).cluster) = (None, None);
    check.verdict = Verdict::Empty;
}

fn named_empty(check: &mut Check) {
    copy(check);
    empty(check);
}

fn replicas(check: &mut Check) {
    (check.is_replicated, check.has_replicas) = (true, true);
}

fn gone(check: &mut Check) {
    check.at_own_path = None;
}

fn older(check: &mut Check) {
    check.verdict = Verdict::Behind;
}

#[test]
fn each_rule_is_crossed_with_each_kind_of_restart() {
    /// What differs, the kinds that allow it, and a part of the refusal of the others.
    type Case = (
        &'static [fn(&mut Check)],
        &'static [RestartKind],
        &'static str,
    );
    let cases: [Case; 21] = [
        (&[], &KINDS, ""),
        (&[|c| c.next = Err("no".into())], &[], "able to start: no"),
        (&[|c| next(c).port += 1], ALONE, "address would change"),
        (&[|c| c.is_misadvertised = true], ALONE, "correct advertise"),
        (
            &[|c| c.untrusted = Some("new CA".into())],
            &[
                IntoStandby,
                FromStandby,
                StartCommand,
                Clean,
                Merge,
                Unapproved,
            ],
            "new CA",
        ),
        (
            &[|c| {
                (c.own.advertise, next(c).advertise, next(c).port) =
                    ("localhost:1".into(), "localhost:1".into(), 2);
            }],
            &[],
            "which it advertises",
        ),
        (
            &[older, |c| {
                (c.at_own_path, next(c).directory) = (Some((1, 2)), Some((1, 2)));
            }],
            &[StartCommand],
            "stop the node and start it",
        ),
        (&[older], &[StartCommand], "lacks the latest writes"),
        (
            &[older, |c| c.is_replicated = true],
            &[],
            "lacks the latest writes",
        ),
        // renamed, and named in the settings
        (
            &[copy, gone, |c| next(c).directory = c.own.directory],
            &KINDS,
            "",
        ),
        (
            &[copy],
            &[FromStandby, StartCommand],
            "lacks the latest writes",
        ),
        (&[copy, older], &[], "lacks the latest writes"),
        (
            &[copy, |c| {
                c.verdict = Verdict::Incomplete(Lack::LargeValues(1));
            }],
            &[],
            "lacks 1 large value",
        ),
        (
            &[copy, older, replicas],
            WITH_REPLICAS,
            "lacks the latest writes",
        ),
        (
            &[copy, replicas, |c| c.verdict = Verdict::OtherCluster],
            &[],
            "another cluster",
        ),
        (&[named_empty], &[], "would be empty"),
        (&[named_empty, replicas], WITH_REPLICAS, "would be empty"),
        // an emptied file
        (&[empty, replicas], &[], "names no other"),
        (
            &[|c| next(c).directory = Some((1, 2)), replicas],
            &[],
            "names no other",
        ),
        (&[empty, gone], &[], "moved or deleted"),
        (
            &[empty, gone, replicas],
            WITH_REPLICAS,
            "restart this node alone",
        ),
    ];
    for (changes, allowed, why) in cases {
        let mut check = fixtures::check();
        for change in changes {
            change(&mut check);
        }
        for kind in KINDS {
            let refusal = restart(&check, kind).err();
            assert_eq!(
                refusal.is_none(),
                allowed.contains(&kind),
                "{kind:?}: {refusal:?} for {check:?}"
            );
            assert!(
                refusal.as_ref().is_none_or(|text| text.contains(why)),
                "{refusal:?}"
            );
        }
    }
}

#[test]
fn no_restart_applies_a_setting_that_needs_a_cold_start() {
    for setting in SETTINGS {
        let mut check = fixtures::check();
        next(&mut check)
            .settings
            .insert(setting.key.into(), "new".into());
        for kind in KINDS {
            let is_cold = setting.takes_effect == TakesEffect::ColdStart;
            assert_eq!(restart(&check, kind).is_err(), is_cold, "{}", setting.key);
        }
    }
}
