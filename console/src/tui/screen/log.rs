//! The log of one node or of all, newest at the bottom; it follows new lines until the operator scrolls back.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{cluster::log::NodeLog, format};
use ringmaster_shared::{
    api::log::{LogLevel, LogLine},
    event::Severity,
    id::NodeId,
};

use super::interface::{
    Action, BACK, Char, Code, Command, Context, KeyCode, Keys, Screen, ScreenId, Size, Target,
    View, on,
};
use crate::tui::{
    context::{PromptKind, moment::time_of, rows::all_members},
    filter::Filter,
    message::Effect,
    panel::{
        KeyHint, Panel,
        events::{filter_figure, until},
        sheet::paragraph,
    },
    theme::Tone,
    widget::{self, Rows},
};

/// Lines of the screen for one of the log.
const WRAPPED_MAX: usize = 4;
/// Cells of a name in the list of nodes.
const NAME_MIN: usize = 8;
const NAME_MAX: usize = 20;
/// Names for the mouse.
const LINES: &str = "lines";
const NODES: &str = "nodes";

const HINTS: &[KeyHint] = &[
    Action::NextNode.hint("next node"),
    Action::AllNodes.hint("all nodes"),
    Action::Search.hint("filter"),
    Action::Sort.hint("level"),
    BACK,
];

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Log", screens: &[ScreenId::Log], bindings: &[
    on(&[Char('/')], Action::Search, ("/", "filter")),
    on(&[Char('s')], Action::Sort, ("s", "all lines, warnings, or errors")),
    on(&[Code(KeyCode::Tab), Char('n')], Action::NextNode, ("Tab n", "next node")),
    on(&[Char('a')], Action::AllNodes, ("a", "merge the logs of all nodes")),
]};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Log {
    filter: String,
    /// Only lines at least this grave.
    least: Option<LogLevel>,
    /// Lines between the newest one and the lowest one shown; 0 follows.
    back: usize,
    /// Fixed when the screen opens, because the cursor of the member table moves when a node fails.
    node: Option<NodeId>,
    /// The node whose log was open after the last message.
    followed: Option<NodeId>,
    is_merged: bool,
}

impl Screen for Log {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        let node = self.node(ctx);
        match action {
            Action::Step(by) | Action::Edge(by) => {
                let logs = ctx.shown().logs.iter();
                let logs = logs.filter(|(id, _)| self.is_merged || Some(*id) == node.as_ref());
                let most = logs
                    .map(|(_, log)| log.lines.len())
                    .sum::<usize>()
                    .saturating_sub(1);
                self.back = self.back.saturating_add_signed(-by).min(most);
            }
            Action::Search => ctx.ask(PromptKind::Filter, &self.filter),
            Action::Sort => {
                self.least = match self.least {
                    None => Some(LogLevel::Warn),
                    Some(LogLevel::Warn) => Some(LogLevel::Error),
                    Some(_) => None,
                };
                self.back = 0;
            }
            Action::AllNodes => {
                (self.is_merged, self.back, self.followed) = (!self.is_merged, 0, None);
            }
            Action::NextNode => {
                let rows = all_members(ctx.shown());
                let here = rows.iter().position(|row| Some(&row.id) == node.as_ref());
                let next = rows.get(here.map_or(0, |at| at + 1)).or(rows.first());
                self.show(ctx, next.map(|row| row.id.clone()));
            }
            _ => {}
        }
        None
    }

    fn point(&mut self, ctx: &mut Context, target: &Target) -> Option<Command> {
        if let Target::Node(node) = target {
            self.show(ctx, Some(node.clone()));
        }
        None
    }

    fn scroll(&mut self, ctx: &mut Context, panel: &'static str, by: isize) -> Option<Command> {
        if panel == LINES {
            return self.act(ctx, Action::Step(by));
        }
        let (rows, node) = (all_members(ctx.shown()), self.node(ctx)?);
        let here = rows.iter().position(|row| row.id == node)?;
        let there = rows.get(here.checked_add_signed(by)?)?;
        self.show(ctx, Some(there.id.clone()));
        None
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let Some(node) = self.node(view.ctx) else {
            return;
        };
        let longest = widget::widest(&view.members, |row| format::width(row.id.as_str()));
        let width = match Size::of(area) {
            Size::Compact => 0,
            _ => longest.clamp(NAME_MIN, NAME_MAX) + 7,
        };
        let [nodes, area] = widget::beside(area, widget::cells(width));
        draw_nodes(view, buf, nodes, &node);
        let unread = NodeLog::default();
        let merged = self.is_merged.then(|| NodeLog::merged(&view.cluster.logs));
        let log = merged
            .as_ref()
            .or(view.cluster.logs.get(&node))
            .unwrap_or(&unread);
        let shown = filtered(view, self, log);
        // stops at the oldest page
        let room = usize::from(area.height).saturating_sub(2 + usize::from(log.problem.is_some()));
        let back = self.back.min(shown.len().saturating_sub(room));
        let place = until(view).unwrap_or_else(|| match back {
            0 => "following".to_owned(),
            _ => format!("{back} newer below"),
        });
        let of = if self.is_merged {
            "all nodes"
        } else {
            node.as_str()
        };
        let inside = Panel::new(format!("Log of {of}"))
            .figure(figure(self, log, shown.len()))
            .keys(HINTS)
            .note(place)
            .focused(true)
            .scrolls(LINES)
            .draw(view, buf, area);
        let (mut rows, width) = (Rows::new(inside.text), usize::from(inside.text.width));
        if let Some(problem) = &log.problem {
            let (glyph, problem) = (view.theme.glyphs.warn, format::printable(problem));
            let (text, most) = if log.lines.is_empty() {
                (format!("{glyph} The log cannot be read: {problem}"), 3)
            } else {
                (format!("{glyph} No new lines: {problem}"), 1)
            };
            let style = view.theme.style(Tone::Warn);
            rows.lines(buf, widget::wrap(&text, style, width, 2, most));
        }
        if shown.is_empty() && !log.lines.is_empty() {
            rows.line(buf, &Line::styled("No line matches.", view.theme.quiet()));
        }
        let top = shown.len().saturating_sub(room + back);
        inside.scroll_bar(view, buf, inside.full, top, shown.len());
        let page = shown.into_iter().rev().skip(back).take(room);
        rows.fill_upwards(buf, page.map(|line| lines(view, line, width)));
    }

    fn back(&mut self, _: &mut Context) -> bool {
        !std::mem::take(&mut self.filter).is_empty()
    }

    fn set_filter(&mut self, _: &mut Context, text: &str) {
        text.clone_into(&mut self.filter);
    }

    fn poll(&mut self, ctx: &mut Context, is_second: bool) {
        if ctx.screen != ScreenId::Log {
            self.followed = None;
            return;
        }
        let node = self.node(ctx);
        self.node.clone_from(&node);
        if is_second || node != self.followed {
            let all = all_members(&ctx.cluster).into_iter().map(|row| row.id);
            let shown = all.filter(|id| self.is_merged || Some(id) == node.as_ref());
            let requests: Vec<_> = shown.filter_map(|id| read(ctx, &id)).collect();
            ctx.effects.extend(requests);
        }
        self.followed = node;
    }

    fn opened(&mut self) {
        (self.node, self.back) = (None, 0);
    }

    fn shows_moment(&self) -> bool {
        true
    }
}

