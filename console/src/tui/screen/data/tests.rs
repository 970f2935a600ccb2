//! Browsing, against a node that answers from a map.

mod changes;
mod expiry;
mod folders;
mod live;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers, MouseButton, MouseEvent, MouseEventKind};
use ratatui::{buffer::Buffer, layout::Rect};

use super::{LIST, TREE, browser::Row};
use crate::tui::{
    action::ScreenId,
    app::{App, update},
    fixture::{
        self,
        store::{Store, shop},
    },
    frame,
    message::{Effect, Msg},
    target::Target,
};

const WIDE: (u16, u16) = (120, 36);
const COMPACT: (u16, u16) = (80, 24);

struct Console {
    app: App,
    store: Store,
}

fn key(c: char) -> Msg {
    let code = match c {
        '←' => KeyCode::Left,
        '→' => KeyCode::Right,
        '↓' => KeyCode::Down,
        '⇟' => KeyCode::PageDown,
        '\n' => KeyCode::Enter,
        '\t' => KeyCode::Tab,
        '\x1b' => KeyCode::Esc,
        c => KeyCode::Char(c),
    };
    Msg::Key(KeyEvent::new(code, KeyModifiers::NONE))
}

impl Console {
    fn open(store: Store, size: (u16, u16)) -> Self {
        let mut app = fixture::healthy();
        (app.ctx.read_only, app.ctx.size) = (false, size);
        let mut console = Self { app, store };
        console.press("5");
        console
    }

    fn press(&mut self, keys: &str) -> Vec<Effect> {
        let each = keys
            .chars()
            .flat_map(|c| self.store.serve(&mut self.app, key(c)));
        each.collect()
    }

    fn text(&self) -> String {
        let area = Rect::new(0, 0, self.app.size.0, self.app.size.1);
        let mut buf = Buffer::empty(area);
        frame::draw(&mut buf, area, &self.app);
        let rows = area
            .rows()
            .map(|row| row.positions().map(|at| buf[at].symbol()).collect());
        rows.collect::<Vec<String>>().join("\n")
    }

    fn mouse(&mut self, kind: MouseEventKind, target: &Target) {
        self.text();
        let targets = self.app.targets.all();
        let (place, _) = targets.iter().find(|(_, t)| t == target).expect("drawn");
        let event = MouseEvent {
            kind,
            column: place.x + 1,
            row: place.y,
            modifiers: KeyModifiers::NONE,
        };
        assert_eq!(self.store.serve(&mut self.app, Msg::Mouse(event)), []);
    }

    /// The listed folder and the selected key.
    fn place(&self) -> (&str, &str) {
        let data = &self.app.screens.data;
        (&data.browser.folder, &data.key)
    }

    fn tree(&self) -> Vec<String> {
        let tree = self.app.screens.data.browser.tree().into_iter();
        tree.map(|branch| match branch.count {
            Some((count, true)) => format!("{} {count}+", branch.prefix),
            Some((count, false)) => format!("{} {count}", branch.prefix),
            None => branch.prefix.to_owned(),
        })
        .collect()
    }

    fn rows(&self) -> Vec<&str> {
        let rows = self.app.screens.data.browser.rows();
        let names = (0..).map_while(|row| rows.get(row)).map(Row::name);
        names.collect()
    }
}

fn numbered(prefix: &str, count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |n| format!("{prefix}{n:05}"))
}

#[test]
fn the_tree_opens_at_both_delimiters_and_the_value_follows() {
    let mut console = Console::open(shop(), WIDE);
    assert_eq!(console.place(), ("cart:", "cart:00"));
    assert_eq!(
        console.tree(),
        ["cart: 39", "config/ 3", "session: 47", "user: 60"]
    );
    console.press("←j→j→j");
    assert_eq!(
        console.place(),
        ("config/prod/api/", "config/prod/api/timeout")
    );
    assert_eq!(
        console.tree()[2..4],
        ["config/prod/ 2", "config/prod/api/ 1"]
    );
    let read = console.app.screens.data.read().expect("read");
    assert_eq!(read.key, "config/prod/api/timeout");
    assert!(console.text().contains("✓ identical"));
    assert!(
        console.app.screens.data.log.is_empty(),
        "only orders are history"
    );
    console.press("←←←←");
    assert_eq!((console.place().0, console.tree().len()), ("config/", 4));
}

#[test]
fn without_the_tree_folders_are_rows() {
    let mut store = shop();
    store.values.insert("motd".into(), "1".into());
    let mut console = Console::open(store, COMPACT);
    assert_eq!(
        console.rows(),
        ["cart:", "config/", "session:", "user:", "motd"]
    );
    console.press("jj");
    assert!(console.text().contains("▸ web:"), "a preview");
    console.press("\nj→");
    assert_eq!(console.place().0, "session:web:");
    let text = console.text();
    assert!(
        text.contains("\"city\": \"Köln\"") && text.contains("✓ identical"),
        "{text}"
    );
    console.press("←←G");
    assert_eq!(console.place(), ("", "motd"));
}

