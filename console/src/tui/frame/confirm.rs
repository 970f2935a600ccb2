//! The confirmation dialog: the effects of an action, and the text to type.

use ratatui::{
    buffer::Buffer,
    layout::{Margin, Rect},
    text::{Line, Span},
};
use ringmaster_ops::format;

use crate::tui::{
    action::Action,
    context::Confirm,
    panel::{KeyHint, Panel},
    theme::{Theme, Tone},
    view::View,
    widget::{self, Rows, cells},
};

const KEYS: &[KeyHint] = &[
    Action::Enter.hint("confirm").labelled("Enter"),
    Action::Back.hint("cancel").labelled("Esc"),
];
const WIDTH_MAX: u16 = 84;
/// Columns of border and padding on each side.
const SIDE: u16 = 3;
/// Cells of the input row before the typed text.
const LEAD: u16 = 3;

/// Draws the dialog in the middle of `area`, which turns grey; returns the cursor position.
pub(super) fn draw(
    view: &View,
    confirm: &Confirm,
    buf: &mut Buffer,
    area: Rect,
) -> Option<(u16, u16)> {
    let theme = &view.theme;
    let width = area.width.saturating_sub(4).clamp(20, WIDTH_MAX);
    let mut lines = lines(confirm, theme, usize::from(width - 2 * SIDE));
    let has_input = !confirm.expected.is_empty();
    let needed = cells(lines.len()).saturating_add(u16::from(has_input) + 2);
    let padding = u16::from(needed.saturating_add(2) <= area.height);
    let place = widget::centered(area, width, needed + 2 * padding);
    widget::grey(buf, area, theme);
    // a blank column on each side separates it from the text behind
    widget::clear(buf, widget::centered(area, width + 2, place.height));
    let panel = Panel::new(format::printable(&confirm.title)).focused(true);
    let inside = panel.keys(KEYS).draw(view, buf, place).text;
    let mut rows = Rows::new(inside.inner(Margin::new(1, padding)));
    // if the dialog does not fit, shows its end with the input
    let room = usize::from(rows.left().saturating_sub(has_input.into()));
    let skip = lines.len().saturating_sub(room);
    if let Some(first) = lines.get_mut(skip).filter(|_| skip > 0) {
        let (glyph, hidden) = (theme.glyphs.warn, format::plural(skip + 1, "line"));
        let text = format!("{glyph} {hidden} hidden: enlarge the terminal");
        *first = Line::styled(text, theme.style(Tone::Warn));
    }
    rows.lines(buf, lines.into_iter().skip(skip));
    let row = rows.take(has_input.into());
    let room = usize::from(row.width.saturating_sub(LEAD + 1));
    let typed = widget::name_end(&format::printable(confirm.input.value()), room);
    let cursor = (row.x + LEAD + cells(format::width(&typed)), row.y);
    let input = vec![
        Span::styled("> ", theme.key()),
        Span::styled(typed, theme.bold()),
    ];
    widget::command(buf, row, input.into(), theme);
    (!row.is_empty()).then_some(cursor)
}

/// All above the input.
fn lines(confirm: &Confirm, theme: &Theme, width: usize) -> Vec<Line<'static>> {
    let wrap = |text: String, style| widget::wrap(&text, style, width, 2, 4);
    let bullet = if confirm.effects.len() > 1 {
        "• "
    } else {
        ""
    };
    let effect = |text| wrap(format!("{bullet}{text}"), theme.plain());
    let mut lines: Vec<Line> = confirm.effects.iter().flat_map(effect).collect();
    lines.push(Line::default());
    if let Some(why) = &confirm.error {
        let why = format!("{} {why}", theme.glyphs.bad);
        lines.extend(wrap(why, theme.style(Tone::Bad)));
    }
    lines.push(if confirm.expected.is_empty() {
        Line::styled("Press Enter to confirm.", theme.bold())
    } else {
        Line::from(vec![
            Span::raw("Type "),
            Span::styled(format::printable(confirm.asked()), theme.key()),
            Span::raw(" and press Enter."),
        ])
    });
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tui::{context::ConfirmAction, fixture};

    #[test]
    fn hidden_effects_are_counted() {
        let effects: Vec<String> = (0..9).map(|n| format!("effect {n}")).collect();
        let (title, word) = ("Merge".to_owned(), "merge".to_owned());
        let confirm = Confirm::new(ConfirmAction::Cancel, title, effects, &word);
        let app = fixture::healthy();
        let shown = |height| {
            let area = Rect::new(0, 0, 60, height);
            let mut buf = Buffer::empty(area);
            draw(&View::new(&app), &confirm, &mut buf, area);
            let cells = buf.content.iter();
            cells.map(ratatui::buffer::Cell::symbol).collect::<String>()
        };
        assert!(shown(30).contains("effect 0") && !shown(30).contains("hidden"));
        let low = shown(10);
        assert!(
            low.contains("5 lines hidden") && low.contains("effect 8"),
            "{low}"
        );
        assert!(low.contains("Type merge"), "{low}");
        assert!(low.contains("╰─ Enter confirm  Esc cancel ─"), "{low}");
    }
}
