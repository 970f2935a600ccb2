//! Keys, mouse events and resizes from the terminal.

use std::io;

use crossterm::event::{Event, EventStream};
use futures_util::StreamExt;
use rustix::{
    io::ioctl_fionread,
    termios::{OptionalActions, tcgetattr, tcsetattr},
};

#[derive(Default)]
pub struct Keys(EventStream);

impl Keys {
    /// `None` if the terminal is gone.
    pub async fn next(&mut self) -> Option<Event> {
        // without a terminal, the stream reports the error
        let _ = announce_unread_input();
        self.0.next().await?.ok()
    }
}

/// crossterm reads at most 1,024 bytes for each wakeup, and none if a resize came with it (crossterm-rs/crossterm#1057).
/// The rest would wait for the next key. Setting the terminal's modes wakes its readers again.
fn announce_unread_input() -> io::Result<()> {
    let terminal = io::stdout();
    if ioctl_fionread(&terminal)? > 0 && !super::job::is_in_background() {
        tcsetattr(&terminal, OptionalActions::Now, &tcgetattr(&terminal)?)?;
    }
    Ok(())
}
