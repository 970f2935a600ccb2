//! The locks that are held, with their holders and waiters.

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_ops::{
    cluster::{locks::Held, top::missing_note},
    format,
};

use super::{
    figures::{self, age, counted, unknown},
    list::List,
    section::Section,
};
use crate::tui::{
    message::top::LOCKS_MAX,
    screen::{
        interface::{Action, View},
        top::{Top, cursor::Pane},
    },
    theme::Tone,
    widget::table::{Cell, Column},
};

pub fn draw(view: &View, top: &Top, buf: &mut Buffer, area: Rect) {
    let (report, locks) = (&top.reports.locks, top.locks());
    let mut section = Section::new(view, top, Pane::Locks, "Locks");
    section.name_prefix();
    section.shows(report, "locks");
    let prefix = &top.reports.scope().prefix;
    let rights = view.cluster.limited_rights();
    let (mut empty, remark) = if rights.is_some_and(|rights| !rights.may_read(prefix)) {
        (
            "No lock is held on the keys that this token may read.",
            "The token may not read all locks.",
        )
    } else if view.cluster.serves_redis() {
        (
            "No lock is held, except perhaps by Redis clients: theirs are ordinary keys.",
            "Locks of Redis clients are not listed.",
        )
    } else {
        ("No lock is held.", "")
    };
    if let Some(report) = &report.value {
        let is_cut = locks.len() >= LOCKS_MAX || report.is_partial;
        let more = if is_cut { "+" } else { "" };
        section.figure = format!("{}{more} held", locks.len()).into();
        if report.is_partial {
            empty = "The locks are unknown.";
            section.warn("locks may be missing: too few replicas report".to_owned());
        }
    }
    let load = top.load().filter(|_| !locks.is_empty());
    if let Some(note) = load.and_then(|load| missing_note(&load.missing)) {
        section.warn(format!("waiters {note}"));
    }
    section.keys = vec![
        Action::Enter.hint("open"),
        Action::ReleaseLock.hint("release"),
    ];
    let list = List {
        columns: vec![
            Column::left("NAME", 8, 0),
            Column::left("HOLDER", 6, 0).at_most(usize::from(area.width / 3)),
            Column::right("HELD", 4, 0),
            Column::right("TTL", 4, 0),
            Column::right("WAIT", 4, 0),
        ],
        rows: locks.iter().map(|lock| cells(view, top, lock)).collect(),
        yields: Some(1),
        ..List::default()
    };
    section.list(buf, area, list, [empty, remark]);
}

fn cells(view: &View, top: &Top, lock: &Held) -> Vec<Cell> {
    let (theme, waiters) = (&view.theme, top.waiters(lock));
    let held = format::between(lock.claim.since, view.utc);
    let report = top.reports.locks.value.as_ref();
    let is_suspect = report.is_some_and(|locks| locks.may_be_forgotten(lock, view.utc));
    let style = if is_suspect {
        theme.style(Tone::Warn)
    } else {
        theme.plain()
    };
    let passed = view.now_ms.saturating_sub(top.reports.locks.received_ms) as f64 / 1_000.0;
    let ttl = match lock.ttl {
        Some(ttl) => age(format::whole(ttl - passed)).into(),
        None if is_suspect => Cell::styled(format!("{} none", theme.glyphs.warn), style),
        None => Cell::styled("none", theme.quiet()),
    };
    vec![
        Cell::styled(figures::key(&lock.key), style),
        format::printable(&lock.claim.holder).into(),
        Cell::styled(age(held.as_secs()), style),
        ttl,
        waiters.map_or_else(|| unknown(theme), |count| counted(count, theme)),
    ]
}
