//! What applications do to the cluster: load and sizes by prefix, key and client, locks, slow requests, and the
//! background work beside them.

mod cursor;
mod draw;
pub mod limit;
pub mod release;
mod reports;
mod rows;
#[cfg(test)]
mod tests;

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_shared::api::top::LoggedRequest;

use super::interface::{
    Action, Char, Code, Command, Context, KeyCode, Keys, Screen, ScreenId, Target, View, on,
};
use crate::tui::{context::Tone, message::DataOp, scroll::Scroll};
use cursor::{Cursor, Pane};
use reports::{Reports, Scope};
use rows::{Name, Order};

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Top", screens: &[ScreenId::Top], bindings: &[
    on(&[Code(KeyCode::Tab), Code(KeyCode::Right)], Action::NextPanel, ("Tab →", "next panel")),
    on(&[Code(KeyCode::BackTab), Code(KeyCode::Left)], Action::Sideways(-1), ("←", "previous panel")),
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "narrow to a prefix or client; else open")),
    on(&[Char('d')], Action::OpenInData, ("d", "open the prefix or key in Data")),
    on(&[Char('s')], Action::Sort, ("s", "sort prefixes by load, size or keys")),
    on(&[Char('b')], Action::LargestKeys, ("b", "largest keys, or hot keys")),
    on(&[Char('p')], Action::Peak, ("p", "the peak of the last hour")),
    on(&[Char(',')], Action::InTime(-1), (",", "5 seconds earlier; . later")),
    on(&[Char('<')], Action::InTime(-12), ("<", "a minute earlier; > later")),
    on(&[Char('L')], Action::Limit, ("L", "limit or block the client or prefix; asks first")),
    on(&[Char('x')], Action::ReleaseLock, ("x", "release the lock; asks first")),
]};

#[derive(Debug, Clone, Default)]
pub struct Top {
    pub reports: Reports,
    /// What Esc returns to, the widest scope first.
    wider: Vec<(Scope, Cursor)>,
    cursor: Cursor,
    order: Order,
    shows_largest: bool,
    details: Option<Details>,
    scroll: Scroll,
    /// The ID of the release that awaits its answer.
    releasing: Option<u64>,
    limiting: Option<limit::Subject>,
}

/// What lies over the panels.
#[derive(Debug, Clone)]
enum Details {
    /// A copy, because the request may leave the report.
    Request(Box<LoggedRequest>),
    Work,
}

impl Top {
    fn enter(&mut self, ctx: &mut Context) -> Option<Command> {
        if self.cursor.pane == Pane::Work {
            self.show(Details::Work);
            return None;
        }
        let mut scope = self.reports.scope().clone();
        match self.selected()? {
            Name::Prefix(prefix) if prefix == scope.prefix => {
                ctx.notify(
                    Tone::Good,
                    "these keys are in no folder; d opens them in Data",
                );
            }
            Name::Prefix(prefix) => self.narrow(Scope { prefix, ..scope }),
            Name::Client(client) => {
                scope.client = Some(client);
                self.narrow(scope);
            }
            Name::Request(_) => self.show(Details::Request(Box::new(self.request()?.clone()))),
            _ => return self.open_in_data(ctx),
        }
        None
    }

    fn show(&mut self, details: Details) {
        (self.details, self.scroll) = (Some(details), Scroll::default());
    }

    /// Selects the locks, or else the clients.
    pub fn show_panel(&mut self, has_locks: bool) {
        self.details = None;
        self.focus(if has_locks {
            Pane::Locks
        } else {
            Pane::Clients
        });
    }

    pub fn narrow_to(&mut self, prefix: String) {
        let client = None;
        self.narrow(Scope { prefix, client });
    }

    fn narrow(&mut self, scope: Scope) {
        if scope != *self.reports.scope() {
            let cursor = Cursor::on(self.cursor.pane);
            let before = std::mem::replace(&mut self.cursor, cursor);
            self.wider.push((self.reports.scope().clone(), before));
            self.reports.set_scope(scope);
        }
    }

