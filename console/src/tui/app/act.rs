//! Runs the actions of the keymap and typed commands. Those that change the cluster are in
//! `write.rs`.

use ringmaster_ops::{order::NodeOrder, progress::Job};
use ringmaster_shared::{
    api::{log::LogLevel, ring::Change},
    event::Severity,
    id::NodeId,
    key::Key,
    member::{Lifecycle, MemberStatus},
};

use super::{
    App, Prompt, PromptKind, ScreenId, Tone, data, diagnosis, edit, merging, orders, ring_change,
    rows,
    screens::{EditIn, Located, MemberColumn, MenuEntry, partitions_per_row},
    scroll::Scroll,
    takeover, write,
};
use crate::{
    config::clusters,
    tui::{
        command::Command,
        keymap::{Action, NodeAction},
        message::Effect,
    },
};

/// Length of the back history.
const TRAIL_MAX: usize = 16;
/// Time for the second `Q`.
const QUIT_ARMED_MS: u64 = 5_000;
/// Longest text sent to a terminal's clipboard; many terminals drop longer ones.
const YANK_MAX_BYTES: usize = 74_000;

pub(super) fn act(app: &mut App, action: Action) -> Vec<Effect> {
    match action {
        Action::Open(screen) => app.open(screen),
        Action::Quit => return quit(app),
        Action::Back => back(app),
        Action::Palette => app.ask(PromptKind::Command, ""),
        Action::Search => search(app),
        Action::RetryNow => return retry(app),
        Action::Freeze => app.toggle_freeze(),
        Action::Suspend => return suspend(app),
        Action::Yank => return yank(app),
        Action::Up => app.step(-1),
        Action::Down => app.step(1),
        Action::HalfUp => app.step(-(app.page() / 2).max(1)),
        Action::HalfDown => app.step((app.page() / 2).max(1)),
        Action::PageUp => app.step(-app.page()),
        Action::PageDown => app.step(app.page()),
        Action::Top => app.edge(false),
        Action::Bottom => app.edge(true),
        Action::Left => sideways(app, -1),
        Action::Right => sideways(app, 1),
        Action::InTime(steps) => app.move_in_time(steps),
        Action::Enter => return enter(app),
        Action::Sort => sort(app),
        Action::Reverse => app.members.descending = !app.members.descending,
        Action::Matrix => app.toggle_matrix(),
        Action::NextNode => next_node(app),
        Action::OnNode(wanted) => return order_selected(app, wanted),
        Action::GetKey => app.ask(PromptKind::Command, "get "),
        Action::PutKey => app.ask(PromptKind::Command, "put "),
        Action::DeleteKey => return data::delete(app),
        Action::EditKey => return edit::edit(app, EditIn::Prompt),
        Action::EditFile => return edit::edit(app, EditIn::Editor),
        Action::NextSibling => data::next_sibling(app),
        Action::Cancel => return write::cancel(app),
        Action::Finish => takeover::finish(app),
        Action::Alternative => return diagnosis::carry_out(app, 1),
        Action::ToggleLog => {
            app.procedures.show_log = !app.procedures.show_log;
            app.procedures.scroll = Scroll::default();
        }
    }
    Vec::new()
}

/// Runs a typed command; the prompt shows an error.
pub(super) fn run(app: &mut App, command: Command) -> Result<Vec<Effect>, String> {
    match command {
        Command::Open(screen) => app.open(screen),
        Command::Quit => return Ok(quit(app)),
        Command::Data(op) => return data::begin(app, op),
        Command::Locate(key) => {
            app.locate(&key)?;
            app.open(ScreenId::Ring);
        }
        Command::Node(id) => {
            let known = rows::all_members(app.shown()).iter().any(|r| r.id == id);
            if !known {
                return Err(format!("unknown node {id}"));
            }
            app.members.selected = Some(id.clone());
            app.members.open = Some(id);
            app.members.matrix = false;
            app.open(ScreenId::Members);
        }
        Command::Filter(text) => app.set_filter(&text),
        Command::Restart(job) => {
            app.open(ScreenId::Procedures);
            write::preview(app, &job);
        }
        Command::TakeOver { aborts } => {
            app.open(ScreenId::Procedures);
            if aborts {
                takeover::abort(app);
            } else {
                takeover::finish(app);
            }
        }
        Command::Choose(verb) => {
            app.open(ScreenId::Procedures);
            return Ok(ring_change::choose(app, verb));
        }
        Command::Change(change) => return Ok(ring_change::plan(app, change)),
        Command::Merge(sides) => return merging::ask(app, sides),
        Command::Order(order, nodes) => orders::ask(app, order, nodes)?,
        Command::Switch(name) => {
            clusters::find(&app.clusters, &name)?;
            app.procedures.check_idle()?;
            if app.unanswered > 0 {
                return Err("an answer of this cluster is still on its way; try again".to_owned());
            }
            return Ok(vec![Effect::Switch(name)]);
        }
        Command::RetryNow => return Ok(retry(app)),
        Command::Freeze => app.toggle_freeze(),
    }
    Ok(Vec::new())
}

