//! One line of input: `:` for commands, `/` for filters, `key` for the locator.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use crate::tui::{
    action::ScreenId,
    context::{Prompt, PromptKind},
    screen::data::ttl,
    theme::Tone,
    view::View,
    widget,
};

/// Draws the prompt on the first line of `area`; returns the cursor position. Long text scrolls
/// with the cursor.
pub(super) fn draw(
    view: &View,
    prompt: &Prompt,
    buf: &mut Buffer,
    area: Rect,
) -> Option<(u16, u16)> {
    if area.is_empty() {
        return None;
    }
    let theme = &view.theme;
    let lead = match prompt.kind {
        PromptKind::Command => " :",
        PromptKind::Filter => " /",
        PromptKind::Locate => " key ",
        PromptKind::Value => " ",
        PromptKind::Ttl => " time to live ",
        PromptKind::NewKey => " new key ",
        PromptKind::Limit => &format!(
            " limit {}, requests a second: ",
            widget::excerpt(&prompt.subject, usize::from(area.width / 2))
        ),
    };
    let room = usize::from(area.width).saturating_sub(format::width(lead) + 1);
    let text = format::printable(prompt.input.value());
    // a line break takes two cells
    let before: String = prompt
        .input
        .value()
        .chars()
        .take(prompt.input.cursor())
        .collect();
    let before = format::printable(&before);
    let (mut skip, mut visible) = (0, before.chars());
    while format::width(visible.as_str()) > room {
        visible.next();
        skip += 1;
    }
    let at = format::width(lead) + format::width(visible.as_str());
    let shown: String = text.chars().skip(skip).collect();
    let line = Line::from(vec![
        Span::styled(lead, theme.key()),
        Span::raw(format::truncate(&shown, room + 1, "")),
        Span::styled(prompt.ghost(), theme.quiet()),
    ]);
    let taken = line.width();
    widget::draw_line(buf, area, &line);
    widget::draw_right(buf, area, &hint(view, prompt), taken + 2);
    let [row, _] = widget::above(area, 1);
    buf.set_style(row.intersection(buf.area), theme.shade());
    let x = area.x + (at as u16).min(area.width - 1);
    Some((x, area.y))
}

/// What may be typed, and the keys with their descriptions. An error replaces both.
fn hint(view: &View, prompt: &Prompt) -> Line<'static> {
    let theme = &view.theme;
    let toast = view.ctx.notification();
    if let Some(error) = &prompt.error
        && toast.is_none_or(|toast| toast.text != *error)
    {
        let text = format!("{} {} ", theme.glyphs.warn, format::printable(error));
        return Line::styled(text, theme.style(Tone::Warn));
    }
    let (cancel, clear) = (("Esc", "cancel"), ("Esc", "clear"));
    let (syntax, keys): (&str, &[(&str, &str)]) = match prompt.kind {
        PromptKind::Command if prompt.input.value().starts_with("put ") => {
            ("KEY VALUE [--ttl 30s], or KEY alone to edit", &[])
        }
        PromptKind::Ttl => (ttl::SYNTAX, &[("Enter", "set"), cancel]),
        PromptKind::Command => ("", &[("Tab", "complete"), ("Enter", "run"), cancel]),
        PromptKind::Limit => ("500, or 500 2h; 0 blocks", &[cancel]),
        PromptKind::Value => ("", &[]),
        PromptKind::NewKey => ("", &[("Enter", "edit its value"), cancel]),
        PromptKind::Filter if !prompt.subject.is_empty() => {
            (&prompt.subject, &[("Enter", "keep"), clear])
        }
        PromptKind::Filter if view.ctx.screen == ScreenId::Data => {
            ("any part of a key", &[("Enter", "keep"), clear])
        }
        PromptKind::Filter if view.ctx.screen == ScreenId::Help => ("", &[clear]),
        PromptKind::Filter => ("text !not  ~fuzzy  column:text", &[clear]),
        PromptKind::Locate => ("", &[("Enter", "show its replicas"), cancel]),
    };
    let mut line = Line::from(Span::styled(format!("{syntax} "), theme.quiet()));
    for (key, what) in keys {
        line.push_span(Span::styled(format!(" {key}"), theme.key()));
        line.push_span(Span::styled(format!(" {what} "), theme.quiet()));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tui::fixture;

    #[test]
    fn long_input_scrolls_with_the_cursor() {
        let area = Rect::new(0, 0, 12, 1);
        let mut buf = Buffer::empty(area);
        let (app, prompt) = (
            fixture::healthy(),
            Prompt::new(PromptKind::Filter, "abcdefghijklmnop"),
        );
        let cursor = draw(&View::new(&app), &prompt, &mut buf, area);
        let text: String = buf
            .content
            .iter()
            .map(ratatui::buffer::Cell::symbol)
            .collect();
        assert_eq!(text, " /hijklmnop ");
        assert_eq!(cursor, Some((11, 0)));
    }
}
