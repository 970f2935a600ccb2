//! Log lines for a person at a terminal: a short time, and routine lines that fit its width.
//!
//! Warnings and errors keep their fields and stay on one line, so that a code can be looked up and a command copied.

use std::{fmt, io};

use rustix::termios::tcgetwinsize;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{
    fmt::{FmtContext, FormatEvent, FormatFields, format::Writer},
    registry::LookupSpan,
};

/// The width of `08:15:30Z  INFO `.
const MARGIN: usize = 16;

pub struct ForTerminal;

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
        let time = jiff::Timestamp::now().strftime("%H:%M:%SZ");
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
            text = fit(&text, columns.into());
        }
        writeln!(writer, "{text}")
    }
}

/// Drops the event code, and wraps between words.
fn fit(text: &str, columns: usize) -> String {
    let is_code = |word: &str| word.bytes().all(|b| b.is_ascii_uppercase() || b == b'_');
    let coded = text.rsplit_once(" code=").filter(|(_, code)| is_code(code));
    let message = coded.map_or(text, |(message, _)| message);
    // also if the width is unknown
    if columns < 2 * MARGIN {
        return message.to_owned();
    }
    let (mut lines, mut column) = (String::new(), MARGIN);
    for word in message.split_inclusive(' ') {
        let width = word.chars().count();
        if column > MARGIN && column + width > columns {
            lines = format!("{}\n{:MARGIN$}", lines.trim_end(), "");
            column = MARGIN;
        }
        lines.push_str(word);
        column += width;
    }
    lines
}
