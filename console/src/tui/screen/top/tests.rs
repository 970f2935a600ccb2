//! The screen as an operator uses it. Its snapshots are with those of the other screens.

use ringmaster_client::admin::Condition;
use ringmaster_ops::{cluster::LinkState, format::is_unsafe_for_terminal};
use ringmaster_shared::api::top::Absence;

use super::*;
use crate::tui::{
    app::update,
    fixture::{
        self,
        operator::Operator,
        store::{LOCK, Store},
        top::{Reporter, load, working},
    },
    message::{Effect, Msg, top::Request},
};

struct Session {
    operator: Operator,
    node: Reporter,
}

impl Session {
    fn of(mut node: Reporter, size: (u16, u16)) -> Self {
        let mut app = node.shown_on(working(fixture::healthy()));
        app.read_only = false;
        node.asked.clear();
        let operator = Operator::new(app, size);
        Self { operator, node }
    }

    fn new() -> Self {
        Self::of(Reporter::shop(), (120, 36))
    }

    fn types(&mut self, text: &str) -> Vec<Effect> {
        let mut others = Vec::new();
        for letter in text.chars() {
            let effects = self.operator.types(&letter.to_string());
            others.extend(self.node.serve(&mut self.operator.app, effects));
        }
        others
    }

    /// The cluster's own state stays fresh.
    fn waits(&mut self, seconds: u64) {
        let app = &mut self.operator.app;
        for _ in 0..seconds {
            app.now_ms += 1_000;
            let (now_ms, cluster) = (app.ctx.now_ms, &mut app.ctx.cluster);
            cluster.status.as_mut().expect("known").received_ms = now_ms;
            cluster.members.as_mut().expect("known").received_ms = now_ms;
            let effects = update(app, Msg::Second);
            self.node.serve(app, effects);
        }
    }

    /// Requests for the load, the sizes and the locks since the last call.
    fn asked(&mut self) -> [usize; 3] {
        let asked = std::mem::take(&mut self.node.asked);
        let kind = |request: &Request| match request {
            Request::Load(_) => 0,
            Request::Sizes(_) => 1,
            Request::Locks(_) => 2,
        };
        std::array::from_fn(|at| asked.iter().filter(|r| kind(r) == at).count())
    }
}

#[test]
fn enter_narrows_and_escape_returns_one_level() {
    let mut session = Session::new();
    session.types("j\n");
    session.operator.sees(&[
        "Prefixes in limit:",
        "Hot keys in limit:",
        "Locks in limit:",
        "▸(no folder)",
    ]);
    session.operator.sees_no("config/flags");
    assert_eq!(session.asked(), [1, 1, 1]);

    session.types("\t\t\n");
    session
        .operator
        .sees(&["Prefixes in limit: of web", "config/", "watch of a prefix"]);
    let [Request::Load(query)] = &session.node.asked[..] else {
        panic!("a client narrows only the load: {:?}", session.node.asked);
    };
    assert_eq!(
        (query.prefix.as_str(), query.address.as_deref()),
        ("limit:", Some("10.0.1.11"))
    );

    session.types("\x1b");
    session.operator.sees(&["Prefixes in limit: ─", "▸web"]);
    session.types("\x1b");
    session.operator.sees(&["Prefixes ─", "▸limit:"]);
    session.types("\x1b");
    assert_eq!(session.operator.app.screen, ScreenId::Overview);
}

#[test]
fn a_late_answer_for_the_wider_scope_is_dropped() {
    let mut session = Session::new();
    let late = session.operator.types("r");
    session.operator.types("j\n");
    session.node.serve(&mut session.operator.app, late);
    session.operator.sees(&["Prefixes in limit:", "Loading"]);
    session.operator.sees_no("session:");
}

#[test]
fn the_selection_stays_while_rows_reorder() {
    let mut session = Session::new();
    session.node.load.prefixes[3].load = load(9_000.0, 9_000.0, 0.0);
    session.waits(1);
    session.operator.sees(&["▸session:"]);
    session.types("k");
    session.operator.sees(&["▸user:"]);
    session.types("s");
    session.operator.sees(&["▸thumb:", "SIZE↓"]);
    session.operator.clicks("KEYS");
    session.operator.sees(&["▸session:", "KEYS↓"]);
}

#[test]
fn reports_are_requested_only_while_they_are_shown() {
    let mut session = Session::new();
    session.waits(30);
    assert_eq!(session.asked(), [30, 1, 15]);
    session.types("1");
    session.waits(10);
    assert_eq!(session.asked(), [0, 0, 0]);
    session.types("9");
    assert_eq!(session.asked(), [1, 0, 1]);
    session.types(" ");
    session.waits(40);
    assert_eq!(session.asked(), [0, 0, 0]);
    session.operator.app.link.state = LinkState::Disconnected;
    session.types(" ");
    assert_eq!(session.asked(), [0, 0, 0]);
}

#[test]
fn figures_that_cannot_be_renewed_show_their_age() {
    let mut session = Session::new();
    session.node.failure = Some("timed out".to_owned());
    session.waits(3);
    session
        .operator
        .sees(&["▲ load of 3s ago: timed out", "▲ locks of 3s ago"]);
    session.node.failure = None;
    session.node.load.missing = [(fixture::id("node-2"), Absence::TooOld)].into();
    session.waits(1);
    session.operator.sees_no(" ago");
    session.operator.sees(&["▲ without node-2 (too old)"]);
}

