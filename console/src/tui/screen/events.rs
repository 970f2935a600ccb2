//! The folded events, newest first, and the reports behind the selected one.
//!
//! The selection follows the newest event until the operator moves it. Then it stays on its event.

mod detail;
mod explanation;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, rc::Rc};

use ratatui::{buffer::Buffer, layout::Rect, text::Line};
use ringmaster_ops::{
    doctor::timeline::{Anchor, Entry, LinkChange},
    format,
};
use ringmaster_shared::event::Severity;

use super::interface::{
    Action, Char, Code, Command, Context, KeyCode, Keys, Screen, ScreenId, Size, Target, View, on,
};
use crate::tui::{
    context::PromptKind,
    filter::Filter,
    panel::{
        Panel,
        events::{Look, Row, entries, filter_figure, until},
    },
    scroll::{Scroll, Window},
    widget::{self, Rows},
};

/// Names for the mouse.
const LIST: &str = "events";
const FOLDS: &str = "folds";
const DETAIL: &str = "event";
/// Rows of the detail below the list.
const DETAIL_HEIGHT: u16 = 7;

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Events", screens: &[ScreenId::Events], bindings: &[
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "open or close the event")),
    on(&[Code(KeyCode::Right)], Action::Sideways(1), ("→", "open it")),
    on(&[Code(KeyCode::Left)], Action::Sideways(-1), ("←", "close it")),
    on(&[Code(KeyCode::Tab)], Action::NextNode, ("Tab", "move between list and details")),
    on(&[Char('/')], Action::Search, ("/", "filter")),
    on(&[Char('s')], Action::Sort, ("s", "minimum severity")),
]};

#[derive(Debug, Clone, Default)]
pub struct Events {
    filter: String,
    /// Only events at least this severe.
    least: Option<Severity>,
    /// `None`: the newest.
    selected: Option<Selected>,
    open: Vec<Anchor>,
    window: Window,
    detail: Scroll,
    is_detail_focused: bool,
    matching: Matching,
}

#[derive(Debug, Clone)]
struct Selected {
    anchor: Anchor,
    is_step: bool,
}

/// Whether each entry matches, with the entries and the filter that this holds for.
type Matches = (Rc<Vec<Entry>>, String, Rc<[bool]>);

/// A filter reads every report, which is too costly for each frame.
#[derive(Debug, Clone, Default)]
struct Matching(RefCell<Option<Matches>>);

