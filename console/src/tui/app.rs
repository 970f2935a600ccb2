//! The dashboard's state, and the pure function that changes it.
//!
//! [`mod@update`] handles one message and returns the effects to run. It does no I/O and reads no
//! clock. It passes keys, commands and answers to the screens that they concern.

mod act;
mod input;
mod menu;
mod merging;
mod mouse;
mod orders;
mod other_cluster;
mod subcommand;
mod update;

use std::collections::VecDeque;

use crate::tui::{
    context::Context,
    screen::{KEYMAP, Screens},
    target::Target,
};
pub use update::update;

#[derive(Debug, Clone)]
pub struct App {
    pub ctx: Context,
    pub screens: Screens,
    /// The pending first press of a double letter.
    half: Option<char>,
    /// The last click and its time, until a second one makes it a double click.
    click: Option<(Target, u64)>,
    /// Typed commands, oldest first.
    history: VecDeque<String>,
    /// Operations, orders and ring changes without an answer yet.
    unanswered: usize,
    switching: other_cluster::Switching,
}

impl App {
    pub fn new(mut ctx: Context) -> Self {
        ctx.keymap = KEYMAP;
        Self {
            ctx,
            screens: Screens::default(),
            half: None,
            click: None,
            history: VecDeque::new(),
            unanswered: 0,
            switching: other_cluster::Switching::default(),
        }
    }
}
