//! Sets up the terminal, and restores it however the console ends.
//!
//! Restoring undoes the setup steps exactly once, in reverse order: on a normal exit, an error, a
//! panic (before its message is printed) and a suspend. Draws use synchronized output, so that slow
//! connections show no partial frames. A frame that equals the one before sends nothing.
//!
//! Drawing never waits for the terminal: while that has not taken one frame, the next ones are skipped.

mod background;
mod clipboard;
mod job;
mod keys;

use std::{
    env,
    io::{self, IsTerminal, Write},
    mem::{self, ManuallyDrop},
    panic,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use crossterm::{
    cursor::Show,
    event::{DisableBracketedPaste, EnableBracketedPaste, Event},
    execute,
    style::{Print, ResetColor},
    terminal::{
        BeginSynchronizedUpdate, EndSynchronizedUpdate, EnterAlternateScreen, LeaveAlternateScreen,
        disable_raw_mode, enable_raw_mode,
    },
};
use ratatui::{Terminal, backend::CrosstermBackend, buffer::Buffer, layout::Rect};
use tokio::{task::block_in_place, time::sleep};

use crate::{
    config::Settings,
    exit::{self, Exit},
    output::{self, queue},
    signals::DashboardSignals,
    tui::message::Msg,
};
use background::Answer;
use clipboard::Multiplexer;
use job::{Change, Job};
use keys::Keys;

/// How often the console checks whether it can draw again. Shells send no signal for `fg` on a job that runs.
const RETRY: Duration = Duration::from_millis(50);
/// Reports of buttons and the wheel. The library's own command also asks for every movement of the pointer.
const MOUSE_ON: &str = "\x1b[?1000h\x1b[?1006h";
const MOUSE_OFF: &str = "\x1b[?1006l\x1b[?1000l";

/// Whether the console controls the terminal. Only the caller that clears it restores the terminal.
static ACTIVE: AtomicBool = AtomicBool::new(false);

/// Bytes for the terminal, which a flush adds to the output queue.
#[derive(Default)]
struct Queued(Vec<u8>);

impl Write for Queued {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        output::print_bytes(&mem::take(&mut self.0));
        Ok(())
    }
}

pub enum Input {
    Msg(Msg),
    /// SIGTSTP has arrived.
    Suspend,
    /// A signal has arrived, or the terminal is gone.
    End(Exit),
}

/// Restores the terminal when dropped. [`queue::finish`] waits until that is written.
pub struct Screen {
    /// Never dropped: its destructor shows the cursor again.
    terminal: ManuallyDrop<Terminal<CrosstermBackend<Queued>>>,
    /// `None` while another program has the terminal.
    keys: Option<Keys>,
    signals: DashboardSignals,
    job: Job,
    mouse: bool,
    background: Answer,
    /// What the terminal shows, and its cursor.
    shown: (Buffer, Option<(u16, u16)>),
    /// A frame was skipped.
    is_behind: bool,
    /// Whether [`Input::End`] was returned.
    pub has_ended: bool,
}

impl Screen {
    /// Sets up the terminal. If a step fails, the earlier ones are undone.
    pub fn enter(settings: &Settings) -> io::Result<Self> {
        // the library would take the keys of /dev/tty, for a dashboard that the operator cannot see
        if !io::stdout().is_terminal() {
            return Err(io::Error::other("standard output is a file or a pipe"));
        }
        // The theme handles NO_COLOR. The library's own handling writes resets that also clear bold
        // and reverse.
        crossterm::style::force_color_output(true);
        hook_panics();
        queue::start()?;
        Self::set_up(settings).inspect_err(|_| leave())
    }

    fn set_up(settings: &Settings) -> io::Result<Self> {
        take(settings.mouse)?;
        let mut background = Answer::NotExpected;
        if settings.asks_for_background() {
            output::print_bytes(background::QUERY.as_bytes());
            background = Answer::Expected;
        }
        Ok(Self {
            terminal: new_terminal()?,
            keys: Some(Keys::default()),
            signals: DashboardSignals::new()?,
            job: Job::new()?,
            mouse: settings.mouse,
            background,
            shown: Default::default(),
            is_behind: false,
            has_ended: false,
        })
    }

    /// Waits for the operator, or until a frame is due that could not be drawn. The terminal's answer about its
    /// background also changes `settings`.
    pub async fn next(&mut self, settings: &mut Settings) -> io::Result<Input> {
        loop {
            if self.keys.is_none() && !job::is_in_background() {
                self.take_back()?;
            }
            if self.is_behind && self.can_draw() {
                self.is_behind = false;
                // a job in the background gets no signal for a resize
                let (columns, rows) = self.size()?;
                return Ok(Input::Msg(Msg::Size(columns, rows)));
            }
            let (keys, waits) = (self.keys.as_mut(), self.is_behind);
            let input = tokio::select! {
                exit = self.signals.next() => Some(Input::End(exit)),
                change = self.job.next() => match change {
                    Change::StopRequested => Some(Input::Suspend),
                    // after SIGSTOP, the shell has changed the modes and the screen
                    Change::Continued => {
                        self.release();
                        None
                    }
                },
                Some(event) = async { Some(keys?.next().await) } => match event {
                    Some(event) => self.message(event, settings).map(Input::Msg),
                    None => Some(Input::End(exit::FAILED)),
                },
                () = sleep(RETRY), if waits => None,
            };
            if let Some(input) = input {
                self.has_ended = matches!(input, Input::End(_));
                return Ok(input);
            }
        }
    }

