//! What the dashboard asks of a screen, and the names that a screen needs for it.
//!
//! No method does I/O or reads a clock.

pub use crossterm::event::KeyCode;
use ratatui::{buffer::Buffer, layout::Rect};

pub use crate::tui::{
    action::{Action, ScreenId},
    command::Command,
    context::Context,
    keymap::{BACK, COMMAND, Char, Code, Footer, Keys, MOVE, SELECT, on},
    view::View,
};

pub trait Screen {
    /// Handles one of its keys, or a movement. Returns a command for what lies outside this screen.
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command>;

    /// The keys that work in the current state, most useful first.
    fn hints(&self, ctx: &Context) -> Footer;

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

    /// Whether its keys have priority over the finding in the footer.
    fn is_busy(&self, _: &Context) -> bool {
        false
    }
}
