//! The changes of a key or folder, the latest first, above what the selected one did to the value.

use ratatui::{buffer::Buffer, layout::Rect, text::Line};
use ringmaster_client::history::{ChangeKind, Keys};
use ringmaster_data::{
    change_sets::title,
    diff::Mark,
    history::{self, Change, time_text},
};
use ringmaster_ops::format;

use super::{change_sets, short};
use crate::tui::{
    action::Action,
    keymap::{BACK, SELECT},
    panel::Panel,
    screen::data::{CHANGES, VALUE, changes::ChangeList},
    target::Target,
    theme::Tone,
    view::View,
    widget::{
        self, Rows, above, cells,
        table::{Column, INDENT, Table},
    },
};

const NOTE_LINES_MAX: usize = 3;

pub fn draw(view: &View, list: &ChangeList, buf: &mut Buffer, area: Rect) {
    let note = note(view, list, usize::from(area.width.saturating_sub(4)));
    let rows = if list.shows_sets {
        list.sets.sets.len()
    } else {
        list.changes().len().max(1) + note.len()
    };
    let [top, bottom] = above(
        area,
        cells(rows + 3)
            .min(area.height * 11 / 20)
            .max(area.height / 4),
    );
    let name = match list.keys.prefix() {
        "" => "all keys".to_owned(),
        name => {
            let end = if matches!(list.keys, Keys::Prefix(_)) {
                "…"
            } else {
                ""
            };
            short(&format::key_line(name), usize::from(area.width / 3)) + end
        }
    };
    if list.shows_sets {
        change_sets::draw(view, &list.sets, &name, buf, top);
    } else {
        draw_list(view, list, (&name, note), buf, top);
    }
    draw_diff(view, list, buf, bottom);
}

/// Why the list is not the whole truth.
fn note(view: &View, list: &ChangeList, width: usize) -> Vec<Line<'static>> {
    let coverage = list.found.as_ref().map(|found| &found.coverage);
    let text = match (&list.error, coverage) {
        (Some(error), _) => format!("The history cannot be read: {error}"),
        (None, Some(coverage)) if history::is_off(coverage) => {
            let journals = view
                .cluster
                .status
                .iter()
                .flat_map(|own| &own.value.storage.journals);
            match journals
                .map(|journal| journal.prefix.as_str())
                .collect::<Vec<_>>()
                .join(" ")
            {
                none if none.is_empty() => {
                    "History is off. To keep it, set history.prefixes on all nodes.".to_owned()
                }
                covered => format!("History is kept only for {covered} (history.prefixes)."),
            }
        }
        (None, Some(coverage)) if coverage.complete_since.is_none() => {
            format!(
                "{}.",
                format::capitalised(&history::completeness(coverage, &view.ctx.times))
            )
        }
        _ => match list
            .found
            .as_ref()
            .and_then(|found| found.change_sets_error.as_ref())
        {
            Some(why) => format!("The change sets cannot be listed: {why}"),
            None => return Vec::new(),
        },
    };
    widget::wrap(
        &format::printable(&text),
        view.theme.style(Tone::Warn),
        width,
        0,
        NOTE_LINES_MAX,
    )
}

