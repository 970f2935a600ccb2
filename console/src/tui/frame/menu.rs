//! The menu above the `:` prompt.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use crate::tui::{
    context::{Choice, MenuEntry, Prompt},
    panel::Panel,
    view::View,
    widget::{self, Rows, cells},
};

const ROWS_MAX: usize = 12;
const WIDTH_MAX: u16 = 100;
const KEY_WIDTH: usize = 4;

pub(super) fn draw(view: &View, prompt: &Prompt, buf: &mut Buffer, body: Rect) {
    if prompt.menu.is_empty() {
        return;
    }
    let theme = &view.theme;
    // the border, a gap and the shell command
    let room = usize::from(body.height.saturating_sub(4));
    let count = prompt.menu.len().min(ROWS_MAX).min(room);
    let [_, lower] = widget::above(body, body.height.saturating_sub(cells(count + 4)));
    let [place, _] = widget::beside(lower, WIDTH_MAX);
    widget::clear(buf, place);
    let panel = Panel::new("Actions").focused(true).figure(format!(
        "{}; type to search",
        format::plural(prompt.menu.len(), "action")
    ));
    let inside = panel
        .note("↓ ↑ select  Ctrl-Y copy the command")
        .draw(view, buf, place);
    let top = prompt
        .selected
        .map_or(0, |at| (at + 1).saturating_sub(count));
    let mut rows = Rows::new(inside.full);
    for (at, entry) in prompt.menu.iter().enumerate().skip(top).take(count) {
        let row = rows.take(1);
        draw_entry(view, entry, buf, row);
        if prompt.selected == Some(at) {
            widget::select(buf, row, theme);
        }
    }
    rows.skip(1);
    if let Some(shell) = prompt
        .selected
        .and_then(|at| prompt.menu.get(at)?.shell.as_ref())
    {
        let line = Line::styled(format!("  $ {}", format::printable(shell)), theme.bold());
        rows.fitted(buf, line);
    }
}

fn draw_entry(view: &View, entry: &MenuEntry, buf: &mut Buffer, row: Rect) {
    let theme = &view.theme;
    let (style, remark) = match (&entry.why_not, &entry.choice) {
        (Some(why), _) => (
            theme.quiet(),
            why.trim_start_matches("refused: ").to_owned(),
        ),
        (None, Choice::Run(line) | Choice::Type(line)) => {
            (theme.plain(), format!(":{}", line.trim_end()))
        }
        (None, Choice::Press(_)) => (theme.plain(), String::new()),
    };
    let left = Line::from(vec![
        Span::styled(
            format!("  {}", format::left(entry.key, KEY_WIDTH)),
            theme.key(),
        ),
        Span::styled(format::printable(&entry.title), style),
    ]);
    let remark = widget::excerpt(&remark, usize::from(row.width / 2));
    widget::draw_ends(buf, row, left, &Line::styled(remark + " ", theme.quiet()));
}
