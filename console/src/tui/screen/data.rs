//! The key browser: folders, their keys, and the value under the cursor. It reads, edits and deletes keys.

pub mod browser;
pub mod caret;
mod change_sets;
mod changes;
mod countdown;
mod cursor;
pub mod deletion;
mod draw;
pub mod edit;
pub mod guard;
mod json;
mod listing;
pub mod live;
pub mod operation;
mod search;
pub mod siblings;
mod sizes;
mod sort;
#[cfg(test)]
mod tests;
pub mod text;
pub mod ttl;
pub mod undo;

use std::{cell::Cell, collections::VecDeque};

use browser::Browser;
use changes::ChangeList;
use cursor::Focus;
use jiff::Timestamp;
use live::Live;
use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_client::{Outcome, admin::Condition, history};
use ringmaster_data::lifetime::Lifetime;
use ringmaster_ops::format;
use ringmaster_shared::folder::DELIMITERS;

use super::interface::{
    Action, Char, Code, Command, Context, KeyCode, Keys, Screen, ScreenId, Target, View, on,
};
use crate::{
    cli::args::Prefix,
    tui::{
        context::{PromptKind, Tone},
        message::{DataAnswer, DataOp},
        scroll::{Scroll, Window},
    },
};

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Data", screens: &[ScreenId::Data], bindings: &[
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "open the folder, or read the key again")),
    on(&[Code(KeyCode::Left), Code(KeyCode::Backspace)], Action::Sideways(-1), ("←", "close the folder, or go up")),
    on(&[Code(KeyCode::Right)], Action::Sideways(1), ("→", "open the folder")),
    on(&[Code(KeyCode::Tab)], Action::NextPanel, ("Tab", "between folders and keys, or change sets and changes")),
    on(&[Char('/')], Action::Search, ("/", "find keys; * stands for any text")),
    on(&[Char('s')], Action::Sort, ("s", "sort by size, expiry or name")),
    on(&[Char('e')], Action::EditKey, ("e", "edit the value")),
    on(&[Char('E')], Action::EditFile, ("E", "edit the value in $EDITOR")),
    on(&[Char('t')], Action::EditTtl, ("t", "set or remove the time to live")),
    on(&[Char('x')], Action::DeleteKey, ("x", "delete key or folder; asks first")),
    on(&[Char('h')], Action::OpenHistory, ("h", "history of the key or folder")),
    on(&[Char('u')], Action::Undo, ("u", "undo your last change; in a history, the selected one")),
    on(&[Char('U')], Action::UndoFolder, ("U", "in a history: undo a change set")),
    on(&[Char('J')], Action::ScrollValue(1), ("J", "scroll the value down")),
    on(&[Char('K')], Action::ScrollValue(-1), ("K", "scroll the value up")),
    on(&[Char('v')], Action::NextSibling, ("v", "next sibling")),
    on(&[Char('w')], Action::KeepSibling, ("w", "keep the displayed sibling; asks first")),
    on(&[Char('n')], Action::NextKeyWithSiblings, ("n", "next key with siblings")),
    on(&[Char('o')], Action::GetKey, ("o", "read another key")),
    on(&[Char('p')], Action::PutKey, ("p", "create a key")),
    on(&[Char('H')], Action::ToggleLog, ("H", "your requests and their outcomes")),
]};

/// The names of the panels and of their rows, for the mouse.
const TREE: &str = "folders";
const LIST: &str = "keys";
const VALUE: &str = "value";
const CHANGES: &str = "changes";