impl Log {
    fn show(&mut self, ctx: &mut Context, node: Option<NodeId>) {
        ctx.table.selected.clone_from(&node);
        (self.node, self.back, self.is_merged) = (node, 0, false);
    }

    /// The node whose log is open; at first the one under the cursor, or else the connected one.
    fn node(&self, ctx: &Context) -> Option<NodeId> {
        let at_cursor = || Some(ctx.node_at_cursor()?.id);
        let connected = || Some(ctx.shown().members.as_ref()?.value.current_node.clone());
        self.node.clone().or_else(at_cursor).or_else(connected)
    }
}

/// The request for the new lines of a node.
fn read(ctx: &Context, node: &NodeId) -> Option<Effect> {
    Some(Effect::Log {
        target: ctx.cluster.target(node)?,
        after: ctx.cluster.logs.get(node).and_then(|log| log.last),
    })
}

/// In the order of `Tab`.
fn draw_nodes(view: &View, buf: &mut Buffer, area: Rect, shown: &NodeId) {
    let inside = Panel::new("Nodes").scrolls(NODES).draw(view, buf, area);
    let rows = all_members(view.cluster);
    let at = rows.iter().position(|row| row.id == *shown).unwrap_or(0);
    let top = (at + 1).saturating_sub(inside.full.height.into());
    for (row, place) in rows.iter().skip(top).zip(inside.full.rows()) {
        let mark = view.mark(row);
        let line = Line::from(vec![
            Span::styled(format!("  {} ", mark.glyph), view.theme.style(mark.tone)),
            view.name_in(&row.id, NAME_MAX),
        ]);
        widget::draw_line(buf, place, &line);
        view.target(place, Target::Node(row.id.clone()));
        if row.id == *shown {
            widget::select(buf, place, &view.theme);
        }
    }
    inside.scroll_bar(view, buf, inside.full, top, rows.len());
}

fn figure(state: &Log, log: &NodeLog, shown: usize) -> String {
    let least = state.least.map(|least| match least {
        LogLevel::Error => Severity::Error,
        _ => Severity::Warning,
    });
    filter_figure((shown, log.lines.len()), "line", least, &state.filter)
}

/// Up to the moment that is shown, oldest first.
fn filtered<'a>(view: &View, state: &Log, log: &'a NodeLog) -> Vec<&'a LogLine> {
    let filter = Filter::parse(&state.filter);
    let until = view.ctx.moment.map(|moment| time_of(moment + 1));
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

/// `12:04:17Z ▲ no answer from node-3; retrying`
fn lines(view: &View, line: &LogLine, width: usize) -> Vec<Line<'static>> {
    let theme = &view.theme;
    let bullet = match line.level {
        LogLevel::Error => theme.bullet(theme.glyphs.bad, Tone::Bad),
        LogLevel::Warn => theme.bullet(theme.glyphs.warn, Tone::Warn),
        _ => Span::raw("  "),
    };
    let text_style = theme.quiet_if(line.level > LogLevel::Info);
    let time = view.time(line.timestamp);
    let head = vec![Span::styled(format!("{time}  "), theme.quiet()), bullet];
    let taken: usize = head.iter().map(Span::width).sum();
    let room = width.saturating_sub(taken);
    let mut texts = paragraph(&line.text, room);
    if texts.len() > WRAPPED_MAX {
        let rest = texts.split_off(WRAPPED_MAX - 1).join(" ");
        texts.push(format::truncate(&rest, room, "…"));
    }
    widget::hanging(head, texts, text_style)
}
