//! The registry of the screens. Each has one module with its state, keys, hints and drawing.
//!
//! A screen imports the context and the view, and never another screen's state.
//! To add one, write its module, give it a [`ScreenId`], and list it here.

pub mod data;
pub mod doctor;
pub mod events;
pub mod help;
mod interface;
pub mod log;
pub mod members;
pub mod overview;
pub mod procedures;
pub mod quorum;
pub mod ring;
#[cfg(test)]
mod tests;

use crate::tui::{action::ScreenId, keymap::Keymap};
pub use interface::Screen;

pub const KEYMAP: Keymap = &[
    members::KEYS,
    quorum::KEYS,
    ring::KEYS,
    ring::HIGHLIGHT_KEYS,
    data::KEYS,
    events::KEYS,
    log::KEYS,
    procedures::KEYS,
    doctor::KEYS,
];

#[derive(Debug, Clone, Default)]
pub struct Screens {
    pub overview: overview::Overview,
    pub members: members::MembersState,
    pub quorum: quorum::QuorumState,
    pub ring: ring::RingState,
    pub data: data::DataState,
    pub events: events::EventsState,
    pub procedures: procedures::ProceduresState,
    pub doctor: doctor::DoctorState,
    pub log: log::LogState,
    pub help: help::HelpState,
}

impl Screens {
    pub fn new() -> Self {
        let mut screens = Self::default();
        screens.help.keymap = KEYMAP;
        screens
    }

    pub fn get(&self, id: ScreenId) -> &dyn Screen {
        match id {
            ScreenId::Overview => &self.overview,
            ScreenId::Members => &self.members,
            ScreenId::Quorum => &self.quorum,
            ScreenId::Ring => &self.ring,
            ScreenId::Data => &self.data,
            ScreenId::Events => &self.events,
            ScreenId::Procedures => &self.procedures,
            ScreenId::Doctor => &self.doctor,
            ScreenId::Log => &self.log,
            ScreenId::Help => &self.help,
        }
    }

    pub fn get_mut(&mut self, id: ScreenId) -> &mut dyn Screen {
        match id {
            ScreenId::Overview => &mut self.overview,
            ScreenId::Members => &mut self.members,
            ScreenId::Quorum => &mut self.quorum,
            ScreenId::Ring => &mut self.ring,
            ScreenId::Data => &mut self.data,
            ScreenId::Events => &mut self.events,
            ScreenId::Procedures => &mut self.procedures,
            ScreenId::Doctor => &mut self.doctor,
            ScreenId::Log => &mut self.log,
            ScreenId::Help => &mut self.help,
        }
    }
}
