//! The dashboard: a state, a pure update, screens that draw it, and a loop that runs the effects.

pub mod app;
pub mod command;
pub mod editor;
#[cfg(test)]
pub mod fixture;
pub mod keymap;
pub mod matrix;
pub mod message;
pub mod remedy;
pub mod runtime;
pub mod screen;
pub mod terminal;
pub mod theme;
pub mod viewer;
pub mod widget;
