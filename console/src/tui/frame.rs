//! Draws the open screen and the frame around it, in a layout for the terminal's size.
//!
//! Drawing only reads the console's state, and works for every size.

mod footer;
mod headline;
mod menu;
mod tabs;
mod waiting;

use ratatui::{buffer::Buffer, layout::Rect, text::Line};

use crate::tui::{
    action::ScreenId,
    app::App,
    context::{self, PromptKind},
    screen::{Screens, data::ttl},
    theme::Tone,
    view::{FRAME_ROWS, Size, View},
    widget::{self, confirm::Confirm, prompt::Prompt, toast::Toast},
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
    headline::draw(live, buf, second, size);
    let screen = screens.get(ctx.screen);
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
            cursor = draw_prompt(view, prompt, buf, foot);
        }
        None => footer::draw(live, buf, foot, size),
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
    prompt: &context::Prompt,
    buf: &mut Buffer,
    area: Rect,
) -> Option<(u16, u16)> {
    let lead = match prompt.kind {
        PromptKind::Command => ":",
        PromptKind::Filter => "/",
        PromptKind::Locate => "key ",
        PromptKind::Value => "",
        PromptKind::Ttl => "time to live ",
        PromptKind::NewKey => "new key ",
        PromptKind::Limit => "requests a second: ",
    };
    let (cancel, clear) = (("Esc", "cancel"), ("Esc", "clear"));
    let (syntax, keys): (&str, &[(&str, &str)]) = match prompt.kind {
        PromptKind::Command if prompt.input.value().starts_with("put ") => {
            ("KEY VALUE, or KEY alone to give a time to live", &[])
        }
        PromptKind::Ttl => (ttl::SYNTAX, &[("Enter", "set"), cancel]),
        PromptKind::Command => ("", &[("Tab", "complete"), ("Enter", "run"), cancel]),
        PromptKind::Limit => ("500, or 500 2h; 0 blocks", &[cancel]),
        PromptKind::Value => ("", &[]),
        PromptKind::NewKey => ("", &[("Enter", "edit its value"), cancel]),
        PromptKind::Filter if view.ctx.screen == ScreenId::Data => {
            ("any part of a key", &[("Enter", "keep"), clear])
        }
        PromptKind::Filter => ("text  !not  ~fuzzy  column:text", &[clear]),
        PromptKind::Locate => ("", &[("Enter", "show its replicas"), cancel]),
    };
    let ghost = prompt.ghost();
    let widget = Prompt {
        lead,
        text: prompt.input.value(),
        cursor: prompt.input.cursor(),
        ghost: &ghost,
        syntax,
        keys,
        error: prompt.error.as_deref(),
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
        effects: &confirm.effects,
        word: &confirm.expected,
        typed: confirm.input.value(),
        refused: confirm.error.as_deref(),
    };
    widget.render(view, buf, area)
}
