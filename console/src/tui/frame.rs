//! Draws the open screen and the frame around it, in a layout for the terminal's size.
//!
//! Drawing only reads the console's state, and works for every size.

pub mod footer;
mod header;

use ratatui::{Frame, buffer::Buffer, layout::Rect, text::Line};
use ringmaster_ops::format;

use crate::tui::{
    action::ScreenId,
    app::App,
    context::{self, PromptKind},
    screen::{Screens, overview},
    theme::Tone,
    view::View,
    widget::{self, confirm::Confirm, prompt::Prompt, toast::Toast},
};

/// Smaller terminals show only this size.
pub const MIN_WIDTH: u16 = 60;
pub const MIN_HEIGHT: u16 = 16;

pub fn draw(frame: &mut Frame, app: &App) {
    let area = frame.area();
    if let Some(cursor) = draw_on(frame.buffer_mut(), area, app) {
        frame.set_cursor_position(cursor);
    }
}

/// Draws into a buffer; returns the position of the terminal's cursor, if it is visible.
pub fn draw_on(buf: &mut Buffer, area: Rect, app: &App) -> Option<(u16, u16)> {
    draw_view(buf, area, &View::new(&app.ctx), &app.screens)
}

pub fn draw_view(
    buf: &mut Buffer,
    area: Rect,
    view: &View,
    screens: &Screens,
) -> Option<(u16, u16)> {
    if area.width < MIN_WIDTH || area.height < MIN_HEIGHT {
        let text = format!(
            "need {MIN_WIDTH}x{MIN_HEIGHT}, have {}x{}",
            area.width, area.height
        );
        widget::draw_line(buf, area, &Line::raw(text));
        return None;
    }
    let (ctx, theme) = (view.ctx, &view.theme);
    let mut rows = widget::Rows::new(area);
    // low terminals have no rules
    let ruled = area.height >= 20;
    header::render(view, buf, rows.take(1));
    header::tabs(view, buf, rows.take(1));
    if ruled {
        widget::rule(buf, rows.take(1), theme);
    }
    let below = if ruled { 2 } else { 1 };
    let body = rows.take(rows.left() - below);
    if ruled {
        widget::rule(buf, rows.take(1), theme);
    }
    let foot = rows.take(1);
    let screen = screens.get(ctx.screen);
    if screen.needs_cluster() && view.is_empty() {
        overview::draw_never_connected(view, buf, body);
    } else {
        screen.draw(view, buf, body);
    }
    let mut cursor = None;
    match &ctx.prompt {
        Some(prompt) => cursor = draw_prompt(view, screens, prompt, buf, foot),
        None => footer::render(view, screen, buf, foot),
    }
    if let Some(toast) = ctx.toast.as_ref().filter(|t| t.until_ms > ctx.now_ms) {
        let tone = match toast.tone {
            context::Tone::Info => Tone::Good,
            context::Tone::Warning => Tone::Warn,
            context::Tone::Error => Tone::Bad,
        };
        let text = &toast.text;
        Toast { text, tone }.render(buf, body, theme);
    }
    if let Some(confirm) = &ctx.confirm {
        cursor = draw_confirm(view, confirm, buf, body);
    }
    if theme.is_ascii() {
        widget::to_ascii(buf, area);
    }
    cursor
}

fn draw_prompt(
    view: &View,
    screens: &Screens,
    prompt: &context::Prompt,
    buf: &mut Buffer,
    area: Rect,
) -> Option<(u16, u16)> {
    let edited;
    let lead = match prompt.kind {
        PromptKind::Command => ":",
        PromptKind::Filter => "/",
        PromptKind::Locate => "key ",
        PromptKind::Value => {
            let key = screens.data.edit.as_ref().map_or("", |edit| &edit.key);
            edited = format!("{} = ", format::truncate(&format::printable(key), 24, "…"));
            &edited
        }
    };
    let hint = match (&prompt.error, prompt.kind) {
        (Some(error), _) => error.as_str(),
        (None, PromptKind::Command) => "Tab complete   Enter run   Esc cancel",
        (None, PromptKind::Value) => "Enter write   Esc cancel",
        (None, PromptKind::Filter) if view.ctx.screen == ScreenId::Data => {
            "the start of the keys   Esc clear"
        }
        (None, PromptKind::Filter) => "text  !not  ~fuzzy  column:text   Esc clear",
        (None, PromptKind::Locate) => "Enter show on the ring   Esc cancel",
    };
    let ghost = prompt.ghost();
    let widget = Prompt {
        lead,
        text: prompt.input.value(),
        cursor: prompt.input.cursor(),
        ghost: &ghost,
        hint,
    };
    widget.render(buf, area, &view.theme)
}

fn draw_confirm(
    view: &View,
    confirm: &context::Confirm,
    buf: &mut Buffer,
    area: Rect,
) -> Option<(u16, u16)> {
    let widget = Confirm {
        title: &confirm.title,
        effects: confirm.effects.clone(),
        word: &confirm.expected,
        typed: confirm.input.value(),
        refused: confirm.error.as_deref(),
    };
    widget.render(buf, area, &view.theme)
}
