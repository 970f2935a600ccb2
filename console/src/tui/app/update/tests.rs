//! State changes by message.

mod cures;
mod cursor;
mod labels;
mod log;
mod moment;
mod mouse;
mod notifications;
mod procedures;
mod slips;
mod values;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ringmaster_client::{Outcome, admin::Condition};
use ringmaster_ops::{
    cluster::{LinkState, LinkView, Report},
    operations::{
        order::NodeOrder,
        progress::{Job, ProcedureCommand, ProcedureKind, Progress},
    },
};
use ringmaster_shared::{
    api::{
        data::{ListResponse, ReadResponse, ReadResult, ReplicationResult, WriteResponse},
        membership::MembersResponse,
    },
    error::ErrorCode,
    id::NodeId,
    member::Lifecycle,
};
use serde_json::json;

use crate::tui::{
    action::ScreenId,
    app::{App, update},
    context::{ConfirmAction, Prompt, PromptKind, Tone, rows},
    fixture,
    message::{DataAnswer, DataFailure, DataOp, DataOutcome, Effect, Msg, Op},
};

/// A healthy cluster of three, and a console that may write.
fn app() -> App {
    let mut app = fixture::healthy();
    app.read_only = false;
    app
}

fn plan(app: &App) -> ringmaster_ops::operations::progress::Preview {
    let members = app.cluster.members.as_ref().expect("known");
    ringmaster_ops::operations::progress::Preview {
        job: Job::Rolling,
        nodes: members.value.cluster_members.keys().cloned().collect(),
        steps: vec![],
        effects: vec![],
        is_safe: false,
        blocked: vec![],
    }
}

/// The effects of a key press, without the reads that the data screen makes by itself.
fn press(app: &mut App, code: KeyCode) -> Vec<Effect> {
    let mut effects = update(app, Msg::Key(KeyEvent::new(code, KeyModifiers::NONE)));
    effects.retain(|effect| !matches!(effect.op(), Some(Op::Keys(_) | Op::Follow(_))));
    effects
}

fn typed(app: &mut App, text: &str) -> Vec<Effect> {
    let mut all = Vec::new();
    for c in text.chars() {
        let code = if c == '\n' {
            KeyCode::Enter
        } else {
            KeyCode::Char(c)
        };
        all.extend(press(app, code));
    }
    all
}

fn later(app: &mut App, ms: u64) {
    app.ctx.set_time(app.ctx.now_ms + ms, app.ctx.utc);
}

fn id(name: &str) -> NodeId {
    NodeId::new(name).expect("valid")
}

fn toast(app: &App) -> &str {
    app.toast.as_ref().map_or("", |t| &t.text)
}

/// The text of the whole terminal.
fn screen(app: &App) -> String {
    let area = ratatui::layout::Rect::new(0, 0, 140, 40);
    let mut buf = ratatui::buffer::Buffer::empty(area);
    crate::tui::frame::draw(&mut buf, area, app);
    let rows = buf.content.chunks(area.width.into());
    let rows = rows.map(|row| row.iter().map(ratatui::buffer::Cell::symbol).collect());
    rows.collect::<Vec<String>>().join("\n")
}

/// The answer to a poll, with the shown members changed by `change`.
fn polled(app: &App, change: impl FnOnce(&mut MembersResponse)) -> Msg {
    let mut members = app.cluster.members.clone().expect("known").value;
    change(&mut members);
    let picture = ringmaster_shared::api::ring::ClusterResponse {
        status: app.cluster.status.clone().expect("known").value,
        members,
        ring: app.cluster.ring.clone().expect("known").value,
    };
    Msg::Report(Report::ClusterState {
        picture: Box::new(picture),
        interval_ms: 2_000,
    })
}

/// A poll result without the first member.
fn without_first(app: &App) -> Report {
    let mut members = app.cluster.members.clone().expect("known").value;
    members.cluster_members.pop_first();
    let mut ring = app.cluster.ring.clone().expect("known").value;
    ring.nodes.remove(0);
    ring.table.clear();
    ring.digest = "smaller".into();
    let picture = ringmaster_shared::api::ring::ClusterResponse {
        status: app.cluster.status.clone().expect("known").value,
        members,
        ring,
    };
    Report::ClusterState {
        picture: Box::new(picture),
        interval_ms: 2_000,
    }
}

