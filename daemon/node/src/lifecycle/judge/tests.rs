use ringd_storage::Closed;

use super::{Lack::*, Occasion::*, Outcome::*, Verdict::*, *};
use crate::lifecycle::fixtures::{self, cluster};

struct Case {
    identity: Recorded,
    store: Contents,
    expected: Expected,
}

fn closed(case: &mut Case) -> &mut Closed {
    case.store.closed.as_mut().expect("closed")
}

fn earlier_store(case: &mut Case) {
    case.store.id = Some("earlier".into());
    case.identity.earlier_stores.push("earlier".into());
}

fn short_log(case: &mut Case) {
    (case.store.closed, case.store.log_end) = (None, LogEnd::BeforeNote);
}

#[test]
fn each_difference_has_its_verdict() {
    /// A change, its verdict at the end of a standby, and whether a cold start can see that too.
    type Row = (fn(&mut Case), Verdict, bool);
    let rows: [Row; 18] = [
        (|_| {}, Current, true),
        (|c| c.store.last_lsn -= 1, Behind, false),
        (|c| c.store.closed = None, Behind, false),
        (|c| c.expected.store = Some("later".into()), Behind, false),
        (|c| c.store.id = Some("earlier".into()), Foreign, true),
        (earlier_store, Behind, true),
        (
            |c| {
                earlier_store(c);
                closed(c).missing_values = Some(2);
            },
            Behind,
            true,
        ),
        (
            |c| {
                earlier_store(c);
                short_log(c);
            },
            Incomplete(EndOfLog),
            true,
        ),
        (
            |c| c.identity.cluster = Some(cluster(2)),
            OtherCluster,
            false,
        ),
        (|c| c.identity = Recorded::default(), Empty, false),
        (|c| c.store.is_empty = true, Empty, true),
        (|c| c.store.has_hole = true, Damaged, true),
        (
            |c| c.store.log_end = LogEnd::Unknown,
            Incomplete(EndOfLog),
            true,
        ),
        (short_log, Incomplete(EndOfLog), true),
        // a copy without `last-entry`, under the note of a later store
        (
            |c| {
                short_log(c);
                c.identity.keeps_last_entry = false;
            },
            Behind,
            false,
        ),
        (
            |c| closed(c).missing_values = Some(2),
            Incomplete(LargeValues(2)),
            true,
        ),
        (|c| closed(c).is_table_older = true, Incomplete(Files), true),
        (
            |c| (c.store.closed, c.store.has_note) = (None, false),
            Incomplete(Files),
            false,
        ),
    ];
    for (n, (change, verdict, is_in_files)) in rows.into_iter().enumerate() {
        let mut case = Case {
            identity: fixtures::identity(),
            store: fixtures::contents(),
            expected: fixtures::expected(),
        };
        change(&mut case);
        let judged = |expected| judge(&case.identity, Some(&case.store), expected);
        assert_eq!(judged(&case.expected), verdict, "row {n}");
        assert_eq!(
            judged(&Expected::default()),
            if is_in_files { verdict } else { Current },
            "row {n}"
        );
    }
}

#[test]
fn a_table_that_sled_has_shrunk_after_the_close_is_current() {
    for (table_bytes, verdict) in [(fixtures::TABLE_BYTES, Current), (1, Incomplete(Files))] {
        let closed = Some(Closed {
            table_bytes,
            is_table_smaller: true,
            ..Closed::default()
        });
        let store = Contents {
            closed,
            ..fixtures::contents()
        };
        assert_eq!(
            judge(&fixtures::identity(), Some(&store), &fixtures::expected()),
            verdict
        );
    }
}

#[test]
fn a_start_is_never_refused_and_a_restart_never_loses_data_in_silence() {
    let usable = [EndOfLog, LargeValues(1), LargeValues(usize::MAX)].map(Incomplete);
    for verdict in usable.into_iter().chain([Behind, Damaged, Empty, Foreign]) {
        let is_usable = matches!(verdict, Behind | Incomplete(_));
        assert_eq!(
            outcome(verdict, Opening, false),
            if is_usable {
                ServeWithLoss
            } else {
                ReReplicate
            }
        );
        assert!(matches!(
            outcome(verdict, Opening, true),
            ReReplicate | ServeAndRepair
        ));
        assert_eq!(outcome(verdict, RestartWithReplicas, true), ReReplicate);
        for is_replicated in [false, true] {
            assert_eq!(outcome(verdict, Restart, is_replicated), Refuse);
            let is_restore = verdict == Behind && !is_replicated;
            assert_eq!(
                outcome(verdict, StartInPlace, is_replicated),
                if is_restore { ServeWithLoss } else { Refuse }
            );
        }
    }
}
