//! The history of the selected key or folder, in place of the browser, and the reverts that begin there.

use ringmaster_client::history::Keys;
use ringmaster_data::{
    diff::Mark,
    history::{Change, Changes, Wanted, diff},
};
use ringmaster_shared::time::TimeFormat;

use super::change_sets::SetList;
use crate::tui::{
    action::Action,
    command::Command,
    context::{Context, PromptKind},
    message::{Op, Subcommand},
    scroll::{Scroll, Window},
};

const LIMIT: usize = 200;
const EVERY_MS: u64 = 5_000;
/// Lines by which `J` and `K` scroll the difference.
const SCROLL: isize = 5;

#[derive(Debug, Clone)]
pub struct ChangeList {
    pub keys: Keys,
    /// The last answer, which stays while requests fail.
    pub found: Option<Changes>,
    pub error: Option<String>,
    pub sets: SetList,
    /// In place of the changes.
    pub shows_sets: bool,
    pub selected: usize,
    /// Of the selected change.
    pub diff: Vec<(Mark, String)>,
    pub has_values: bool,
    times: TimeFormat,
    pub window: Window,
    pub scroll: Scroll,
    awaited: Option<u64>,
    /// Console clock.
    due_ms: u64,
}

impl ChangeList {
    pub fn of(keys: Keys, ctx: &Context) -> Self {
        Self {
            has_values: ctx.token_may_write(keys.prefix()).is_ok(),
            times: ctx.times.clone(),
            keys,
            found: None,
            error: None,
            sets: SetList::default(),
            shows_sets: false,
            selected: 0,
            diff: Vec::new(),
            window: Window::default(),
            scroll: Scroll::default(),
            awaited: None,
            due_ms: 0,
        }
    }

    pub fn changes(&self) -> &[Change] {
        self.found.as_ref().map_or(&[], |found| &found.changes)
    }

    pub fn change(&self) -> Option<&Change> {
        self.changes().get(self.selected)
    }

    /// In the list that is shown.
    pub fn select(&mut self, row: usize) {
        if self.shows_sets {
            self.sets.select(row);
        } else {
            self.select_change(row);
        }
    }

    fn select_change(&mut self, row: usize) {
        self.selected = row.min(self.changes().len().saturating_sub(1));
        self.diff = self
            .change()
            .filter(|_| self.has_values)
            .map(|change| diff::lines(change, &self.times))
            .unwrap_or_default();
    }

    pub fn reload(&mut self) {
        (self.awaited, self.due_ms) = (None, 0);
        self.sets.reload();
    }

    pub fn poll(&mut self, ctx: &mut Context, endpoint: &str) {
        if self.shows_sets {
            self.sets.poll(ctx, endpoint);
        }
        if ctx.output.is_some() {
            // a revert shows as soon as its report is closed
            self.due_ms = 0;
        } else if self.awaited.is_none()
            && ctx.now_ms >= self.due_ms
            && (ctx.frozen.is_none() || self.found.is_none())
        {
            let wanted = Wanted {
                keys: self.keys.clone(),
                since: None,
                until: None,
                limit: LIMIT,
                has_values: self.has_values,
            };
            self.awaited = Some(ctx.request(endpoint, Op::History(wanted)));
        }
    }

    pub fn answered(&mut self, now_ms: u64, id: u64, answer: Result<Changes, String>) {
        if self.awaited.take_if(|awaited| *awaited == id).is_none() {
            return;
        }
        self.due_ms = now_ms + EVERY_MS;
        self.error = answer.as_ref().err().cloned();
        if let Ok(found) = answer {
            let is_selected = |new: &Change| {
                self.change()
                    .is_some_and(|old| (&old.key, old.version.at) == (&new.key, new.version.at))
            };
            let row = found.changes.iter().position(is_selected);
            if self.found.is_none() {
                // it opens with whichever has changed the keys last
                let latest = found.changes.first();
                self.shows_sets = !latest.is_some_and(|change| found.follows_change_sets(change));
            }
            if found.change_sets_error.is_none() {
                self.sets.replace(found.change_sets.clone());
            }
            self.shows_sets &= !self.sets.sets.is_empty();
            self.found = Some(found);
            self.select_change(row.unwrap_or(0));
        }
    }

    pub fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::Step(by) | Action::Edge(by) => {
                self.scroll = Scroll::default();
                let row = if self.shows_sets {
                    self.sets.selected
                } else {
                    self.selected
                };
                self.select(row.saturating_add_signed(by));
            }
            Action::NextPanel => {
                self.scroll = Scroll::default();
                self.shows_sets = !self.shows_sets && !self.sets.sets.is_empty();
            }
            Action::Search => {
                ctx.ask(PromptKind::Filter, self.keys.prefix());
                if let Some(prompt) = &mut ctx.prompt {
                    "the beginning of the keys".clone_into(&mut prompt.subject);
                }
            }
            Action::ScrollValue(by) => self.scroll.by(by * SCROLL),
            Action::Undo | Action::UndoFolder => {
                let revert = self.revert(ctx, action == Action::UndoFolder);
                return revert.map_err(|why| ctx.warn_on(Err(why))).ok();
            }
            Action::Open(screen) => return Some(Command::Open(screen)),
            _ => {}
        }
        None
    }

    /// The selected change set, the live one of the folder, or the selected change with all later ones of its key.
    fn revert(&self, ctx: &Context, is_of_folder: bool) -> Result<Command, String> {
        let arguments = match &self.keys {
            _ if self.shows_sets => self.sets.undo_arguments()?,
            Keys::Prefix(_) if is_of_folder => self.sets.undo_live_arguments()?,
            _ => self
                .change()
                .ok_or("there is no change to revert")?
                .undo_arguments(&ctx.times),
        };
        ctx.may_write()?;
        let arguments = [vec!["revert".to_owned()], arguments].concat();
        Ok(Command::Subcommand(Subcommand::revert(arguments)))
    }
}