impl Screen for Events {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        let entries = entries(&View::new(ctx));
        let rows = self.rows(&entries);
        let at = self.position(&rows);
        match action {
            Action::Step(by) if self.is_detail_focused => self.detail.by(by),
            Action::Edge(by) if self.is_detail_focused => self.detail.edge(by),
            Action::Step(by) | Action::Edge(by) => self.select(&rows, at.saturating_add_signed(by)),
            Action::Enter => {
                if let Some(step) = detail::burst(rows.get(at)?) {
                    ctx.moment = Some(step);
                    return Some(Command::Open(ScreenId::Top));
                }
                self.toggle(rows.get(at).filter(|row| row.is_folded())?);
            }
            Action::Sideways(by) => {
                self.toggle(rows.get(at).filter(|row| row.is_open == (by < 0))?);
            }
            Action::NextNode => self.is_detail_focused ^= true,
            Action::Search => ctx.ask(PromptKind::Filter, &self.filter),
            Action::Sort => {
                self.least = match self.least {
                    None | Some(Severity::Info) => Some(Severity::Warning),
                    Some(Severity::Warning) => Some(Severity::Error),
                    Some(Severity::Error) => None,
                };
                self.select(&rows, 0);
            }
            _ => {}
        }
        None
    }

    fn point(&mut self, ctx: &mut Context, target: &Target) -> Option<Command> {
        let entries = entries(&View::new(ctx));
        let rows = self.rows(&entries);
        match target {
            Target::Item(FOLDS, at) => self.toggle(rows.get(*at)?),
            Target::Item(LIST, at) => self.select(&rows, *at),
            Target::Event(anchor) => {
                let entry = entries.iter().find(|entry| entry.contains(anchor))?;
                // another screen shows it, whatever the filter
                if !rows.iter().any(|row| row.entry.contains(anchor)) {
                    (self.filter, self.least) = (String::new(), None);
                }
                self.set_open(entry, true);
            }
            _ => return None,
        }
        self.is_detail_focused = false;
        None
    }

    fn scroll(&mut self, ctx: &mut Context, panel: &'static str, by: isize) -> Option<Command> {
        if panel == DETAIL {
            self.detail.by(by);
            return None;
        }
        self.is_detail_focused = false;
        self.act(ctx, Action::Step(by))
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let is_compact = Size::of(area) == Size::Compact;
        let [list, beside] = if is_compact {
            widget::above(area, area.height.saturating_sub(DETAIL_HEIGHT))
        } else {
            widget::beside(area, area.width - area.width / 3)
        };
        let entries = entries(view);
        let rows = self.rows(&entries);
        let at = self.position(&rows);
        self.draw_list(view, buf, list, (&rows, at), entries.len());
        let tab = if self.is_detail_focused {
            "list"
        } else {
            "scroll"
        };
        let keys = [Action::NextNode.hint(tab), Action::Yank.hint("copy")];
        let mut panel = Panel::new("Details")
            .focused(self.is_detail_focused)
            .scrolls(DETAIL);
        let Some(row) = rows.get(at) else {
            panel.draw(view, buf, beside);
            return;
        };
        panel = panel.figure(format::plural(detail::reports(row).len().max(1), "report"));
        let inside = panel.keys(&keys).draw(view, buf, beside);
        detail::sheet(view, row, beside, is_compact).draw(view, buf, inside, &self.detail, None);
    }

    fn back(&mut self, _: &mut Context) -> bool {
        std::mem::take(&mut self.is_detail_focused) || !std::mem::take(&mut self.filter).is_empty()
    }

    fn selection(&self, ctx: &Context) -> Option<String> {
        let entries = entries(&View::new(ctx));
        let rows = self.rows(&entries);
        Some(detail::text(rows.get(self.position(&rows))?, &ctx.times))
    }

    fn set_filter(&mut self, _: &mut Context, text: &str) {
        text.clone_into(&mut self.filter);
    }

    fn opened(&mut self) {
        self.select(&[], 0);
        self.is_detail_focused = false;
    }

    fn shows_moment(&self) -> bool {
        true
    }
}