#[test]
fn the_selection_stays_on_its_node_when_rows_move() {
    let mut app = app();
    typed(&mut app, "j");
    assert_eq!(app.table.selected, Some(id("node-2")));
    let row = |app: &App| {
        let rows = rows::members(rows::all_members(app.shown()), &app.table);
        rows.iter().position(|r| r.id == id("node-2"))
    };
    assert_eq!(row(&app), Some(1));
    app.cluster.nodes.remove(&id("node-1"));
    let report = without_first(&app);
    update(&mut app, Msg::Report(report));
    assert_eq!(row(&app), Some(0), "the row moved");
    assert_eq!(
        app.table.selected,
        Some(id("node-2")),
        "the selection did not"
    );
    app.table.descending = true;
    assert_eq!(row(&app), Some(1));
    assert_eq!(app.table.selected, Some(id("node-2")));
}

#[test]
fn escape_backs_out_one_layer_at_a_time_and_never_quits() {
    let mut app = app();
    let mut effects = typed(&mut app, "2/node\n j");
    effects.extend(press(&mut app, KeyCode::Enter));
    assert!(app.screens.members.is_open && app.frozen.is_some());
    typed(&mut app, ":help");
    let layers: [fn(&App) -> bool; 6] = [
        |a| a.prompt.is_none() && a.screens.members.is_open,
        |a| !a.screens.members.is_open && !a.table.filter.is_empty(),
        |a| a.table.filter.is_empty() && a.frozen.is_some(),
        |a| a.frozen.is_none() && a.screen == ScreenId::Members,
        |a| a.screen == ScreenId::Overview,
        |a| a.screen == ScreenId::Overview,
    ];
    for (n, holds) in layers.iter().enumerate() {
        effects.extend(press(&mut app, KeyCode::Esc));
        assert!(holds(&app), "after Esc number {}", n + 1);
    }
    for _ in 0..20 {
        effects.extend(press(&mut app, KeyCode::Esc));
        effects.extend(press(&mut app, KeyCode::Char('q')));
    }
    assert!(effects.is_empty(), "{effects:?}");
    assert_eq!(typed(&mut app, "Q"), [Effect::Quit]);
}

#[test]
fn freezing_keeps_the_view_and_counts_updates() {
    let mut app = app();
    typed(&mut app, " ");
    let report = without_first(&app);
    update(&mut app, Msg::Report(report));
    let count = |c: &ringmaster_ops::cluster::Cluster| {
        c.members.as_ref().map(|m| m.value.cluster_members.len())
    };
    assert_eq!(count(app.shown()), Some(3));
    assert_eq!(count(&app.cluster), Some(2));
    assert_eq!(app.frozen.as_ref().map(|f| f.held), Some(1));
    typed(&mut app, " ");
    assert_eq!(count(app.shown()), Some(2));
}

#[test]
fn the_ring_finds_a_key_while_it_is_typed() {
    let mut app = app();
    typed(&mut app, "4/test:cluster");
    assert_eq!(
        app.prompt.as_ref().map(|p| p.kind),
        Some(PromptKind::Locate)
    );
    let partitions = app
        .shown()
        .ring
        .as_ref()
        .expect("known")
        .value
        .ring
        .partitions;
    let key = ringmaster_shared::key::Key::new("test:cluster").expect("valid");
    let partition = key.partition(partitions);
    assert!(app.screens.ring.located.is_some());
    assert_eq!(app.screens.ring.cursor, partition);
    press(&mut app, KeyCode::Enter);
    assert!(app.prompt.is_none() && app.screens.ring.located.is_some());
    press(&mut app, KeyCode::Right);
    assert!(
        app.screens.ring.located.is_none(),
        "moving the cursor clears the located key"
    );
    assert_eq!(app.screens.ring.cursor, (partition + 1) % partitions);
}

