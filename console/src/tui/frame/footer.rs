//! The last row: the connection, the keys that work everywhere, and the most severe finding.

use std::time::Duration;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{cluster::LinkState, format};
use ringmaster_shared::api::health::ProblemCode;

use super::tabs::cluster_name;
use crate::tui::{
    action::{Action, ScreenId},
    keymap::COMMAND,
    panel::{KeyHint, draw_keys, finding::steps},
    target::Target,
    theme::Tone,
    view::{Size, View},
    widget::{self, cells},
};

const KEYS: &[KeyHint] = &[
    Action::Open(ScreenId::Help).hint("help"),
    COMMAND,
    Action::Quit.hint("quit"),
];
const KEYS_WIDTH: usize = "? help  : actions  Q quit".len();
/// The details of the connection leave this much for the finding.
const PROBLEM_MIN: usize = 20;
const NAME_MAX: usize = 12;

pub(super) fn draw(view: &View, buf: &mut Buffer, area: Rect, size: Size) {
    let room = usize::from(area.width).saturating_sub(KEYS_WIDTH + PROBLEM_MIN + 4);
    let mut line = link(view, size, room);
    line.push_span(if size == Size::Compact { "  " } else { "    " });
    widget::draw_line(buf, area, &line);
    let after = |taken: usize| widget::beside(area, cells(taken))[1];
    let taken = line.width() + draw_keys(view, buf, after(line.width()), KEYS);
    draw_problem(view, buf, after(taken + 2));
}

/// Details that do not fit in `room` are left out, the last first. The state and the badges always stay.
fn link(view: &View, size: Size, room: usize) -> Line<'static> {
    let (theme, connection) = (&view.theme, &view.ctx.link);
    let mut line = Line::from(" ");
    if let Some(name) = cluster_name(view).filter(|_| size == Size::Compact) {
        line.extend(widget::fit(name.into(), NAME_MAX).spans);
        line.push_span(" ");
    }
    let label = connection.state.label();
    let (tone, style, label) = match connection.state {
        _ if connection.is_connecting() => (Tone::Quiet, theme.plain(), "Connecting"),
        LinkState::Connected => (Tone::Good, theme.plain(), label),
        LinkState::Fallback => (Tone::Warn, theme.strong(Tone::Warn), label),
        LinkState::Disconnected => (Tone::Bad, theme.strong(Tone::Bad), label),
    };
    if connection.is_file {
        let time = view.ctx.times.full(view.ctx.utc, 0);
        line.push_span(Span::styled(format!(" FILE of {time} "), theme.selected()));
    } else {
        line.push_span(theme.bullet(theme.glyph(tone), tone));
        line.push_span(Span::styled(label, style));
    }
    line.push_span(if size == Size::Compact { " " } else { "  " });
    let badges = badges(view);
    let is_brief = size == Size::Compact && connection.state == LinkState::Connected;
    for detail in details(view).into_iter().filter(|_| !is_brief) {
        let piece = Span::styled(format!("{} · ", format::printable(&detail)), theme.quiet());
        if line.width() + piece.width() + badges.width() > room {
            break;
        }
        line.push_span(piece);
    }
    line.extend(badges.spans);
    line
}

/// Most important first.
fn details(view: &View) -> Vec<String> {
    let link = &view.ctx.link;
    let age = |ms: u64| format::age(Duration::from_millis(ms));
    let retry = match link.next_retry_ms {
        Some(at) => format!(
            "try {} in {}",
            link.attempt + 1,
            age(at.saturating_sub(view.ctx.now_ms))
        ),
        None => format!("try {} now", link.attempt.max(1)),
    };
    let endpoint = link.endpoint.clone();
    let details = match link.state {
        _ if link.is_file => vec![endpoint.map(|e| format!("as {e} saw it"))],
        LinkState::Connected => vec![
            endpoint,
            link.access.uses_tls().then(|| "TLS".to_owned()),
            view.cluster.token_name().map(str::to_owned),
        ],
        LinkState::Fallback => vec![
            endpoint,
            link.age_ms(view.ctx.now_ms)
                .map(|ms| format!("age {}", format::age_short(Duration::from_millis(ms)))),
            Some(format!("ws {retry}")),
            Some(format!("poll every {}", age(link.poll_ms))),
        ],
        LinkState::Disconnected => vec![Some(retry), endpoint.map(|e| format!("last {e}"))],
    };
    details.into_iter().flatten().collect()
}

