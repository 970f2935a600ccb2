//! The events, newest at the bottom; the list follows new events until the operator scrolls back.
//! It includes changes of the console's own connection.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    format,
    link::LinkState,
    reports::{Merged, first_of, merged},
};
use ringmaster_shared::{
    event::{Event, Severity},
    id::NodeId,
};

use super::interface::{
    Action, Char, Command, Context, Footer, Keys, MOVE, Screen, ScreenId, View, on,
};
use crate::tui::{
    context::{LinkChange, PromptKind, moment::time_of},
    filter::Filter,
    widget::{self, Rows},
};

/// A first connection within this time counts as immediate.
const FIRST_MS: u64 = 2_000;

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Events", screens: &[ScreenId::Events], bindings: &[
    on(&[Char('/')], Action::Search, ("/", "filter")),
    on(&[Char('s')], Action::Sort, ("s", "minimum severity")),
]};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Events {
    filter: String,
    /// Only events at least this severe.
    least: Option<Severity>,
    /// Lines between the newest event and the lowest one shown; 0 follows.
    back: usize,
}

impl Screen for Events {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::Step(by) | Action::Edge(by) => {
                let most = ctx.shown().events.len().saturating_sub(1);
                self.back = self.back.saturating_add_signed(-by).min(most);
            }
            Action::Search => ctx.ask(PromptKind::Filter, &self.filter),
            Action::Sort => {
                self.least = match self.least {
                    None | Some(Severity::Info) => Some(Severity::Warning),
                    Some(Severity::Warning) => Some(Severity::Error),
                    Some(Severity::Error) => None,
                };
                self.back = 0;
            }
            _ => {}
        }
        None
    }

    fn hints(&self, _: &Context) -> Footer {
        &[
            MOVE,
            (Action::Search, "/", "filter"),
            (Action::Sort, "s", "severity"),
        ]
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let theme = &view.theme;
        let mut rows = Rows::new(area);
        let shown = filtered(view, self);
        let room = usize::from(area.height.saturating_sub(1));
        // stops at the oldest page
        let back = self.back.min(shown.len().saturating_sub(room));
        let title = title(view, self, shown.len(), back);
        let fresh = view.fresh(view.cluster.members.as_ref());
        widget::heading(buf, rows.take(1), title, fresh, theme);
        let body = rows.rest();
        if shown.is_empty() {
            let text = if entries(view).is_empty() {
                " No events yet."
            } else {
                " No event matches."
            };
            rows.line(buf, &Line::styled(text, theme.quiet()));
        }
        let page = shown.iter().rev().skip(back).take(room);
        rows.fill_upwards(
            buf,
            page.map(|entry| entry.lines(view, usize::from(area.width), 3)),
        );
        if fresh.stale {
            widget::dim(buf, body);
        }
    }

    fn back(&mut self, _: &mut Context) -> bool {
        !std::mem::take(&mut self.filter).is_empty()
    }

    fn set_filter(&mut self, _: &mut Context, text: &str) {
        text.clone_into(&mut self.filter);
    }

    fn shows_moment(&self) -> bool {
        true
    }
}

fn title(view: &View, state: &Events, shown: usize, back: usize) -> String {
    let all = entries(view).len();
    let mut parts = vec![if shown < all {
        let all = format::count(all as u64);
        format!("{} of {all}", format::plural(shown, "event"))
    } else {
        format::plural(shown, "event")
    }];
    match state.least {
        Some(Severity::Warning) => parts.push("warnings and errors".to_owned()),
        Some(Severity::Error) => parts.push("errors only".to_owned()),
        Some(Severity::Info) | None => {}
    }
    if !state.filter.is_empty() {
        parts.push(format!("filter /{}", state.filter));
    }
    parts.push(if let Some(moment) = view.ctx.moment {
        format!("until {}", format::clock(time_of(moment)))
    } else if back == 0 {
        "following".to_owned()
    } else {
        format!("{back} newer below")
    });
    parts.join(", ")
}

pub struct Entry {
    time: Timestamp,
    severity: Severity,
    code: String,
    /// The nodes that reported it, in order of arrival.
    reporters: Vec<String>,
    about: String,
    message: String,
}