impl App {
    pub(super) fn open(&mut self, screen: ScreenId) {
        if screen == self.screen {
            return;
        }
        if self.trail.len() == TRAIL_MAX {
            self.trail.remove(0);
        }
        self.trail.push(self.screen);
        self.screen = screen;
        if screen == ScreenId::Data {
            self.data.list.reload();
        }
    }

    /// Filters the table, the events or the keys.
    pub(super) fn set_filter(&mut self, text: &str) {
        match self.screen {
            ScreenId::Events => text.clone_into(&mut self.events.filter),
            ScreenId::Log => text.clone_into(&mut self.log.filter),
            ScreenId::Data => self.data.set_prefix(text),
            _ => text.clone_into(&mut self.members.filter),
        }
    }

    pub(super) fn ask(&mut self, kind: PromptKind, text: &str) {
        self.prompt = Some(Prompt::new(kind, text));
        self.recalled = None;
    }

    pub(super) fn locate(&mut self, text: &str) -> Result<(), String> {
        let key = Key::new(text).map_err(|e| e.to_string())?;
        let ring = self.shown().ring.as_ref();
        let partitions = ring.map_or(0, |r| r.value.ring.partitions);
        if !partitions.is_power_of_two() {
            return Err("no ring data received yet".to_owned());
        }
        let partition = key.partition(partitions);
        self.ring.cursor = partition;
        self.ring.located = Some(Located {
            key: text.to_owned(),
            hash: key.hash(),
            partition,
        });
        Ok(())
    }

    /// Lines per page, without header, footer and headings.
    fn page(&self) -> isize {
        (isize::from(self.size.1.cast_signed()) - 8).max(1)
    }

    /// Scrolls, or moves the selection, by a number of lines.
    fn step(&mut self, by: isize) {
        match self.screen {
            ScreenId::Overview => self.select(by),
            ScreenId::Members if self.members.matrix => self.members.rows.by(by),
            ScreenId::Members if self.members.open.is_none() => self.select(by),
            // Open details follow the selection.
            ScreenId::Members => {
                self.select(by);
                self.members.open.clone_from(&self.members.selected);
            }
            ScreenId::Quorum => {
                let row = isize::from(partitions_per_row(self.size.0).cast_signed());
                let lines = by.clamp(-4, 4);
                let count = self.partitions();
                move_cursor(&mut self.quorum.cursor, lines * row, count);
            }
            ScreenId::Ring => {
                let by = by.signum() * by.abs().min(16);
                self.move_ring(by * 8);
            }
            // single lines and half pages select a key, whole pages scroll its value
            ScreenId::Data if by.abs() < self.page() => data::select(self, by),
            ScreenId::Data => self.data.scroll.by(by),
            ScreenId::Events => {
                let most = self.shown().events.len().saturating_sub(1);
                self.events.back = self.events.back.saturating_add_signed(-by).min(most);
            }
            ScreenId::Log => {
                let log = self.logged_node().and_then(|id| self.shown().logs.get(&id));
                let most = log.map_or(0, |log| log.lines.len().saturating_sub(1));
                self.log.back = self.log.back.saturating_add_signed(-by).min(most);
            }
            ScreenId::Procedures => self.step_procedures(by),
            ScreenId::Doctor if by.abs() == 1 => diagnosis::select(self, by),
            ScreenId::Doctor => self.doctor.details.by(by),
            ScreenId::Help => self.help.by(by),
        }
    }

