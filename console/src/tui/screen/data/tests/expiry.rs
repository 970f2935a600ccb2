//! Values that expire: their countdowns, and the writes that keep or change a deadline.

use std::time::Duration;

use ringmaster_client::{Outcome, admin::Condition};
use ringmaster_data::lifetime::Lifetime;
use ringmaster_shared::error::ErrorCode;

use super::{COMPACT, Console, WIDE, numbered};
use crate::tui::{
    fixture::{NOW_MS, before, operation, store::Store},
    message::{DataAnswer, DataFailure, DataOp, Listed, Msg},
};

/// Keys with the seconds that they have left, and `z`, which never expires.
fn open<K: Into<String>>(keys: impl IntoIterator<Item = (K, u64)>, size: (u16, u16)) -> Console {
    let mut store = Store::of(["z"]);
    for (key, seconds) in keys {
        let key = key.into();
        store.values.insert(key.clone(), "1".into());
        store.deadlines_ms.insert(key, NOW_MS + seconds * 1_000);
    }
    Console::open(store, size)
}

impl Console {
    fn renew(&mut self, key: &str, seconds: u64) {
        let deadline_ms = self.app.now_ms + seconds * 1_000;
        self.store.deadlines_ms.insert(key.into(), deadline_ms);
    }

    fn deadline_requests(&self) -> usize {
        let asked = self.store.asked.iter();
        asked.filter(|page| page.kind == Listed::Deadlines).count()
    }

    /// The only operation that these keys cause.
    fn order(&mut self, keys: &str) -> DataOp {
        operation(&self.press(keys)).data_op().clone()
    }

    fn refuse(&mut self, code: ErrorCode) {
        let flight = self.app.screens.data.in_flight.clone().expect("in flight");
        let answer = DataAnswer {
            id: flight.id,
            op: flight.op,
            endpoint: String::new(),
            took_ms: 1,
            result: Err(DataFailure {
                one_copy: None,
                status: Some(code.http_status()),
                code: Some(code),
                message: String::new(),
                details: serde_json::Value::Null,
                left: Outcome::NotStored,
            }),
            replicas: None,
        };
        let answer = Msg::Answer(Box::new(answer));
        self.store.serve(&mut self.app, answer);
    }
}

fn lifetime(op: &DataOp) -> Lifetime {
    match op {
        DataOp::Put { lifetime, .. } => *lifetime,
        other => panic!("{other:?}"),
    }
}

fn chosen(seconds: u64) -> Lifetime {
    Lifetime::Chosen(Some(Duration::from_secs(seconds)))
}

#[test]
fn countdowns_run_by_the_monotonic_clock_and_not_while_frozen() {
    let mut console = open([("a", 1_300), ("b", 8)], WIDE);
    console.sees(&["KEY SIZE EXPIRES IN", "a 1 B 21m 40s", "z 1 B │"]);
    console.app.ctx.utc = before(-86_400);
    console.wait(2_000);
    console.sees(&["a 1 B 21m 38s", "b 1 B 6s", "─ in 21m 38s"]);
    console.press(" ");
    console.wait(60_000);
    console.sees(&["a 1 B 21m 38s", "b 1 B 6s"]);
    assert_eq!(console.deadline_requests(), 0);

    let console = open([("a", 1_300)], COMPACT);
    console.sees(&["KEY EXPIRES IN", "a 21m 40s", "in 21m 40s"]);
    let console = open([("a", 3_000 * 86_400)], COMPACT);
    let year = before(-3_000 * 86_400).strftime("Expires %Y-").to_string();
    console.sees(&[&year, "in 3000d 0h"]);
}

#[test]
fn renewals_and_expiries_are_found_without_an_event() {
    let mut console = open([("a", 600), ("b", 2), ("c", 2)], WIDE);
    console.renew("b", 60);
    console.store.values.remove("c");
    console.wait(1_000);
    assert_eq!(console.deadline_requests(), 0);
    console.wait(1_000);
    assert_eq!(console.rows(), ["a", "b", "z"]);
    console.sees(&["b 1 B 58s"]);

    console.renew("a", 3_000);
    console.wait(5_000);
    console.sees(&["a 1 B 49m 55s", "in 49m 55s"]);
    assert_eq!(console.deadline_requests(), 2);
}

