//! Clicks and the wheel act on what was drawn under the pointer.

use crossterm::event::{MouseButton, MouseEvent, MouseEventKind};

use super::*;
use crate::tui::context::rows::MemberColumn;

/// Sends the event to the first place below row `from` that shows `text`.
fn at(app: &mut App, from: usize, text: &str, kind: MouseEventKind) {
    let drawn = screen(app);
    let mut rows = drawn.lines().enumerate().skip(from);
    let found = rows.find_map(|(row, line)| Some((row, line.split_once(text)?.0.chars().count())));
    let (row, column) = found.unwrap_or_else(|| panic!("no {text:?}:\n{drawn}"));
    let event = MouseEvent {
        kind,
        column: column as u16,
        row: row as u16,
        modifiers: KeyModifiers::NONE,
    };
    update(app, Msg::Mouse(event));
}

fn click(app: &mut App, from: usize, text: &str) {
    at(app, from, text, MouseEventKind::Down(MouseButton::Left));
}

#[test]
fn a_click_opens_a_tab_and_an_alarming_headline_opens_the_doctor() {
    let mut app = app();
    click(&mut app, 0, "Ring");
    assert_eq!(app.screen, ScreenId::Ring);
    click(&mut app, 1, "HEALTHY");
    assert_eq!(app.screen, ScreenId::Ring);
    let mut app = fixture::one_dead();
    click(&mut app, 1, "node-3 is dead");
    assert_eq!(app.screen, ScreenId::Doctor);
}

#[test]
fn a_click_selects_a_node_and_a_double_click_opens_it() {
    let mut app = app();
    click(&mut app, 2, "node-2  ");
    assert_eq!(
        (app.screen, app.table.selected.clone()),
        (ScreenId::Overview, Some(id("node-2")))
    );
    let (later, utc) = (app.now_ms + 1_000, app.utc);
    app.set_time(later, utc);
    click(&mut app, 2, "node-2  ");
    assert_eq!(app.screen, ScreenId::Overview);
    click(&mut app, 2, "node-2  ");
    assert_eq!(app.screen, ScreenId::Members);
}

#[test]
fn a_click_on_an_arc_highlights_its_node() {
    let mut app = app();
    typed(&mut app, "4");
    // the first arc begins at the top, and the last one ends there
    click(&mut app, 5, "█");
    assert_eq!(app.highlight(), Some(&id("node-3")));
}

#[test]
fn a_column_head_sorts_and_then_reverses() {
    let mut app = app();
    click(&mut app, 2, "KEYS");
    assert_eq!(
        (app.table.sort, app.table.descending),
        (MemberColumn::Keys, false)
    );
    click(&mut app, 2, "KEYS");
    assert_eq!(
        (app.table.sort, app.table.descending),
        (MemberColumn::Keys, true)
    );
}

#[test]
fn the_wheel_moves_the_cursor_of_the_panel_under_it_only() {
    let mut app = app();
    at(&mut app, 2, "Requests", MouseEventKind::ScrollDown);
    assert_eq!(app.table.selected, None);
    at(&mut app, 2, "STATE", MouseEventKind::ScrollDown);
    assert_eq!(app.table.selected, Some(id("node-2")));
}

#[test]
fn a_key_hint_asks_and_no_click_answers() {
    let mut app = app();
    click(&mut app, 2, "R restart");
    assert!(app.confirm.is_some(), "{}", screen(&app));
    click(&mut app, 0, "Ring");
    assert!(app.confirm.is_some() && app.screen == ScreenId::Overview);
}
