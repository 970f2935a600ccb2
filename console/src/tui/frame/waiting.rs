//! Shown until the first node answers: the endpoints, their errors, and what to do.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    cluster::link::{EndpointView, Way},
    format,
};

use crate::tui::{
    action::Action,
    panel::Panel,
    theme::Tone,
    view::View,
    widget::{self, Rows, cells},
};

const WIDTH_MAX: u16 = 100;
const ADDRESS_MAX: usize = 40;

type Advice = (&'static str, &'static [&'static str]);

const FOUND: [Advice; 2] = [
    ("Start a three-node demo:", &["ringmaster demo --busy"]),
    (
        "Or a first node, and others with it as their seed:",
        &[
            "ringd --node-id=node-1 --port=8081 --data-dir=./data/node-1",
            "ringd --node-id=node-2 --port=8082 --data-dir=./data/node-2 --seed-node=localhost:8081",
        ],
    ),
];
const CONNECT: Advice = (
    "Connect to a running node:",
    &["ringmaster --endpoint HOST:PORT"],
);
const WITH_ACCESS: &[&str] = &["ringmaster --ca-file ca.crt --token-file admin.token"];

pub(super) fn draw(view: &View, buf: &mut Buffer, area: Rect) {
    let (theme, endpoints) = (&view.theme, &view.ctx.link.endpoints);
    let width = area.width.min(WIDTH_MAX);
    if view.ctx.link.is_connecting() {
        let area = widget::centered(area, width, cells(endpoints.len()) + 2);
        let panel = Panel::new("Waiting for the first answer");
        let rows = Rows::new(panel.draw(view, buf, area).text);
        return draw_endpoints(view, buf, rows);
    }
    // named endpoints belong to a cluster that exists
    let refused = view.ctx.link.access_problem();
    let is_new = view.ctx.link.has_default_endpoints() && refused.is_none();
    let (title, last) = match refused {
        Some((title, advice)) => (title, (advice, WITH_ACCESS)),
        None => ("No node has answered yet", CONNECT),
    };
    let mut advice: Vec<(bool, String)> = Vec::new();
    for (text, commands) in FOUND.into_iter().filter(|_| is_new).chain([last]) {
        advice.push((false, String::new()));
        let lines = format::wrap(text, usize::from(width) - 4, 0, usize::MAX);
        advice.extend(lines.into_iter().map(|line| (false, line)));
        let lines = commands
            .iter()
            .flat_map(|command| format::wrap_command(command, usize::from(width) - 6));
        advice.extend(lines.map(|line| (true, line)));
    }
    let listed = cells(endpoints.len()) + 3;
    if listed + cells(advice.len()) + 3 > area.height {
        advice.retain(|(_, text)| !text.is_empty());
    } else {
        advice.push((false, String::new()));
    }
    let advised = cells(advice.len()) + 2;
    let mut panels = Rows::new(widget::centered(area, width, listed + advised));

    let top = panels.take(panels.left().saturating_sub(advised).max(4));
    let panel = Panel::new(format!("{} {title}.", theme.glyphs.bad)).tone(Tone::Bad);
    let panel = panel.keys(&[Action::RetryNow.hint("retry now")]);
    let mut rows = Rows::new(panel.draw(view, buf, top).text);
    rows.text(buf, "Retrying these endpoints:", theme.quiet());
    draw_endpoints(view, buf, rows);

    let panel = Panel::new("What to do").note("the console connects as soon as a node answers");
    let mut rows = Rows::new(panel.draw(view, buf, panels.rest()).text);
    for (is_command, text) in advice {
        if is_command {
            let line = Span::styled(text, theme.bold()).into();
            widget::command(buf, rows.take(1), line, theme);
        } else {
            rows.line(buf, &Line::raw(text));
        }
    }
}

fn draw_endpoints(view: &View, buf: &mut Buffer, mut rows: Rows) {
    let endpoints = &view.ctx.link.endpoints;
    let wide = endpoints.iter().map(|e| e.address.len()).max().unwrap_or(0);
    for endpoint in endpoints {
        rows.fitted(buf, endpoint_line(view, endpoint, wide));
    }
}

fn endpoint_line(view: &View, endpoint: &EndpointView, wide: usize) -> Line<'static> {
    let theme = &view.theme;
    let trying = endpoint.ws == Way::Trying || endpoint.rest == Way::Trying;
    let (tone, why) = match &endpoint.last_error {
        Some(error) => (Tone::Bad, format::printable(error)),
        None if trying => (Tone::Busy, "trying".to_owned()),
        None => (Tone::Quiet, "not tried yet".to_owned()),
    };
    Line::from(vec![
        theme.bullet(theme.glyph(tone), tone),
        Span::raw(format::left(&endpoint.address, wide.min(ADDRESS_MAX))),
        Span::styled(format!("   {why}"), theme.quiet()),
    ])
}
