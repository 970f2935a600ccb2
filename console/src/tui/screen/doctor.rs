//! The doctor's findings: a line for each, and the selected one with its cause, the evidence, what to do,
//! and the keys that do it.

mod state;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::{Line, Span},
};
use ringmaster_ops::{doctor::Finding, format};

use super::interface::{
    Action, BACK, Char, Code, Command, Context, Footer, KeyCode, Keys, SELECT, Screen, ScreenId,
    View, on,
};
use crate::tui::{
    proposal::proposals,
    theme::Tone,
    widget::{self, Rows},
};
pub use state::Doctor;

/// Lines of evidence, and lines of one of them.
const EVIDENCE_MAX: usize = 8;
/// Cells of a command that `y` copies.
const COMMAND_SHOWN: usize = 28;

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Doctor", screens: &[ScreenId::Doctor], bindings: &[
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "do what the finding proposes")),
    on(&[Char('t')], Action::Alternative, ("t", "take the other way")),
]};

impl Screen for Doctor {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::Step(by @ (-1 | 1)) | Action::Edge(by) => state::select(self, ctx, by),
            Action::Step(by) => self.details.by(by),
            Action::Enter => return state::proposal(self, ctx, 0),
            Action::Alternative => return state::proposal(self, ctx, 1),
            _ => {}
        }
        None
    }

    fn hints(&self, _: &Context) -> Footer {
        &[SELECT, (Action::Yank, "y", "copy the command"), BACK]
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let theme = &view.theme;
        let mut rows = Rows::new(area);
        let fresh = view.fresh(view.cluster.status.as_ref());
        let title = match view.findings.len() {
            0 if view.is_empty() => "Doctor".to_owned(),
            0 => "Doctor: no problems found".to_owned(),
            n => format!("Doctor: {}", format::plural(n, "finding")),
        };
        widget::heading(buf, rows.take(1), title, fresh, theme);
        rows.skip(1);
        let selected = self.position(&view.findings);
        let Some(finding) = view.findings.get(selected) else {
            rows.lines(buf, passed_checks(view));
            return;
        };
        // one finding needs no list
        if view.findings.len() > 1 {
            let room = usize::from(rows.left() / 3).max(2);
            draw_list(view, buf, &mut rows, (selected, room));
            rows.skip(1);
        }
        let keys = key_line(finding, view);
        let lines = finding_lines(view, finding, usize::from(area.width));
        // the keys follow the text; notifications cover the last row of the screen
        let room = rows.left().saturating_sub(2);
        let details = rows.take(room.min(lines.len() as u16));
        draw_details(view, self, buf, details, lines);
        rows.skip(1);
        rows.line(buf, &keys);
    }

    fn selection(&self, ctx: &Context) -> Option<String> {
        state::commands(self, ctx)
    }

    fn needs_cluster(&self) -> bool {
        false
    }
}

/// The titles around the selected one; the last line counts those that are hidden below.
fn draw_list(view: &View, buf: &mut Buffer, rows: &mut Rows, (selected, room): (usize, usize)) {
    let theme = &view.theme;
    let all = &view.findings;
    let room = if all.len() > room { room - 1 } else { room };
    let from = (selected + 1).saturating_sub(room);
    let width = usize::from(rows.rest().width);
    for (i, finding) in all.iter().enumerate().skip(from).take(room) {
        let mark = theme.severity(finding.marked_as());
        let since = finding.since.map_or(String::new(), |t| {
            format!("{}  ", format::age(format::between(t, view.ctx.utc)))
        });
        let (cursor, style) = if i == selected {
            (theme.glyphs.select, theme.bold())
        } else {
            (" ", theme.plain())
        };
        let title = width.saturating_sub(since.len() + 6);
        let title = format::truncate(&finding.title, title, theme.glyphs.ellipsis);
        let line = Line::from(vec![
            Span::raw(cursor),
            Span::styled(format!("{} ", mark.glyph), theme.style(mark.tone)),
            Span::styled(title, style),
        ]);
        let place = rows.take(1);
        widget::draw_line(buf, place, &line);
        let since = Line::styled(since, theme.quiet());
        widget::draw_right(buf, place, &since, line.width());
    }
    let below = all.len().saturating_sub(from + room);
    if below > 0 {
        let text = format!(" {} {below} more", theme.glyphs.sort_down);
        rows.line(buf, &Line::styled(text, theme.quiet()));
    }
}

