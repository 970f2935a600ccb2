//! The clients by their load. Narrowed to one, also what it watches.

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_ops::format;
use ringmaster_shared::api::top::{ClientId, ClientLoad, WINDOW_SECONDS, WatchKind, Watchers};

use super::{
    figures::{self, counted, is_bulk, marked, rate},
    list::List,
    section::Section,
};
use crate::tui::{
    screen::{
        interface::{Action, BACK, View},
        top::{Top, cursor::Pane},
    },
    theme::{NodeColor, Tone},
    widget::{
        above, cells, spark,
        table::{Cell, Column},
    },
};

/// Keeps the sparklines of steady clients apart from each other.
const SPARK_HEADROOM: f64 = 1.4;

pub fn draw(view: &View, top: &Top, buf: &mut Buffer, area: Rect) {
    let (clients, watches) = (top.clients(), top.watches());
    let is_narrowed = top.reports.scope().client.is_some();
    let has_tokens = clients.iter().any(|row| !row.client.token.is_empty());
    let mut section = Section::new(view, top, Pane::Clients, "Clients");
    section.shows_load();
    section.shows_limits(false);
    if let Some(client) = &top.reports.scope().client {
        section.title = format!("Client {}", format::printable(client.name()));
    }
    let (title, figure) = if has_tokens {
        ("TOKEN", "by token and address")
    } else {
        ("AGENT", "by agent and address")
    };
    section.figure = figure.into();
    section.keys = vec![
        if is_narrowed {
            BACK
        } else {
            Action::Enter.hint("narrow")
        },
        if top.limits().is_empty() {
            super::LIMIT
        } else {
            Action::Limit.hint("limit, or lift a limit")
        },
    ];
    // the keys of a bulk client stand in place of its sparkline, so the column stays
    let has_text = clients.iter().any(|row| is_bulk(&row.load)) || !top.limits().is_empty();
    let list = List {
        columns: vec![
            Column::left(title, 7, 0),
            Column::left("ADDRESS", 9, 0).at_most(24),
            Column::left("", WINDOW_SECONDS, if has_text { 0 } else { 3 }),
            Column::right("REQ/s", 5, 0),
            Column::right("REFUSED", 7, 1),
            Column::right("WATCHES", 7, 2),
            Column::right("TRAFFIC", 8, 1),
        ],
        rows: clients.iter().map(|row| client(view, top, row)).collect(),
        ..List::default()
    };
    if watches.is_empty() {
        let remark = if is_narrowed {
            "It has no open watch or blocking read."
        } else {
            ""
        };
        let empty = "No requests, and no open watches.";
        section.list(buf, area, list, [empty, remark]);
        return;
    }
    let watch_list = List {
        columns: vec![
            Column::left("WATCHED", 12, 0),
            Column::left("KIND", 6, 0),
            Column::right("OPEN", 4, 0),
        ],
        rows: watches.iter().map(|row| watch(view, row)).collect(),
        ..List::default()
    };
    section.draw(buf, area, |buf, inside| {
        let gap = usize::from(list.height() + watch_list.height() < usize::from(inside.height));
        let [upper, lower] = above(inside, cells(list.height() + gap));
        let selected = section.selected();
        list.draw(view, buf, upper, (Pane::Clients, 0), selected);
        watch_list.draw(view, buf, lower, (Pane::Clients, clients.len()), selected);
    });
}

fn client(view: &View, top: &Top, row: &ClientLoad) -> Vec<Cell> {
    let (theme, load) = (&view.theme, &row.load);
    let figure = |text: String| marked(&text, top.is_sampled());
    let ClientId {
        token,
        address,
        agent,
    } = &row.client;
    let is_limited = top.limits().iter().any(|limit| {
        let matches = |address| limit.selector.matches_client(token, address, agent);
        limit.selector.prefix.is_none() && address.parse().is_ok_and(matches)
    });
    let history = if is_limited {
        let admitted = figure(rate((load.requests - load.refused).max(0.0)));
        Cell::styled(format!("{admitted}/s pass"), theme.strong(Tone::Warn))
    } else if is_bulk(load) {
        let keys = match format::whole(load.keys()) {
            keys @ ..10_000 => format::count(keys),
            keys @ ..1_000_000 => format!("{}k", keys / 1_000),
            keys => format::count_short(keys),
        };
        Cell::styled(format!("{} keys/s", figure(keys)), theme.bold())
    } else {
        let samples: Vec<_> = row.history.iter().copied().map(Some).collect();
        let most = row.history.iter().copied().fold(1.0, f64::max) * SPARK_HEADROOM;
        Cell::styled(
            spark::line(&samples, most, theme),
            theme.node_muted(NodeColor(1)),
        )
    };
    let refused = if load.refused > 0.0 {
        Tone::Warn
    } else {
        Tone::Quiet
    };
    vec![
        format::printable(row.client.name()).into(),
        Cell::styled(format::printable(&row.client.address), theme.quiet()),
        history,
        figure(rate(load.requests)).into(),
        Cell::styled(figure(rate(load.refused)), theme.style(refused)),
        counted(row.watches, theme),
        figure(format!("{}/s", format::bytes(format::whole(load.bytes)))).into(),
    ]
}

fn watch(view: &View, row: &Watchers) -> Vec<Cell> {
    let quiet = view.theme.quiet();
    let kind = match row.kind {
        WatchKind::Key => "watch of a key",
        WatchKind::Prefix => "watch of a prefix",
        WatchKind::Wait => "blocking read",
    };
    let name = row.key.as_deref().map(figures::prefix);
    vec![
        name.map_or_else(|| Cell::styled("other", quiet), Cell::from),
        Cell::styled(kind, quiet),
        counted(row.count, &view.theme),
    ]
}
