//! The log of one node, newest at the bottom; it follows new lines until the operator scrolls back.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{cluster::log::NodeLog, format};
use ringmaster_shared::{
    api::log::{LogLevel, LogLine},
    event::Severity,
};

use super::view::View;
use crate::tui::{
    app::{filter::Filter, moment::time_of},
    theme::Tone,
    widget::{self, Rows},
};

/// Lines of the screen for one of the log.
const WRAPPED_MAX: usize = 4;

pub fn draw(view: &View, buf: &mut Buffer, area: Rect) {
    let Some(node) = view.app.logged_node() else {
        return;
    };
    let unread = NodeLog::default();
    let log = view.cluster.logs.get(&node).unwrap_or(&unread);
    let mut rows = Rows::new(area);
    let shown = filtered(view, log);
    let heading = rows.take(1);
    if let Some(problem) = &log.problem {
        let problem = format::printable(problem);
        let text = if log.lines.is_empty() {
            format!(" The log cannot be read: {problem}")
        } else {
            format!(" No new lines: {problem}")
        };
        rows.line(buf, &Line::styled(text, view.theme.style(Tone::Warn)));
    }
    // stops at the oldest page
    let room = usize::from(rows.left());
    let back = view.app.log.back.min(shown.len().saturating_sub(room));
    let title = format!("Log of {node}: {}", title(view, log, shown.len(), back));
    let fresh = view.fresh(log.process.as_ref());
    widget::heading(buf, heading, title, fresh, &view.theme);
    if shown.is_empty() && !log.lines.is_empty() {
        rows.line(buf, &Line::styled(" No line matches.", view.theme.quiet()));
    }
    let page = shown.into_iter().rev().skip(back).take(room);
    let width = usize::from(area.width);
    rows.fill_upwards(buf, page.map(|line| lines(view, line, width)));
}

fn title(view: &View, log: &NodeLog, shown: usize, back: usize) -> String {
    let state = &view.app.log;
    let all = log.lines.len();
    let mut parts = vec![if shown < all {
        format!("{} of {}", shown, format::plural(all, "line"))
    } else {
        format::plural(all, "line")
    }];
    match state.least {
        Some(LogLevel::Error) => parts.push("errors only".to_owned()),
        Some(_) => parts.push("warnings and errors".to_owned()),
        None => {}
    }
    if !state.filter.is_empty() {
        parts.push(format!("filter /{}", state.filter));
    }
    parts.push(if let Some(moment) = view.app.moment {
        format!("until {}", format::clock(time_of(moment)))
    } else if back == 0 {
        "following".to_owned()
    } else {
        format!("{back} newer below")
    });
    parts.join(", ")
}

/// Up to the moment that is shown, oldest first.
fn filtered<'a>(view: &View, log: &'a NodeLog) -> Vec<&'a LogLine> {
    let state = &view.app.log;
    let filter = Filter::parse(&state.filter);
    let until = view.app.moment.map(|moment| time_of(moment + 1));
    let lines = log.lines.iter().filter(|line| {
        until.is_none_or(|until| line.timestamp < until)
            && state.least.is_none_or(|least| line.level <= least)
            && filter.matches(&[("level", word(line.level)), ("message", &line.text)])
    });
    lines.collect()
}

fn word(level: LogLevel) -> &'static str {
    match level {
        LogLevel::Error => "error",
        LogLevel::Warn => "warning",
        LogLevel::Info => "info",
        LogLevel::Debug => "debug",
        LogLevel::Trace => "trace",
    }
}

/// `12:04:17 ▲ no answer from node-3; retrying`
fn lines(view: &View, line: &LogLine, width: usize) -> Vec<Line<'static>> {
    let theme = &view.theme;
    let mark = match line.level {
        LogLevel::Error => Some(theme.severity(Severity::Error)),
        LogLevel::Warn => Some(theme.severity(Severity::Warning)),
        _ => None,
    };
    let (glyph, style) = match mark {
        Some(mark) => (mark.glyph, theme.style(mark.tone)),
        None => (" ", theme.plain()),
    };
    let text_style = if line.level > LogLevel::Info {
        theme.quiet()
    } else {
        theme.plain()
    };
    let time = format::event_time(line.timestamp, view.app.utc);
    let head = vec![
        Span::styled(format!(" {time} "), theme.quiet()),
        Span::styled(format!("{glyph} "), style),
    ];
    let taken: usize = head.iter().map(Span::width).sum();
    let room = width.saturating_sub(taken + 1);
    let text = format::printable(&line.text);
    let texts = format::wrap(&text, room, 0, WRAPPED_MAX);
    let mut head = Some(head);
    let drawn = texts.into_iter().map(|text| {
        let mut spans = head
            .take()
            .unwrap_or_else(|| vec![Span::raw(" ".repeat(taken))]);
        spans.push(Span::styled(text, text_style));
        Line::from(spans)
    });
    drawn.collect()
}
