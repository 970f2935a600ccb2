//! What all screens share: the cluster, the link, the clock, the dialogs and the requested effects.
//!
//! It knows no screen's state. Nothing changes the cluster unless [`Context::may_write`] allows it.

mod dialog;
pub mod moment;
mod notification;
pub mod rows;

use std::{collections::VecDeque, time::Duration};

use jiff::Timestamp;
use ringmaster_ops::{
    cluster::{Cluster, LinkState, LinkView, link::IS_FILE},
    doctor::fix::connection_flags,
    operations::progress::Progress,
};
use ringmaster_shared::{api::procedure::ProcedureStatus, id::NodeId, time::TimeFormat};

pub use crate::tui::theme::Tone;
use crate::{
    config::{
        Display,
        clusters::{Clusters, NameColor},
    },
    tui::{
        action::{Needs, ScreenId},
        keymap::Keymap,
        message::{Effect, Op, Request},
        target::Targets,
    },
};
pub use dialog::{Choice, Confirm, ConfirmAction, LINE_MAX, MenuEntry, Output, Prompt, PromptKind};
pub use notification::{Cause, Toast};
pub use ringmaster_ops::doctor::timeline::LinkChange;
use rows::{MemberRow, TableState};

/// Length of the back history.
const TRAIL_MAX: usize = 16;

/// Why the console may not change the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restriction {
    /// It runs a restart or a merge. Orders and writes are allowed.
    Busy,
    File,
    ReadOnly,
    Frozen,
    Disconnected,
    Stale,
}

impl Restriction {
    /// In the order in which they are reported.
    const ALL: [Self; 6] = [
        Self::Busy,
        Self::File,
        Self::ReadOnly,
        Self::Frozen,
        Self::Disconnected,
        Self::Stale,
    ];
}

#[derive(Debug, Clone)]
pub struct Frozen {
    pub cluster: Cluster,
    /// Console clock when it froze.
    pub since_ms: u64,
    /// Updates received since. They change the live state, which is not shown.
    pub held: u64,
}

#[derive(Debug, Clone, Default)]
pub struct Context {
    pub link: LinkView,
    /// Changes of the connection's state, newest last.
    pub link_log: VecDeque<LinkChange>,
    pub cluster: Cluster,
    pub screen: ScreenId,
    /// The member table of Overview and Members.
    pub table: TableState,
    /// Whether Overview and Ring highlight the selected node in the ring.
    pub is_highlighted: bool,
    /// The operator has moved the cursor on Overview, so Enter opens the node instead of curing a problem.
    pub is_choosing_node: bool,
    /// The ID of the cluster that the operator wants to keep in a split brain.
    pub kept_cluster: Option<String>,
    /// The restart or merge that this console runs, or the last one.
    pub progress: Option<Progress>,
    pub prompt: Option<Prompt>,
    pub confirm: Option<Confirm>,
    pub output: Option<Output>,
    pub toast: Option<Toast>,
    pub read_only: bool,
    /// It changes no file either.
    pub dry_run: bool,
    /// The clusters of the config file, and the name and colour of the shown one.
    pub clusters: Clusters,
    pub name: Option<(String, NameColor)>,
    pub frozen: Option<Box<Frozen>>,
    /// The step of time that graphs and events show; `None`: the latest.
    pub moment: Option<u64>,
    pub display: Display,
    /// The bindings of all screens. The context lies below their registry, so the app sets them.
    pub keymap: Keymap,
    /// Columns and rows of the terminal.
    pub size: (u16, u16),
    /// What the mouse can point at.
    pub targets: Targets,
    /// This console's monotonic clock.
    pub now_ms: u64,
    pub utc: Timestamp,
    pub times: TimeFormat,
    /// Screens to go back to.
    pub trail: Vec<ScreenId>,
    /// Requested while a message is handled; the update returns them.
    pub effects: Vec<Effect>,
    last_request: u64,
}

impl Context {
    pub fn new(display: Display, read_only: bool, utc: Timestamp) -> Self {
        Self {
            read_only,
            display,
            size: (80, 24),
            utc,
            ..Self::default()
        }
    }

    /// The state that the screens show: frozen or live.
    pub fn shown(&self) -> &Cluster {
        self.frozen.as_ref().map_or(&self.cluster, |f| &f.cluster)
    }

    /// The node under the cursor of the member table. Every key that acts on a node starts here.
    pub fn node_at_cursor(&self) -> Option<MemberRow> {
        let mut rows = rows::members(rows::all_members(self.shown()), &self.table);
        self.table.cursor(&rows).map(|at| rows.swap_remove(at))
    }

    /// All screens share one selected node. Drops a filter that would hide it.
    pub fn select_node(&mut self, id: &NodeId) {
        self.table.selected = Some(id.clone());
        if self.node_at_cursor().is_none_or(|row| row.id != *id) {
            self.table.filter.clear();
        }
    }

    pub fn highlight(&self) -> Option<&NodeId> {
        self.table.selected.as_ref().filter(|_| self.is_highlighted)
    }

    /// Sets the clocks; called before each message.
    pub fn set_time(&mut self, now_ms: u64, utc: Timestamp) {
        self.now_ms = now_ms;
        self.utc = utc;
    }

    /// Returns false if the screen was open already.
    pub fn open(&mut self, screen: ScreenId) -> bool {
        if screen == self.screen {
            return false;
        }
        if self.trail.len() == TRAIL_MAX {
            self.trail.remove(0);
        }
        self.trail.push(self.screen);
        self.screen = screen;
        true
    }

    pub fn ask(&mut self, kind: PromptKind, text: &str) {
        self.end_warning();
        self.prompt = Some(Prompt::new(kind, text));
    }

