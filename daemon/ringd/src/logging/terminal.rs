//! Log lines for a person at a terminal: the local time of day, and routine lines that fit its width.
//!
//! Warnings and errors keep their fields and stay on one line, so that a code can be looked up and a command copied.

use std::{fmt, io};

use ringmaster_shared::time::TimeFormat;
use rustix::termios::tcgetwinsize;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{
    fmt::{FmtContext, FormatEvent, FormatFields, format::Writer},
    registry::LookupSpan,
};

pub struct ForTerminal(pub TimeFormat);

impl<S, N> FormatEvent<S, N> for ForTerminal
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let level = *event.metadata().level();
        let time = self.0.clock(jiff::Timestamp::now());
        if writer.has_ansi_escapes() {
            let colour = match level {
                Level::ERROR => 31,
                Level::WARN => 33,
                Level::INFO => 32,
                _ => 34,
            };
            write!(
                writer,
                "\x1b[2m{time}\x1b[0m \x1b[{colour}m{level:>5}\x1b[0m "
            )?;
        } else {
            write!(writer, "{time} {level:>5} ")?;
        }
        let mut text = String::new();
        context.format_fields(Writer::new(&mut text), event)?;
        if level == Level::INFO {
            let columns = tcgetwinsize(io::stdout()).map_or(0, |size| size.ws_col);
            text = fit(&text, time.len() + "  INFO ".len(), columns.into());
        }
        writeln!(writer, "{text}")
    }
}

/// Drops the event code, and wraps between words.
fn fit(text: &str, margin: usize, columns: usize) -> String {
    let is_code = |word: &str| word.bytes().all(|b| b.is_ascii_uppercase() || b == b'_');
    let coded = text.rsplit_once(" code=").filter(|(_, code)| is_code(code));
    let message = coded.map_or(text, |(message, _)| message);
    // also if the width is unknown
    if columns < 2 * margin {
        return message.to_owned();
    }
    let (mut lines, mut column) = (String::new(), margin);
    for word in message.split_inclusive(' ') {
        let width = word.chars().count();
        if column > margin && column + width > columns {
            lines = format!("{}\n{:margin$}", lines.trim_end(), "");
            column = margin;
        }
        lines.push_str(word);
        column += width;
    }
    lines
}
