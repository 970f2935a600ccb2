//! The console's state, and the pure function that changes it.
//!
//! [`mod@update`] handles one message and returns the effects to run. It does no I/O and reads no
//! clock. The screens only read [`App`].

mod act;
mod data;
pub mod diagnosis;
mod edit;
pub mod filter;
mod input;
pub mod key_list;
pub mod log;
mod merging;
pub mod moment;
mod orders;
pub mod ring_change;
pub mod rows;
pub mod screens;
mod scroll;
mod takeover;
mod update;
mod write;

use std::collections::VecDeque;

use jiff::Timestamp;
use ringmaster_shared::{api::ring::Change, id::Epoch};
use tui_input::Input;

use ringmaster_client::admin::Condition;
use ringmaster_ops::{
    cluster::Cluster,
    link::{LinkState, LinkView},
    merge::Plan,
    order::NodeOrder,
    progress::{Job, Target},
};
pub use update::update;

use crate::config::{
    Display,
    clusters::{Clusters, NameColor},
};
use diagnosis::DoctorState;
use log::LogState;
use screens::{DataState, EventsState, MembersState, ProceduresState, QuorumState, RingState};
use scroll::Scroll;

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
    Log,
    Help,
}

impl ScreenId {
    /// In the order of their keys, 1 to 8, then `l` and `?`.
    pub const ALL: [Self; 10] = [
        Self::Overview,
        Self::Members,
        Self::Quorum,
        Self::Ring,
        Self::Data,
        Self::Events,
        Self::Procedures,
        Self::Doctor,
        Self::Log,
        Self::Help,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Self::Overview => "Overview",
            Self::Members => "Members",
            Self::Quorum => "Quorum",
            Self::Ring => "Ring",
            Self::Data => "Data",
            Self::Events => "Events",
            Self::Procedures => "Procedures",
            Self::Doctor => "Doctor",
            Self::Log => "Log",
            Self::Help => "Help",
        }
    }

    /// The key that opens it.
    pub fn key(self) -> char {
        match self {
            Self::Overview => '1',
            Self::Members => '2',
            Self::Quorum => '3',
            Self::Ring => '4',
            Self::Data => '5',
            Self::Events => '6',
            Self::Procedures => '7',
            Self::Doctor => '8',
            Self::Log => 'l',
            Self::Help => '?',
        }
    }
}

/// The purpose of the input line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PromptKind {
    /// `:`
    Command,
    /// `/` on a table.
    Filter,
    /// `/` on the ring: a key to find.
    Locate,
    /// A new value for [`DataState::edit`].
    Value,
}

/// The input line at the bottom.
#[derive(Debug, Clone)]
pub struct Prompt {
    pub kind: PromptKind,
    pub input: Input,
    /// The completed lines that Tab goes through.
    pub choices: Vec<String>,
    /// What was typed before the first Tab; `None` before it.
    pub typed: Option<String>,
    /// Why the input is invalid.
    pub error: Option<String>,
}

impl Prompt {
    pub fn new(kind: PromptKind, text: &str) -> Self {
        Self {
            kind,
            input: Input::new(text.to_owned()),
            choices: Vec::new(),
            typed: None,
            error: None,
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    Info,
    Warning,
    Error,
}

/// A short notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Toast {
    pub tone: Tone,
    pub text: String,
    /// Console clock.
    pub since_ms: u64,
    pub until_ms: u64,
}

/// The action to confirm; fixed when the dialog opens.
#[derive(Debug, Clone, PartialEq)]
pub enum ConfirmAction {
    Procedure {
        job: Job,
        /// The nodes of the confirmed preview.
        targets: Vec<Target>,
    },
    Delete {
        key: String,
        expects: Option<Condition>,
    },
    /// Applies the displayed plan.
    Change {
        change: Change,
        plan_id: String,
        base_epoch: Epoch,
    },
    Order {
        order: NodeOrder,
        targets: Vec<Target>,
    },
    Merge {
        plan: Plan,
        /// Nodes of the cluster that remains.
        into: Vec<String>,
    },
}

/// A dialog that confirms an action.
#[derive(Debug, Clone)]
pub struct Confirm {
    pub action: ConfirmAction,
    pub title: String,
    /// The effects of the action, one line each.
    pub effects: Vec<String>,
    /// The text to type; if empty, Enter is enough.
    pub expected: String,
    pub input: Input,
    /// Why the last Enter was refused.
    pub error: Option<String>,
}

#[derive(Debug, Clone)]
pub struct Frozen {
    pub cluster: Cluster,
    /// Console clock when it froze.
    pub since_ms: u64,
    /// Updates received since. They change the live state, which is not shown.
    pub held: u64,
}

/// A change of the connection's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkChange {
    pub at: Timestamp,
    /// `None` for the first connection.
    pub from: Option<LinkState>,
    pub to: LinkState,
    /// Duration of the previous state, or of the first connection attempt.
    pub lasted_ms: u64,
    pub endpoint: Option<String>,
}

