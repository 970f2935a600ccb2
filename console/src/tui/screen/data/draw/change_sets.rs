//! The table of a folder's change sets, the latest first.

use ratatui::{buffer::Buffer, layout::Rect, text::Line};
use ringmaster_data::change_sets::{counts_text, label, state_text};
use ringmaster_ops::format;
use ringmaster_shared::api::change_sets::{ChangeSet, ChangeSetState};

use super::short;
use crate::tui::{
    action::Action,
    keymap::{BACK, SELECT},
    panel::Panel,
    screen::data::{CHANGES, change_sets::SetList},
    target::Target,
    theme::Tone,
    view::View,
    widget::table::{Column, INDENT, Table},
};

pub fn draw(view: &View, list: &SetList, folder: &str, buf: &mut Buffer, area: Rect) {
    let (theme, sets) = (&view.theme, &list.sets);
    let may_undo = |set: &ChangeSet| {
        set.is_in_effect() && set.has_plan && view.ctx.token_may_write(&set.prefix).is_ok()
    };
    let panel = Panel::new(format!("Change sets of {folder}"))
        .focused(true)
        .scrolls(CHANGES)
        .key_if(
            list.set().is_some_and(may_undo) && !view.ctx.read_only,
            Action::Undo.hint("undo this change set"),
        )
        .keys(&[
            Action::NextPanel.hint("single changes"),
            Action::Search.hint("prefix"),
            BACK,
            SELECT,
        ]);
    let inside = panel.draw(view, buf, area);
    let has_tokens = sets.iter().any(|set| !set.client.token.is_empty());
    let columns = [
        Column::of_times("TIME"),
        Column::left("NAME", 8, 0).at_most(32),
        Column::left("STATE", 7, 0),
        Column::left("KEYS", 10, 0),
        Column::left(if has_tokens { "TOKEN" } else { "CLIENT" }, 6, 0).at_most(24),
        Column::left("PREFIX", 6, 1),
        Column::left("ID", 12, 2),
    ];
    let row = |set: &ChangeSet| {
        let style = match set.state {
            ChangeSetState::Applying => theme.style(Tone::Warn),
            ChangeSetState::Incomplete => theme.style(Tone::Bad),
            ChangeSetState::Applied if set.is_in_effect() => theme.style(Tone::Good),
            _ => theme.quiet(),
        };
        vec![
            Line::raw(view.time(set.began_at)),
            Line::raw(label(set, sets)),
            Line::styled(state_text(set), style),
            Line::raw(counts_text(set)),
            Line::raw(format::printable(set.client.name())),
            Line::raw(short(
                &format::key_line(&set.prefix),
                usize::from(area.width / 4),
            )),
            Line::raw(set.id.clone()),
        ]
    };
    let shown = list.window.around(
        list.selected,
        sets.len(),
        inside.full.height.saturating_sub(1),
    );
    let table = Table {
        columns: &columns,
        rows: sets[shown.clone()].iter().map(row).collect(),
        selected: list.selected.checked_sub(shown.start),
        sort: None,
        states: Vec::new(),
    };
    for (n, place) in table.render(buf, inside.full, INDENT, theme).rows {
        view.target(place, Target::Item(CHANGES, shown.start + n));
    }
    inside.scroll_bar(view, buf, inside.full, shown.start, sets.len() + 1);
}
