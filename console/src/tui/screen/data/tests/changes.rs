//! Writes that change nothing, ask first, or are undone; and values that are text.

use ringmaster_client::Outcome;
use ringmaster_shared::api::data::SiblingInfo;

use super::{Console, WIDE, key};
use crate::tui::{
    fixture::{
        self, NOW_MS, operation,
        store::{LOCK, Store},
    },
    message::{DataFailure, DataOutcome, Effect, Msg, Op},
};

/// With the cursor on `k`, which has this value and so many seconds left.
fn open(value: &str, seconds: Option<u64>) -> Console {
    let mut store = Store::of(["z"]);
    store.values.insert("k".into(), value.into());
    let deadline = seconds.map(|seconds| ("k".to_owned(), NOW_MS + seconds * 1_000));
    store.deadlines_ms.extend(deadline);
    Console::open(store, WIDE)
}

impl Console {
    /// Runs the operations that follow a message, and returns the number of writes.
    fn handle(&mut self, msg: Msg) -> usize {
        let (mut effects, mut writes) = (self.store.serve(&mut self.app, msg), 0);
        while let Some(Effect::Request(request)) = effects.pop()
            && let Op::Data(op) = &request.op
        {
            writes += usize::from(op.is_write());
            let answer = self.store.operate(&self.app, &request);
            effects = self.store.serve(&mut self.app, answer);
        }
        writes
    }

    fn run(&mut self, keys: &str) -> usize {
        keys.chars().map(|c| self.handle(key(c))).sum()
    }

    fn stored(&self, key: &str) -> Option<&str> {
        self.store.values.get(key).map(String::as_str)
    }

    fn dialog(&self) -> String {
        let confirm = self.app.confirm.as_ref();
        confirm.map(|c| c.effects.join("; ")).unwrap_or_default()
    }
}

#[test]
fn what_changes_nothing_is_not_written() {
    for keys in [
        "e\n",
        "e \n",
        "e\tnever\n",
        "tnever\n",
        &format!(":put k {LOCK}\n"),
    ] {
        let mut console = open(LOCK, None);
        assert_eq!(console.run(keys), 0, "{keys:?}");
        console.sees(&["unchanged: nothing was written"]);
    }
    assert_eq!(open(LOCK, Some(30)).run("e\n"), 0);
}

#[test]
fn every_change_of_a_held_lock_names_its_holder_and_has_no_undo() {
    for keys in [
        "t2s\n",
        "t1h\n",
        "e\t1h\n",
        ":put k 1\n",
        "x",
        "j:del k\nk\n",
        "j:put k 1\ne\n",
    ] {
        let mut console = open(LOCK, Some(30));
        console.run(keys);
        let dialog = console.dialog();
        let is_clear =
            dialog.contains("held by backup@db-1") && dialog.contains("cannot be undone");
        assert!(is_clear, "{keys:?}: {dialog}");
        assert_eq!(console.stored("k"), Some(LOCK));
        assert_eq!(console.run("k\n"), 1, "{keys:?}");
        console.run("u");
        console.sees(&["nothing to undo"]);
    }
}

#[test]
fn only_a_sooner_deadline_asks() {
    for (seconds, keys, question) in [
        (None, "t30\n", "\"k\" will expire in 30s;"),
        (None, "e2\t30\n", "will expire in 30s;"),
        (Some(600), "t30\n", "instead of 10m 00s"),
        (Some(600), "t1h\n", ""),
        (Some(600), "tnever\n", ""),
    ] {
        let mut console = open("1", seconds);
        assert_eq!(console.run(keys), usize::from(question.is_empty()));
        assert!(console.dialog().contains(question), "{}", console.dialog());
    }
}

#[test]
fn discarding_siblings_asks() {
    let mut console = open("1", None);
    let sibling = |value: u8| SiblingInfo {
        value: Some(serde_json::json!(value).into()),
        raw: None,
        written_at: fixture::utc(),
        node_id: fixture::id("node-1"),
        ttl: None,
        expires_at: None,
    };
    let request = operation(&console.press("\n"));
    let mut msg = console.store.operate(&console.app, &request);
    if let Msg::Answer(answer) = &mut msg
        && let Ok(DataOutcome::Read(read)) = &mut answer.result
    {
        read.siblings = Some(vec![sibling(1), sibling(2)]);
    }
    console.handle(msg);
    assert_eq!(console.run("e\n"), 0);
    assert!(console.dialog().contains("replaces the 2 siblings"));
    assert_eq!(console.run("k\n"), 1);
}

#[test]
fn discarding_a_value_behind_a_delete_asks() {
    let mut console = open("1", None);
    let request = operation(&console.press(":get gone\n"));
    let mut msg = console.store.operate(&console.app, &request);
    if let Msg::Answer(answer) = &mut msg
        && let Err(failure) = &mut answer.result
    {
        failure.details = serde_json::json!({"siblings": [{"value": 1}, {}]});
    }
    console.handle(msg);
    assert_eq!(console.run("e7\n"), 0);
    assert!(console.dialog().contains("concurrent with its delete"));
}

#[test]
fn a_new_key_is_named_first_and_may_have_blanks() {
    let mut console = open("1", None);
    assert_eq!(console.run("pk pool\n"), 0);
    console.run("7\n");
    let stored = (console.stored("k"), console.stored("k pool"));
    assert_eq!(stored, (Some("1"), Some("7")));
}

