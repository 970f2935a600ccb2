//! Sets up the terminal, and restores it however the console ends.
//!
//! Restoring undoes the setup steps exactly once, in reverse order: on a normal exit, an error, a
//! panic (before its message is printed) and a suspend. Draws use synchronized output, so that slow
//! connections show no partial frames. A frame that equals the one before sends nothing.

mod background;

use std::{
    io::{self, Stdout, Write, stdout},
    mem::ManuallyDrop,
    panic,
    sync::atomic::{AtomicBool, Ordering},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use crossterm::{
    cursor::Show,
    event::{DisableBracketedPaste, EnableBracketedPaste, Event},
    execute, queue,
    style::{Print, ResetColor},
    terminal::{
        BeginSynchronizedUpdate, EndSynchronizedUpdate, EnterAlternateScreen, LeaveAlternateScreen,
        disable_raw_mode, enable_raw_mode,
    },
};
use ratatui::{Terminal, backend::CrosstermBackend, buffer::Buffer, layout::Rect};

use crate::{config::Settings, tui::message::Msg};
use background::{Answer, Input};

/// Reports of buttons and the wheel. The library's own command also asks for every movement of the pointer.
const MOUSE_ON: &str = "\x1b[?1000h\x1b[?1006h";
const MOUSE_OFF: &str = "\x1b[?1006l\x1b[?1000l";

/// Whether the console controls the terminal. Only the caller that clears it restores the terminal.
static ACTIVE: AtomicBool = AtomicBool::new(false);

/// Restores the terminal when dropped.
pub struct Screen {
    /// Never dropped: its destructor shows the cursor again, and panics if the terminal is closed.
    terminal: ManuallyDrop<Terminal<CrosstermBackend<Stdout>>>,
    mouse: bool,
    background: Answer,
    /// What the terminal shows, and its cursor.
    shown: (Buffer, Option<(u16, u16)>),
}

impl Screen {
    /// Sets up the terminal. If a step fails, the earlier ones are undone.
    pub fn enter(settings: &Settings) -> io::Result<Self> {
        // The theme handles NO_COLOR. The library's own handling writes resets that also clear bold
        // and reverse.
        crossterm::style::force_color_output(true);
        hook_panics();
        let (mouse, asks) = (settings.mouse, settings.asks_for_background());
        let entered = take(mouse)
            .and_then(|()| execute!(stdout(), Print(if asks { background::QUERY } else { "" })))
            .and_then(|()| Terminal::new(CrosstermBackend::new(stdout())));
        Ok(Self {
            terminal: ManuallyDrop::new(entered.inspect_err(|_| leave())?),
            mouse,
            background: if asks {
                Answer::Expected
            } else {
                Answer::NotExpected
            },
            shown: Default::default(),
        })
    }

    /// The message for an event of the terminal. The answer about its background also changes `settings`.
    pub fn input(&mut self, event: Event, settings: &mut Settings) -> Option<Msg> {
        match event {
            Event::Key(key) => match self.background.read(&key) {
                Input::Key => Some(Msg::Key(key)),
                Input::Part => None,
                Input::Complete(background) => {
                    settings.set_background(Some(background));
                    Some(Msg::Display(settings.display))
                }
            },
            Event::Paste(text) => Some(Msg::Paste(text)),
            Event::Resize(columns, rows) => Some(Msg::Size(columns, rows)),
            Event::Mouse(mouse) => Some(Msg::Mouse(mouse)),
            Event::FocusGained | Event::FocusLost => None,
        }
    }

    /// `render` returns the position of the cursor, if it is visible.
    pub fn draw(
        &mut self,
        render: impl FnOnce(&mut Buffer, Rect) -> Option<(u16, u16)>,
    ) -> io::Result<()> {
        if !ACTIVE.load(Ordering::SeqCst) {
            // A task panicked and restored the terminal; drawing would hide the panic message.
            return Err(io::Error::other(
                "a task of the console panicked, see above",
            ));
        }
        let (width, height) = self.size()?;
        let area = Rect::new(0, 0, width, height);
        let mut buf = Buffer::empty(area);
        let cursor = render(&mut buf, area);
        if (&buf, cursor) == (&self.shown.0, self.shown.1) {
            return Ok(());
        }
        queue!(stdout(), BeginSynchronizedUpdate)?;
        let drawn = self.terminal.draw(|frame| {
            // after another resize, its event draws again
            if frame.area() == area {
                frame.buffer_mut().content.clone_from(&buf.content);
            }
            if let Some(cursor) = cursor {
                frame.set_cursor_position(cursor);
            }
        });
        let drawn = drawn.map(|frame| frame.area == area);
        self.shown = match drawn {
            Ok(true) => (buf, cursor),
            _ => Default::default(),
        };
        // Also after a failure: otherwise the terminal would show no further updates.
        execute!(stdout(), EndSynchronizedUpdate)?;
        drawn.map(drop)
    }

    pub fn size(&self) -> io::Result<(u16, u16)> {
        let size = self.terminal.size()?;
        Ok((size.width, size.height))
    }

    /// Copies text to the terminal's clipboard (OSC 52), which also works over ssh.
    pub fn yank(&mut self, text: &str) -> io::Result<()> {
        let encoded = BASE64_STANDARD.encode(text);
        let out = self.terminal.backend_mut();
        write!(out, "\x1b]52;c;{encoded}\x07")?;
        Write::flush(out)
    }

    /// Restores the terminal and stops this job until the shell continues it.
    pub fn suspend(&mut self) -> io::Result<()> {
        self.lend(stop_self)?
    }

    /// Restores the terminal while `job` uses it.
    pub fn lend<T>(&mut self, job: impl FnOnce() -> T) -> io::Result<T> {
        leave();
        let done = job();
        take(self.mouse)?;
        self.shown = Default::default();
        // A new one redraws everything. Clearing the old one would query the cursor position, and the
        // reply would arrive as key input.
        self.terminal = ManuallyDrop::new(Terminal::new(CrosstermBackend::new(stdout()))?);
        Ok(done)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        leave();
    }
}

fn take(mouse: bool) -> io::Result<()> {
    ACTIVE.store(true, Ordering::SeqCst);
    enable_raw_mode()?;
    let mouse = Print(if mouse { MOUSE_ON } else { "" });
    execute!(stdout(), EnterAlternateScreen, EnableBracketedPaste, mouse)
}

/// Restores the terminal, once. Errors are ignored, because there is no place left to show them.
pub fn leave() {
    if !ACTIVE.swap(false, Ordering::SeqCst) {
        return;
    }
    let _ = execute!(
        stdout(),
        EndSynchronizedUpdate,
        Print(MOUSE_OFF),
        DisableBracketedPaste,
        ResetColor,
        LeaveAlternateScreen,
        Show
    );
    let _ = disable_raw_mode();
}

/// Restores the terminal before a panic message is printed, so that it can be read and copied.
fn hook_panics() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        leave();
        before(info);
    }));
}

fn stop_self() -> io::Result<()> {
    use rustix::process::{Signal, kill_current_process_group};
    // Signals the whole process group, as the terminal does for Ctrl+Z outside raw mode: the shell
    // waits until every process of the job has stopped, including other parts of a pipeline.
    kill_current_process_group(Signal::TSTP).map_err(io::Error::from)
}