/// Maximum length of [`App::link_log`].
const LINK_LOG_MAX: usize = 100;

#[derive(Debug, Clone)]
pub struct App {
    pub link: LinkView,
    /// Changes of the connection's state, newest last.
    pub link_log: VecDeque<LinkChange>,
    pub cluster: Cluster,
    pub screen: ScreenId,
    /// Rows, columns and selection of the member table; Overview and Members share them.
    pub members: MembersState,
    pub quorum: QuorumState,
    pub ring: RingState,
    pub data: DataState,
    pub events: EventsState,
    pub log: LogState,
    pub procedures: ProceduresState,
    pub doctor: DoctorState,
    pub help: Scroll,
    pub prompt: Option<Prompt>,
    pub confirm: Option<Confirm>,
    pub toast: Option<Toast>,
    pub read_only: bool,
    /// The clusters of the config file, and the name and colour of the shown one.
    pub clusters: Clusters,
    pub name: Option<(String, NameColor)>,
    pub frozen: Option<Box<Frozen>>,
    /// The step of time that graphs and events show; `None`: the latest.
    pub moment: Option<u64>,
    pub display: Display,
    /// Columns and rows of the terminal.
    pub size: (u16, u16),
    /// This console's monotonic clock.
    pub now_ms: u64,
    pub utc: Timestamp,
    /// Screens to go back to.
    pub(crate) trail: Vec<ScreenId>,
    /// The pending first press of a double letter.
    pub(crate) half: Option<char>,
    /// Typed commands, oldest first, and the index of the recalled one.
    pub(crate) history: VecDeque<String>,
    pub(crate) recalled: Option<usize>,
    pub(crate) next_request: u64,
    /// Operations, orders and ring changes without an answer yet.
    pub(crate) unanswered: usize,
    /// Until when a second `Q` quits despite a running procedure.
    pub(crate) quit_armed_ms: Option<u64>,
}

impl App {
    pub fn new(display: Display, read_only: bool, utc: Timestamp) -> Self {
        Self {
            link: LinkView::default(),
            link_log: VecDeque::new(),
            cluster: Cluster::default(),
            screen: ScreenId::default(),
            members: MembersState::default(),
            quorum: QuorumState::default(),
            ring: RingState::default(),
            data: DataState::default(),
            events: EventsState::default(),
            log: LogState::default(),
            procedures: ProceduresState::default(),
            doctor: DoctorState::default(),
            help: Scroll::default(),
            prompt: None,
            confirm: None,
            toast: None,
            read_only,
            clusters: Clusters::new(),
            name: None,
            frozen: None,
            moment: None,
            display,
            size: (80, 24),
            now_ms: 0,
            utc,
            trail: Vec::new(),
            half: None,
            history: VecDeque::new(),
            recalled: None,
            next_request: 1,
            unanswered: 0,
            quit_armed_ms: None,
        }
    }

    /// The state that the screens show: frozen or live.
    pub fn shown(&self) -> &Cluster {
        self.frozen.as_ref().map_or(&self.cluster, |f| &f.cluster)
    }

    /// Sets the clocks; called before each message.
    pub fn set_time(&mut self, now_ms: u64, utc: Timestamp) {
        self.now_ms = now_ms;
        self.utc = utc;
    }
}
