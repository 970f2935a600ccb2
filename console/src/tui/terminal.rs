//! Sets up the terminal, and restores it however the console ends.
//!
//! Restoring undoes the setup steps exactly once, in reverse order: on a normal exit, an error, a
//! panic (before its message is printed) and a suspend. The mouse is never captured, so that the
//! terminal's own selection works. Draws use synchronized output, so that slow connections show no
//! partial frames.

use std::{
    io::{self, Stdout, Write, stdout},
    mem::ManuallyDrop,
    panic,
    sync::atomic::{AtomicBool, Ordering},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use crossterm::{
    cursor::Show,
    event::{DisableBracketedPaste, EnableBracketedPaste},
    execute, queue,
    style::ResetColor,
    terminal::{
        BeginSynchronizedUpdate, EndSynchronizedUpdate, EnterAlternateScreen, LeaveAlternateScreen,
        disable_raw_mode, enable_raw_mode,
    },
};
use ratatui::{Frame, Terminal, backend::CrosstermBackend};

/// Whether the console controls the terminal. Only the caller that clears it restores the terminal.
static ACTIVE: AtomicBool = AtomicBool::new(false);

/// Restores the terminal when dropped.
pub struct Screen {
    /// Never dropped: its destructor shows the cursor again, and panics if the terminal is closed.
    terminal: ManuallyDrop<Terminal<CrosstermBackend<Stdout>>>,
}

impl Screen {
    /// Sets up the terminal. If a step fails, the earlier ones are undone.
    pub fn enter() -> io::Result<Self> {
        // The theme handles NO_COLOR. The library's own handling writes resets that also clear bold
        // and reverse.
        crossterm::style::force_color_output(true);
        hook_panics();
        let entered = take().and_then(|()| Terminal::new(CrosstermBackend::new(stdout())));
        match entered {
            Ok(terminal) => Ok(Self {
                terminal: ManuallyDrop::new(terminal),
            }),
            Err(error) => {
                leave();
                Err(error)
            }
        }
    }

    pub fn draw(&mut self, render: impl FnOnce(&mut Frame)) -> io::Result<()> {
        if !ACTIVE.load(Ordering::SeqCst) {
            // A task panicked and restored the terminal; drawing would hide the panic message.
            return Err(io::Error::other(
                "a task of the console panicked, see above",
            ));
        }
        queue!(stdout(), BeginSynchronizedUpdate)?;
        let drawn = self.terminal.draw(render).map(|_| ());
        // Also after a failure: otherwise the terminal would show no further updates.
        execute!(stdout(), EndSynchronizedUpdate)?;
        drawn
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
        take()?;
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

fn take() -> io::Result<()> {
    ACTIVE.store(true, Ordering::SeqCst);
    enable_raw_mode()?;
    execute!(stdout(), EnterAlternateScreen, EnableBracketedPaste)
}

/// Restores the terminal, once. Errors are ignored, because there is no place left to show them.
pub fn leave() {
    if !ACTIVE.swap(false, Ordering::SeqCst) {
        return;
    }
    let _ = execute!(
        stdout(),
        EndSynchronizedUpdate,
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