    fn step_procedures(&mut self, by: isize) {
        let state = &mut self.procedures;
        if state.preview.is_some() || state.change.plan.is_some() {
            state.scroll.by(by);
        } else if let Some(choosing) = &mut state.change.choosing {
            let last = choosing.choices.len().saturating_sub(1);
            choosing.selected = choosing.selected.saturating_add_signed(by).min(last);
        } else if state.is_log_open() {
            // The log starts at its end.
            state.scroll.by(-by);
        } else {
            let last = MenuEntry::all().count() - 1;
            state.selected = state.selected.saturating_add_signed(by).min(last);
        }
    }

    fn edge(&mut self, bottom: bool) {
        let far = if bottom {
            isize::MAX / 2
        } else {
            isize::MIN / 2
        };
        let last = self.partitions().saturating_sub(1);
        let to = if bottom { last } else { 0 };
        let scroll = |s: &mut Scroll| if bottom { s.last() } else { s.first() };
        match self.screen {
            ScreenId::Members if self.members.matrix => scroll(&mut self.members.rows),
            ScreenId::Overview | ScreenId::Members => self.select(far),
            ScreenId::Quorum => self.quorum.cursor = to,
            ScreenId::Ring => {
                self.ring.located = None;
                self.ring.cursor = to;
            }
            ScreenId::Data => data::select(self, far),
            ScreenId::Events | ScreenId::Log | ScreenId::Procedures => self.step(far),
            ScreenId::Doctor => diagnosis::select(self, far),
            ScreenId::Help => scroll(&mut self.help),
        }
    }

    /// The matrix is on Members; Overview switches there.
    fn toggle_matrix(&mut self) {
        self.members.matrix = self.screen != ScreenId::Members || !self.members.matrix;
        self.open(ScreenId::Members);
    }

    fn partitions(&self) -> u16 {
        let ring = self.shown().ring.as_ref();
        ring.map_or(0, |r| r.value.ring.partitions)
    }

    fn move_ring(&mut self, by: isize) {
        self.ring.located = None;
        let count = self.partitions();
        if count > 0 {
            let count = usize::from(count);
            let step = by.rem_euclid(count.cast_signed()).cast_unsigned();
            self.ring.cursor = ((usize::from(self.ring.cursor) + step) % count) as u16;
        }
    }

    /// Moves the selection by rows.
    fn select(&mut self, by: isize) {
        let rows = rows::members(self.shown(), &self.members);
        let Some(last) = rows.len().checked_sub(1) else {
            return;
        };
        let here = self.members.selected.as_ref();
        let here = here.and_then(|id| rows.iter().position(|r| &r.id == id));
        // without a selection the first row is marked
        let there = here.unwrap_or(0).saturating_add_signed(by).min(last);
        self.members.selected = Some(rows[there].id.clone());
    }
}

fn move_cursor(cursor: &mut u16, by: isize, count: u16) {
    let there = usize::from(*cursor).saturating_add_signed(by);
    let last = usize::from(count.saturating_sub(1));
    *cursor = there.min(last) as u16;
}

fn sideways(app: &mut App, by: isize) {
    match app.screen {
        ScreenId::Members if app.members.matrix => app.members.columns.by(by),
        ScreenId::Overview | ScreenId::Members => {
            app.members.sort = app.members.sort.moved(by);
        }
        ScreenId::Quorum => {
            let count = app.partitions();
            move_cursor(&mut app.quorum.cursor, by, count);
        }
        ScreenId::Ring => app.move_ring(by),
        ScreenId::Data
        | ScreenId::Events
        | ScreenId::Log
        | ScreenId::Procedures
        | ScreenId::Doctor
        | ScreenId::Help => {}
    }
}