#[test]
fn a_changed_key_gets_its_deadline_and_a_folder_without_any_costs_nothing() {
    let mut console = open::<&str>([], WIDE);
    console.wait(60_000);
    assert!(!console.shows("EXPIRES") && console.deadline_requests() == 0);
    console.renew("new", 90);
    console.write("new", "1");
    console.sees(&["new 1 B 1m 30s +"]);
}

#[test]
fn only_the_page_on_the_screen_is_read_again_also_after_it_has_grown() {
    let mut console = open(numbered("k", 1_000).map(|key| (key, 600)), WIDE);
    console.press(&format!("GG{}", "j".repeat(100)));
    assert_eq!(console.place().1, "k00499");
    console.renew("k00498", 3_600);
    console.wait(5_000);
    console.sees(&["k00498 1 B 59m 55s"]);
    assert_eq!(console.deadline_requests(), 1);

    let grown = numbered("k00400-", 250).map(|key| (key, "1".to_owned()));
    console.store.values.extend(grown);
    console.renew("k00498", 7_200);
    console.wait(5_000);
    console.wait(1_000);
    console.sees(&["k00498 1 B 1h 59m"]);
}

#[test]
fn an_edit_keeps_the_deadline_unless_its_field_has_another() {
    let left = Duration::from_secs(600);
    let keep = Lifetime::Keep { sibling: 0, left };
    for (keys, expected) in [
        ("e2\n", keep),
        (":put a 2\n", keep),
        ("e\t90s\t2\ny\n", chosen(90)),
        ("e\tnever\n", Lifetime::Chosen(None)),
        ("je2\n", Lifetime::Unset),
        ("e\t1h\x1be2\n", keep),
    ] {
        let op = open([("a", 600)], WIDE).order(keys);
        assert_eq!(lifetime(&op), expected, "{keys:?}");
    }
}

#[test]
fn a_value_that_expires_during_its_edit_does_not_return_for_ever() {
    let mut console = open([("a", 40)], WIDE);
    console.order("e2\n");
    console.refuse(ErrorCode::PreconditionFailed);
    console.refuse(ErrorCode::KeyNotFound);
    console.press("e");
    console.sees(&["Time to live 40s"]);
    let op = console.order("\n");
    let expected = (chosen(40), Some(&Condition::Absent));
    assert_eq!((lifetime(&op), op.expects()), expected);
}

#[test]
fn a_new_key_takes_a_time_to_live() {
    let mut console = open::<&str>([], COMPACT);
    console.order("pnew\n");
    console.refuse(ErrorCode::KeyNotFound);
    console.sees(&["Edit new", "Time to live never expires"]);
    let op = console.order("7\t30m\n");
    let expected = (chosen(1_800), Some(&Condition::Absent));
    assert_eq!((lifetime(&op), op.expects()), expected);
}

#[test]
fn a_time_to_live_is_set_for_the_displayed_version_only() {
    let mut console = open([("a", 600)], WIDE);
    console.press("t");
    console.write("a", "2");
    let expected = DataOp::SetTtl {
        key: "a".into(),
        ttl: Some(Duration::from_secs(7_200)),
        context: "a 1".into(),
    };
    assert_eq!(console.order("2h\n"), expected);
    console.refuse(ErrorCode::PreconditionFailed);
    console.sees(&["ttl a: refused: the key had changed"]);
    assert!(console.app.screens.data.failed.is_empty());
}

#[test]
fn a_time_to_live_that_a_node_would_refuse_is_not_sent() {
    for (keys, why) in [
        ("tsoon\n", "a number with a unit"),
        ("t500ms\n", "between 1s and 3653d"),
        ("e\t4000d\n", "between 1s and 3653d"),
    ] {
        let mut console = open::<&str>([], WIDE);
        assert_eq!(console.press(keys), [], "{keys:?}");
        let toast = console.app.toast.as_ref().expect("a notification");
        assert!(toast.text.contains(why), "{keys:?}: {}", toast.text);
    }
}