#[derive(Debug, Clone, Default)]
pub struct Data {
    pub browser: Browser,
    pub live: Live,
    /// The selected key, which need not be in the list. Empty without one.
    pub key: String,
    /// The selected row of the list, if that is a folder.
    subfolder: Option<String>,
    focus: Focus,
    /// The operator has chosen a place, so the screen does not choose one.
    has_moved: bool,
    /// The cursor stays on the first row while a sorted list loads.
    is_pinned: bool,
    /// The row of the selection at the last poll. In a sorted list, a deleted key has no other place.
    last_row: usize,
    pub deletion: deletion::Deletion,
    pub in_flight: Option<InFlight>,
    /// The read that follows the cursor.
    following: Option<InFlight>,
    pub answer: Option<Answered>,
    /// The displayed one of several siblings.
    pub sibling: usize,
    /// The keys that the last search for siblings has found, the next one first.
    with_siblings: VecDeque<String>,
    /// The operator has confirmed that siblings of these keys are discarded, and has not left the screen since.
    is_resolving: bool,
    /// The last write of some keys, where it failed. `e` opens its value again.
    pub failed: VecDeque<FailedWrite>,
    /// The last known version of each key that a write may replace.
    seen: Vec<Answered>,
    /// What `u` undoes, newest last.
    changes: VecDeque<undo::Change>,
    pub edit: Option<Edit>,
    pub ttl: ttl::Field,
    /// A text that the editor left and that is not written yet.
    pub draft: Option<Edit>,
    /// Earlier operations, newest last.
    pub log: VecDeque<DataLine>,
    pub shows_log: bool,
    /// Shown in place of the browser.
    pub history: Option<ChangeList>,
    /// The folder that the operator has just deleted. Until the next key, it counts as selected for its history.
    deleted_folder: Option<String>,
    pub scroll: Scroll,
    /// Of the tree, the list and the edited text.
    windows: [Window; 3],
    /// The lines by which a page scrolls the value at the last draw; 0 if all of it fits.
    value_page: Cell<usize>,
}

impl Data {
    fn is_in_tree(&self, ctx: &Context) -> bool {
        self.focus == Focus::Folders && draw::has_tree(ctx)
    }

    fn navigate(&mut self, ctx: &Context, action: Action) {
        self.has_moved = true;
        match (action, self.is_in_tree(ctx)) {
            (Action::Step(by) | Action::Edge(by), true) => self.move_in_tree(by),
            (Action::Sideways(..0), true) => self.fold(),
            (Action::Sideways(_) | Action::Enter, true) => self.unfold(),
            (Action::NextPanel, true) => self.focus = Focus::Keys,
            (Action::Edge(..0), false) => {
                self.browser.rewind();
                self.select("");
            }
            (Action::Step(by) | Action::Edge(by), false) => self.move_in_list(by),
            (Action::Sideways(..0) | Action::NextPanel, false) if draw::has_tree(ctx) => {
                self.focus = Focus::Folders;
            }
            (Action::Sideways(..0), false) => self.go_up(),
            (Action::Sideways(_) | Action::Enter, false) => self.go_down(),
            _ => {}
        }
    }

    /// The folder under the cursor.
    fn selected_folder(&self, ctx: &Context) -> Option<&str> {
        let in_tree = self.is_in_tree(ctx).then_some(self.browser.folder.as_str());
        in_tree.or(self.subfolder.as_deref())
    }

    /// The listed folder if nothing is selected.
    fn selected_keys(&self, ctx: &Context) -> history::Keys {
        let listed = self.key.is_empty().then_some(self.browser.folder.as_str());
        match self.selected_folder(ctx).or(listed) {
            Some(folder) => history::Keys::Prefix(folder.to_owned()),
            None if DELIMITERS.iter().any(|end| self.key.ends_with(end))
                && self.content().is_none() =>
            {
                history::Keys::Prefix(self.key.clone())
            }
            None => history::Keys::Key(self.key.clone()),
        }
    }

    pub fn open_history(&mut self, ctx: &Context, keys: history::Keys) {
        self.history = Some(ChangeList::of(keys, ctx));
    }

    /// The prompt begins with the listed folder, unless that needs quotes.
    fn ask_new_key(&self, ctx: &mut Context) -> Result<(), String> {
        ctx.may_write()?;
        let folder = self.browser.folder.as_str();
        let is_shown = self.browser.search.is_none()
            && format::key_line(folder) == folder
            && !folder.starts_with('\'');
        ctx.ask(PromptKind::NewKey, if is_shown { folder } else { "" });
        Ok(())
    }
}

/// A key in a sentence.
fn quoted(key: &str) -> String {
    serde_json::Value::from(key).to_string()
}