fn sort(app: &mut App) {
    if app.screen == ScreenId::Events {
        app.events.least = match app.events.least {
            None | Some(Severity::Info) => Some(Severity::Warning),
            Some(Severity::Warning) => Some(Severity::Error),
            Some(Severity::Error) => None,
        };
        app.events.back = 0;
        return;
    }
    if app.screen == ScreenId::Log {
        app.log.least = match app.log.least {
            None => Some(LogLevel::Warn),
            Some(LogLevel::Warn) => Some(LogLevel::Error),
            Some(_) => None,
        };
        app.log.back = 0;
        return;
    }
    // Numbers start in descending order, names in ascending order.
    let names_first = matches!(app.members.sort, MemberColumn::Node | MemberColumn::Zone);
    app.members.descending = if app.members.descending == names_first {
        !names_first
    } else {
        !app.members.descending
    };
}

fn search(app: &mut App) {
    let (kind, text) = match app.screen {
        ScreenId::Ring => (PromptKind::Locate, String::new()),
        ScreenId::Events => (PromptKind::Filter, app.events.filter.clone()),
        ScreenId::Log => (PromptKind::Filter, app.log.filter.clone()),
        ScreenId::Data => (PromptKind::Filter, app.data.list.prefix.clone()),
        _ => (PromptKind::Filter, app.members.filter.clone()),
    };
    app.ask(kind, &text);
}

fn next_node(app: &mut App) {
    if app.screen == ScreenId::Log {
        app.next_logged_node();
        return;
    }
    let ids: Vec<_> = rows::ring_members(app.shown())
        .into_iter()
        .map(|row| row.id)
        .collect();
    let here = app.ring.highlight.as_ref();
    let next = match here.and_then(|id| ids.iter().position(|i| i == id)) {
        Some(at) => ids.get(at + 1),
        None => ids.first(),
    };
    app.ring.highlight = next.cloned();
}

/// Closes the innermost layer, or returns to the previous screen.
fn back(app: &mut App) {
    let on_table = matches!(app.screen, ScreenId::Overview | ScreenId::Members);
    let procedures = app.screen == ScreenId::Procedures;
    // the notification belongs to the closed layer
    let notification = app.toast.take();
    if app.shows_moment() && app.moment.take().is_some() {
        // live again
    } else if app.screen == ScreenId::Members && app.members.matrix {
        app.members.matrix = false;
    } else if app.screen == ScreenId::Members && app.members.open.is_some() {
        app.members.open = None;
    } else if on_table && !app.members.filter.is_empty() {
        app.members.filter.clear();
    } else if app.screen == ScreenId::Events && !app.events.filter.is_empty() {
        app.events.filter.clear();
    } else if app.screen == ScreenId::Log && !app.log.filter.is_empty() {
        app.log.filter.clear();
    } else if app.screen == ScreenId::Data && !app.data.list.prefix.is_empty() {
        app.data.set_prefix("");
    } else if procedures
        && (app.procedures.preview.take().is_some() || app.procedures.change.back())
    {
        app.procedures.scroll = Scroll::default();
    } else if procedures && app.procedures.show_log {
        app.procedures.show_log = false;
        app.procedures.scroll = Scroll::default();
    } else if app.screen == ScreenId::Ring && app.ring.located.is_some() {
        app.ring.located = None;
    } else if app.frozen.is_some() {
        app.toggle_freeze();
    } else if let Some(screen) = app.trail.pop() {
        app.screen = screen;
    } else if app.screen != ScreenId::Overview {
        app.screen = ScreenId::Overview;
    } else if notification.is_none() {
        app.notify(Tone::Info, "press Q to quit");
    }
}

fn quit(app: &mut App) -> Vec<Effect> {
    if let (Some(title), None) = (app.procedures.running(), app.quit_armed_ms) {
        app.quit_armed_ms = Some(app.now_ms + QUIT_ARMED_MS);
        let text = format!("{title} is running; Q again cancels it at a safe point, and quits");
        app.notify(Tone::Warning, text);
        return Vec::new();
    }
    vec![Effect::Quit]
}

/// A suspended process could not renew the leases of a restart.
fn suspend(app: &mut App) -> Vec<Effect> {
    match app.procedures.check_idle() {
        Ok(()) => vec![Effect::Suspend],
        Err(why) => {
            app.notify(Tone::Warning, why);
            Vec::new()
        }
    }
}

