//! Restarts and ring changes: a menu, previews and plans, and their progress.

mod copies;
mod draw;
pub mod restart;
pub mod ring_change;
pub mod takeover;

use jiff::Timestamp;
use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_ops::{
    cluster::change::ChangeVerb,
    operations::progress::{Job, Preview, ProcedureKind, Progress},
};
use ringmaster_shared::api::procedure::ProcedureStatus;

use super::interface::{
    Action, Char, Code, Command, Context, KeyCode, Keys, Screen, ScreenId, Target, View, on,
};
use crate::tui::scroll::{Follow, Scroll};
use copies::CopiesLog;
use ring_change::{ChangeState, Choosing, Run, ShownPlan};

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Procedures", screens: &[ScreenId::Procedures], bindings: &[
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "choose, preview, confirm")),
    on(&[Char('c')], Action::Cancel, ("c", "cancel the current procedure")),
    on(&[Char('f')], Action::Finish, ("f", "finish another console's restart")),
    on(&[Char('l')], Action::ToggleLog, ("l", "steps, and answers of each node")),
]};

/// Names of lists and panels, for the mouse.
const MENU: &str = "menu";
const CHOICES: &str = "choices";
const LANES: &str = "lanes";
const TEXT: &str = "text";

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Procedures {
    /// Row of the menu.
    pub selected: usize,
    /// The open preview of a restart.
    pub preview: Option<Preview>,
    pub change: ChangeState,
    pub show_log: bool,
    pub scroll: Scroll,
    pub lanes: Follow,
    pub copies: CopiesLog,
    /// The start of the procedure whose result the operator has closed.
    pub closed: Option<Timestamp>,
}