#[test]
fn keys_that_change_data_do_not_act_while_a_folder_is_selected() {
    for keys in ["\te", "\tE", "\tt", "\tx"] {
        let mut console = open("1", None);
        assert_eq!(console.press(keys), []);
        assert!(console.app.prompt.is_none() && console.app.confirm.is_none());
    }
}

#[test]
fn changes_are_undone_one_by_one_with_their_deadlines() {
    let mut console = open("1", Some(600));
    let mut states = Vec::new();
    let state = |c: &Console| (c.store.values.clone(), c.store.deadlines_ms.clone());
    for keys in [
        "e2\n",
        "t1h\n",
        "e3\tnever\n",
        "t5m\ny\n",
        "xy\n",
        ":put k 4\n",
        ":del z\nz\n",
        "pnew\n5\n",
    ] {
        states.push(state(&console));
        assert_eq!(console.run(keys), 1, "{keys:?}");
    }
    while let Some(before) = states.pop() {
        assert_eq!((console.run("u"), console.run("\n")), (0, 1));
        assert_eq!(state(&console), before);
    }
    console.run("u");
    console.sees(&["nothing to undo"]);
}

#[test]
fn an_undo_replaces_no_change_of_another_client() {
    for (before, after) in [("", "u\n"), ("u", "\n")] {
        let mut console = open("1", None);
        console.run("e2\n");
        console.run(before);
        console.store.values.insert("k".into(), "7".into());
        console.run(after);
        assert_eq!(console.stored("k"), Some("7"));
    }
    // a renewal changes no context
    let mut console = open("1", Some(600));
    console.run("t1h\n");
    let renewed = NOW_MS + 7_200_000;
    console.store.deadlines_ms.insert("k".into(), renewed);
    console.run("u");
    console.sees(&["cannot undo ttl k: the key has changed"]);
}

#[test]
fn a_write_with_an_unknown_outcome_is_undone_only_if_the_key_shows_it() {
    for (keys, stored, restored) in [
        ("e3\n", Some("123"), true),
        ("e3\n", Some("12"), false),
        ("e3\n", Some("7"), false),
        ("xy\n", None, true),
        ("xy\n", Some("12"), false),
    ] {
        let mut console = open("1", None);
        console.run("e2\n");
        let request = operation(&console.press(keys));
        let mut msg = console.store.operate(&console.app, &request);
        if let Msg::Answer(answer) = &mut msg {
            answer.result = Err(DataFailure {
                one_copy: None,
                status: None,
                code: None,
                message: "timed out".to_owned(),
                details: serde_json::Value::Null,
                left: Outcome::Unknown,
            });
        }
        console.store.values.remove("k");
        let value = stored.map(|value| ("k".to_owned(), value.to_owned()));
        console.store.values.extend(value);
        console.handle(msg);
        console.run("u");
        if restored {
            console.run("\n");
            assert_eq!(console.stored("k"), Some("12"), "{keys:?}");
        } else {
            console.sees(&["it has not taken effect"]);
        }
        console.run("u\n");
        let first = if stored == Some("7") { "7" } else { "1" };
        assert_eq!(console.stored("k"), Some(first), "{keys:?} {stored:?}");
    }
}

#[test]
fn a_value_that_has_expired_by_mistake_is_restored() {
    let mut console = open("1", None);
    console.run("t2s\ny\n");
    console.store.values.remove("k");
    console.wait(2_000);
    console.run("u\n");
    assert_eq!(console.stored("k"), Some("1"));
    assert!(console.store.deadlines_ms.is_empty());
}

#[test]
fn a_key_that_keeps_changing_is_deleted_at_the_second_attempt() {
    let mut console = open("1", None);
    console.run("x");
    console.write("k", "2");
    console.run("y\n");
    console.sees(&["x deletes it anyway"]);
    console.run("x");
    assert!(console.dialog().contains("even if it changes again"));
    console.write("k", "3");
    console.run("k\n");
    assert_eq!(console.stored("k"), None);
    console.run("u\n");
    assert_eq!(console.stored("k"), Some("3"));
}

#[test]
fn text_is_shown_copied_and_edited_as_lines_and_keeps_its_type() {
    let text = "a:\n\tb";
    for (stored, typed, saved) in [
        (r#""a:\n\tb""#, r#""a:\n\tbc""#, r#""d""#),
        (
            r#"{"base64":"YToKCWI="}"#,
            r#"{"base64":"YToKCWJj"}"#,
            r#"{"base64":"ZA=="}"#,
        ),
    ] {
        let mut console = open(stored, None);
        console.sees(&["1 a: │", "2 b │", "text ·"]);
        assert_eq!(console.press("y"), [Effect::Yank(text.to_owned())]);
        assert_eq!(console.run("e\n"), 0);
        // an editor ends the last line
        assert_eq!(console.press("E"), [Effect::Editor(text.to_owned())]);
        assert_eq!(
            console.handle(Msg::Edited(Ok(Some(format!("{text}\n"))))),
            0
        );
        console.run("ec\n");
        assert_eq!(console.stored("k"), Some(typed));
        console.press("E");
        console.handle(Msg::Edited(Ok(Some("d\n".to_owned()))));
        assert_eq!(console.stored("k"), Some(saved));
    }
}
