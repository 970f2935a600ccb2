//! The registry of the screens. Each has one module with its state, keys and drawing.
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
pub mod top;

use crate::tui::{action::ScreenId, keymap::Keymap};
pub use interface::Screen;

pub const KEYMAP: Keymap = &[
    members::KEYS,
    members::PAGE_KEYS,
    quorum::KEYS,
    quorum::FOCUS_KEYS,
    ring::KEYS,
    ring::HIGHLIGHT_KEYS,
    data::KEYS,
    events::KEYS,
    log::KEYS,
    procedures::KEYS,
    doctor::KEYS,
    top::KEYS,
    help::KEYS,
];

macro_rules! screens {
    ($($id:ident => $field:ident: $state:ty,)*) => {
        #[derive(Debug, Clone, Default)]
        pub struct Screens { $(pub $field: $state,)* }

        impl Screens {
            pub fn get(&self, id: ScreenId) -> &dyn Screen {
                match id { $(ScreenId::$id => &self.$field,)* }
            }

            pub fn get_mut(&mut self, id: ScreenId) -> &mut dyn Screen {
                match id { $(ScreenId::$id => &mut self.$field,)* }
            }
        }
    };
}

screens! {
    Overview => overview: overview::Overview,
    Members => members: members::Members,
    Quorum => quorum: quorum::Quorum,
    Ring => ring: ring::Ring,
    Data => data: data::Data,
    Events => events: events::Events,
    Procedures => procedures: procedures::Procedures,
    Doctor => doctor: doctor::Doctor,
    Top => top: top::Top,
    Log => log: log::Log,
    Help => help: help::Help,
}
