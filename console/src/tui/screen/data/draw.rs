//! The keys on the left; on the right the value, the siblings and the replicas of the selected one.

use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    text::{Line, Span},
};
use std::time::Duration;

use ringmaster_ops::format;

use super::{Data, DataLine, answer, key_list::KEYS_MAX};
use crate::tui::{
    context,
    theme::Tone,
    view::View,
    widget::{self, Freshness, Rows},
};

/// Operations below the value.
const HISTORY_MAX: u16 = 4;

pub fn draw(view: &View, data: &Data, buf: &mut Buffer, area: Rect) {
    let log = data.log.len() as u16;
    let history = match log.min(HISTORY_MAX) {
        // with its heading, and an empty line above
        n if n > 0 && area.height >= 18 => n + 2,
        _ => 0,
    };
    let (rest, wide) = (Constraint::Fill(1), (area.width * 2 / 5).min(56));
    let [above, below] = Layout::vertical([rest, Constraint::Length(history)]).areas(area);
    let columns = Layout::horizontal([Constraint::Length(wide), rest]).spacing(1);
    let [keys, details] = columns.areas(above);
    draw_keys(view, data, buf, keys);
    draw_details(view, data, buf, details);
    draw_log(view, data, buf, below);
}

fn draw_keys(view: &View, data: &Data, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let list = &data.list;
    let mut rows = Rows::new(area);
    let age = |read: u64| Duration::from_millis(view.ctx.now_ms.saturating_sub(read));
    let fresh = Freshness {
        age: list.read_ms.map(age),
        stale: false,
    };
    let more = if list.is_complete || list.keys.is_empty() {
        ""
    } else {
        "+"
    };
    let prefix = match list.prefix.as_str() {
        "" => String::new(),
        prefix => format!(" of {}", format::printable(prefix)),
    };
    let title = match list.keys.len() {
        0 => format!("Keys{prefix}"),
        1 if more.is_empty() => format!("1 key{prefix}"),
        n => format!("{}{more} keys{prefix}", format::count(n as u64)),
    };
    widget::heading(buf, rows.take(1), title, fresh, theme);
    let note = if let Some(failure) = &list.failure {
        Some((Tone::Warn, format!("{} {}", theme.glyphs.warn, failure.why)))
    } else if list.keys.len() >= KEYS_MAX {
        let text = format!("{} / shows more with a prefix", theme.glyphs.sort_down);
        Some((Tone::Quiet, text))
    } else if list.keys.is_empty() && list.is_complete {
        Some((Tone::Quiet, "none".to_owned()))
    } else {
        None
    };
    let room = usize::from(rows.left()).saturating_sub(usize::from(note.is_some()));
    let selected = list.row(&data.key);
    let around = selected.unwrap_or_else(|row| row);
    let lowest = list.keys.len().saturating_sub(room);
    let from = around.saturating_sub(room / 2).min(lowest);
    let width = usize::from(area.width).saturating_sub(3);
    for (row, key) in list.keys.iter().enumerate().skip(from).take(room) {
        let (cursor, style) = if selected == Ok(row) {
            (theme.glyphs.select, theme.bold())
        } else {
            (" ", theme.plain())
        };
        let key = format::truncate(&format::printable(key), width, theme.glyphs.ellipsis);
        let line = vec![Span::raw(format!("{cursor} ")), Span::styled(key, style)];
        rows.line(buf, &Line::from(line));
    }
    if let Some((tone, text)) = note {
        let text = format::truncate(&format::printable(&text), width, theme.glyphs.ellipsis);
        rows.line(buf, &Line::styled(format!("  {text}"), theme.style(tone)));
    }
}

fn draw_details(view: &View, data: &Data, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    let mut rows = Rows::new(area);
    let shown = data.displayed();
    if data.key.is_empty() || (data.answer.is_none() && data.in_flight.is_none()) {
        draw_intro(view, buf, &mut rows);
        return;
    }
    let age = |received: u64| Duration::from_millis(view.ctx.now_ms.saturating_sub(received));
    let room = usize::from(area.width).saturating_sub(12);
    let key = format::truncate(&format::printable(&data.key), room, theme.glyphs.ellipsis);
    match shown {
        Some(answered) => {
            let fresh = Freshness {
                age: Some(age(answered.received_ms)),
                stale: false,
            };
            widget::heading(buf, rows.take(1), key, fresh, theme);
        }
        None => rows.line(buf, &Line::styled(format!(" {key}"), theme.bold())),
    }
    if let Some(flight) = &data.in_flight {
        let text = format!(
            " {} {} {} … {}",
            theme.glyphs.busy,
            flight.request.op.verb(),
            format::printable(flight.request.op.key()),
            format::age(age(flight.since_ms))
        );
        rows.line(buf, &Line::styled(text, theme.style(Tone::Busy)));
    }
    match shown {
        Some(answered) => answer::draw(view, data, &answered.answer, buf, rows.rest()),
        None if data.in_flight.is_none() => {
            rows.line(buf, &Line::styled(" Enter reads it", theme.quiet()));
        }
        None => {}
    }
}

fn draw_intro(view: &View, buf: &mut Buffer, rows: &mut Rows) {
    let theme = &view.theme;
    let line = |command: &str, what: &str| {
        Line::from(vec![
            Span::styled(format!(" {}", format::left(command, 23)), theme.bold()),
            Span::styled(what.to_owned(), theme.quiet()),
        ])
    };
    rows.skip(1);
    rows.lines(
        buf,
        [
            line("Enter", "read the key"),
            line("/", "keys with a prefix"),
            line(":get user:42", "any key"),
            line(":put user:42 {\"n\": 1}", "JSON or text"),
            line(":del user:42", "asks first"),
        ],
    );
    if view.ctx.read_only {
        rows.skip(1);
        let text = if view.ctx.link.is_file {
            " this is a file: it has no keys"
        } else {
            " read-only: put and del are refused"
        };
        rows.line(buf, &Line::styled(text, theme.quiet()));
    }
}

fn draw_log(view: &View, data: &Data, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    if area.height < 3 {
        return;
    }
    let mut rows = Rows::new(area);
    rows.skip(1);
    rows.line(buf, &Line::styled(" History", theme.bold()));
    let room = usize::from(rows.left());
    let width = usize::from(area.width);
    let line = |l: &DataLine| {
        let (time, took) = (
            format::event_time(l.at, view.ctx.utc),
            format!("  {} ms", l.took_ms),
        );
        // width of the other columns, and one free cell on the right
        let rest = time.len() + took.len() + 36;
        let summary = width.saturating_sub(rest);
        let summary = format::truncate(&l.summary, summary, theme.glyphs.ellipsis);
        let (glyph, tone) = match l.tone {
            context::Tone::Info => (theme.glyphs.good, Tone::Good),
            context::Tone::Warning => (theme.glyphs.warn, Tone::Warn),
            context::Tone::Error => (theme.glyphs.bad, Tone::Bad),
        };
        Line::from(vec![
            Span::styled(format!(" {time}  "), theme.quiet()),
            Span::styled(format!("{glyph} "), theme.style(tone)),
            Span::raw(format::left(l.verb, 4)),
            Span::raw(format::left(&format::printable(&l.key), 24)),
            Span::raw(format!("  {summary}")),
            Span::styled(took, theme.quiet()),
        ])
    };
    rows.lines(buf, data.log.iter().rev().take(room).map(line));
}
