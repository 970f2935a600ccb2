//! The sizes of folders, their deletion, the order of the list, and `*` in a search.

use ringmaster_data::delete::Tally;

use super::{COMPACT, Console, WIDE, numbered};
use crate::tui::{
    fixture::{
        NOW_MS,
        store::{LOCK, Store, shop},
    },
    message::{
        Effect, Msg, Op, Request,
        folder::{FolderAnswer, FolderOp, FolderRequest},
    },
};

impl Console {
    /// Confirms the dialog, and returns the delete that it starts, with its ID.
    fn confirm(&mut self, word: &str) -> (u64, FolderRequest) {
        match self.press(&format!("{word}\n")).as_slice() {
            [
                Effect::Request(Request {
                    id,
                    op: Op::Folder(request),
                    ..
                }),
            ] if request.op == FolderOp::Delete => (*id, request.clone()),
            other => panic!("{other:?}\n{}", self.text()),
        }
    }

    fn gets(&mut self, (id, request): &(u64, FolderRequest), answer: FolderAnswer) {
        let msg = Msg::Folder(*id, request.clone(), Box::new(answer));
        self.store.serve(&mut self.app, msg);
    }

    fn deletes(&mut self, word: &str) {
        let request = self.confirm(word);
        let answer = self.store.folder(&request.1);
        self.gets(&request, answer);
    }
}

#[test]
fn folders_have_sizes_and_estimates_are_marked() {
    Console::open(shop(), WIDE).sees(&["cart: 39 312B", "session: 47 7.8k", "39 keys · 312 B"]);
    let store = Store {
        is_sampled: true,
        ..shop()
    };
    Console::open(store, COMPACT).sees(&["KEYS SIZE", "session: 47 ~7.8 kB", "39 keys · ~312 B"]);
}

#[test]
fn sizes_are_read_every_half_minute_while_they_are_shown_and_on_reload() {
    let mut console = Console::open(shop(), WIDE);
    console.press("←j→kjkj");
    console.wait(29_000);
    assert_eq!(console.store.sized, ["", "config/"]);
    console.wait(1_000);
    assert_eq!(console.store.sized.len(), 4);
    console.press("r");
    assert_eq!(console.store.sized.len(), 6);
    console.press("1");
    console.wait(60_000);
    assert_eq!(console.store.sized.len(), 6);
}

#[test]
fn a_folder_is_deleted_after_its_name_is_typed() {
    for (size, keys) in [(WIDE, "←jx"), (COMPACT, "x")] {
        let mut console = Console::open(Store::of(["a:1", "a:b/2", "ab", "b:1"]), size);
        console.press(keys);
        console.sees(&[r#"deletes 2 keys with the prefix "a:""#, "u cannot undo it"]);
        assert_eq!(console.press("a\n"), []);
        console.deletes(":");
        console.sees(&[r#"deleted 2 keys in "a:""#]);
        assert_eq!(console.rows(), ["b:", "ab"]);
        console.press("u");
        console.sees(&["nothing to undo"]);
    }
}

#[test]
fn held_locks_stay() {
    let mut store = Store::of(["a:1"]);
    store.values.insert("a:lock".into(), LOCK.into());
    let mut console = Console::open(store, WIDE);
    console.press("←x");
    console.sees(&[r#"keeps 1 held lock: "a:lock" of backup@db-1"#]);
    console.deletes("a:");
    console.sees(&["kept 1 held lock"]);
    assert_eq!(console.rows(), ["a:lock"]);
    console.press("x");
    console.sees(&["it has only 1 held lock"]);
}

#[test]
fn neither_the_top_level_nor_a_folder_of_a_read_only_console_is_deleted() {
    let mut console = Console::open(Store::of(["top", "a:1"]), WIDE);
    console.press("←x");
    console.sees(&["the top level cannot be deleted"]);
    console.press("jx");
    console.app.ctx.read_only = true;
    assert_eq!(console.press("a:\n\x1bx"), []);
    assert!(console.app.confirm.is_none());
    console.sees(&["read-only"]);
}

#[test]
fn a_delete_that_ends_early_is_reported_until_the_operator_closes_the_report() {
    for stop in ["\x1b", "Q"] {
        let mut console = Console::open(shop(), WIDE);
        console.press("←x");
        let request = console.confirm("cart:");
        console.gets(&request, FolderAnswer::Progress(10));
        console.sees(&[r#"Deleting "cart:": 10 keys"#]);
        assert_eq!(console.press(stop), [Effect::StopFolder]);
        let tally = Tally {
            keys: 10,
            has_begun: true,
            ..Tally::default()
        };
        console.gets(&request, FolderAnswer::Ended(tally, Some("why".into())));
        console.wait(60_000);
        console.sees(&["Incomplete: deleted at least"]);
        assert_eq!(console.place().0, "cart:");
        console.press("\x1b");
        assert!(!console.shows("Incomplete"));
        assert_eq!(console.press("Q"), [Effect::Quit]);
    }
}

#[test]
fn a_star_in_a_search_stands_for_any_text() {
    let keys = [
        "a:user:1:Cart",
        "cart:user:1",
        "user:1:cart",
        "user:2",
        "user:cart",
    ];
    let mut console = Console::open(Store::of(keys), WIDE);
    console.press("/user:*:cart\n");
    assert_eq!(console.rows(), ["user:1:cart", "a:user:1:Cart"]);
    console.press("\x1b/**");
    assert_eq!(console.rows().len(), keys.len());
}

#[test]
fn the_list_is_sorted_by_size_then_by_expiry_and_the_cursor_keeps_its_key() {
    let mut store = Store::of(["a", "b", "c", "x:1", "y:1", "y:2"]);
    store.values.insert("b".into(), "123".into());
    store.values.insert("c".into(), "12".into());
    for (key, ms) in [("a", 90_000), ("c", 60_000)] {
        store.deadlines_ms.insert(key.into(), NOW_MS + ms);
    }
    let mut console = Console::open(store, COMPACT);
    console.press("s");
    assert_eq!(console.rows(), ["y:", "x:", "b", "c", "a"]);
    console.sees(&["b 3 B", "Sorted by size."]);
    console.press("jjj");
    console.write("a", "1234");
    assert_eq!(console.rows()[2..], ["a", "b", "c"]);
    assert_eq!(console.place().1, "c");
    console.press("s");
    assert_eq!(console.rows(), ["x:", "y:", "c", "a", "b"]);
    console.press("s");
    assert_eq!(console.rows(), ["x:", "y:", "a", "b", "c"]);
}

#[test]
fn a_large_folder_is_sorted_as_far_as_it_is_loaded_and_says_so() {
    let mut store = Store::of(numbered("a:", 5_300));
    store.values.insert("a:04321".into(), "12".into());
    store.values.insert("a:05299".into(), "123".into());
    let mut console = Console::open(store, WIDE);
    console.press("s");
    assert_eq!(console.place().1, "a:04321");
    console.sees(&["Only the 5,000 loaded keys"]);
    console.press("G");
    assert_eq!(
        (console.place().1, console.rows().len()),
        ("a:04999", 5_000)
    );
}