fn draw_list(
    view: &View,
    list: &ChangeList,
    (name, note): (&str, Vec<Line>),
    buf: &mut Buffer,
    area: Rect,
) {
    let (theme, is_folder) = (&view.theme, matches!(list.keys, Keys::Prefix(_)));
    let figure = list.found.as_ref().map(|found| {
        let latest = found
            .more
            .then(|| format!("the latest {} · ", found.changes.len()));
        let since = found
            .coverage
            .complete_since
            .map(|since| format!("complete since {}", view.time(since)));
        latest.unwrap_or_default() + since.as_deref().unwrap_or("incomplete")
    });
    let may_revert = list.change().is_some() && list.has_values && !view.ctx.read_only;
    let has_sets = !list.sets.sets.is_empty();
    let panel = Panel::new(format!("History of {name}"))
        .figure(figure.unwrap_or_default())
        .focused(true)
        .scrolls(CHANGES)
        .key_if(may_revert, Action::Undo.hint("undo this change"))
        .key_if(has_sets, Action::NextPanel.hint("change sets"))
        .keys(&[Action::Search.hint("prefix"), BACK, SELECT]);
    let inside = panel.draw(view, buf, area);
    let height = inside.full.height.saturating_sub(cells(note.len()));
    let (table_area, [text, below]) = (above(inside.full, height)[0], above(inside.text, height));
    Rows::new(below).lines(buf, note);
    let changes = list.changes();
    if changes.is_empty() {
        let empty = if list.found.is_some() {
            "No change is known."
        } else {
            "Asking the members…"
        };
        return Rows::new(text).text(
            buf,
            if list.error.is_some() { "" } else { empty },
            theme.quiet(),
        );
    }
    let has_tokens = changes
        .iter()
        .flat_map(|c| &c.version.clients)
        .any(|client| !client.token.is_empty());
    let columns = [
        Column::of_times("TIME"),
        Column::left("CHANGE", 7, 0),
        Column::left("KEY", 12, 0),
        Column::left("TOKEN", 5, 0).at_most(24),
        Column::left("CLIENT", 6, 0).at_most(24),
        Column::left("ADDRESS", 7, 1),
        Column::left("NODE", 4, 2).at_most(24),
    ];
    let is_shown = [true, true, is_folder, has_tokens, true, true, true];
    let columns = only(columns, &is_shown);
    let shown = list
        .window
        .around(list.selected, changes.len(), height.saturating_sub(1));
    let row = |change: &Change| {
        let style = match change.version.change {
            _ if change.version.outcome_unknown => theme.style(Tone::Warn),
            _ if change.version.unchanged => theme.quiet(),
            ChangeKind::Deleted => theme.style(Tone::Bad),
            ChangeKind::Created => theme.style(Tone::Good),
            _ => theme.plain(),
        };
        let key = change
            .key
            .strip_prefix(list.keys.prefix())
            .filter(|rest| !rest.is_empty());
        let clients = [
            change.clients(|client| &client.token),
            change.clients(|client| &client.agent),
            change.clients(|client| &client.address),
        ];
        let mut row = vec![
            Line::raw(view.time(change.version.at)),
            Line::styled(change.kind(), style),
            Line::raw(short(
                &format::key_line(key.unwrap_or(&change.key)),
                usize::from(area.width / 3),
            )),
        ];
        row.extend(clients.map(|text| Line::raw(format::printable(&text))));
        row.push(Line::raw(change.version.node_id.to_string()));
        only(row, &is_shown)
    };
    let table = Table {
        columns: &columns,
        rows: changes[shown.clone()].iter().map(row).collect(),
        selected: list.selected.checked_sub(shown.start),
        sort: None,
        states: Vec::new(),
    };
    for (n, place) in table.render(buf, table_area, INDENT, theme).rows {
        view.target(place, Target::Item(CHANGES, shown.start + n));
    }
    inside.scroll_bar(view, buf, table_area, shown.start, changes.len() + 1);
}

fn only<T>(all: impl IntoIterator<Item = T>, is_shown: &[bool]) -> Vec<T> {
    let pairs = all.into_iter().zip(is_shown);
    pairs
        .filter_map(|(item, is_shown)| is_shown.then_some(item))
        .collect()
}

fn draw_diff(view: &View, list: &ChangeList, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let (title, time, diff) = match (list.sets.set(), list.change()) {
        (Some(set), _) if list.shows_sets => (
            format::capitalised(&title(set)),
            Some(set.began_at),
            &list.sets.diff,
        ),
        (_, Some(change)) => (
            format::key_line(&change.key).to_string(),
            Some(change.version.at),
            &list.diff,
        ),
        _ => ("Change".to_owned(), None, &list.diff),
    };
    let title = short(&title, usize::from(area.width / 2));
    let width = usize::from(area.width.saturating_sub(6));
    let room = usize::from(area.height.saturating_sub(2));
    let line = |(mark, text): &(Mark, String)| {
        let style = match mark {
            Mark::Same => theme.plain(),
            Mark::Removed => theme.style(Tone::Bad),
            Mark::Added => theme.style(Tone::Good),
            Mark::Note => theme.quiet(),
        };
        // no screen has room for more of one line
        let start: String = text.chars().take(width * room).collect();
        let (parts, sign) = (format::fold(&format::printable(&start), width), mark.sign());
        parts
            .into_iter()
            .map(move |part| Line::styled(format!("{sign} {part}"), style))
    };
    let top = list.scroll.clamped(diff.len().saturating_sub(room / 2 + 1));
    let mut lines: Vec<Line> = diff
        .iter()
        .skip(top)
        .flat_map(line)
        .take(room + 1)
        .collect();
    if !list.has_values && !list.shows_sets {
        lines.push(Line::styled(
            "Only a token that may write the keys can read their earlier values.",
            theme.quiet(),
        ));
    }
    let panel = Panel::new(title)
        .figure(
            time.map(|time| time_text(time, &view.ctx.times))
                .unwrap_or_default(),
        )
        .scrolls(VALUE)
        .key_if(
            top > 0 || lines.len() > room,
            Action::ScrollValue(1).hint("scroll").labelled("J K"),
        );
    Rows::new(panel.draw(view, buf, area).text).lines(buf, lines);
}
