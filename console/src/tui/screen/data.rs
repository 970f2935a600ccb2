//! The key browser: reads, edits and deletes keys.

mod answer;
mod draw;
pub mod edit;
pub mod key_list;
pub mod operation;

use std::collections::VecDeque;

use jiff::Timestamp;
use ratatui::{buffer::Buffer, layout::Rect};
use ringmaster_client::{Outcome, admin::Condition};

use super::interface::{
    Action, Char, Code, Command, Context, Footer, KeyCode, Keys, SELECT, Screen, ScreenId, View, on,
};
use crate::tui::{
    context::{PromptKind, Tone},
    message::{DataAnswer, DataOp, DataRequest},
    scroll::Scroll,
};
use key_list::KeyList;

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Data", screens: &[ScreenId::Data], bindings: &[
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "read the selected key")),
    on(&[Char('/')], Action::Search, ("/", "only keys with a prefix")),
    on(&[Char('e')], Action::EditKey, ("e", "edit the value")),
    on(&[Char('E')], Action::EditFile, ("E", "edit the value in $EDITOR")),
    on(&[Char('x')], Action::DeleteKey, ("x", "delete the key; asks first")),
    on(&[Char('v')], Action::NextSibling, ("v", "next sibling")),
    on(&[Char('o')], Action::GetKey, ("o", "read another key")),
    on(&[Char('p')], Action::PutKey, ("p", "write another key")),
]};

#[derive(Debug, Clone, Default)]
pub struct Data {
    pub list: KeyList,
    /// The selected key, which need not be in the list. Empty without one.
    pub key: String,
    pub in_flight: Option<InFlight>,
    pub answer: Option<Answered>,
    /// The displayed one of several siblings.
    pub sibling: usize,
    /// The last write of some keys, where it failed. `e` opens its value again.
    pub failed: VecDeque<FailedWrite>,
    pub edit: Option<Edit>,
    /// A text that the editor left and that is not valid yet.
    pub draft: Option<Edit>,
    /// Earlier operations, newest last.
    pub log: VecDeque<DataLine>,
    pub scroll: Scroll,
}

impl Screen for Data {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        let (key, mut result) = (self.key.clone(), Ok(()));
        match action {
            // single lines and half pages select a key, whole pages scroll its value
            Action::Step(by) if by.abs() >= ctx.page() => self.scroll.by(by),
            Action::Step(by) | Action::Edge(by) => self.move_selection(by),
            Action::Search => ctx.ask(PromptKind::Filter, &self.list.prefix),
            Action::Enter if key.is_empty() => ctx.ask(PromptKind::Command, "get "),
            Action::DeleteKey if key.is_empty() => ctx.ask(PromptKind::Command, "del "),
            Action::GetKey => ctx.ask(PromptKind::Command, "get "),
            Action::PutKey => ctx.ask(PromptKind::Command, "put "),
            Action::Enter => return Some(Command::Data(DataOp::Get { key })),
            Action::DeleteKey => return Some(Command::Data(DataOp::Delete { key, expects: None })),
            Action::EditKey => result = edit::edit(self, ctx, EditIn::Prompt),
            Action::EditFile => result = edit::edit(self, ctx, EditIn::Editor),
            Action::NextSibling => operation::next_sibling(self, ctx),
            _ => {}
        }
        ctx.warn_on(result);
        None
    }

    fn hints(&self, _: &Context) -> Footer {
        &[
            SELECT,
            (Action::Enter, "Enter", "read"),
            (Action::Search, "/", "prefix"),
            (Action::EditKey, "e", "edit"),
            (Action::DeleteKey, "x", "delete"),
            (Action::PutKey, "p", "new"),
        ]
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        draw::draw(view, self, buf, area);
    }

    fn back(&mut self, _: &mut Context) -> bool {
        let has_prefix = !self.list.prefix.is_empty();
        self.set_prefix("");
        has_prefix
    }

    /// The value, or else the key.
    fn selection(&self, _: &Context) -> Option<String> {
        let value = self.read().and_then(|read| self.value(read));
        let text = value.map_or_else(|| self.key.clone(), |v| v.as_str().to_owned());
        (!text.is_empty()).then_some(text)
    }

    fn set_filter(&mut self, _: &mut Context, text: &str) {
        self.set_prefix(text);
    }

    fn poll(&mut self, ctx: &mut Context, _: bool) {
        let request = key_list::next_page(self, ctx);
        ctx.effects.extend(request);
    }

    fn reload(&mut self) {
        self.list.reload();
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct FailedWrite {
    pub op: DataOp,
    /// The node refused it because the key had changed since the operator read it.
    pub is_conflict: bool,
    pub left: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EditIn {
    /// The line at the bottom.
    Prompt,
    /// The operator's own editor.
    Editor,
}

/// A value that the operator edits; fixed when it opens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edit {
    pub key: String,
    /// The text at the start.
    pub text: String,
    /// The stored value, if it is displayed.
    pub stored: Option<String>,
    pub expects: Option<Condition>,
}

/// An operation that has not been answered yet.
#[derive(Debug, Clone, PartialEq)]
pub struct InFlight {
    pub request: DataRequest,
    /// Open the value when it arrives.
    pub edits: Option<EditIn>,
    /// Console clock.
    pub since_ms: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Answered {
    pub answer: DataAnswer,
    pub at: Timestamp,
    /// Console clock.
    pub received_ms: u64,
}

/// An entry in the history of data operations.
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