#[test]
fn filters_apply_while_typed_and_escape_clears_them() {
    let mut app = app();
    typed(&mut app, "/node-2");
    assert_eq!(
        rows::members(rows::all_members(app.shown()), &app.table).len(),
        1
    );
    press(&mut app, KeyCode::Enter);
    assert_eq!(app.table.filter, "node-2");
    typed(&mut app, "/");
    press(&mut app, KeyCode::Esc);
    assert_eq!(
        rows::members(rows::all_members(app.shown()), &app.table).len(),
        3
    );
}

#[test]
fn an_invalid_command_stays_editable_and_history_is_recalled() {
    let mut app = app();
    typed(&mut app, ":frob\n");
    let prompt = app.prompt.as_ref().expect("still open");
    assert_eq!(prompt.input.value(), "frob");
    assert!(prompt.error.is_some());
    press(&mut app, KeyCode::Esc);
    typed(&mut app, ":mem");
    assert_eq!(
        app.prompt.as_ref().map(Prompt::ghost).as_deref(),
        Some("bers")
    );
    press(&mut app, KeyCode::Tab);
    press(&mut app, KeyCode::Enter);
    assert_eq!(app.screen, ScreenId::Members);
    typed(&mut app, ":");
    press(&mut app, KeyCode::Up);
    assert_eq!(
        app.prompt.as_ref().map(|p| p.input.value()),
        Some("members")
    );
    press(&mut app, KeyCode::Up);
    assert_eq!(app.prompt.as_ref().map(|p| p.input.value()), Some("frob"));
}

#[test]
fn every_connection_change_is_notified_and_logged() {
    let mut app = app();
    let states = [
        LinkState::Fallback,
        LinkState::Disconnected,
        LinkState::Connected,
    ];
    for (n, state) in states.into_iter().enumerate() {
        later(&mut app, 3_000);
        let view = LinkView {
            state,
            since_ms: app.link.since_ms + 2_000,
            ..app.link.clone()
        };
        update(&mut app, Msg::Link(Box::new(view)));
        let has_headline = state == LinkState::Disconnected;
        assert_eq!(toast(&app).contains(state.label()), !has_headline);
        let change = app.link_log.back().expect("kept");
        assert_eq!((change.to, change.lasted_ms), (state, 2_000));
        assert_eq!(app.link_log.len(), n + 1);
    }
}

#[test]
fn short_connections_are_one_change_and_hide_no_answer() {
    let mut app = app();
    app.notify(Tone::Warn, "refused: frozen");
    let before = app.link_log.len();
    let states = [LinkState::Disconnected, LinkState::Fallback];
    for state in states
        .into_iter()
        .cycle()
        .take(10)
        .chain([LinkState::Fallback])
    {
        let view = LinkView {
            state,
            since_ms: app.link.since_ms + 100,
            ..app.link.clone()
        };
        update(&mut app, Msg::Link(Box::new(view)));
    }
    assert_eq!(toast(&app), "refused: frozen");
    assert_eq!(app.link_log.len(), before + 1);
    let change = app.link_log.back().expect("kept");
    let expected = (Some(LinkState::Connected), LinkState::Fallback);
    assert_eq!((change.from, change.to), expected);
}