    fn message(&mut self, event: Event, settings: &mut Settings) -> Option<Msg> {
        match event {
            Event::Key(key) => match self.background.read(&key) {
                background::Input::Key => Some(Msg::Key(key)),
                background::Input::Part => None,
                background::Input::Complete(background) => {
                    settings.display.background = background;
                    Some(Msg::Display(settings.display))
                }
            },
            Event::Paste(text) => Some(Msg::Paste(text)),
            Event::Resize(columns, rows) => Some(Msg::Size(columns, rows)),
            Event::Mouse(mouse) => Some(Msg::Mouse(mouse)),
            Event::FocusGained | Event::FocusLost => None,
        }
    }

    fn can_draw(&self) -> bool {
        self.keys.is_some() && queue::is_empty()
    }

    /// `render` returns the position of the cursor, if it is visible.
    pub fn draw(
        &mut self,
        render: impl FnOnce(&mut Buffer, Rect) -> Option<(u16, u16)>,
    ) -> io::Result<()> {
        if let Some(why) = output::cut_off() {
            return Err(io::Error::other(why));
        }
        self.is_behind = !self.can_draw();
        if self.is_behind {
            return Ok(());
        }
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
        crossterm::queue!(self.terminal.backend_mut(), BeginSynchronizedUpdate)?;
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
        execute!(self.terminal.backend_mut(), EndSynchronizedUpdate)?;
        drawn.map(drop)
    }

    pub fn size(&self) -> io::Result<(u16, u16)> {
        let size = self.terminal.size()?;
        Ok((size.width, size.height))
    }

    /// Restores the terminal and stops this job until the shell continues it.
    pub fn suspend(&mut self) -> io::Result<()> {
        self.release();
        queue::flush(Duration::MAX);
        self.job.stoppable(job::stop)
    }

    /// Restores the terminal while `program` uses it.
    pub fn lend<T>(&mut self, program: impl FnOnce() -> T) -> io::Result<T> {
        self.release();
        queue::flush(Duration::MAX);
        let done = self.job.stoppable(|| block_in_place(program));
        self.signals.ignore_typed()?;
        Ok(done)
    }

    /// Leaves the terminal to others, until [`Self::next`] finds the console in the foreground.
    fn release(&mut self) {
        self.keys = None;
        self.is_behind = true;
        leave();
    }

    fn take_back(&mut self) -> io::Result<()> {
        take(self.mouse)?;
        self.keys = Some(Keys::default());
        self.shown = Default::default();
        // A new one redraws everything. Clearing the old one would query the cursor position, and the
        // reply would arrive as key input.
        self.terminal = new_terminal()?;
        Ok(())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        leave();
    }
}

/// Copies text to the terminal's clipboard. Returns advice if that may need a setting.
pub fn yank(text: &str) -> Option<&'static str> {
    let through = Multiplexer::of(|name| env::var(name).ok());
    output::print_bytes(&clipboard::sequence(text, through));
    // tmux drops the text by default, without a word
    (through == Some(Multiplexer::Tmux))
        .then_some("sent to tmux; if nothing arrives: tmux set -g set-clipboard on, then y again")
}

fn new_terminal() -> io::Result<ManuallyDrop<Terminal<CrosstermBackend<Queued>>>> {
    Terminal::new(CrosstermBackend::new(Queued::default())).map(ManuallyDrop::new)
}

fn take(mouse: bool) -> io::Result<()> {
    ACTIVE.store(true, Ordering::SeqCst);
    // after `leave` in the background, the library would consider raw mode still set
    disable_raw_mode()?;
    enable_raw_mode()?;
    let mouse = Print(if mouse { MOUSE_ON } else { "" });
    let mut out = Queued::default();
    execute!(out, EnterAlternateScreen, EnableBracketedPaste, mouse)
}

/// Restores the terminal, once. Errors are ignored, because there is no place left to show them.
fn leave() {
    if !ACTIVE.swap(false, Ordering::SeqCst) {
        return;
    }
    let mut out = Queued::default();
    let _ = execute!(
        out,
        EndSynchronizedUpdate,
        Print(MOUSE_OFF),
        DisableBracketedPaste,
        ResetColor,
        LeaveAlternateScreen,
        Show
    );
    if !job::is_in_background() {
        let _ = disable_raw_mode();
    }
}

/// Restores the terminal before a panic message is printed, so that it can be read and copied.
fn hook_panics() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        leave();
        queue::flush(queue::LAST_WAIT);
        before(info);
    }));
}