fn draw_details(
    view: &View,
    state: &Doctor,
    buf: &mut Buffer,
    area: Rect,
    lines: Vec<Line<'static>>,
) {
    let theme = &view.theme;
    let mut room = usize::from(area.height);
    if lines.len() > room {
        // the last row shows how many lines follow
        room = room.saturating_sub(1);
    }
    let last = lines.len().saturating_sub(room);
    let top = state.details.clamped(last);
    let more = lines.len().saturating_sub(top + room);
    Rows::new(area).lines(buf, lines.into_iter().skip(top).take(room));
    if more > 0 {
        let below = format::plural(more, "more line");
        let text = format!("{} {below}, PgDn ", theme.glyphs.sort_down);
        let last = Rect {
            y: area.bottom().saturating_sub(1),
            height: 1,
            ..area
        };
        widget::draw_right(buf, last, &Line::styled(text, theme.quiet()), 0);
    }
}

/// `▸ Enter  plan to remove node-3    t  …    y  copy the command`
fn key_line(finding: &Finding, view: &View) -> Line<'static> {
    let theme = &view.theme;
    let labels = proposals(finding)
        .into_iter()
        .map(|proposal| proposal.label);
    let mut keys: Vec<(&str, String)> = ["Enter", "t"].into_iter().zip(labels).collect();
    match &finding.commands()[..] {
        [] => {}
        [one] => {
            let words = format::truncate(one, COMMAND_SHOWN, theme.glyphs.ellipsis);
            keys.push(("y", format!("copy `{words}`")));
        }
        some => keys.push(("y", format!("copy the {} commands", some.len()))),
    }
    let mut line = Line::styled(format!(" {} ", theme.glyphs.select), theme.bold());
    if keys.is_empty() {
        return Line::default();
    }
    for (key, what) in keys {
        line.push_span(Span::styled(key.to_owned(), theme.bold()));
        line.push_span(Span::raw(format!("  {what}    ")));
    }
    line
}

fn finding_lines(view: &View, finding: &Finding, width: usize) -> Vec<Line<'static>> {
    let theme = &view.theme;
    let mark = theme.severity(finding.marked_as());
    let since = finding.since.map(|t| {
        let ago = format::age(format::between(t, view.ctx.utc));
        format!(
            "   since {} UTC, {ago}",
            format::event_time(t, view.ctx.utc)
        )
    });
    let room = width.saturating_sub(4);
    let mut lines: Vec<Line> = Vec::new();
    for (i, text) in format::wrap(&finding.title, room, 0, 2)
        .into_iter()
        .enumerate()
    {
        let glyph = if i == 0 { mark.glyph } else { " " };
        lines.push(Line::from(vec![
            Span::styled(format!(" {glyph} "), theme.style(mark.tone)),
            Span::styled(text, theme.bold()),
        ]));
    }
    let code = format!("   {}{}", finding.code, since.unwrap_or_default());
    lines.push(Line::styled(code, theme.quiet()));
    for text in format::wrap(&finding.explanation, room, 0, 8) {
        lines.push(Line::raw(format!("   {text}")));
    }
    let room = width.saturating_sub(10);
    let mut add = |label: &str, texts: Vec<String>, style: Style| {
        for (i, text) in texts.into_iter().enumerate() {
            let label = if i == 0 { label } else { "" };
            lines.push(Line::from(vec![
                Span::styled(format!("   {}", format::left(label, 6)), theme.quiet()),
                Span::styled(text, style),
            ]));
        }
    };
    for seen in finding.evidence.iter().take(EVIDENCE_MAX) {
        add(
            "seen",
            format::wrap(&format::printable(seen), room, 0, 3),
            theme.plain(),
        );
    }
    for fix in &finding.fix {
        match fix.command() {
            Some(command) => add("run", format::wrap_command(&command, room), theme.bold()),
            None => add(
                "do",
                format::wrap(&fix.to_string(), room, 0, 4),
                theme.plain(),
            ),
        }
    }
    lines
}

fn passed_checks(view: &View) -> Vec<Line<'static>> {
    let theme = &view.theme;
    let checks = [
        "all reachable nodes are in one cluster",
        "every member is alive, serving and reachable from this console",
        "every partition has all its replicas",
        "all nodes agree on the members and on the ring",
        "no node is slow, no disk is full, no clock is wrong, no hint is pending",
        "all members reach each other over TCP and UDP, and the live feed is connected",
    ];
    let line = |text: &&str| {
        Line::from(vec![
            Span::styled(format!(" {} ", theme.glyphs.good), theme.style(Tone::Good)),
            Span::raw((*text).to_owned()),
        ])
    };
    checks.iter().map(line).collect()
}