    /// The open prompt, if it is of this kind.
    pub fn prompt_of(&mut self, kind: PromptKind) -> Option<&mut Prompt> {
        self.prompt.as_mut().filter(|prompt| prompt.kind == kind)
    }

    /// What leads a subcommand to this cluster, with a space before each flag.
    pub fn connection_flags(&self) -> String {
        let flags = connection_flags(self.link.endpoint.as_deref(), &self.link.access);
        flags.iter().flat_map(|flag| [" ", flag]).collect()
    }

    /// The endpoint for a request, unless the console is disconnected.
    pub fn connected_endpoint(&self) -> Result<String, &'static str> {
        match self.link.state {
            LinkState::Disconnected => Err("refused: disconnected from every endpoint"),
            LinkState::Connected | LinkState::Fallback => self.link.target(),
        }
    }

    /// A new ID, which identifies late answers.
    pub fn next_request(&mut self) -> u64 {
        self.last_request += 1;
        self.last_request
    }

    /// Adds a request to the effects, and returns its ID.
    pub fn request(&mut self, endpoint: impl Into<String>, op: Op) -> u64 {
        let (id, endpoint) = (self.next_request(), endpoint.into());
        let request = Request { id, endpoint, op };
        self.effects.push(Effect::Request(request));
        id
    }

    pub fn toggle_freeze(&mut self) {
        self.frozen = match self.frozen.take() {
            Some(_) => None,
            None => Some(Box::new(Frozen {
                cluster: self.cluster.clone(),
                since_ms: self.now_ms,
                held: 0,
            })),
        };
    }

    /// Lines per page, without header, footer and headings.
    pub fn page(&self) -> isize {
        (isize::from(self.size.1.cast_signed()) - 8).max(1)
    }

    /// The time since the console's clock showed `then_ms`.
    pub fn elapsed(&self, then_ms: u64) -> Duration {
        Duration::from_millis(self.now_ms.saturating_sub(then_ms))
    }

    pub fn partitions(&self) -> u16 {
        let ring = self.shown().ring.as_ref();
        ring.map_or(0, |r| r.value.ring.partitions)
    }

    /// The restart or merge that this console carries out.
    pub fn own_procedure(&self) -> Option<&Progress> {
        self.progress.as_ref().filter(|p| p.is_running())
    }

    /// The title of that restart or merge.
    pub fn running(&self) -> Option<&'static str> {
        self.own_procedure().map(|progress| progress.title)
    }

    /// Refuses what must not happen while this console carries out a restart or a merge.
    pub fn check_idle(&self) -> Result<(), String> {
        self.refusal(Restriction::Busy).map_or(Ok(()), Err)
    }

    /// The current restart, unless this console runs it.
    pub fn remote_restart(&self) -> Option<ProcedureStatus> {
        if self.running().is_some() {
            return None;
        }
        self.shown().procedure_under_way(self.now_ms)
    }

    /// Whether this console may start a procedure or a ring change, or why not.
    pub fn may_start(&self) -> Result<(), String> {
        self.check_idle()?;
        self.may_operate()
    }

    /// Whether this console may give orders to nodes, or why not.
    pub fn may_operate(&self) -> Result<(), String> {
        self.may_write()?;
        let lack = self.cluster.lacks_operate();
        lack.map_or(Ok(()), |why| Err(format!("refused: {why}")))
    }

    /// Whether the console and its token have this permission, whatever the state of the cluster.
    pub fn permits(&self, needs: Needs) -> bool {
        match needs {
            Needs::Nothing => true,
            _ if self.read_only || self.link.is_file => false,
            Needs::Write => self
                .cluster
                .limited_rights()
                .is_none_or(|rights| !rights.write.is_empty()),
            Needs::Operate => self.cluster.lacks_operate().is_none(),
        }
    }

    /// Whether the token may write this key, or all keys with this prefix, or why not.
    pub fn token_may_write(&self, key: &str) -> Result<(), String> {
        match self.cluster.limited_rights() {
            Some(rights) if !rights.may_write(key) => {
                Err(format!("refused: the token lacks write access to {key:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Whether this console may change the cluster, or why not.
    pub fn may_write(&self) -> Result<(), String> {
        let all = Restriction::ALL.into_iter();
        let mut of_writes = all.filter(|r| *r != Restriction::Busy);
        of_writes.find_map(|r| self.refusal(r)).map_or(Ok(()), Err)
    }

    /// The message, while the restriction applies.
    fn refusal(&self, restriction: Restriction) -> Option<String> {
        let why = match restriction {
            Restriction::Busy => {
                let title = self.running()?.to_lowercase();
                &format!("this console is running a {title}")
            }
            Restriction::File if self.link.is_file => return Some(IS_FILE.to_owned()),
            Restriction::ReadOnly if self.read_only => {
                "this console is read-only, by --read-only or its config file"
            }
            Restriction::Frozen if self.frozen.is_some() => {
                "the view is frozen; Space unfreezes it"
            }
            Restriction::Disconnected if self.link.state == LinkState::Disconnected => {
                "disconnected from every endpoint"
            }
            Restriction::Stale if self.cluster.is_stale(self.now_ms) => {
                match self.cluster.age_ms(self.now_ms) {
                    Some(age) => &format!("the displayed data is {} s old", age / 1000),
                    None => "no cluster data received yet",
                }
            }
            _ => return None,
        };
        Some(format!("refused: {why}"))
    }
}

/// Appends to a history of at most `max` entries, and drops the oldest one if it is full.
pub fn push_bounded<T>(history: &mut VecDeque<T>, max: usize, entry: T) {
    if history.len() == max {
        history.pop_front();
    }
    history.push_back(entry);
}