#[test]
fn no_key_on_any_screen_panics_or_writes() {
    let codes: Vec<KeyCode> = (' '..='~')
        .map(KeyCode::Char)
        .chain([
            KeyCode::Up,
            KeyCode::Down,
            KeyCode::Left,
            KeyCode::Right,
            KeyCode::Home,
            KeyCode::End,
            KeyCode::PageUp,
            KeyCode::PageDown,
            KeyCode::Enter,
            KeyCode::Tab,
            KeyCode::Esc,
            KeyCode::Backspace,
            KeyCode::Delete,
            KeyCode::F(1),
        ])
        .collect();
    for start in [app, fixture::never_connected, fixture::disconnected] {
        let start = start();
        for screen in ScreenId::ALL {
            for first in &codes {
                for second in "gjhG /:x"
                    .chars()
                    .map(KeyCode::Char)
                    .chain([KeyCode::Enter])
                {
                    let mut app = start.clone();
                    app.screen = screen;
                    let mut effects = press(&mut app, *first);
                    effects.extend(press(&mut app, second));
                    let writes = |e: &Effect| {
                        matches!(e.op(), Some(Op::Data(_))) || matches!(e, Effect::Procedure(_))
                    };
                    assert!(
                        !effects.iter().any(writes),
                        "{screen:?} {first:?} {second:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn the_doctor_does_what_it_proposes() {
    let mut app = app();
    let held = ["node-1", "node-2", "node-3"].map(|id| (id, Lifecycle::Standby));
    fixture::stop_gossip(&mut app.cluster, &held);
    app.cluster.status = app.cluster.nodes[&id("node-1")].status.clone();
    typed(&mut app, "8\n");
    let confirm = app.confirm.as_ref().expect("it asks first");
    assert_eq!(confirm.title, "Start node-1, node-2 and node-3");
    let sent = typed(&mut app, "\n");
    let Some(Effect::Order(NodeOrder::Start, targets)) = sent.first() else {
        panic!("{sent:?}");
    };
    assert_eq!(targets.len(), 3);
    let answer = |name| ringmaster_ops::operations::order::NodeResult {
        moves_to: None,
        node_id: id(name),
        ok: true,
        message: format!("{name} starts"),
        had_no_effect: false,
    };
    update(
        &mut app,
        Msg::Ordered(vec![answer("node-1"), answer("node-2")]),
    );
    assert_eq!(toast(&app), "node-1 starts; node-2 starts");
}

#[test]
fn a_command_that_runs_elsewhere_is_copied() {
    let mut app = fixture::one_dead();
    app.read_only = false;
    assert_eq!(typed(&mut app, "8\n"), []);
    assert!(toast(&app).contains("y copies"), "{}", toast(&app));
    let copied = typed(&mut app, "y");
    let Some(Effect::Yank(command)) = copied.first() else {
        panic!("{copied:?}");
    };
    assert!(command.starts_with("ringd --node-id=node-3 "), "{command}");
}

#[test]
fn an_order_that_interrupts_a_node_is_typed_and_shows_the_quorum() {
    let mut app = app();
    typed(&mut app, ":restart node-2\n");
    let confirm = app.confirm.as_ref().expect("it asks first");
    assert_eq!(confirm.expected, "node-2");
    assert_eq!(confirm.effects[1], "every partition keeps its quorum");
    assert_eq!(typed(&mut app, "\n"), []);
    assert_eq!(typed(&mut app, "node-2\n").len(), 1);
    typed(&mut app, ":standby node-1 node-2\n");
    assert!(app.confirm.is_none(), "it is refused, as by the verb");
    let refusal = toast(&app);
    assert!(
        refusal.starts_with("refused: without node-1 and node-2, 256 partitions would lose"),
        "{refusal}"
    );

    let mut full = self::app();
    let node = full.cluster.nodes.get_mut(&id("node-3")).expect("node-3");
    node.status
        .as_mut()
        .expect("answers")
        .value
        .storage
        .read_only = true;
    typed(&mut full, ":restart node-2\n");
    let confirm = full.confirm.as_ref().expect("it asks first");
    let effect = &confirm.effects[1];
    assert!(
        effect.starts_with("256 partitions would take no writes"),
        "{effect}"
    );
}

#[test]
fn a_standby_is_refused_if_another_node_fails_while_its_dialog_is_open() {
    let mut app = app();
    typed(&mut app, ":standby node-2\n");
    app.cluster = fixture::one_dead().ctx.cluster;
    assert_eq!(typed(&mut app, "node-2\n"), [], "the effect has changed");
    assert_eq!(typed(&mut app, "\n"), [], "and knowing it does not help");
    let why = app
        .confirm
        .as_ref()
        .and_then(|confirm| confirm.error.clone());
    assert!(why.is_some_and(|why| why.starts_with("refused: without node-2, 256 partitions")));
}
