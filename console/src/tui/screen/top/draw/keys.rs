//! The keys and listings with the most load, or the largest keys.

use ratatui::{buffer::Buffer, layout::Rect, text::Span};
use ringmaster_ops::format;
use ringmaster_shared::api::{contents::KeySize, top::KeyLoad};

use super::{
    figures::{self, is_bulk, marked, rate, share},
    list::{BAR, List},
    section::Section,
};
use crate::tui::{
    screen::{
        interface::{Action, View},
        top::{Top, cursor::Pane, rows::HOT_SHARE},
    },
    theme::NodeColor,
    widget::table::{Cell, Column},
};

const KEY: Column = Column::left("KEY", 12, 0);
const COLOR: NodeColor = NodeColor(3);

fn section<'a>(view: &'a View<'a>, top: &'a Top, title: &str, other: &'static str) -> Section<'a> {
    let mut section = Section::new(view, top, Pane::Keys, title);
    section.keys = vec![Action::LargestKeys.hint(other)];
    if section.selected().is_some() {
        section.keys.push(Action::Enter.hint("open in Data"));
    }
    section
}

pub fn draw_hot(view: &View, top: &Top, buf: &mut Buffer, area: Rect) {
    let (theme, keys) = (&view.theme, top.hot_keys());
    let mut section = section(view, top, "Hot keys", "largest keys");
    section.shows_load();
    section.figure = "share of the load".into();
    let report = top.load();
    let (total, is_sampled) = report.map_or((0.0, false), |r| (r.total.weight(), r.estimated));
    // a batch gives each of its keys a part of one request, so only a listing has more keys than requests
    let has_bulk = keys.iter().any(|row| row.listing && is_bulk(&row.load));
    let mut columns = vec![KEY, BAR, Column::right("REQ/s", 5, 1)];
    columns.extend(has_bulk.then_some(Column::right("KEYS/s", 6, 0)));
    // otherwise few large requests would lead the list for no visible reason
    let has_large = keys
        .iter()
        .any(|row| row.load.weight() > 2.0 * row.load.keys());
    columns.extend(has_large.then_some(Column::right("TRAFFIC", 7, 0)));
    columns.push(Column::right("SHARE", 5, 0));
    let cells = |row: &KeyLoad| {
        let figure = |per_second| marked(&rate(per_second), is_sampled);
        let (name, requests, style) = if row.listing {
            let name = Span::styled("LIST ", theme.bold()) + Span::raw(figures::prefix(&row.key));
            (name, row.load.requests, theme.bold())
        } else {
            (
                figures::key(&row.key).into(),
                row.load.keys(),
                theme.plain(),
            )
        };
        let mut cells = vec![name, figure(requests).into()];
        cells.extend(has_bulk.then(|| Cell::styled(figure(row.load.keys()), style)));
        let traffic = format!("{}/s", format::bytes(format::whole(row.load.bytes)));
        cells.extend(has_large.then(|| marked(&traffic, is_sampled).into()));
        cells.push(Cell::styled(share(row.load.weight(), total), theme.quiet()));
        cells
    };
    let list = List {
        columns,
        rows: keys.iter().map(cells).collect(),
        bars: Some((
            keys.iter().map(|row| row.load.weight()).collect(),
            theme.node(COLOR),
        )),
        ..List::default()
    };
    let remark = match report {
        Some(report) if report.other.weight() >= total * HOT_SHARE && total > 0.0 => {
            format!(
                "The keys that are not listed (\"other\") have {}.",
                share(report.other.weight(), total)
            )
        }
        Some(report) if report.keys.len() > keys.len() => {
            "Every other key has less than 1%.".to_owned()
        }
        _ => String::new(),
    };
    let empty = match remark.as_str() {
        "" if total > 0.0 => "No key stands out.",
        "" => "No requests.",
        remark => remark,
    };
    section.list(buf, area, list, [empty, &remark]);
}

pub fn draw_largest(view: &View, top: &Top, buf: &mut Buffer, area: Rect) {
    let (sizes, keys) = (&top.reports.sizes, top.largest_keys());
    let mut section = section(view, top, "Largest keys", "hot keys");
    section.name_prefix();
    section.shows(sizes, "sizes");
    if let Some(sizes) = &sizes.value {
        section.lacks(&sizes.missing);
        if sizes.total.estimated {
            section.figure = "in a sample".into();
        }
    }
    let cells = |row: &KeySize| {
        vec![
            figures::key(&row.key).into(),
            format::bytes(row.bytes).into(),
        ]
    };
    let list = List {
        columns: vec![KEY, BAR, Column::right("SIZE", 6, 0)],
        rows: keys.iter().map(cells).collect(),
        bars: Some((
            keys.iter().map(|row| row.bytes as f64).collect(),
            view.theme.node(COLOR),
        )),
        ..List::default()
    };
    section.list(buf, area, list, ["No keys.", ""]);
}