#[test]
fn an_answer_for_a_key_that_the_cursor_has_left_is_dropped() {
    let Console { mut app, mut store } = Console::open(shop(), WIDE);
    let [first, second] = [(); 2].map(|()| {
        let effects = update(&mut app, key('j'));
        assert_eq!(effects.len(), 1, "{effects:?}");
        store.answer(&app, &effects[0]).expect("a read")
    });
    assert_eq!(update(&mut app, Msg::Second), [], "it is on its way");
    update(&mut app, second);
    assert_eq!(update(&mut app, first), []);
    assert_eq!(app.screens.data.read().expect("read").key, "cart:02");
}

#[test]
fn a_page_for_a_folder_that_the_cursor_has_left_is_dropped() {
    let mut console = Console::open(shop(), WIDE);
    console.press("←");
    let late = update(&mut console.app, key('j'));
    let late = console
        .store
        .answer(&console.app, &late[0])
        .expect("a page");
    console.press("G");
    assert_eq!(update(&mut console.app, late), []);
    assert!(
        console
            .app
            .screens
            .data
            .browser
            .listing("config/")
            .is_none()
    );
    assert_eq!(console.place(), ("user:", "user:00"));
}

#[test]
fn keys_are_loaded_as_far_as_the_cursor_goes_and_reading_again_keeps_the_place() {
    let keys = numbered("a:", 12_000).chain(numbered("b:", 3));
    let mut console = Console::open(Store::of(keys), WIDE);
    assert_eq!(console.tree(), ["a: 10000+", "b: 3"]);
    assert_eq!((console.rows().len(), console.store.asked.len()), (200, 3));
    console.press("GG");
    assert_eq!((console.place().1, console.rows().len()), ("a:00399", 600));
    console.store.values.remove("a:00300");
    console.press("r");
    assert_eq!(console.place().1, "a:00399");
    assert_eq!(console.rows()[299..301], ["a:00299", "a:00301"]);
    console.press(&"G".repeat(60));
    assert_eq!(console.place().1, "a:11999");
    assert!(console.rows().len() <= 10_000);
    console.press("gg");
    assert_eq!(console.place().1, "a:00000");
}

#[test]
fn the_neighbours_of_a_key_deep_in_a_folder_are_loaded_without_the_keys_before_them() {
    for (number, pages_max) in [(11_234, 20), (11_000, 30)] {
        let mut console = Console::open(Store::of(numbered("a:", 12_000)), WIDE);
        console.press(&format!(":get a:{number}\n"));
        console.press("j");
        assert_eq!(console.place().1, format!("a:{}", number + 1));
        let asked = console.store.asked.len();
        assert!(asked <= pages_max, "{asked} pages");
        for row in (number - 300..=number).rev() {
            console.press("k");
            assert_eq!(console.place().1, format!("a:{row}"));
        }
    }
}

#[test]
fn different_keys_have_different_rows() {
    let long = |middle| format!("{0}{middle}{0}", "x".repeat(40));
    let keys = ["a", "a ", "b\nc", r"b\nc", &long("one"), &long("two")];
    let console = Console::open(Store::of(keys), WIDE);
    console.sees(&[
        r#""a " 1 B"#,
        r#""b\nc" 1 B"#,
        r" b\nc 1 B",
        "xonex",
        "xtwox",
    ]);
}

#[test]
fn the_tree_has_folders_behind_the_loaded_keys() {
    let console = Console::open(
        Store::of(numbered("a", 2_500).chain(numbered("z/", 2))),
        WIDE,
    );
    assert_eq!(console.tree(), [" 200+", "z/ 2"]);
}

#[test]
fn a_search_finds_text_inside_names_and_the_likely_ones_first() {
    let keys = ["a:web", "m:1", "m:Web", "web:1", "z"].map(str::to_owned);
    let mut console = Console::open(
        Store::of(keys.into_iter().chain(numbered("b:", 2_500))),
        WIDE,
    );
    console.press("←G");
    console.press("k:filter web\n");
    assert_eq!(console.rows(), ["web:1", "m:Web", "a:web"]);
    console.press("G\x1b");
    assert_eq!(
        console.place(),
        ("a:", "a:web"),
        "the result stays selected"
    );
    console.press("/b:0249");
    assert_eq!(console.rows().len(), 10);
    console.press("x");
    assert!(console.text().contains("No name contains this;"));
    console.press("\x1b");
    assert_eq!(console.place(), ("a:", "a:web"));
}

#[test]
fn a_token_for_one_prefix_reaches_its_keys() {
    let store = Store {
        allowed: "user:",
        ..shop()
    };
    let mut console = Console::open(store, WIDE);
    assert!(console.text().contains("the token may not"));
    console.press("/user:4\n");
    assert_eq!(console.rows().len(), 10);
    console.press("→");
    assert_eq!(
        (console.place(), console.rows().len()),
        (("user:", "user:40"), 60)
    );
    let asked = console.store.asked.len();
    console.app.ctx.now_ms += 60_000;
    console.store.serve(&mut console.app, Msg::Second);
    assert_eq!(console.store.asked.len(), asked, "a refusal is final");
}

