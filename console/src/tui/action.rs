//! What a key can ask for: a screen by its name, or an action. It names no state.

use crossterm::event::KeyCode;

use crate::tui::chord::{Chord, Hint};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum ScreenId {
    #[default]
    Overview,
    Members,
    Quorum,
    Ring,
    Data,
    Events,
    Procedures,
    Doctor,
    Top,
    Log,
    Help,
}

/// How the operator opens a screen.
pub struct Tab {
    pub title: &'static str,
    pub chords: &'static [Chord],
    pub keys: Hint,
    pub command: Hint,
}

impl ScreenId {
    /// In the order of their keys, 1 to 9, then `l` and `?`.
    pub const ALL: [Self; 11] = [
        Self::Overview,
        Self::Members,
        Self::Quorum,
        Self::Ring,
        Self::Data,
        Self::Events,
        Self::Procedures,
        Self::Doctor,
        Self::Top,
        Self::Log,
        Self::Help,
    ];

    #[rustfmt::skip]
    pub fn tab(self) -> Tab {
        use Chord::{Char, Code};
        let tab = |title, chords: &'static [Chord], [keys, what, usage, about]: [&'static str; 4]| {
            Tab { title, chords, keys: Hint::new(keys, what), command: Hint::new(usage, about) }
        };
        match self {
            Self::Overview => tab("Overview", &[Char('1')], ["1", "overview", ":overview", "open a screen"]),
            Self::Members => tab("Members", &[Char('2')], ["2", "members and their views", ":members", "members and their views"]),
            Self::Quorum => tab("Quorum", &[Char('3')], ["3", "quorum of every partition", ":quorum", "quorum of every partition"]),
            Self::Ring => tab("Ring", &[Char('4')], ["4", "ring", ":ring", "partition owners"]),
            Self::Data => tab("Data", &[Char('5')], ["5", "data", ":data", "read and write keys"]),
            Self::Events => tab("Events", &[Char('6')], ["6", "events", ":events", "event log"]),
            Self::Procedures => tab("Procedures", &[Char('7')], ["7", "procedures: restarts, ring changes", ":procedures", "restarts and ring changes"]),
            Self::Doctor => tab("Doctor", &[Char('8'), Char('d')], ["8 d", "doctor: problems and fixes", ":doctor", "problems and how to fix them"]),
            Self::Top => tab("Top", &[Char('9')], ["9", "top: load, sizes, clients, locks", ":top", "load, sizes, clients and locks"]),
            Self::Log => tab("Log", &[Char('l')], ["l", "log of the selected node", ":log", "log of the selected node"]),
            Self::Help => tab("Help", &[Char('?'), Code(KeyCode::F(1))], ["?", "help", ":help", "keys and commands"]),
        }
    }

    pub fn title(self) -> &'static str {
        self.tab().title
    }

    /// For a row of tabs that is too narrow for the titles.
    pub fn short_title(self) -> &'static str {
        match self {
            Self::Procedures => "Procs",
            _ => self.title(),
        }
    }

    /// The key that opens it.
    pub fn key(self) -> char {
        self.tab().keys.keys.chars().next().unwrap_or_default()
    }

    /// The command that opens it.
    pub fn command(self) -> &'static str {
        self.tab().command.keys.trim_start_matches(':')
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Open(ScreenId),
    Quit,
    /// Goes back one level; never quits.
    Back,
    Palette,
    /// Filters; on the ring, locates a key.
    Search,
    RetryNow,
    Freeze,
    Suspend,
    Yank,
    /// Scrolls, or moves the selection, by so many lines.
    Step(isize),
    /// A screen receives these two as a [`Self::Step`].
    HalfPage(isize),
    Page(isize),
    /// Goes to the first or the last line, with a step that is longer than any list.
    Edge(isize),
    Sideways(isize),
    /// Moves the cursor of graphs and events by so many steps.
    InTime(i64),
    Enter,
    /// Sorts by the selected column; on events, changes the minimum severity.
    Sort,
    Reverse,
    /// Toggles the full-screen matrix of membership views.
    Matrix,
    NextNode,
    NextPanel,
    /// Asks first.
    OnNode(NodeAction),
    GetKey,
    PutKey,
    EditKey,
    /// In the operator's own editor.
    EditFile,
    EditTtl,
    DeleteKey,
    Undo,
    /// Scrolls the value by so many pages.
    ScrollValue(isize),
    /// Shows the next of several siblings.
    NextSibling,
    Cancel,
    /// Takes over and finishes another console's restart.
    Finish,
    ToggleLog,
    OpenHistory,
    UndoFolder,
    /// Carries out the second proposal of the doctor.
    Alternative,
    /// Shows the selected prefix or key on the data screen.
    OpenInData,
    /// Toggles between the hottest and the largest keys.
    LargestKeys,
    /// Shows the busiest moment of the last hour.
    Peak,
    /// Asks first.
    ReleaseLock,
    /// Limits the selected client or prefix; asks first.
    Limit,
    /// Writes the displayed sibling; asks first.
    KeepSibling,
    NextKeyWithSiblings,
    /// Toggles between the log of one node and those of all.
    AllNodes,
}

/// The permission that an action or a command needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    Write,
    Operate,
}

impl Action {
    pub fn needs(self) -> Needs {
        use Action::{
            Cancel, DeleteKey, EditFile, EditKey, EditTtl, Finish, KeepSibling, Limit, OnNode,
            PutKey, ReleaseLock, Undo, UndoFolder,
        };
        match self {
            Limit | Cancel | Finish | OnNode(_) => Needs::Operate,
            PutKey | EditKey | EditFile | EditTtl | DeleteKey | Undo | UndoFolder | KeepSibling
            | ReleaseLock => Needs::Write,
            _ => Needs::Nothing,
        }
    }
}

/// What the operator wants from the selected node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAction {
    Restart,
    /// Or resume, if it is drained.
    Drain,
    /// Decommission it, or remove it if it is down.
    TakeOut,
}