/// What the screen shows. Each covers those after it.
enum Layer<'a> {
    Plan(&'a ShownPlan),
    Choosing(&'a Choosing),
    Preview(&'a Preview),
    Log(&'a Progress),
    /// The restart of another console.
    Remote(ProcedureStatus),
    /// The restart or merge of this console, or its result.
    Own(&'a Progress),
    Change(&'a Run),
    Menu,
}

/// An entry of the menu.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MenuEntry {
    Restart(ProcedureKind),
    Change(ChangeVerb),
}

impl MenuEntry {
    /// In display order.
    pub fn all() -> impl Iterator<Item = Self> {
        let restarts = ProcedureKind::ALL.into_iter().map(Self::Restart);
        restarts.chain(ChangeVerb::ALL.into_iter().map(Self::Change))
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Restart(kind) => kind.title(),
            Self::Change(verb) => verb.title(),
        }
    }
}

impl Screen for Procedures {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::Step(by) | Action::Edge(by) => self.step(ctx, by),
            Action::Enter => self.enter(ctx),
            Action::Cancel if ctx.running().is_some() => restart::cancel(ctx),
            Action::Cancel if ctx.remote_restart().is_some() => takeover::ask(ctx, Job::Abort),
            Action::Cancel => ring_change::choose(self, ctx, ChangeVerb::Cancel),
            Action::Finish => takeover::ask(ctx, Job::Finish),
            Action::ToggleLog => {
                self.show_log = !self.show_log;
                self.scroll = Scroll::default();
            }
            _ => {}
        }
        None
    }

    fn point(&mut self, _: &mut Context, target: &Target) -> Option<Command> {
        match (target, &mut self.change.choosing) {
            (Target::Item(MENU, at), _) => self.selected = *at,
            (Target::Item(CHOICES, at), Some(choosing)) => choosing.selected = *at,
            (Target::Node(id), _) => return Some(Command::Node(id.clone())),
            _ => {}
        }
        None
    }

    fn scroll(&mut self, ctx: &mut Context, panel: &'static str, by: isize) -> Option<Command> {
        match panel {
            LANES => self.lanes.by(by),
            MENU | CHOICES | TEXT => self.step(ctx, by),
            _ => {}
        }
        None
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        draw::draw(view, self, buf, area);
    }

    fn back(&mut self, ctx: &mut Context) -> bool {
        let closed = self.preview.take().is_some()
            || self.change.plan.take().is_some()
            || self.change.choosing.take().is_some()
            || std::mem::take(&mut self.show_log);
        if closed {
            self.scroll = Scroll::default();
            return true;
        }
        self.closed = match self.layer(ctx) {
            Layer::Own(progress) if !progress.is_running() => Some(progress.started_utc),
            Layer::Change(run) if !run.is_running() => Some(run.started),
            _ => return false,
        };
        true
    }

    fn poll(&mut self, ctx: &mut Context, is_second: bool) {
        if let Some(run) = self.change.run.as_mut().filter(|_| is_second) {
            run.tick(ctx.now_ms);
        }
        // a node may be away for less than a second
        if is_second || ctx.running().is_some() || ctx.screen == ScreenId::Procedures {
            self.copies.sample(ctx);
        }
    }

    fn opened(&mut self) {
        // the events report a change that has ended unwatched
        self.change
            .run
            .take_if(|run| !run.ours && !run.is_running());
    }

    fn needs_cluster(&self) -> bool {
        false
    }
}

impl Procedures {
    /// Closes the preview, the plan and the choice that cover the progress.
    pub fn close_plans(&mut self) {
        self.preview = None;
        self.change.plan = None;
        self.change.choosing = None;
        self.scroll = Scroll::default();
    }

    /// The restart or merge to show: the current one, or the last one unless a ring change is more recent.
    pub fn latest<'a>(&self, ctx: &'a Context) -> Option<&'a Progress> {
        let last = ctx.progress.as_ref()?;
        let change = self.change.run.as_ref();
        // a merge ends with ring changes, which began after it
        let since = last.ended_utc.unwrap_or(last.started_utc);
        let later = change.is_some_and(|run| run.is_running() || run.started >= since);
        (last.is_running() || !later).then_some(last)
    }

    /// The selected entry of the menu.
    pub fn entry(&self) -> MenuEntry {
        let chosen = MenuEntry::all().nth(self.selected);
        chosen.unwrap_or(MenuEntry::Restart(ProcedureKind::RollingRestart))
    }

    fn layer<'a>(&'a self, ctx: &'a Context) -> Layer<'a> {
        if let Some(plan) = &self.change.plan {
            return Layer::Plan(plan);
        }
        if let Some(choosing) = &self.change.choosing {
            return Layer::Choosing(choosing);
        }
        if let Some(preview) = &self.preview {
            return Layer::Preview(preview);
        }
        let is_open = |started| self.closed != Some(started);
        match (self.latest(ctx), ctx.remote_restart(), &self.change.run) {
            (Some(progress), ..) if self.show_log => Layer::Log(progress),
            (_, Some(running), _) => Layer::Remote(running),
            (Some(own), ..) if own.is_running() || is_open(own.started_utc) => Layer::Own(own),
            (None, _, Some(run)) if run.is_running() || is_open(run.started) => Layer::Change(run),
            _ => Layer::Menu,
        }
    }

    fn step(&mut self, ctx: &Context, by: isize) {
        match self.layer(ctx) {
            Layer::Plan(_) | Layer::Preview(_) => self.scroll.by(by),
            // the log starts at its end
            Layer::Log(_) => self.scroll.by(-by),
            Layer::Remote(_) => self.lanes.by(by),
            Layer::Own(progress) if progress.is_running() => self.lanes.by(by),
            Layer::Choosing(_) => {
                if let Some(choosing) = &mut self.change.choosing {
                    let last = choosing.choices.len().saturating_sub(1);
                    choosing.selected = choosing.selected.saturating_add_signed(by).min(last);
                }
            }
            Layer::Own(_) | Layer::Change(_) | Layer::Menu => {
                let last = MenuEntry::all().count() - 1;
                self.selected = self.selected.saturating_add_signed(by).min(last);
            }
        }
    }

    /// Acts on the innermost layer: confirms a plan or preview, or plans the selected change.
    fn enter(&mut self, ctx: &mut Context) {
        match self.entry() {
            _ if self.change.plan.is_some() => ring_change::confirm(self, ctx),
            _ if self.change.choosing.is_some() => ring_change::chosen(self, ctx),
            _ if self.preview.is_some() => restart::confirm(self, ctx),
            MenuEntry::Restart(kind) => restart::preview(self, ctx, &Job::begin(kind)),
            MenuEntry::Change(verb) => ring_change::choose(self, ctx, verb),
        }
    }
}

#[cfg(test)]
mod tests;
