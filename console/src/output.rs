//! Output of the verbs: answers on standard output, messages on standard error.
//!
//! User data may contain terminal control sequences; lines and messages show them escaped. A failed
//! write never ends a procedure: a closed pipe (`| head`) is ignored, and any other error is reported
//! after the verb.

pub mod queue;

use std::{
    fmt::Arguments,
    io::{ErrorKind, IsTerminal, Write},
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use clap::ValueEnum;
use jiff::tz::TimeZone;
use ringmaster_ops::format::{escape, printable};
use ringmaster_shared::{json_text::pretty, time::TimeFormat};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::Errno,
};
use serde::Serialize;

/// The dashboard sets this variable for a subcommand whose output it shows.
pub const IN_DASHBOARD: &str = "_RINGMASTER_IN_DASHBOARD";
/// The largest write to a pipe that Linux does not split.
const PIPE_BUF: usize = 4096;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    #[default]
    Table,
    Json,
}

impl Output {
    /// Local times for a person. A pipe and JSON get the same text in every zone.
    pub fn times(self) -> TimeFormat {
        let is_shown = std::io::stdout().is_terminal() || std::env::var_os(IN_DASHBOARD).is_some();
        if self == Self::Table && is_shown {
            TimeFormat::Local(TimeZone::system())
        } else {
            TimeFormat::Script
        }
    }

    /// Prints an answer, as a document or as lines.
    pub fn print(
        self,
        document: &impl Serialize,
        lines: impl IntoIterator<Item = String>,
    ) -> anyhow::Result<()> {
        self.lines(lines);
        self.json(document)
    }

    /// Prints what only the table format has.
    pub fn lines(self, lines: impl IntoIterator<Item = String>) {
        if self == Self::Table {
            print_lines(lines);
        }
    }

    /// Prints what only JSON has. On a terminal, control characters in strings are escaped as in JSON.
    pub fn json(self, document: &impl Serialize) -> anyhow::Result<()> {
        if self == Self::Json {
            print_text(&(pretty(&serde_json::to_string(document)?) + "\n"));
        }
        Ok(())
    }
}

static CUT_OFF: OnceLock<String> = OnceLock::new();
static CLOSED: AtomicBool = AtomicBool::new(false);

/// Whether the reader of standard output is gone, as after `| head`.
pub fn is_closed() -> bool {
    CLOSED.load(Ordering::Relaxed)
}

/// Blocks until the reader of standard output is gone, which a write would notice only with the next line.
pub fn wait_until_closed() {
    let out = std::io::stdout();
    // errors and hangups are reported without being asked for
    let mut polled = [PollFd::new(&out, PollFlags::empty())];
    while poll(&mut polled, None) == Err(Errno::INTR) {}
}

/// The first error on standard output, which left the answer incomplete. A closed pipe is no error.
pub fn cut_off() -> Option<&'static str> {
    CUT_OFF.get().map(String::as_str)
}

fn write_now(text: &[u8]) {
    let mut out = std::io::stdout().lock();
    match out.write_all(text).and_then(|()| out.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            CUT_OFF.get_or_init(|| error.to_string());
        }
        Err(_) => CLOSED.store(true, Ordering::Relaxed),
        Ok(()) => {}
    }
}

/// Lines of a table or message, escaped.
pub fn print_lines(lines: impl IntoIterator<Item = String>) {
    for line in lines {
        print_bytes((printable(&line) + "\n").as_bytes());
    }
}

/// User data: unchanged to a file or a pipe, escaped on a terminal.
pub fn print_text(text: &str) {
    if std::io::stdout().is_terminal() {
        print_bytes(escape(text, "\n\t").as_bytes());
    } else {
        print_bytes(text.as_bytes());
    }
}

/// As [`print_text`] for each line and its end, in few writes. A pipe takes each write whole, so it never gets a part of a
/// short line.
pub fn print_text_lines(lines: impl IntoIterator<Item: AsRef<str>>) {
    let mut text = String::with_capacity(PIPE_BUF);
    for line in lines {
        if !text.is_empty() && text.len() + line.as_ref().len() >= PIPE_BUF {
            print_text(&text);
            text.clear();
        }
        text.extend([line.as_ref(), "\n"]);
    }
    print_text(&text);
}

/// Writes to standard output, unchanged.
pub fn print_bytes(bytes: &[u8]) {
    queue::submit(bytes, write_now);
}

/// Replaces the last line of the terminal, which must not end; empty text removes it.
pub fn show_progress(text: &str) {
    let line = format!("\r{}\x1b[K", printable(text));
    write_stderr(&line);
}

/// Prints a message on standard error.
macro_rules! report {
    ($($message:tt)*) => {
        $crate::output::to_stderr(format_args!("ringmaster: {}", format_args!($($message)*)))
    };
}
pub(crate) use report;

/// Reports a notice of an operation that is still running.
pub fn notice(text: &str) {
    report!("{text}");
}

pub fn to_stderr(message: Arguments) {
    let line = printable(&message.to_string()) + "\n";
    write_stderr(&line);
}

fn write_stderr(text: &str) {
    // an error here cannot be reported anywhere
    queue::submit(text.as_bytes(), |text| {
        let _ = std::io::stderr().write_all(text);
    });
}