impl Screen for Data {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        if let Some(list) = &mut self.history {
            return list.act(ctx, action);
        }
        let (key, mut result) = (self.key.clone(), Ok(()));
        let deleted_folder = self.deleted_folder.take().map(history::Keys::Prefix);
        self.is_pinned = false;
        match action {
            Action::Enter if self.is_in_tree(ctx) || self.subfolder.is_some() => {
                self.navigate(ctx, action);
            }
            Action::Step(_) | Action::Edge(_) | Action::Sideways(_) | Action::NextPanel => {
                self.navigate(ctx, action);
            }
            Action::Search => {
                let search = self.browser.search.as_ref();
                ctx.ask(PromptKind::Filter, search.map_or("", |s| &s.text));
            }
            Action::Sort => result = self.sort(),
            Action::DeleteKey if self.selected_folder(ctx).is_some() => {
                let folder = self.selected_folder(ctx).unwrap_or_default().to_owned();
                result = self.deletion.begin(ctx, folder);
            }
            Action::EditKey | Action::EditFile | Action::EditTtl
                if self.selected_folder(ctx).is_some() =>
            {
                result = Err("a folder is selected; → leads to its keys".to_owned());
            }
            Action::Enter if key.is_empty() => ctx.ask(PromptKind::Command, "get "),
            Action::DeleteKey if key.is_empty() => ctx.ask(PromptKind::Command, "del "),
            Action::GetKey => ctx.ask(PromptKind::Command, "get "),
            Action::PutKey => result = self.ask_new_key(ctx),
            Action::Undo => result = undo::begin(self, ctx),
            Action::ScrollValue(by) => self.scroll.by(by * self.value_page.get().cast_signed()),
            Action::Enter => return Some(Command::Data(DataOp::Get { key })),
            Action::DeleteKey => return Some(Command::Data(DataOp::Delete { key, expects: None })),
            Action::EditKey => result = edit::edit(self, ctx, EditIn::Panel),
            Action::EditFile => result = edit::edit(self, ctx, EditIn::Editor),
            Action::EditTtl if !key.is_empty() => result = edit::edit(self, ctx, EditIn::TtlPrompt),
            Action::NextSibling => operation::next_sibling(self, ctx),
            Action::KeepSibling => result = siblings::keep(self, ctx),
            Action::NextKeyWithSiblings => result = siblings::open_next(self, ctx),
            Action::OpenHistory => self.open_history(
                ctx,
                deleted_folder.unwrap_or_else(|| self.selected_keys(ctx)),
            ),
            Action::ToggleLog => self.shows_log = !self.shows_log,
            Action::Open(ScreenId::Ring) if !key.is_empty() && ctx.shown().topology.is_some() => {
                return Some(Command::Locate(key));
            }
            Action::Open(screen) => return Some(Command::Open(screen)),
            _ => {}
        }
        ctx.warn_on(result);
        None
    }

    fn point(&mut self, _: &mut Context, target: &Target) -> Option<Command> {
        self.has_moved = true;
        match *target {
            Target::Item(CHANGES, row) => self.history.as_mut()?.select(row),
            Target::Item(LIST, row) => {
                self.focus = Focus::Keys;
                self.select_row(row);
            }
            Target::Item(TREE, row) => {
                let folder = self.browser.tree().get(row)?.prefix.to_owned();
                self.focus = Focus::Folders;
                if folder == self.browser.folder && self.is_unfolded(&folder) {
                    self.browser.close(&folder);
                } else if !folder.is_empty() {
                    self.browser.open.insert(folder.clone());
                }
                self.enter(&folder);
            }
            _ => {}
        }
        None
    }

    fn scroll(&mut self, ctx: &mut Context, panel: &'static str, by: isize) -> Option<Command> {
        if let Some(list) = &mut self.history {
            return list.act(
                ctx,
                if panel == VALUE {
                    Action::ScrollValue(by)
                } else {
                    Action::Step(by)
                },
            );
        }
        self.has_moved = true;
        match panel {
            TREE => self.move_in_tree(by),
            LIST => self.move_in_list(by),
            VALUE => self.scroll.by(by * 3),
            _ => {}
        }
        None
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        draw::draw(view, self, buf, area);
    }

    fn back(&mut self, ctx: &mut Context) -> bool {
        self.history.take().is_some()
            || self.deletion.back(ctx)
            || std::mem::take(&mut self.shows_log)
            || self.end_search()
    }

    /// The ID of a change set, the time of a change, the folder, the value, or else the key.
    fn selection(&self, ctx: &Context) -> Option<String> {
        if let Some(list) = &self.history {
            if list.shows_sets {
                return Some(list.sets.set()?.id.clone());
            }
            return Some(ringmaster_data::history::time_text(
                list.change()?.version.at,
                &ctx.times,
            ));
        }
        let text = match (self.selected_folder(ctx), self.content()) {
            (Some(folder), _) => folder.to_owned(),
            (None, Some(content)) => text::copied(&content),
            (None, None) => self.key.clone(),
        };
        (!text.is_empty()).then_some(text)
    }

    fn set_filter(&mut self, ctx: &mut Context, text: &str) {
        match &mut self.history {
            Some(list) if list.keys.prefix() == text => {}
            Some(_) => match Prefix::any(text) {
                Ok(prefix) => self.open_history(ctx, history::Keys::Prefix(prefix.to_string())),
                Err(why) => ctx.warn_on(Err(why)),
            },
            None => self.find(text),
        }
    }

    fn poll(&mut self, ctx: &mut Context, _: bool) {
        self.is_resolving &= ctx.screen == ScreenId::Data;
        let is_open = ctx.screen == ScreenId::Data;
        if is_open {
            self.browser.arrange();
            self.place_cursor(draw::has_tree(ctx));
        }
        live::poll(self, ctx);
        if is_open && let Ok(endpoint) = ctx.connected_endpoint() {
            if let Some(list) = &mut self.history {
                list.poll(ctx, &endpoint);
            }
            operation::follow(self, ctx, &endpoint);
            self.browser.follow(&self.key);
            self.last_row = self.row().unwrap_or_else(|row| row);
            self.browser.poll_sizes(ctx, &endpoint, draw::has_tree(ctx));
            self.browser
                .poll(ctx, endpoint, self.last_row, self.subfolder.as_deref());
            self.is_pinned &= self.browser.awaits_names();
        }
    }

    fn opened(&mut self) {
        self.history = None;
        self.reload();
    }

    fn reload(&mut self) {
        self.browser.reload();
        self.browser.sizes.reload();
        self.history.iter_mut().for_each(ChangeList::reload);
        self.live = Live::default();
        // the outcome of a write stays, because nothing else reports it
        self.answer
            .take_if(|answered| !answered.answer.op.is_write());
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct FailedWrite {
    pub op: DataOp,
    /// The node refused it because the key had changed since the operator read it.
    pub is_conflict: bool,
    /// It was meant to create the key.
    pub was_new: bool,
    pub left: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EditIn {
    /// The panel of the value.
    Panel,
    /// The operator's own editor.
    Editor,
    /// The prompt, for the time to live alone.
    TtlPrompt,
}

/// A value that the operator edits; fixed when it opens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edit {
    pub key: String,
    /// The text at the start.
    pub text: String,
    pub form: text::Form,
    pub lifetime: Lifetime,
    pub expects: Option<Condition>,
}

/// What follows the answer to an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Then {
    Edit(EditIn),
    /// The operator has confirmed it.
    Delete,
    AskUndo,
    FinishUndo,
}

/// An operation that has not been answered yet.
#[derive(Debug, Clone, PartialEq)]
pub struct InFlight {
    pub id: u64,
    pub op: DataOp,
    pub then: Option<Then>,
    /// Console clock.
    pub since_ms: u64,
}

#[derive(Debug, Clone)]
pub struct Answered {
    pub answer: DataAnswer,
    pub at: Timestamp,
    /// Console clock.
    at_ms: u64,
    lines: draw::Lines,
}

impl Answered {
    pub fn new(answer: DataAnswer, at: Timestamp, at_ms: u64) -> Self {
        Self {
            answer,
            at,
            at_ms,
            lines: draw::Lines::default(),
        }
    }
}

/// An entry in the list of the operator's requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataLine {
    pub at: Timestamp,
    pub verb: &'static str,
    pub key: String,
    /// A warning if the operation failed but may have taken effect.
    pub tone: Tone,
    /// One short sentence.
    pub summary: String,
    pub took_ms: u64,
}