impl Events {
    fn rows<'e>(&self, entries: &'e Rc<Vec<Entry>>) -> Vec<Row<'e>> {
        let matches = self.matching.of(entries, &self.filter);
        let is_severe = |entry: &Entry| self.least.is_none_or(|least| entry.severity() >= least);
        let shown = entries.iter().zip(matches.iter());
        let shown = shown.filter(|(entry, matches)| **matches && is_severe(entry));
        let is_open = |entry: &Entry| self.open.iter().any(|anchor| entry.contains(anchor));
        shown
            .flat_map(|(entry, _)| Row::all(entry, is_open(entry)))
            .collect()
    }

    fn position(&self, rows: &[Row]) -> usize {
        let Some(Selected { anchor, is_step }) = &self.selected else {
            return 0;
        };
        let is_it = |row: &Row| {
            row.step
                .is_some_and(|at| row.entry.steps[at].contains(anchor))
        };
        let step = rows.iter().position(|row| *is_step && is_it(row));
        let entry = || {
            rows.iter()
                .position(|row| row.step.is_none() && row.entry.contains(anchor))
        };
        step.or_else(entry).unwrap_or(0)
    }

    fn select(&mut self, rows: &[Row], at: usize) {
        let at = at.min(rows.len().saturating_sub(1));
        self.selected = rows.get(at).filter(|_| at > 0).map(|row| Selected {
            anchor: row
                .step
                .map_or_else(|| row.entry.anchor(), |at| row.entry.steps[at].anchor()),
            is_step: row.step.is_some(),
        });
        self.detail = Scroll::default();
    }

    fn toggle(&mut self, row: &Row) {
        self.set_open(row.entry, !row.is_open);
    }

    /// Selects the entry, too.
    fn set_open(&mut self, entry: &Entry, is_open: bool) {
        self.open.retain(|anchor| !entry.contains(anchor));
        self.open.extend(is_open.then(|| entry.anchor()));
        self.selected = Some(Selected {
            anchor: entry.anchor(),
            is_step: false,
        });
        self.detail = Scroll::default();
    }

    fn draw_list(
        &self,
        view: &View,
        buf: &mut Buffer,
        area: Rect,
        (rows, at): (&[Row], usize),
        all: usize,
    ) {
        let theme = &view.theme;
        let fold = match rows.get(at) {
            Some(row) if detail::burst(row).is_some() => Some(Action::Enter.hint("show in Top")),
            Some(row) if row.step.is_some() => Some(Action::Sideways(-1).hint("close")),
            Some(row) if row.is_open => Some(Action::Enter.hint("close")),
            Some(row) if row.is_folded() => Some(Action::Enter.hint("open")),
            _ => None,
        };
        let keys = [Action::Search.hint("filter"), Action::Sort.hint("severity")];
        let keys: Vec<_> = keys.into_iter().chain(fold).collect();
        let order = if self.selected.is_none() {
            "following"
        } else {
            "newest first"
        };
        let shown = rows.iter().filter(|row| row.step.is_none()).count();
        let figure = filter_figure((shown, all), "event", self.least, &self.filter);
        let inside = Panel::new("Events")
            .figure(figure)
            .note(until(view).unwrap_or(order.to_owned()))
            .keys(&keys)
            .focused(!self.is_detail_focused)
            .scrolls(LIST)
            .draw(view, buf, area);
        if rows.is_empty() {
            let text = if all == 0 {
                crate::tui::panel::events::none_yet(view)
            } else {
                "No event matches."
            };
            return Rows::new(inside.text).line(buf, &Line::styled(text, theme.quiet()));
        }
        let look = Look::of(view, rows, true);
        let room = usize::from(inside.full.height).max(1);
        // an opened entry shows its steps
        let is_step = |row: &&Row| row.step.is_some() && rows[at].step.is_none();
        let end = at + 1 + rows[at + 1..].iter().take_while(is_step).count();
        let top = self.window.showing(at..end, rows.len(), room).start;
        let places = inside.full.rows().zip(inside.text.rows());
        for ((index, row), (full, text)) in rows.iter().enumerate().skip(top).zip(places) {
            row.draw(view, buf, widget::beside(text, 1)[1], look);
            let target = match row.step {
                Some(_) => Target::Item(LIST, index),
                None => Target::Event(row.entry.anchor()),
            };
            view.target(full, target);
            if row.is_folded() {
                view.target(look.fold_place(text), Target::Item(FOLDS, index));
            }
            if index == at {
                widget::select(buf, full, theme);
            }
        }
        inside.scroll_bar(view, buf, inside.full, top, rows.len());
    }
}

impl Matching {
    fn of(&self, entries: &Rc<Vec<Entry>>, text: &str) -> Rc<[bool]> {
        let mut kept = self.0.borrow_mut();
        kept.take_if(|(known, filter, _)| !Rc::ptr_eq(known, entries) || filter != text);
        let (.., matches) = kept.get_or_insert_with(|| {
            let filter = Filter::parse(text);
            let each = entries
                .iter()
                .map(|entry| text.is_empty() || matches(&filter, entry));
            (Rc::clone(entries), text.to_owned(), each.collect())
        });
        Rc::clone(matches)
    }
}

/// An entry has the cells of all its reports.
fn matches(filter: &Filter, entry: &Entry) -> bool {
    let mut cells = vec![
        ("message", entry.detailed.clone()),
        ("message", entry.sentence.clone()),
        ("severity", format::word(&entry.severity())),
    ];
    cells.extend(entry.nodes.iter().map(|node| ("node", node.to_string())));
    for report in entry.reports() {
        cells.extend([
            ("code", format::word(&report.code)),
            ("reporter", report.reporter.to_string()),
            ("message", report.message.clone()),
        ]);
    }
    if let Some(link) = &entry.link {
        cells.extend([
            ("code", LinkChange::CODE.to_owned()),
            ("message", link.message()),
        ]);
        cells.extend(["node", "reporter"].map(|column| (column, "console".to_owned())));
    }
    let cells: Vec<(&str, &str)> = cells
        .iter()
        .map(|(column, text)| (*column, text.as_str()))
        .collect();
    filter.matches(&cells)
}