    /// The request whose details are open, or else the selected one.
    fn request(&self) -> Option<&LoggedRequest> {
        match &self.details {
            Some(Details::Request(request)) => Some(request),
            _ if self.cursor.pane == Pane::Requests => self.requests().get(self.row()?),
            _ => None,
        }
    }

    fn open_in_data(&self, ctx: &mut Context) -> Option<Command> {
        let name = match self.request() {
            Some(request) => Name::of_key_in(request),
            None => self.selected()?,
        };
        match name {
            Name::Prefix(prefix) => return Some(Command::Browse(prefix)),
            Name::Key(key) => return Some(Command::Data(DataOp::Get { key })),
            Name::Other => ctx.notify(
                Tone::Good,
                "the key is unknown, or the token may not read it",
            ),
            Name::Client(_) | Name::Request(_) => {}
        }
        None
    }
}

impl Screen for Top {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match (action, self.details.is_some()) {
            (Action::OpenInData, _) => return self.open_in_data(ctx),
            (Action::Step(by), true) => self.scroll.by(by),
            (Action::Edge(by), true) => self.scroll.edge(by),
            (Action::Enter, true) => self.details = None,
            (_, true) => {}
            (Action::Enter, _) => return self.enter(ctx),
            (Action::Step(by) | Action::Edge(by), _) => self.step(by),
            (Action::NextPanel, _) => self.focus(self.cursor.pane.after(1)),
            (Action::Sideways(by), _) => self.focus(self.cursor.pane.after(by)),
            (Action::Sort, _) => self.sort(self.order.next()),
            (Action::LargestKeys, _) => {
                self.shows_largest = !self.shows_largest;
                self.cursor = Cursor::on(Pane::Keys);
            }
            (Action::Peak, _) => return Some(Command::Peak),
            (Action::Limit, _) => {
                let asked = limit::ask_for_rate(self, ctx);
                ctx.warn_on(asked);
            }
            (Action::ReleaseLock, _) if self.cursor.pane == Pane::Locks => {
                let asked = release::ask(self, ctx);
                ctx.warn_on(asked);
            }
            // the operator first sees which lock is selected
            (Action::ReleaseLock, _) => self.focus(Pane::Locks),
            _ => {}
        }
        None
    }

    fn point(&mut self, _: &mut Context, target: &Target) -> Option<Command> {
        match *target {
            Target::Focus(panel) => self.focus(Pane::named(panel)?),
            Target::Item(panel, row) => {
                self.focus(Pane::named(panel)?);
                self.select(row);
            }
            Target::Column(column) => self.sort(draw::order_of(column)?),
            _ => {}
        }
        None
    }

    fn scroll(&mut self, ctx: &mut Context, panel: &'static str, by: isize) -> Option<Command> {
        if let Some(pane) = Pane::named(panel).filter(|_| self.details.is_none()) {
            self.focus(pane);
        }
        self.act(ctx, Action::Step(by))
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        draw::draw(view, self, buf, area);
    }

    fn back(&mut self, _: &mut Context) -> bool {
        if self.details.take().is_some() {
            return true;
        }
        let Some((scope, cursor)) = self.wider.pop() else {
            return false;
        };
        self.reports.set_scope(scope);
        self.cursor = cursor;
        true
    }

    fn selection(&self, _: &Context) -> Option<String> {
        if let Some(request) = self.request() {
            return Some(request.request_id.clone());
        }
        match self.selected()? {
            Name::Prefix(text) | Name::Key(text) | Name::Request(text) => Some(text),
            Name::Client(client) => Some(client.address),
            Name::Other => None,
        }
        .filter(|text| !text.is_empty())
    }

    fn poll(&mut self, ctx: &mut Context, _: bool) {
        if ctx.screen == ScreenId::Top {
            self.reports.poll(ctx);
            self.place_cursor();
        }
    }

    fn reload(&mut self) {
        self.reports.reload();
    }

    fn shows_moment(&self) -> bool {
        true
    }

    /// The sizes are too expensive to read on every visit.
    fn opened(&mut self) {
        self.details = None;
    }
}
