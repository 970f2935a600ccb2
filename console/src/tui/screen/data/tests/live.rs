//! Changes by other clients, as watches report them.

use ringmaster_client::admin::{Condition, Scope};
use ringmaster_data::watch::batches::{Batch, Liveness};

use super::{COMPACT, Console, WIDE, key, numbered};
use crate::tui::{
    app::update,
    fixture::{operation, store::Store},
    message::{Effect, Listed, Msg},
};

impl Console {
    fn watched(&self) -> Vec<Scope> {
        let requests = self.app.screens.data.live.requests().into_iter().flatten();
        requests.map(|request| request.scope.clone()).collect()
    }

    fn folder_batch(&self, batch: Batch) -> Msg {
        let [folder, _] = self.app.screens.data.live.requests();
        Msg::Watched(folder.expect("a watch").id, batch)
    }

    fn report(&mut self, batch: Batch) {
        let msg = self.folder_batch(batch);
        self.store.serve(&mut self.app, msg);
    }

    /// Another client writes a key, or deletes it with an empty value. Returns the reports of the watches.
    fn write_unseen(&mut self, key: &str, value: &str) -> Vec<Msg> {
        match value {
            "" => self.store.values.remove(key),
            _ => self.store.values.insert(key.into(), value.into()),
        };
        let batch = Batch {
            keys: [(key.to_owned(), self.store.context(key))].into(),
            ..Batch::of(Liveness::Live)
        };
        let mut reports = vec![self.folder_batch(batch.clone())];
        let [_, watch] = self.app.screens.data.live.requests();
        let watch = watch.filter(|watch| watch.scope == Scope::Key(key.into()));
        reports.extend(watch.map(|watch| Msg::Watched(watch.id, batch)));
        reports
    }

    pub(super) fn write(&mut self, key: &str, value: &str) {
        for report in self.write_unseen(key, value) {
            self.store.serve(&mut self.app, report);
        }
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.app.ctx.now_ms += ms;
        self.store.serve(&mut self.app, Msg::Second);
    }

    /// Whether the screen has these words, whatever the blanks between them.
    pub(super) fn shows(&self, words: &str) -> bool {
        let text = self.text();
        text.split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
            .contains(words)
    }

    #[track_caller]
    pub(super) fn sees(&self, all: &[&str]) {
        for words in all {
            assert!(self.shows(words), "{words:?} is missing:\n{}", self.text());
        }
    }

    fn value(&self) -> &str {
        self.app.screens.data.read().expect("read").value.as_str()
    }
}

#[test]
fn rows_sizes_and_counts_follow_and_are_marked_for_a_moment() {
    for size in [WIDE, COMPACT] {
        let mut console = Console::open(Store::of(["a", "b", "c", "d:1"]), size);
        assert!(!console.shows("● live"));
        console.write("b", "1234");
        console.write("bb", "12");
        console.write("bb", "123");
        console.write("c", "");
        console.write("d:2", "1");
        console.write("e:1", "1");
        assert_eq!(console.rows(), ["d:", "e:", "a", "b", "bb"]);
        console.sees(&[
            "● live",
            "a 1 B │",
            "b 4 B ~",
            "bb 3 B +",
            "d: 1 4 B ~",
            "e: +",
        ]);
        console.wait(3_000);
        console.sees(&["b 4 B │", "bb 3 B │", "d: 2 4 B │", "e: 1 │"]);
    }
}

#[test]
fn a_page_does_not_undo_the_changes_that_overtook_it() {
    let mut console = Console::open(Store::of(["a", "b"]), WIDE);
    let reset = console.folder_batch(Batch {
        is_reset: true,
        ..Batch::default()
    });
    console.store.values.insert("missed".into(), "1".into());
    let asked = update(&mut console.app, reset);
    let page = console.store.answer(&console.app, &asked[0]);
    console.write("b", "");
    console.write("c", "1");
    console.store.serve(&mut console.app, page.expect("a page"));
    assert_eq!(console.rows(), ["a", "c", "missed"]);
}

#[test]
fn changes_out_of_sight_cost_no_request_and_the_list_has_a_limit() {
    let mut console = Console::open(Store::of(numbered("k", 300)), WIDE);
    let asked = console.store.asked.len();
    console.write("k00150", "22");
    console.write("z", "1");
    assert_eq!(
        (console.rows().len(), console.store.asked.len()),
        (200, asked)
    );

    let mut console = Console::open(Store::of(["a"]), WIDE);
    console.report(Batch {
        keys: numbered("k", 10_500)
            .map(|key| (key, Some("c".into())))
            .collect(),
        ..Batch::default()
    });
    assert_eq!(console.rows().len(), 10_000);
    console.sees(&["10,000+ keys"]);
    let sizes = console
        .store
        .asked
        .iter()
        .filter(|r| r.kind == Listed::Size);
    assert!(sizes.count() <= usize::from(WIDE.1));
}

#[test]
fn the_value_follows_but_not_while_it_is_edited() {
    let mut console = Console::open(Store::of(["k"]), WIDE);
    console.write("k", "2");
    assert_eq!(console.value(), "2");

    // the read for this change is on its way when the edit begins
    let reports = console.write_unseen("k", "3").into_iter();
    let asked: Vec<Effect> = reports.flat_map(|r| update(&mut console.app, r)).collect();
    update(&mut console.app, key('e'));
    for effect in asked {
        let answer = console.store.answer(&console.app, &effect);
        console
            .store
            .serve(&mut console.app, answer.expect("a read"));
    }
    console.press("7");
    console.sees(&["1 27", "the key has changed"]);
    console.press("\x1b");
    assert_eq!(console.value(), "3");

    for (begin, end) in [("e", "7\n"), (":put k 7", "\n")] {
        let mut console = Console::open(Store::of(["k"]), WIDE);
        console.write("k", "3");
        console.press(begin);
        console.write("k", "4");
        let request = operation(&console.press(end));
        assert_eq!(
            request.data_op().expects(),
            Some(&Condition::Match("k 3".into()))
        );
    }
}

#[test]
fn the_watches_follow_the_cursor_and_end_with_the_screen() {
    let mut console = Console::open(Store::of(["a:1", "a:2", "b:1"]), WIDE);
    let both = |folder: &str, key: &str| [Scope::Prefix(folder.into()), Scope::Key(key.into())];
    assert_eq!(console.watched(), both("a:", "a:1"));
    let late = console.folder_batch(Batch::of(Liveness::Live));
    console.press("←j");
    assert_eq!(console.watched(), both("b:", "b:1"));
    update(&mut console.app, late);
    assert!(!console.shows("● live"));
    for (away, back) in [(" ", " "), ("1", "5")] {
        console.press(away);
        assert_eq!(console.watched(), []);
        console.press(back);
        assert_eq!(console.watched(), both("b:", "b:1"));
    }
    console.press("/a:2\n");
    assert_eq!(console.watched(), [Scope::Key("a:2".into())]);
}

#[test]
fn the_list_says_when_it_is_not_live() {
    let mut console = Console::open(Store::of(["f:a"]), WIDE);
    console.report(Batch::of(Liveness::Stale("no quorum".into())));
    console.sees(&["▲ stale", "Changes may be missing"]);

    console.report(Batch::of(Liveness::Busy));
    console.store.values.insert("f:b".into(), "1".into());
    console.wait(10_000);
    assert_eq!(console.tree(), ["f: 2"]);
    console.sees(&["◐ busy", "Too many changes", "b 1 B"]);
    console.wait(300_000);
    assert!(!console.shows("busy"));
}
