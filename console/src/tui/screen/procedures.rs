//! Restarts and ring changes: a menu, previews and plans, and their progress.

mod draw;
pub mod restart;
pub mod ring_change;
pub mod takeover;

use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_ops::{
    change::ChangeVerb,
    progress::{Job, Preview, ProcedureCommand, ProcedureKind, Progress},
};

use super::interface::{
    Action, BACK, Char, Code, Command, Context, Footer, KeyCode, Keys, MOVE, SELECT, Screen,
    ScreenId, View, on,
};
use crate::tui::{context::Tone, message::Effect, scroll::Scroll};
use ring_change::ChangeState;

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Procedures", screens: &[ScreenId::Procedures], bindings: &[
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "choose, preview, confirm")),
    on(&[Char('c')], Action::Cancel, ("c", "cancel the current procedure")),
    on(&[Char('f')], Action::Finish, ("f", "finish another console's restart")),
    on(&[Char('l')], Action::ToggleLog, ("l", "toggle steps and log")),
]};

pub const RUNNING: Footer = &[
    (Action::Cancel, "c", "cancel"),
    (Action::ToggleLog, "l", "log"),
    (Action::Back, "Esc", "leave it running"),
];
pub const ENDED: Footer = &[
    SELECT,
    (Action::Enter, "Enter", "preview"),
    (Action::ToggleLog, "l", "log"),
    BACK,
];
pub const LOG: Footer = &[MOVE, (Action::ToggleLog, "l", "steps"), BACK];
pub const BLOCKED: Footer = &[(Action::Enter, "Enter", "check again"), MOVE, BACK];
pub const PREVIEW: Footer = &[(Action::Enter, "Enter", "confirm"), MOVE, BACK];
pub const CHOOSING: Footer = &[SELECT, (Action::Enter, "Enter", "plan"), BACK];
pub const PLAN: Footer = &[(Action::Enter, "Enter", "apply"), MOVE, BACK];
pub const PLAN_AGAIN: Footer = &[(Action::Enter, "Enter", "plan again"), MOVE, BACK];
pub const ELSEWHERE: Footer = &[
    (Action::Finish, "f", "finish it"),
    (Action::Cancel, "c", "abort it"),
    BACK,
];
pub const CHANGING: Footer = &[(Action::Cancel, "c", "cancel"), BACK];

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Procedures {
    /// Row of the menu.
    pub selected: usize,
    /// The open preview of a restart.
    pub preview: Option<Preview>,
    pub change: ChangeState,
    pub show_log: bool,
    pub scroll: Scroll,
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
            Action::Cancel if ctx.running().is_some() => {
                ctx.notify(Tone::Warning, "cancelling at the next safe point");
                ctx.effects
                    .push(Effect::Procedure(ProcedureCommand::Cancel));
            }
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

    fn hints(&self, ctx: &Context) -> Footer {
        match &self.preview {
            _ if ring_change::can_apply_plan(self, ctx) => PLAN,
            _ if self.change.plan.is_some() => PLAN_AGAIN,
            _ if self.change.choosing.is_some() => CHOOSING,
            Some(preview) if preview.blocked.is_empty() => PREVIEW,
            Some(_) => BLOCKED,
            None if ctx.running().is_some() => RUNNING,
            None if ctx.remote_restart().is_some() => ELSEWHERE,
            None if self.change.is_running() => CHANGING,
            None if self.is_log_open(ctx) => LOG,
            None if self.latest(ctx).is_some() => ENDED,
            None => &[SELECT, (Action::Enter, "Enter", "preview"), BACK],
        }
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        draw::draw(view, self, buf, area);
    }

    fn back(&mut self, _: &mut Context) -> bool {
        let closed = self.preview.take().is_some()
            || self.change.plan.take().is_some()
            || self.change.choosing.take().is_some()
            || std::mem::take(&mut self.show_log);
        if closed {
            self.scroll = Scroll::default();
        }
        closed
    }

    fn poll(&mut self, ctx: &mut Context, is_second: bool) {
        if let Some(run) = self.change.run.as_mut().filter(|_| is_second) {
            run.tick(ctx.now_ms);
        }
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

    /// Whether the log replaces the menu.
    pub fn is_log_open(&self, ctx: &Context) -> bool {
        self.show_log && self.latest(ctx).is_some()
    }

    /// The selected entry of the menu.
    pub fn entry(&self) -> MenuEntry {
        let chosen = MenuEntry::all().nth(self.selected);
        chosen.unwrap_or(MenuEntry::Restart(ProcedureKind::RollingRestart))
    }

    fn step(&mut self, ctx: &Context, by: isize) {
        if self.preview.is_some() || self.change.plan.is_some() {
            self.scroll.by(by);
        } else if let Some(choosing) = &mut self.change.choosing {
            let last = choosing.choices.len().saturating_sub(1);
            choosing.selected = choosing.selected.saturating_add_signed(by).min(last);
        } else if self.is_log_open(ctx) {
            // The log starts at its end.
            self.scroll.by(-by);
        } else {
            let last = MenuEntry::all().count() - 1;
            self.selected = self.selected.saturating_add_signed(by).min(last);
        }
    }

    /// Acts on the innermost layer: confirms a plan or preview, or plans the selected change.
    fn enter(&mut self, ctx: &mut Context) {
        match self.entry() {
            _ if self.change.plan.is_some() => ring_change::confirm(self, ctx),
            _ if self.change.choosing.is_some() => ring_change::chosen(self, ctx),
            _ if self.preview.is_some() => restart::confirm(self, ctx),
            MenuEntry::Restart(kind) => restart::preview(self, ctx, &Job::Begin(kind)),
            MenuEntry::Change(verb) => ring_change::choose(self, ctx, verb),
        }
    }
}
