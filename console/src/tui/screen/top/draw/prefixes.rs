//! The folders below the present prefix, with their load and size.

use ratatui::{buffer::Buffer, layout::Rect, text::Span};
use ringmaster_ops::format;
use ringmaster_shared::api::top::WINDOW_SECONDS;

use super::{
    OPEN_IN_DATA,
    figures::{self, marked, rate, unknown},
    list::{BAR, List},
    section::Section,
};
use crate::tui::{
    screen::{
        interface::{Action, BACK, Target, View},
        top::{
            Top,
            cursor::Pane,
            rows::{Name, Order, PrefixRow},
        },
    },
    theme::NodeColor,
    widget::table::{Cell, Column, Sort},
};

/// Each with the order that a click on it selects.
const COLUMNS: [(Column, Option<Order>); 7] = [
    (Column::left("PREFIX", 8, 0), None),
    (BAR, None),
    (Column::right("READS/s", 7, 0), Some(Order::Load)),
    (Column::right("WRITES/s", 8, 0), Some(Order::Load)),
    (Column::right("KEYS", 6, 2), Some(Order::Keys)),
    (Column::right("SIZE", 6, 1), Some(Order::Size)),
    (Column::right("TTL", 4, 3), None),
];

pub fn order_of(column: usize) -> Option<Order> {
    COLUMNS.get(column)?.1
}

pub fn draw(view: &View, top: &Top, buf: &mut Buffer, area: Rect, is_compact: bool) {
    let (theme, reports) = (&view.theme, &top.reports);
    let mut section = Section::new(view, top, Pane::Prefixes, "Prefixes");
    section.shows_load();
    section.also_shows(&reports.sizes, "sizes");
    section.shows_limits(true);
    if let Some(report) = &reports.load.value {
        let total = marked(&rate(report.total.requests), report.estimated);
        let window = format!(
            " requests/s · {} {WINDOW_SECONDS} s",
            reports.at.map_or("last", |_| "over")
        );
        section.figure = vec![Span::styled(total, theme.bold()), window.into()].into();
    }
    section.keys = vec![Action::Enter.hint("narrow"), OPEN_IN_DATA];
    section.keys.extend((!top.wider.is_empty()).then_some(BACK));
    let next = if is_compact {
        "other panels"
    } else {
        "next panel"
    };
    section.keys.push(Action::NextPanel.hint(next));
    if reports.at.is_some() {
        section.warn("keys, sizes and locks are those of the present".to_owned());
        let earlier = Action::InTime(-1).hint("earlier");
        let later = Action::InTime(1).hint("later");
        // the clients are in another panel
        section.keys.rotate_right(1);
        section.keys.splice(1..1, [earlier, later]);
        section.keys.retain(|hint| *hint != BACK);
    }
    section.keys.extend([
        Action::Peak.hint("peak"),
        super::LIMIT,
        Action::InTime(-12).hint("earlier"),
        Action::Sort.hint("sort"),
    ]);
    let rows = top.prefixes();
    let sorted = COLUMNS
        .iter()
        .position(|(_, order)| *order == Some(top.order));
    let list = List {
        columns: COLUMNS.map(|(column, _)| column).to_vec(),
        rows: rows.iter().map(|row| cells(view, top, row)).collect(),
        bars: Some((
            rows.iter().map(|row| top.order.measure(row)).collect(),
            theme.node(NodeColor(1)),
        )),
        sort: sorted
            .filter(|_| top.order != Order::Load)
            .map(|column| Sort {
                column,
                descending: true,
            }),
        ..List::default()
    };
    let empty = if reports.sizes.value.is_some() && reports.scope().client.is_none() {
        "No keys, and no requests."
    } else {
        "No requests."
    };
    for (column, place) in section.list(buf, area, list, [empty, ""]).heads {
        view.target(place, Target::Column(column));
    }
}

fn cells(view: &View, top: &Top, row: &PrefixRow) -> Vec<Cell> {
    let (theme, reports) = (&view.theme, &top.reports);
    let name = match &row.name {
        Name::Prefix(prefix) if *prefix != reports.scope().prefix => {
            let is_limited = top
                .limits()
                .iter()
                .any(|limit| limit.selector.prefix.as_ref() == Some(prefix));
            let mark = if is_limited { " (limited)" } else { "" };
            Cell::styled(format!("{}{mark}", figures::key(prefix)), theme.bold())
        }
        Name::Prefix(_) => "(no folder)".into(),
        _ => Cell::styled("other", theme.quiet()),
    };
    let is_sampled = top.is_sampled();
    let rates = row
        .load
        .map(|load| [load.reads, load.writes].map(|keys| marked(&rate(keys), is_sampled).into()));
    let style = theme.quiet_if(reports.sizes.is_outdated(view.now_ms));
    let sizes = row.size.map(|size| {
        let figure = |text: String| Cell::styled(marked(&text, size.estimated), style);
        let expiring = format::share(size.expiring as usize, size.keys as usize);
        [
            figure(format::count_short(size.keys)),
            figure(format::bytes(size.bytes)),
            Cell::styled(expiring, theme.quiet()),
        ]
    });
    let mut cells = vec![name];
    cells.extend(rates.unwrap_or_else(|| std::array::from_fn(|_| unknown(theme))));
    cells.extend(sizes.unwrap_or_else(|| std::array::from_fn(|_| unknown(theme))));
    cells
}