impl Entry {
    fn of_event(event: &Event) -> Self {
        let code = serde_json::to_value(event.code).ok();
        let code = code.and_then(|v| v.as_str().map(str::to_owned));
        Self {
            time: event.time,
            severity: event.severity,
            code: code.unwrap_or_default(),
            reporters: vec![event.reporter.to_string()],
            about: event
                .subject
                .as_ref()
                .unwrap_or(&event.reporter)
                .to_string(),
            message: format::printable(&event.message),
        }
    }

    fn of_link(change: &LinkChange) -> Self {
        let severity = match change.to {
            LinkState::Connected => Severity::Info,
            LinkState::Fallback => Severity::Warning,
            LinkState::Disconnected => Severity::Error,
        };
        let endpoint = change.endpoint.as_ref();
        let endpoint = endpoint.filter(|_| change.to != LinkState::Disconnected);
        let endpoint = endpoint.map(|e| format!(" at {e}"));
        let lasted = format::age(Duration::from_millis(change.lasted_ms));
        let before = match change.from {
            Some(from) => format!(", previously {} for {lasted}", from.label()),
            None if change.lasted_ms < FIRST_MS => String::new(),
            None => format!(", after trying for {lasted}"),
        };
        Self {
            time: change.at,
            severity,
            code: "LINK_CHANGED".to_owned(),
            reporters: vec!["console".to_owned()],
            about: "console".to_owned(),
            message: format!(
                "{}{}{before}",
                change.to.label(),
                endpoint.unwrap_or_default()
            ),
        }
    }

    /// `node-1 +2`: reported by node-1 and two others.
    fn by(&self) -> String {
        first_of(&self.reporters)
    }

    pub(super) fn is_about(&self, node: &NodeId) -> bool {
        self.about == node.as_str()
    }

    /// `12:04:17   ✖ node-3: …`
    pub(super) fn brief(&self, view: &View) -> Line<'static> {
        let mark = view.theme.severity(self.severity);
        let time = format::event_time(self.time, view.ctx.utc);
        Line::from(vec![
            Span::styled(format!(" {}", format::left(&time, 11)), view.theme.quiet()),
            Span::styled(format!(" {} ", mark.glyph), view.theme.style(mark.tone)),
            Span::raw(self.message.clone()),
        ])
    }

    /// `12:04:17  ✖ MEMBER_DEAD       node-3: …`, with the message on at most `lines_max` lines.
    pub fn lines(&self, view: &View, width: usize, lines_max: usize) -> Vec<Line<'static>> {
        let theme = &view.theme;
        let mark = theme.severity(self.severity);
        let time = format::event_time(self.time, view.ctx.utc);
        let code_width = if width < 100 { 17 } else { 20 };
        let mut head = vec![
            Span::styled(format!(" {time}  "), theme.quiet()),
            Span::styled(format!("{} ", mark.glyph), theme.style(mark.tone)),
            Span::raw(format::left(&self.code, code_width)),
            Span::styled(format!(" {}  ", self.by()), theme.quiet()),
        ];
        let taken: usize = head.iter().map(Span::width).sum();
        let room = width.saturating_sub(taken + 1);
        if lines_max <= 1 {
            let text = format::truncate(&self.message, room, theme.glyphs.ellipsis);
            head.push(Span::raw(text));
            return vec![Line::from(head)];
        }
        let mut texts = format::wrap(&self.message, room, 0, lines_max).into_iter();
        head.push(Span::raw(texts.next().unwrap_or_default()));
        let more = texts.map(|t| Line::raw(format!("{}{t}", " ".repeat(taken))));
        std::iter::once(Line::from(head)).chain(more).collect()
    }
}

