//! The state of each screen: selection, scroll position, sorting, filter, answers.

use std::collections::VecDeque;

use jiff::Timestamp;
use ringmaster_client::{Outcome, admin::Condition};
use ringmaster_ops::{
    change::ChangeVerb,
    progress::{Preview, ProcedureKind, Progress},
};
use ringmaster_shared::{
    event::Severity,
    id::{NodeId, PartitionId},
};

use super::{Tone, key_list::KeyList, ring_change::ChangeState, scroll::Scroll};
use crate::tui::message::{DataAnswer, DataOp, DataRequest};

/// Partitions in a row of the grid on a terminal of `columns`.
pub fn partitions_per_row(columns: u16) -> u16 {
    if columns >= 72 { 64 } else { 32 }
}

/// The member table, on Overview and on Members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MembersState {
    /// By id, so that a refresh never moves it to another node.
    pub selected: Option<NodeId>,
    pub sort: MemberColumn,
    pub descending: bool,
    pub filter: String,
    /// The node whose details are open on Members.
    pub open: Option<NodeId>,
    /// Whether the matrix of membership views is full screen.
    pub matrix: bool,
    /// Scroll positions of the matrix.
    pub rows: Scroll,
    pub columns: Scroll,
}

/// Sortable columns in display order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum MemberColumn {
    #[default]
    Node,
    State,
    Zone,
    Owns,
    Keys,
    Puts,
    Gets,
    P99,
    Hints,
    Sync,
    Disk,
    Up,
    Health,
    SeenBy,
}

impl MemberColumn {
    pub const ALL: [Self; 14] = [
        Self::Node,
        Self::State,
        Self::Zone,
        Self::Owns,
        Self::Keys,
        Self::Puts,
        Self::Gets,
        Self::P99,
        Self::Hints,
        Self::Sync,
        Self::Disk,
        Self::Up,
        Self::Health,
        Self::SeenBy,
    ];

    /// The column `by` places to the right, stopping at either end.
    #[must_use]
    pub fn moved(self, by: isize) -> Self {
        let last = Self::ALL.len() - 1;
        let here = Self::ALL.iter().position(|c| *c == self).unwrap_or(0);
        Self::ALL[here.saturating_add_signed(by).min(last)]
    }
}

/// The grid of partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QuorumState {
    pub cursor: PartitionId,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RingState {
    /// The partition under the cursor.
    pub cursor: PartitionId,
    pub located: Option<Located>,
    /// The highlighted node.
    pub highlight: Option<NodeId>,
}

/// The location of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located {
    pub key: String,
    pub hash: u64,
    pub partition: PartitionId,
}

#[derive(Debug, Clone, Default)]
pub struct DataState {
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

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventsState {
    pub filter: String,
    /// Only events at least this severe.
    pub least: Option<Severity>,
    /// Lines between the newest event and the lowest one shown; 0 follows.
    pub back: usize,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ProceduresState {
    /// Row of the menu.
    pub selected: usize,
    /// The open preview of a restart.
    pub preview: Option<Preview>,
    /// The current restart or merge, or the last one.
    pub progress: Option<Progress>,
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

impl ProceduresState {
    /// Closes the preview, the plan and the choice that cover the progress.
    pub fn close_plans(&mut self) {
        self.preview = None;
        self.change.plan = None;
        self.change.choosing = None;
        self.scroll = Scroll::default();
    }

    /// The title of the restart or merge that this console carries out.
    pub fn running(&self) -> Option<&'static str> {
        let progress = self.progress.as_ref().filter(|p| p.is_running());
        progress.map(|p| p.title)
    }

    /// Refuses what must not happen while this console carries out a restart or a merge.
    pub fn check_idle(&self) -> Result<(), String> {
        match self.running() {
            Some(title) => Err(format!(
                "refused: this console is running a {}",
                title.to_lowercase()
            )),
            None => Ok(()),
        }
    }

    /// The restart or merge to show: the current one, or the last one unless a ring change is more recent.
    pub fn latest(&self) -> Option<&Progress> {
        let last = self.progress.as_ref()?;
        let change = self.change.run.as_ref();
        // a merge ends with ring changes, which began after it
        let since = last.ended_utc.unwrap_or(last.started_utc);
        let later = change.is_some_and(|run| run.is_running() || run.started >= since);
        (last.is_running() || !later).then_some(last)
    }

    /// Whether the log replaces the menu.
    pub fn is_log_open(&self) -> bool {
        self.show_log && self.latest().is_some()
    }

    /// The selected entry of the menu.
    pub fn entry(&self) -> MenuEntry {
        let last = MenuEntry::all().last();
        let chosen = MenuEntry::all().nth(self.selected).or(last);
        chosen.unwrap_or(MenuEntry::Restart(ProcedureKind::RollingRestart))
    }
}