fn retry(app: &mut App) -> Vec<Effect> {
    app.data.list.reload();
    app.notify(Tone::Info, "retrying all endpoints now");
    vec![Effect::RetryNow]
}

/// Asks for a confirmation, or opens the plan of a ring change.
fn order_selected(app: &mut App, wanted: NodeAction) -> Vec<Effect> {
    app.select(0);
    let Some(id) = app.members.selected.clone() else {
        return Vec::new();
    };
    let rows = rows::all_members(app.shown());
    let row = rows.into_iter().find(|r| r.id == id);
    let is_drained = row.as_ref().and_then(|r| r.lifecycle) == Some(Lifecycle::Draining);
    let status = row.and_then(|r| r.status);
    let order = match wanted {
        NodeAction::Restart => NodeOrder::Restart,
        NodeAction::Drain if is_drained => NodeOrder::Resume { reason: None },
        NodeAction::Drain => NodeOrder::Drain { reason: None },
        NodeAction::TakeOut => {
            let is_down = matches!(status, Some(MemberStatus::Dead | MemberStatus::Stopped));
            return if is_down {
                ring_change::take_out_dead(app, id)
            } else {
                ring_change::plan(app, Change::Leave { node: id })
            };
        }
    };
    if let Err(why) = orders::ask(app, order, vec![id]) {
        app.notify(Tone::Warning, why);
    }
    Vec::new()
}

fn enter(app: &mut App) -> Vec<Effect> {
    match app.screen {
        ScreenId::Overview | ScreenId::Members => {
            if app.members.selected.is_none() {
                app.select(0);
            }
            app.members.open.clone_from(&app.members.selected);
            app.members.matrix = false;
            app.open(ScreenId::Members);
        }
        ScreenId::Procedures => return enter_procedure(app),
        ScreenId::Data => return data::read_selected(app),
        ScreenId::Doctor => return diagnosis::carry_out(app, 0),
        ScreenId::Quorum | ScreenId::Ring | ScreenId::Events | ScreenId::Log | ScreenId::Help => {}
    }
    Vec::new()
}

/// Acts on the innermost layer: confirms a plan or preview, or plans the selected change.
fn enter_procedure(app: &mut App) -> Vec<Effect> {
    let state = &app.procedures;
    if state.change.plan.is_some() {
        return ring_change::confirm(app);
    }
    if state.change.choosing.is_some() {
        return ring_change::chosen(app);
    }
    if state.preview.is_some() {
        write::confirm_procedure(app);
        return Vec::new();
    }
    match state.entry() {
        MenuEntry::Restart(kind) => write::preview(app, &Job::Begin(kind)),
        MenuEntry::Change(verb) => return ring_change::choose(app, verb),
    }
    Vec::new()
}

fn yank(app: &mut App) -> Vec<Effect> {
    let text = match app.screen {
        ScreenId::Overview | ScreenId::Members => {
            app.members.selected.as_ref().map(ToString::to_string)
        }
        ScreenId::Data => app.data.copied(),
        ScreenId::Ring => Some(match &app.ring.located {
            Some(located) => located.key.clone(),
            None => app.ring.cursor.to_string(),
        }),
        ScreenId::Quorum => Some(app.quorum.cursor.to_string()),
        ScreenId::Doctor => diagnosis::commands(app),
        ScreenId::Events | ScreenId::Log | ScreenId::Procedures | ScreenId::Help => None,
    };
    match text {
        Some(text) if text.len() <= YANK_MAX_BYTES => {
            // Terminals do not report whether they accept the text.
            app.notify(Tone::Info, "sent to the terminal's clipboard");
            vec![Effect::Yank(text)]
        }
        Some(_) => {
            app.notify(Tone::Warning, "too long for a terminal's clipboard");
            Vec::new()
        }
        None => {
            app.notify(Tone::Info, "nothing to copy here");
            Vec::new()
        }
    }
}

/// Node IDs for completion; nodes that left come last.
pub(super) fn node_ids(app: &App) -> Vec<NodeId> {
    let mut rows = rows::all_members(app.shown());
    rows.sort_by_key(|r| r.status == Some(MemberStatus::Left));
    rows.into_iter().map(|r| r.id).collect()
}
