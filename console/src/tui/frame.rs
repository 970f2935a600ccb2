//! Draws the open screen and the frame around it, in a layout for the terminal's size.
//!
//! Drawing only reads the console's state, and works for every size.

mod confirm;
mod footer;
mod headline;
mod menu;
mod output;
mod prompt;
mod tabs;
mod waiting;

use ratatui::{buffer::Buffer, layout::Rect, text::Line};

use crate::tui::{
    app::App,
    context::PromptKind,
    screen::Screens,
    view::{FRAME_ROWS, Size, View},
    widget,
};

/// Smaller terminals show only this size.
pub const MIN_WIDTH: u16 = 60;
pub const MIN_HEIGHT: u16 = 16;

/// Returns the position of the terminal's cursor, if it is visible.
pub fn draw(buf: &mut Buffer, area: Rect, app: &App) -> Option<(u16, u16)> {
    draw_view(buf, area, &View::new(&app.ctx), &app.screens)
}

pub fn draw_view(
    buf: &mut Buffer,
    area: Rect,
    view: &View,
    screens: &Screens,
) -> Option<(u16, u16)> {
    let (ctx, theme) = (view.ctx, &view.theme);
    ctx.targets.clear();
    if area.width < MIN_WIDTH || area.height < MIN_HEIGHT {
        let text = format!(
            "need {MIN_WIDTH}x{MIN_HEIGHT}, have {}x{}",
            area.width, area.height
        );
        widget::draw_line(buf, area, &Line::raw(text));
        return None;
    }
    let mut rows = widget::Rows::new(area);
    let [top, second, body, foot] =
        [1, 1, area.height - FRAME_ROWS, 1].map(|height| rows.take(height));
    let size = Size::of(body);
    // a frozen screen must not hide an outage
    let live = ctx.frozen.is_some().then(|| View::live(ctx));
    let live = live.as_ref().unwrap_or(view);
    tabs::draw(live, buf, top, size);
    let screen = screens.get(ctx.screen);
    let past = ctx.moment.filter(|_| screen.shows_moment());
    headline::draw(live, buf, second, size, past);
    if screen.needs_cluster() && view.is_empty() {
        waiting::draw(view, buf, body);
    } else {
        screen.draw(view, buf, body);
        if view.standing.level.is_outdated() && screen.is_outdated_with_cluster(ctx) {
            widget::grey(buf, body, theme);
        }
    }
    let mut cursor = None;
    // the data screen draws the value that is edited
    match ctx.prompt.as_ref().filter(|p| p.kind != PromptKind::Value) {
        Some(prompt) => {
            menu::draw(view, prompt, buf, body);
            cursor = prompt::draw(view, prompt, buf, foot);
        }
        None => footer::draw(live, buf, foot, size),
    }
    if let Some(output) = &ctx.output {
        output::draw(view, output, buf, body);
    }
    if let Some(toast) = ctx.notification() {
        widget::toast::draw(buf, body, &toast.text, toast.tone, theme);
    }
    if let Some(confirm) = &ctx.confirm {
        cursor = confirm::draw(view, confirm, buf, body);
    }
    if theme.is_ascii() {
        widget::to_ascii(buf, area);
    }
    cursor
}
