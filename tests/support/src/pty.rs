//! Runs programs in a pseudo terminal, with a terminal emulator.

use std::{
    io::{Read, Write},
    path::Path,
    process::Child,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use pty_process::{
    Size,
    blocking::{Command, Pty, open},
};
use rustix::{
    fs::{Mode, OFlags},
    process::{Pid, Signal, kill_process},
    pty::ptsname,
    termios::{Action, tcflow},
};

const POLL: Duration = Duration::from_millis(30);
/// Interval between key presses without effect.
const PRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Start and end of each frame ("synchronized output"). Between them the screen is incomplete.
const FRAME_START: &[u8] = b"\x1b[?2026h";
const FRAME_END: &[u8] = b"\x1b[?2026l";

/// A terminal that can be the controlling terminal of a program.
pub struct Controlling(Pty);

impl Controlling {
    pub fn open() -> Self {
        let (pty, _) = open().expect("a pseudo terminal");
        Self(pty)
    }

    /// Command prefix that runs a program in a new session on this terminal, with the same process
    /// ID.
    pub fn wrapper(&self) -> Vec<String> {
        let name = ptsname(&self.0, Vec::new()).expect("the terminal has a name");
        let name = name.to_str().expect("its name is text");
        let run = format!("exec env --default-signal=HUP setsid --ctty \"$0\" \"$@\" < '{name}'");
        ["sh", "-c", &run].map(str::to_owned).to_vec()
    }
}

/// The output of a program, and the resulting screen.
struct Output {
    parser: vt100::Parser,
    raw: Vec<u8>,
    /// The last complete frame.
    shown: String,
    is_drawing: bool,
}

impl Output {
    fn new(rows: u16, cols: u16) -> Self {
        Self {
            parser: vt100::Parser::new(rows, cols, 0),
            raw: Vec::new(),
            shown: String::new(),
            is_drawing: false,
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        // a read may end within a mark
        let from = self.raw.len().saturating_sub(FRAME_END.len() - 1);
        self.raw.extend(bytes);
        self.parser.process(bytes);
        let marks = self.raw[from..].windows(FRAME_END.len());
        let last = marks.rev().find(|m| *m == FRAME_START || *m == FRAME_END);
        if let Some(mark) = last {
            self.is_drawing = mark == FRAME_START;
        }
        if !self.is_drawing {
            self.shown = self.parser.screen().contents();
        }
    }
}

fn lock(output: &Mutex<Output>) -> MutexGuard<'_, Output> {
    output.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Maximum delay of the last output after the program exited.
const OUTPUT_DELAY: Duration = Duration::from_secs(2);

/// Time that a program has to exit when its terminal goes away.
const EXIT_DELAY: Duration = Duration::from_secs(2);

/// A program in a new terminal; ended when dropped.
pub struct Terminal {
    output: Arc<Mutex<Output>>,
    pty: Arc<Pty>,
    child: Child,
    reading: thread::JoinHandle<()>,
}

impl Terminal {
    pub fn spawn(program: &Path, args: &[&str], rows: u16, cols: u16) -> Self {
        Self::spawn_with(program, args, &[], rows, cols)
    }

    /// Like [`Self::spawn`], with additional environment variables. The terminal supports UTF-8 and
    /// colours.
    pub fn spawn_with(
        program: &Path,
        args: &[&str],
        environment: &[(&str, &str)],
        rows: u16,
        cols: u16,
    ) -> Self {
        let (pty, program_side) = open().expect("a pseudo terminal");
        pty.resize(Size::new(rows, cols))
            .expect("the terminal accepts the size");
        let child = Command::new(program)
            .args(args)
            .env_clear()
            .envs(crate::process::environment())
            .env("TERM", "xterm-256color")
            .env("LC_ALL", "C.UTF-8")
            .envs(environment.iter().copied())
            .spawn(program_side)
            .expect("the program starts");
        let pty = Arc::new(pty);
        let output = Arc::new(Mutex::new(Output::new(rows, cols)));
        let reader = pty.clone();
        let reader_output = output.clone();
        // ends when the program's side of the terminal is closed
        let reading = thread::spawn(move || {
            let mut buffer = [0_u8; 4096];
            while let Ok(n) = (&*reader).read(&mut buffer) {
                if n == 0 {
                    return;
                }
                lock(&reader_output).add(&buffer[..n]);
            }
        });
        Self {
            output,
            pty,
            child,
            reading,
        }
    }

    /// The text of the last complete frame, one line per row.
    pub fn text(&self) -> String {
        lock(&self.output).shown.clone()
    }

    /// The text of every complete frame so far, for a terminal that was never resized.
    pub fn frames(&self) -> Vec<String> {
        let (rows, cols) = lock(&self.output).parser.screen().size();
        let (mut parser, raw) = (vt100::Parser::new(rows, cols, 0), self.raw());
        let marks = raw.windows(FRAME_END.len()).enumerate();
        let ends = marks.filter(|(_, mark)| *mark == FRAME_END);
        let mut start = 0;
        let frame = |(end, _)| {
            parser.process(&raw[std::mem::replace(&mut start, end)..end]);
            parser.screen().contents()
        };
        ends.map(frame).collect()
    }

    /// Whether the program uses the alternate screen.
    pub fn is_fullscreen(&self) -> bool {
        lock(&self.output).parser.screen().alternate_screen()
    }

    pub fn cursor_hidden(&self) -> bool {
        lock(&self.output).parser.screen().hide_cursor()
    }

    pub fn bytes_written(&self) -> usize {
        lock(&self.output).raw.len()
    }

    /// All output of the program so far.
    pub fn raw(&self) -> Vec<u8> {
        lock(&self.output).raw.clone()
    }

    /// Resizes the terminal.
    pub fn resize(&mut self, rows: u16, cols: u16) {
        lock(&self.output).parser.screen_mut().set_size(rows, cols);
        self.pty
            .resize(Size::new(rows, cols))
            .expect("the terminal accepts the size");
    }

    /// Makes the program's writes block, as Ctrl+S does outside raw mode.
    pub fn block_output(&self, blocks: bool) {
        let name = ptsname(&*self.pty, Vec::new()).expect("the terminal has a name");
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let program_side = rustix::fs::open(name, flags, Mode::empty()).expect("it opens");
        let action = if blocks { Action::OOff } else { Action::OOn };
        tcflow(program_side, action).expect("the terminal has flow control");
    }

    /// Whether the program has asked for mouse events.
    pub fn reports_mouse(&self) -> bool {
        lock(&self.output).parser.screen().mouse_protocol_mode() != vt100::MouseProtocolMode::None
    }

    /// Presses `keys` repeatedly until the screen satisfies `seen`. For keys that have no effect
    /// until the program has received certain data.
    pub fn press_until(
        &mut self,
        keys: &str,
        what: &str,
        deadline: Duration,
        seen: impl Fn(&str) -> bool,
    ) -> String {
        let until = Instant::now() + deadline;
        loop {
            self.press(keys);
            let again = Instant::now() + PRESS_INTERVAL;
            while Instant::now() < again {
                let text = self.text();
                if seen(&text) {
                    return text;
                }
                assert!(
                    Instant::now() < until,
                    "timed out waiting for {what}; the screen is:\n{text}"
                );
                thread::sleep(POLL);
            }
        }
    }

    pub fn press(&mut self, keys: &str) {
        (&*self.pty)
            .write_all(keys.as_bytes())
            .expect("the terminal accepts keys");
    }

    /// Waits until the screen satisfies `seen`; panics with the screen after `deadline`.
    pub fn wait_for(
        &mut self,
        what: &str,
        deadline: Duration,
        seen: impl Fn(&str) -> bool,
    ) -> String {
        let mut until = Instant::now() + deadline;
        loop {
            let text = self.text();
            if seen(&text) {
                return text;
            }
            if !self.is_running() {
                until = until.min(Instant::now() + OUTPUT_DELAY);
            }
            assert!(
                Instant::now() < until,
                "timed out waiting for {what}; the screen is:\n{text}"
            );
            thread::sleep(POLL);
        }
    }

    /// Waits until the program has restored the terminal.
    pub fn wait_restored(&mut self, deadline: Duration) {
        let until = Instant::now() + deadline;
        while self.is_fullscreen() || self.cursor_hidden() {
            assert!(
                Instant::now() < until,
                "terminal not restored: alternate screen {}, hidden cursor {}",
                self.is_fullscreen(),
                self.cursor_hidden()
            );
            thread::sleep(POLL);
        }
    }

    /// Waits until the program has exited and its output has been read. Returns its exit code; none
    /// if a signal ended it.
    pub fn wait_exit(&mut self, deadline: Duration) -> Option<i32> {
        let until = Instant::now() + deadline;
        loop {
            if let Some(status) = self.child.try_wait().expect("its status") {
                // a process that it has started may keep the terminal open
                let until = Instant::now() + OUTPUT_DELAY;
                while !self.reading.is_finished() && Instant::now() < until {
                    thread::sleep(POLL);
                }
                return status.code();
            }
            assert!(
                Instant::now() < until,
                "it did not exit; the screen is:\n{}",
                self.text()
            );
            thread::sleep(POLL);
        }
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).expect("the signal is sent");
    }

    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if !self.is_running() {
            return;
        }
        // The demo then ends its nodes.
        self.signal(Signal::HUP);
        let until = Instant::now() + EXIT_DELAY;
        while self.is_running() {
            if Instant::now() > until {
                let _ = self.child.kill();
                let _ = self.child.wait();
                return;
            }
            thread::sleep(POLL);
        }
    }
}