#[test]
fn prefixes_and_keys_open_in_data() {
    for (keys, folder, key) in [
        ("d", "session:", ""),
        ("\t\n", "config/", "config/flags"),
        ("bd", "thumb:", "thumb:77"),
        ("\t\t\njj\n", "user:", "user:1"),
        ("x\n", "lock:", "lock:migrate"),
        ("←←j\nd", "session:", ""),
    ] {
        let mut session = Session::new();
        session.types(keys);
        let (app, data) = (&session.operator.app, &session.operator.app.screens.data);
        let shown = (app.screen, data.browser.folder.as_str(), data.key.as_str());
        assert_eq!(shown, (ScreenId::Data, folder, key), "{keys:?}");
        session.types("\x1b");
        assert_eq!(session.operator.app.screen, ScreenId::Top);
    }
}

#[test]
fn a_request_keeps_its_details_when_it_leaves_the_report() {
    let mut session = Session::new();
    session.operator.clicks("cart:5521");
    session.operator.clicks("cart:5521");
    session.node.load.requests.clear();
    session.waits(1);
    session
        .operator
        .sees(&["Waited for  node-2", "Address     10.0.1.11"]);
    assert_eq!(session.operator.copies(), "request-250");
}

#[test]
fn a_click_on_the_hint_of_another_panel_only_moves_the_focus() {
    let mut session = Session::new();
    session.operator.clicks("Enter open");
    session.operator.sees(&["▸lock:migrate", "Prefixes ─"]);
    session.operator.clicks("b largest keys");
    session.operator.sees(&["▸thumb:77"]);
}

#[test]
fn a_small_terminal_shows_each_panel_in_turn() {
    let mut session = Session::of(Reporter::shop(), (80, 24));
    let mut screens = Vec::new();
    for keys in ["b", "\t", "\n", "\x1b\t", "\t", "\n", "\x1b\t", "\n"] {
        session.types(keys);
        screens.push(session.operator.screen());
    }
    insta::assert_snapshot!(screens.join("\n\n"));
}

#[test]
fn no_name_controls_the_terminal() {
    let (_, hostile) = fixture::top::all().pop().expect("a state");
    for keys in ["", "\n", "\t\t\n", "xx", "←←\n", "←←j\n", "←←jj\n"] {
        let mut operator = Operator::new(hostile.clone(), (120, 36));
        operator.app.read_only = false;
        operator.types(keys);
        let screen = operator.screen().replace('\n', "");
        assert!(!screen.contains(is_unsafe_for_terminal), "{keys:?}");
        assert!(screen.contains(r"\u001b") || keys.contains('j'), "{screen}");
    }
}

/// Confirms the release of `lock`, after `other_client` has changed the store.
fn release(other_client: impl FnOnce(&mut Store)) -> (Operator, Store) {
    let mut store = Store::default();
    store.values.insert("lock".into(), LOCK.into());
    let shown = store.context("lock").map(Condition::Match);
    let mut session = Session::of(Reporter::of(&store), (120, 36));
    assert_eq!(session.types("xx\n"), []);
    session
        .operator
        .sees(&[r#""lock" is a lock held by backup@db-1"#]);
    other_client(&mut store);
    session.node = Reporter::of(&store);
    session.waits(2);
    let effects = session.types("lock\n");
    let request = fixture::operation(&effects);
    assert_eq!(request.data_op().expects(), shown.as_ref());
    let answer = store.operate(&session.operator.app, &request);
    update(&mut session.operator.app, answer);
    (session.operator, store)
}

#[test]
fn a_release_deletes_only_the_version_that_was_shown() {
    let (operator, store) = release(|_| {});
    operator.sees(&["released lock"]);
    assert!(store.values.is_empty());

    let (operator, store) = release(|store| {
        store
            .values
            .insert("lock".into(), LOCK.replace("db-1", "db-2"));
    });
    operator.sees(&["lock was not released: it has changed"]);
    assert_eq!(store.values.len(), 1);
}

#[test]
fn a_console_that_may_not_write_releases_nothing() {
    let mut session = Session::new();
    session.operator.app.read_only = true;
    assert_eq!(session.types("xx"), []);
    session.operator.sees(&["this console is read-only"]);
    assert!(session.operator.app.confirm.is_none());

    let mut session = Session::new();
    session.types("xx");
    let link = &mut session.operator.app.link;
    let endpoint = link.endpoint.clone().expect("connected");
    link.cluster_ids
        .others
        .insert(endpoint, "another".to_owned());
    let asked = session.operator.app.confirm.clone().expect("a question");
    assert_eq!(session.types(&format!("{}\n", asked.expected)), []);
    session.operator.sees(&["another cluster"]);
}

#[test]
fn the_peak_is_the_step_with_the_most_requests_of_all_nodes() {
    use ringmaster_shared::load_history::{LoadHistory, LoadSample, STEP_S};

    let mut session = Session::new();
    let ctx = &mut session.operator.app.ctx;
    let first = ctx.latest_step() - 3;
    let rates = [[900, 500, 0, 0], [0, 500, 0, 0], [0, 0, 0, 0]];
    for (node, rates) in ctx.cluster.nodes.values_mut().zip(rates) {
        let sample = |gets_per_s| {
            Some(LoadSample {
                gets_per_s,
                ..LoadSample::default()
            })
        };
        node.load_history = LoadHistory::new(first * STEP_S, rates.map(sample));
    }
    session.types("p");
    assert_eq!(session.operator.app.moment, Some(first + 1));
    session
        .operator
        .sees(&["looking back at", "those of the present"]);
}