/// All events up to the moment that is shown, oldest first.
pub fn entries(view: &View) -> Vec<Entry> {
    let off = view.cluster.clocks_off(view.ctx.now_ms, view.ctx.utc);
    let mut events: Vec<Event> = view.cluster.events.iter().cloned().collect();
    // otherwise those of a node whose clock is ahead would hide newer ones
    for event in &mut events {
        let ahead = off.get(&event.reporter).copied().unwrap_or_default();
        event.time = event
            .time
            .saturating_sub(SignedDuration::from_secs(ahead))
            .unwrap_or(event.time);
    }
    events.sort_by_key(|event| event.time);
    let events = folded(events.iter()).into_iter();
    let links = view.ctx.link_log.iter().map(Entry::of_link);
    let mut all: Vec<Entry> = events.chain(links).collect();
    // stable: events of equal time keep their order of arrival
    all.sort_by_key(|e| e.time);
    if let Some(moment) = view.ctx.moment {
        all.retain(|e| e.time < time_of(moment + 1));
    }
    all
}

/// One entry for each event, whoever reports it.
fn folded<'a>(events: impl Iterator<Item = &'a Event>) -> Vec<Entry> {
    let entry = |merged: Merged| Entry {
        reporters: merged.reporters.iter().map(ToString::to_string).collect(),
        ..Entry::of_event(merged.event)
    };
    merged(events).into_iter().map(entry).collect()
}

fn filtered(view: &View, state: &Events) -> Vec<Entry> {
    let filter = Filter::parse(&state.filter);
    let mut entries = entries(view);
    entries.retain(|e| {
        state.least.is_none_or(|least| e.severity >= least)
            && filter.matches(&[
                ("code", e.code.as_str()),
                ("severity", view.theme.severity(e.severity).word),
                ("node", e.about.as_str()),
                ("reporter", e.reporters.join(" ").as_str()),
                ("message", e.message.as_str()),
            ])
    });
    entries
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::event::EventCode;

    use super::*;
    use crate::tui::fixture::{event, id};

    fn ring_changed(ago: i64, by: &str, message: &str) -> Event {
        event(ago, EventCode::RingChanged, Severity::Info, by, message)
    }

    #[test]
    fn a_first_connection_has_no_previous_state() {
        let message = |from, lasted_ms| {
            let change = LinkChange {
                at: crate::tui::fixture::utc(),
                from,
                to: LinkState::Connected,
                lasted_ms,
                endpoint: Some("localhost:8081".to_owned()),
            };
            Entry::of_link(&change).message
        };
        assert_eq!(message(None, 30), "Connected at localhost:8081");
        let waited = "Connected at localhost:8081, after trying for 1m 04s";
        assert_eq!(message(None, 64_000), waited);
        let back = "Connected at localhost:8081, previously Disconnected for 1m 04s";
        assert_eq!(message(Some(LinkState::Disconnected), 64_000), back);
    }

    #[test]
    fn reports_of_several_nodes_are_merged_and_counted() {
        let mut dead = ["node-1", "node-2"].map(|by| {
            let text = format!("node-3 did not answer {by}");
            let mut e = event(5, EventCode::MemberDead, Severity::Error, by, &text);
            e.subject = Some(id("node-3"));
            e
        });
        let events = [
            ring_changed(
                60,
                "node-1",
                "epoch 5: node-3 joined, 85 partitions moved in 0.8 s",
            ),
            ring_changed(
                60,
                "node-2",
                "epoch 5: node-3 joined, 85 partitions moved in 0.9 s",
            ),
            // the same node again: another event
            ring_changed(
                59,
                "node-1",
                "epoch 5: node-3 joined, 85 partitions moved in 0.8 s",
            ),
            // too late to be merged
            ring_changed(
                20,
                "node-3",
                "epoch 5: node-3 joined, 85 partitions moved in 0.8 s",
            ),
            ring_changed(19, "node-1", "epoch 6: node-3 left"),
            dead[0].clone(),
            dead[1].clone(),
        ];
        let by = |entries: Vec<Entry>| entries.iter().map(Entry::by).collect::<Vec<_>>();
        assert_eq!(
            by(folded(events.iter())),
            ["node-1 +1", "node-1", "node-3", "node-1", "node-1 +1"]
        );
        dead[1].subject = Some(id("node-4"));
        assert_eq!(by(folded(dead.iter())).len(), 2, "about another node");
    }
}
