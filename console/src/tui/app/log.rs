//! The log screen follows the log of the selected node.

use ringmaster_shared::{api::log::LogLevel, id::NodeId};

use super::{App, ScreenId, rows};
use crate::tui::message::Effect;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogState {
    pub filter: String,
    /// Only lines at least this grave.
    pub least: Option<LogLevel>,
    /// Lines between the newest one and the lowest one shown; 0 follows.
    pub back: usize,
}

impl App {
    /// The node whose log is open: the selected one, or else the connected one.
    pub fn logged_node(&self) -> Option<NodeId> {
        if self.screen != ScreenId::Log {
            return None;
        }
        let members = self.shown().members.as_ref();
        let connected = members.map(|known| &known.value.current_node);
        self.members.selected.as_ref().or(connected).cloned()
    }

    /// Selects the next node in the order of the members.
    pub(super) fn next_logged_node(&mut self) {
        let ids: Vec<NodeId> = rows::all_members(self.shown())
            .into_iter()
            .map(|row| row.id)
            .collect();
        let here = self.logged_node();
        let here = ids.iter().position(|id| Some(id) == here.as_ref());
        let next = here.map_or(0, |at| at + 1);
        self.members.selected = ids.get(next).or(ids.first()).cloned();
        self.log.back = 0;
    }
}

/// Requests the new lines of the open log.
pub(super) fn read(app: &App) -> Option<Effect> {
    let node = app.logged_node()?;
    let rows = rows::all_members(&app.cluster);
    let endpoint = rows.into_iter().find(|row| row.id == node)?.address;
    let after = app.cluster.logs.get(&node).and_then(|log| log.last);
    Some(Effect::Log {
        endpoint,
        node,
        after,
    })
}