#[test]
fn own_writes_change_the_rows_and_the_counts() {
    let mut console = Console::open(Store::of(["a:1", "b:1"]), WIDE);
    for (key, exists) in [("a:2", true), ("c/d/1", true), ("b:1", false)] {
        if exists {
            console.store.values.insert(key.into(), "1".into());
        } else {
            console.store.values.remove(key);
        }
        console
            .app
            .screens
            .data
            .browser
            .learn(key, exists.then_some(1), true);
    }
    console.store.serve(&mut console.app, Msg::Second);
    assert_eq!(console.rows(), ["a:1", "a:2"]);
    assert_eq!(console.tree(), ["a: 2", "c/ 1"]);
}

#[test]
fn the_mouse_opens_folders_and_selects_keys() {
    let mut console = Console::open(shop(), WIDE);
    let click = MouseEventKind::Down(MouseButton::Left);
    console.mouse(click, &Target::Item(TREE, 2));
    assert_eq!(console.tree()[3..5], ["session:api: 5", "session:web: 42"]);
    console.mouse(click, &Target::Item(TREE, 5));
    console.mouse(click, &Target::Item(LIST, 7));
    assert_eq!(console.place(), ("user:", "user:07"));
    console.mouse(MouseEventKind::ScrollDown, &Target::Item(LIST, 0));
    assert_eq!(console.place().1, "user:08");
}

#[test]
fn pages_move_through_the_list_past_a_long_value_which_has_its_own_keys() {
    let mut store = Store::of(numbered("k", 99));
    let long = serde_json::json!((1000..1100).collect::<Vec<_>>());
    store.values.insert("k00028".into(), long.to_string());
    let mut console = Console::open(store, WIDE);
    console.text();
    console.press("⇟");
    console.sees(&["1000,", "J scrolls"]);
    console.press("J");
    let text = console.text();
    assert!(!text.contains("1000,") && text.contains("1020,"), "{text}");
    console.press("⇟");
    assert_eq!(console.place().1, "k00056");
}

#[test]
fn arrows_move_through_the_results_while_a_search_is_typed() {
    let mut console = Console::open(shop(), WIDE);
    console.press("/user:↓↓");
    assert_eq!(console.place().1, "user:02");
    assert!(console.app.prompt.is_some());
}

#[test]
fn the_editor_says_where_the_json_is_broken() {
    let mut console = Console::open(shop(), WIDE);
    console.press("/web:\ne");
    assert!(console.text().contains("✓ valid JSON"));
    assert_eq!(console.press(",\n"), []);
    let text = console.text();
    assert!(text.contains("trailing characters at line 12"), "{text}");
}

#[test]
fn names_and_values_stay_text_and_raw_bytes_are_dumped() {
    let mut store = Store::of(["b"]);
    store
        .values
        .insert("a\u{202e}".into(), "\"\u{9b}31m\"".into());
    store
        .values
        .insert("b".into(), r#"{"base64":"G0hp"}"#.into());
    let mut console = Console::open(store, WIDE);
    let text = console.text();
    assert!(
        text.contains("a\\u202e") && text.contains("\\u009b31m"),
        "{text}"
    );
    console.press("j");
    let text = console.text();
    assert!(
        text.contains("1b 48 69") && text.contains("bytes · 3 B"),
        "{text}"
    );
}

#[test]
fn the_ring_opens_on_the_selected_key() {
    let mut console = Console::open(shop(), WIDE);
    console.press("4");
    assert_eq!(console.app.screen, ScreenId::Ring);
    assert!(console.text().contains("cart:00"));
}

#[test]
fn a_folder_is_read_again_when_the_operator_returns_later() {
    let mut console = Console::open(Store::of(["a:1", "b:1"]), WIDE);
    console.store.values.insert("a:2".into(), "1".into());
    console.press("←jk");
    assert_eq!(console.rows(), ["a:1"]);
    console.app.ctx.now_ms += 60_000;
    console.press("jk");
    assert_eq!(console.rows(), ["a:1", "a:2"]);
    assert_eq!(
        console.app.screens.data.browser.total("a:"),
        Some((2, false))
    );
}

#[test]
fn a_search_in_a_partial_outage_reports_that_keys_are_missing() {
    let mut store = Store::of(["a:one", "b:one", "b:two"]);
    store.is_partial = true;
    let mut console = Console::open(store, WIDE);
    console.press("/one");
    assert_eq!(console.rows(), ["a:one", "b:one"]);
    console.sees(&["2+ keys", "Keys may be stale or missing"]);
    console.press("x");
    assert!(!console.text().contains("No name contains this"));
}
