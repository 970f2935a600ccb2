//! What the dashboard asks of a screen, and the names that a screen needs for it.
//!
//! No method does I/O or reads a clock.

pub use crossterm::event::KeyCode;
use ratatui::{buffer::Buffer, layout::Rect};

pub use crate::tui::{
    action::{Action, ScreenId},
    command::Command,
    context::Context,
    keymap::{BACK, Char, Code, Keys, MOVE, SELECT, on},
    target::Target,
    view::{Size, View},
};

pub trait Screen {
    /// Handles one of its keys, or a movement. Returns a command for what lies outside this screen.
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command>;

    /// Handles a click on something that it has drawn. A double click is this, and then Enter.
    fn point(&mut self, _: &mut Context, _: &Target) -> Option<Command> {
        None
    }

    /// Handles the wheel over the named panel.
    fn scroll(&mut self, ctx: &mut Context, _panel: &'static str, by: isize) -> Option<Command> {
        self.act(ctx, Action::Step(by))
    }

    /// Works for every size.
    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect);

    /// Closes the innermost layer; false if none is open.
    fn back(&mut self, _: &mut Context) -> bool {
        false
    }

    /// The text for the clipboard.
    fn selection(&self, _: &Context) -> Option<String> {
        None
    }

    /// On a screen without a filter, `:filter` applies to the member table.
    fn set_filter(&mut self, ctx: &mut Context, text: &str) {
        text.clone_into(&mut ctx.table.filter);
        // the filter may move the cursor to another node
        ctx.is_highlighted = false;
    }

    /// Requests what the screen reads by itself. Called after every message, also while it is closed.
    fn poll(&mut self, _: &mut Context, _is_second: bool) {}

    /// Reads its data again. Called when the operator retries the connection.
    fn reload(&mut self) {}

    /// Called when the operator opens the screen, but not on the way back to it.
    fn opened(&mut self) {
        self.reload();
    }

    /// Whether it shows [`Context::moment`]. Only there the cursor in time moves, and Esc removes it.
    fn shows_moment(&self) -> bool {
        false
    }

    /// Whether it has nothing to show until a node answers.
    fn needs_cluster(&self) -> bool {
        true
    }

    /// Whether it turns grey while no node answers.
    fn is_outdated_with_cluster(&self, ctx: &Context) -> bool {
        // a restart goes on while its nodes are silent
        self.needs_cluster() && !(ctx.screen == ScreenId::Procedures && ctx.progress.is_some())
    }
}
