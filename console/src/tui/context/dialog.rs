//! What lies over a screen: the prompt, a confirmation, and the output of a subcommand.

use std::collections::VecDeque;

use ringmaster_ops::{
    cluster::Target,
    operations::{merge::Plan, order::NodeOrder, progress::Job},
};
use ringmaster_shared::api::{
    limits::LimitOrder,
    ring::{Change, PlanResponse},
};
use tui_input::Input;

use crate::tui::{
    action::Action,
    message::{DataOp, Subcommand},
    scroll::Scroll,
};

/// Longest line that can be typed or pasted, characters.
pub const LINE_MAX: usize = 8 * 1024;

/// Most characters of a name that a confirmation asks for.
const NAME_MAX: usize = 32;

/// The purpose of the input line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PromptKind {
    /// `:`
    #[default]
    Command,
    /// `/` on a table.
    Filter,
    /// `/` on the ring: a key to find.
    Locate,
    /// A new value for the selected key. The data screen draws it, in several lines.
    Value,
    /// A new time to live for the selected key.
    Ttl,
    /// The name of a key to create.
    NewKey,
    /// The rate and the time of a limit.
    Limit,
}

/// A row of the menu above the `:` prompt.
#[derive(Debug, Clone)]
pub struct MenuEntry {
    /// That does the same on this screen; empty without one.
    pub key: &'static str,
    pub title: String,
    pub choice: Choice,
    pub shell: Option<String>,
    pub why_not: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    /// A whole command.
    Run(String),
    /// The start of one.
    Type(String),
    Press(Action),
}

/// The input line at the bottom.
#[derive(Debug, Clone, Default)]
pub struct Prompt {
    pub kind: PromptKind,
    /// What the input applies to.
    pub subject: String,
    pub input: Input,
    /// The completed lines that Tab goes through.
    pub choices: Vec<String>,
    /// What was typed before the first Tab; `None` before it.
    pub typed: Option<String>,
    /// The index of the command that was recalled from the history.
    pub recalled: Option<usize>,
    pub menu: Vec<MenuEntry>,
    /// The entry that Enter runs instead of the line.
    pub selected: Option<usize>,
    /// Why the input is invalid.
    pub error: Option<String>,
}

impl Prompt {
    pub fn new(kind: PromptKind, text: &str) -> Self {
        Self {
            kind,
            input: Input::new(text.to_owned()),
            ..Self::default()
        }
    }

    /// Shown after the text: what Tab would append, and the other words that it leads to.
    pub fn ghost(&self) -> String {
        let line = self.input.value();
        let word = |choice: &String| choice.rsplit(' ').next().unwrap_or_default().to_owned();
        let rest = self
            .choices
            .first()
            .and_then(|first| first.strip_prefix(line));
        let rest = rest.filter(|_| self.typed.is_none() && !line.is_empty());
        let others = self.choices.iter().filter(|choice| *choice != line);
        let others: Vec<String> = others.skip(usize::from(rest.is_some())).map(word).collect();
        let gap = if others.is_empty() { "" } else { "   " };
        format!("{}{gap}{}", rest.unwrap_or_default(), others.join(" "))
    }
}

/// The action to confirm; fixed when the dialog opens.
#[derive(Debug, Clone, PartialEq)]
pub enum ConfirmAction {
    Procedure {
        job: Job,
        /// The nodes of the confirmed preview.
        targets: Vec<Target>,
    },
    /// Cancels the restart or merge of this console.
    Cancel,
    Write(DataOp),
    /// The write that reverts the last change of data.
    Undo(DataOp),
    /// The delete of a lock on the top screen.
    Release(DataOp),
    DeleteFolder(String),
    Limit(LimitOrder),
    /// Applies the displayed plan.
    Change(Change, Box<PlanResponse>),
    Order {
        order: NodeOrder,
        targets: Vec<Target>,
    },
    Merge {
        plan: Plan,
        /// Nodes of the cluster that remains.
        into: Vec<String>,
    },
    /// Runs the subcommand; with `--yes` if it has shown its plan.
    Subcommand(Subcommand),
    /// Switches to the cluster with this ID.
    AcceptCluster(String),
}

/// A dialog that confirms an action.
#[derive(Debug, Clone)]
pub struct Confirm {
    pub action: ConfirmAction,
    pub title: String,
    /// The effects of the action, one line each.
    pub effects: Vec<String>,
    /// The text to type: [`Confirm::UNDOABLE`], or the name of the object. If empty, Enter is enough.
    pub expected: String,
    /// The action fails no request, so [`Confirm::UNDOABLE`] is accepted as well.
    pub is_safe: bool,
    pub input: Input,
    /// Why the last Enter was refused.
    pub error: Option<String>,
}

impl Confirm {
    /// What confirms a harmful change that can be undone.
    pub const UNDOABLE: &str = "y";

    /// What confirms the other ones: the start of the object's name, without characters that a keyboard may lack.
    pub fn name(object: &str) -> String {
        let typable = object.chars().filter(|c| matches!(c, ' '..='~'));
        let start: String = typable.take(NAME_MAX).collect();
        match start.trim() {
            "" => "yes".to_owned(),
            name => name.to_owned(),
        }
    }

    pub fn new(action: ConfirmAction, title: String, effects: Vec<String>, expected: &str) -> Self {
        Self {
            action,
            title,
            effects,
            expected: expected.to_owned(),
            is_safe: false,
            input: Input::default(),
            error: None,
        }
    }

    /// The shortest text that confirms it.
    pub fn asked(&self) -> &str {
        if self.is_safe {
            Self::UNDOABLE
        } else {
            &self.expected
        }
    }

    pub fn is_typed(&self) -> bool {
        self.expected.is_empty()
            || [self.asked(), &self.expected].contains(&self.input.value().trim())
    }
}

/// A subcommand that runs, or has ended.
#[derive(Debug, Clone, Default)]
pub struct Output {
    pub subcommand: Subcommand,
    /// The latest lines of its output.
    pub lines: VecDeque<String>,
    /// `None` while it runs.
    pub has_succeeded: Option<bool>,
    /// In lines from the end.
    pub scroll: Scroll,
}

impl Output {
    /// What the operator has to type to apply the plan that this shows.
    pub fn confirmation(&self) -> Option<&str> {
        let word = self.subcommand.applies_after.as_deref();
        word.filter(|_| self.has_succeeded == Some(true))
    }
}
