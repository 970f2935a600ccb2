//! The lanes, the result, and the mouse.

use crossterm::event::{KeyEvent, KeyModifiers, MouseButton, MouseEvent, MouseEventKind};
use ratatui::buffer::Cell;
use ringmaster_ops::operations::progress::ProcedureCommand;

use super::*;
use crate::tui::{
    app::{App, update},
    fixture::{self, procedures},
    frame,
    message::{ChangeRequest, Effect, Msg, Op},
};

fn drawn(app: &App, width: u16, height: u16) -> String {
    let area = Rect::new(0, 0, width, height);
    let mut buf = Buffer::empty(area);
    frame::draw(&mut buf, area, app);
    let rows = buf.content.chunks(width.into());
    let rows: Vec<String> = rows
        .map(|row| row.iter().map(Cell::symbol).collect())
        .collect();
    rows.join("\n")
}

fn press(app: &mut App, code: KeyCode) -> Vec<Effect> {
    update(app, Msg::Key(KeyEvent::new(code, KeyModifiers::NONE)))
}

/// Draws a frame first, as the console does between two events.
fn mouse(app: &mut App, kind: MouseEventKind, place: Rect) -> Vec<Effect> {
    drawn(app, 80, 24);
    let event = MouseEvent {
        kind,
        column: place.x,
        row: place.y,
        modifiers: KeyModifiers::NONE,
    };
    update(app, Msg::Mouse(event))
}

fn click(app: &mut App, place: Rect) -> Vec<Effect> {
    mouse(app, MouseEventKind::Down(MouseButton::Left), place)
}

fn targets(app: &App) -> Vec<(Rect, Target)> {
    drawn(app, 80, 24);
    app.targets.all()
}

fn place_of(app: &App, target: &Target) -> Rect {
    let found = targets(app).into_iter().find(|(_, drawn)| drawn == target);
    found.expect("it is drawn").0
}

fn changes_something(effect: &Effect) -> bool {
    match effect {
        Effect::Request(request) => matches!(
            request.op,
            Op::Data(_) | Op::Change(ChangeRequest::Apply { .. })
        ),
        Effect::Procedure(_) | Effect::Order(..) => true,
        _ => false,
    }
}

/// Clicks each target four times, and goes on with the targets of a layer that this has opened.
fn click_all(name: &str, app: &App, depth: usize) -> usize {
    let mut dialogs = 0;
    let before = targets(app);
    let below_tabs = before.iter().filter(|(place, _)| place.y > 1);
    for (place, target) in below_tabs.filter(|(_, t)| !matches!(t, Target::Panel(_))) {
        let mut app = app.clone();
        for _ in 0..4 {
            let effects = click(&mut app, *place);
            let cancels = app.running().is_some() && effects.contains(&Effect::Quit);
            let changes = cancels || effects.iter().any(changes_something);
            assert!(!changes, "{name}: {target:?} causes {effects:?}");
        }
        dialogs += usize::from(app.confirm.is_some());
        let is_here = app.screen == ScreenId::Procedures && app.prompt.is_none();
        let opened = matches!(target, Target::Item(..)) || app.confirm.is_some();
        if depth > 0 && is_here && opened && targets(&app) != before {
            dialogs += click_all(name, &app, depth - 1);
        }
    }
    dialogs
}

#[test]
fn no_click_confirms_starts_cancels_or_applies() {
    let mut menu = fixture::healthy();
    (menu.screen, menu.read_only) = (ScreenId::Procedures, false);
    let mut rebalance = fixture::changes::remove_planned();
    let plan = rebalance.screens.procedures.change.plan.as_mut();
    // its dialog asks for no typed word
    plan.expect("a plan").change = ringmaster_shared::api::ring::Change::Rebalance {};
    let cases = vec![
        ("menu", menu),
        ("own", fixture::clean_restart()),
        ("elsewhere", fixture::restart_elsewhere()),
        ("failed", fixture::failed_restart()),
        ("remove", fixture::changes::remove_planned()),
        ("rebalance", rebalance),
    ];
    for (name, app) in cases {
        assert!(
            click_all(name, &app, 2) > 0,
            "{name}: no click has led to a dialog"
        );
    }
}

#[test]
fn a_click_on_cancel_asks_and_enter_cancels() {
    let mut app = fixture::clean_restart();
    let hint = place_of(&app, &Target::Key(Action::Cancel));
    assert_eq!(click(&mut app, hint), []);
    assert!(drawn(&app, 80, 24).contains("Cancel the clean restart"));
    let cancel = Effect::Procedure(ProcedureCommand::Cancel);
    assert_eq!(press(&mut app, KeyCode::Enter), [cancel]);
}

#[test]
fn a_click_selects_an_entry_and_a_double_click_opens_it() {
    let mut app = fixture::healthy();
    app.screen = ScreenId::Procedures;
    let entry = place_of(&app, &Target::Item(MENU, 1));
    click(&mut app, entry);
    let state = &app.screens.procedures;
    let clean = ProcedureKind::CleanRestart;
    assert_eq!(
        (state.entry(), &state.preview),
        (MenuEntry::Restart(clean), &None)
    );
    click(&mut app, entry);
    let preview = app.screens.procedures.preview.as_ref();
    assert_eq!(preview.map(|p| p.job.kind()), Some(clean));
}

#[test]
fn many_lanes_follow_the_current_node_unless_the_operator_scrolls() {
    let mut app = procedures::rolling_restart(50, 30);
    let shows = |app: &App, lane: &str| drawn(app, 80, 24).contains(&format!("│ {lane} "));
    assert!(shows(&app, "◐ node-31") && !shows(&app, "✓ node-1"));
    press(&mut app, KeyCode::Home);
    assert!(shows(&app, "✓ node-1") && !shows(&app, "◐ node-31"));
    let lanes = place_of(&app, &Target::Panel(LANES));
    mouse(&mut app, MouseEventKind::ScrollDown, lanes);
    assert!(shows(&app, "✓ node-2") && !shows(&app, "✓ node-1"));
    app.ctx.progress = procedures::rolling_restart(50, 31).ctx.progress;
    assert!(shows(&app, "◐ node-32"));
}

#[test]
fn a_result_stays_beside_the_menu_until_it_is_closed() {
    let mut app = procedures::finished_restart();
    let closing = "Reads and writes were refused for 6.10 s.";
    press(&mut app, KeyCode::Down);
    assert_eq!(app.screens.procedures.selected, 1);
    for (width, height) in [(60, 16), (80, 24), (120, 36)] {
        let text = drawn(&app, width, height);
        assert!(
            text.contains("refused for 6.10 s.") && text.contains("✓ node-3"),
            "{text}"
        );
    }
    press(&mut app, KeyCode::Esc);
    let text = drawn(&app, 120, 36);
    assert!(
        text.contains(closing) && !text.contains("✓ node-3"),
        "{text}"
    );
    press(&mut app, KeyCode::Esc);
    assert_eq!(app.screen, ScreenId::Overview);
}
