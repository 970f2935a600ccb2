//! Clicks and the wheel. No click confirms anything: while a dialog or the prompt is open, the mouse does nothing.

use crossterm::event::{MouseButton, MouseEvent, MouseEventKind};
use ratatui::layout::Position;

use super::{App, act};
use crate::tui::{
    action::{Action, ScreenId},
    context::Cause,
    screen::procedures::restart,
    target::Target,
};

/// The second click of a double click comes within this time.
const DOUBLE_MS: u64 = 400;

pub(super) fn handle(app: &mut App, event: MouseEvent) {
    if app.ctx.confirm.is_some() || app.ctx.prompt.is_some() || app.ctx.output.is_some() {
        return;
    }
    let position = Position::new(event.column, event.row);
    match event.kind {
        MouseEventKind::Down(MouseButton::Left) => click(app, position),
        MouseEventKind::ScrollUp => scroll(app, position, -1),
        MouseEventKind::ScrollDown => scroll(app, position, 1),
        _ => {}
    }
}

fn click(app: &mut App, position: Position) {
    let (mut screen, now_ms) = (app.ctx.screen, app.ctx.now_ms);
    let before = app.click.take();
    let target = match app.ctx.targets.at(position) {
        Some(Target::Key(action)) => return press(app, action),
        Some(target) => target,
        None => return,
    };
    if matches!(target, Target::Event(_)) {
        screen = ScreenId::Events;
        app.ctx.open(screen);
    }
    let selects = matches!(target, Target::Node(_) | Target::Item(..));
    if selects && before.is_some_and(|(first, at)| first == target && now_ms < at + DOUBLE_MS) {
        return act::act(app, screen, Action::Enter);
    }
    let command = app.screens.get_mut(screen).point(&mut app.ctx, &target);
    act::run_or_warn(app, command);
    app.click = Some((target, now_ms));
}

/// Two keys cancel a running procedure without a dialog, which a click must not do.
fn press(app: &mut App, action: Action) {
    match action {
        Action::Cancel if app.ctx.running().is_some() => return restart::ask_cancel(&mut app.ctx),
        // each click counts as the first `Q`
        Action::Quit => app.ctx.end_notification(Cause::QuitArmed),
        _ => {}
    }
    let screen = app.ctx.screen;
    act::act(app, screen, action);
}

fn scroll(app: &mut App, position: Position, by: isize) {
    if let Some(panel) = app.ctx.targets.panel_at(position) {
        let screen = app.screens.get_mut(app.ctx.screen);
        let command = screen.scroll(&mut app.ctx, panel, by);
        act::run_or_warn(app, command);
    }
}