fn badges(view: &View) -> Line<'static> {
    let theme = &view.theme;
    let mut line = Line::default();
    if is_open(view) {
        line.push_span(Span::styled("open ", theme.strong(Tone::Warn)));
    }
    line.push_span(permissions(view));
    if let Some(frozen) = &view.ctx.frozen {
        let age = Duration::from_millis(view.ctx.now_ms.saturating_sub(frozen.since_ms));
        let text = format!(" FROZEN {} +{} ", format::age_short(age), frozen.held);
        line.extend([Span::raw(" "), Span::styled(text, theme.selected())]);
    }
    line
}

/// `RW` or `RO`, and for a token that is limited to some keys their prefix: `RW shop:`, `RO 3 prefixes`.
fn permissions(view: &View) -> String {
    let is_read_only = view.ctx.read_only;
    let Some(rights) = view.cluster.limited_rights() else {
        return if is_read_only { "RO" } else { "RW" }.to_owned();
    };
    let (mode, prefixes) = match &rights.write[..] {
        write @ [_, ..] if !is_read_only => ("RW", write.to_vec()),
        write => ("RO", [write, &rights.read].concat()),
    };
    let keys = match &prefixes[..] {
        [] => "no keys".to_owned(),
        all if all.iter().any(String::is_empty) => "keys".to_owned(),
        [one] => widget::excerpt(one, NAME_MAX),
        several => format!("{} prefixes", several.len()),
    };
    format!("{mode} {keys}")
}

/// Whether other machines reach the connected node, and it does not enforce access.
fn is_open(view: &View) -> bool {
    view.status().is_some_and(|status| {
        let enforces = status.access.as_ref().is_some_and(|access| access.enforced);
        let mut problems = status.cluster.problems.iter();
        !enforces
            && problems.any(|problem| problem.known_code() == Some(ProblemCode::OpenToNetwork))
    })
}

fn draw_problem(view: &View, buf: &mut Buffer, area: Rect) {
    let theme = &view.theme;
    if view.ctx.link.is_connecting() || view.standing.level.is_outdated() {
        return;
    }
    // what passes by itself is no problem
    let Some(finding) = view.findings.iter().find(|f| !f.is_passing()) else {
        return;
    };
    let (glyph, tone) = steps::mark(view, finding);
    // the headline has the gravest problem
    if view.problems().next() == Some(finding) && !view.standing.is_restart {
        let count = format::plural(view.problems().count(), "problem");
        let line = Line::styled(format!("{glyph} {count} "), theme.strong(tone));
        return widget::draw_right(buf, area, &line, 0);
    }
    let why = Line::from(vec![
        Span::styled(format!("  {}", ScreenId::Doctor.key()), theme.key()),
        Span::styled(" why ", theme.quiet()),
    ]);
    let room = usize::from(area.width).saturating_sub(why.width());
    let whole = format!("{glyph} {}", finding.title);
    let style = theme.strong(tone);
    let mut line = widget::fit(Span::styled(shortened(&whole, room), style).into(), room);
    line.extend(why.spans);
    widget::draw_right(buf, area, &line, 0);
    let [_, place] = widget::beside(area, area.width.saturating_sub(cells(line.width())));
    view.target(place, Target::Key(Action::Open(ScreenId::Doctor)));
}

/// The whole title, or its first clause, or else whole words of it.
fn shortened(title: &str, room: usize) -> String {
    let before = |mark: &str| title.split(mark).next().unwrap_or(title).to_owned();
    let clauses = [title.to_owned(), before(";"), before(":"), before(" for ")];
    let words = title
        .rmatch_indices(' ')
        .map(|(at, _)| format!("{} …", &title[..at]));
    let mut all = clauses.into_iter().chain(words);
    all.find(|text| format::width(text) <= room)
        .unwrap_or(title.to_owned())
}
