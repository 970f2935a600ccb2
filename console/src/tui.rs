//! The dashboard: a state, a pure update, screens that draw it, and a loop that runs the effects.
//!
//! The layers, from the bottom: [`context`] and [`view`], the screens, [`app`] and [`frame`], [`runtime`]
//! and [`viewer`]. No layer imports a higher one.

pub mod action;
pub mod app;
pub mod chord;
pub mod command;
pub mod context;
pub mod editor;
pub mod filter;
#[cfg(test)]
pub mod fixture;
pub mod frame;
pub mod keymap;
pub mod memo;
pub mod message;
pub mod panel;
pub mod proposal;
pub mod runtime;
pub mod screen;
pub mod scroll;
pub mod target;
pub mod terminal;
pub mod theme;
pub mod view;
pub mod viewer;
pub mod widget;
