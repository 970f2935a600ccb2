//! Formats ages, sizes, counts and texts for display.
//!
//! Every function accepts any input. Widths are in terminal cells, not bytes.

pub mod keys;

use std::{borrow::Borrow, fmt::Write, time::Duration};

use jiff::Timestamp;
pub use ringmaster_shared::plural::thousands as count;
use ringmaster_shared::{id::NodeId, list, plural};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

pub use self::keys::key_line;

/// `0.2 s`, `14 s`, `3m 05s`, `2h 11m`, `9d 4h`.
pub fn age(age: Duration) -> String {
    let s = age.as_secs();
    match s {
        0..=9 => {
            let tenths = age.as_millis() / 100;
            format!("{}.{} s", tenths / 10, tenths % 10)
        }
        10..=59 => format!("{s} s"),
        60..=3599 => format!("{}m {:02}s", s / 60, s % 60),
        3600..=86_399 => format!("{}h {:02}m", s / 3600, s % 3600 / 60),
        _ => format!("{}d {}h", s / 86_400, s % 86_400 / 3600),
    }
}

/// A node's message, prefixed with the node's ID unless it starts with it.
pub fn with_node_id(id: &NodeId, message: &str) -> String {
    if after_name(message, id.as_str()).is_some() {
        message.to_owned()
    } else {
        format!("{id}: {message}")
    }
}

/// Quotes a word for a shell if necessary. Control characters become `$'…'` escapes, which bash and
/// zsh support.
pub fn shell_word(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text.to_owned()
    } else if text.contains(is_unsafe_for_terminal) {
        let text = text.replace('\\', r"\\").replace('\'', r"\'");
        format!("$'{}'", printable(&text))
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Whole units only, so that the text changes rarely: `12s`, `3m`, `2h`.
pub fn age_short(age: Duration) -> String {
    let s = age.as_secs();
    match s {
        0..=99 => format!("{s}s"),
        100..=5999 => format!("{}m", s / 60),
        6000..=172_799 => format!("{}h", s / 3600),
        _ => format!("{}d", s / 86_400),
    }
}

/// From `then` to `now`; zero when `then` is ahead.
pub fn between(then: Timestamp, now: Timestamp) -> Duration {
    now.duration_since(then).try_into().unwrap_or_default()
}

/// `999 B`, `4.1 kB`, `41 MB`, `1.2 GB`; powers of a thousand.
pub fn bytes(n: u64) -> String {
    const UNITS: [&str; 6] = ["kB", "MB", "GB", "TB", "PB", "EB"];
    if n < 1000 {
        return format!("{n} B");
    }
    let mut value = n as f64 / 1000.0;
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    if value < 9.95 {
        format!("{value:.1} {}", UNITS[unit])
    } else {
        format!("{value:.0} {}", UNITS[unit])
    }
}

/// `12,031`, `150k`, `2M`, `2.5M`: for places with room for six cells.
pub fn count_short(n: u64) -> String {
    match n {
        0..=99_999 => count(n),
        100_000..=999_999 => format!("{}k", n / 1_000),
        _ => format!("{}M", (n / 100_000) as f64 / 10.0),
    }
}

/// The nearest whole number; 0 for negative values and NaN.
#[allow(clippy::cast_sign_loss)] // `as` saturates, as intended
pub fn whole(v: f64) -> u64 {
    v.round() as u64
}

/// `33.2 %`.
pub fn percent(p: f64) -> String {
    if p.is_finite() {
        format!("{p:.1} %")
    } else {
        "–".to_owned()
    }
}

/// `60%`; `0%` and `100%` only if that is exact.
pub fn share(part: usize, of: usize) -> String {
    let rounded = (part * 200 + of).checked_div(of * 2).unwrap_or(0);
    let (least, most) = (usize::from(part > 0), 100 - usize::from(part < of));
    format!("{}%", rounded.clamp(least, most))
}

/// Microseconds as milliseconds: `3.1`, `0.42`, `120`.
pub fn ms_from_us(us: u32) -> String {
    let ms = f64::from(us) / 1000.0;
    match us {
        0..=999 => format!("{ms:.2}"),
        1_000..=99_999 => format!("{ms:.1}"),
        _ => format!("{ms:.0}"),
    }
}

/// `1 node`, `3 nodes`.
pub fn plural(n: usize, noun: &str) -> String {
    plural::plural(count(n as u64), noun)
}

/// `1 copy is`, `85 copies are`: for irregular plurals.
pub fn plural_of(n: usize, one: &str, many: &str) -> String {
    plural::plural_of(count(n as u64), one, many)
}

/// `a, b and c`; at most six by name.
pub fn names<T: Borrow<NodeId>>(ids: &[T]) -> String {
    let ids: Vec<&NodeId> = ids.iter().map(Borrow::borrow).collect();
    list::at_most(&ids, 6, "none")
}

/// A value of the API as its word there, such as `MEMBER_DEAD`.
pub fn word(value: &impl serde::Serialize) -> String {
    let json = serde_json::to_value(value).unwrap_or_default();
    json.as_str().unwrap_or_default().to_owned()
}

pub fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    first.chain(letters).collect()
}

/// The width of `text` in cells.
pub fn width(text: &str) -> usize {
    text.width()
}

/// Cuts to at most `max` cells; a cut text ends in `mark`.
pub fn truncate(text: &str, max: usize, mark: &str) -> String {
    if text.width() <= max {
        return text.to_owned();
    }
    let Some(room) = max.checked_sub(mark.width()) else {
        return String::new();
    };
    let mut out = String::new();
    let mut used = 0;
    for c in text.chars() {
        let w = c.width().unwrap_or(0);
        if used + w > room {
            break;
        }
        used += w;
        out.push(c);
    }
    out.push_str(mark);
    out
}

/// Cut or padded to exactly `to` cells, text on the left.
pub fn left(text: &str, to: usize) -> String {
    let mut out = truncate(text, to, "…");
    out.extend(std::iter::repeat_n(' ', to.saturating_sub(out.width())));
    out
}

/// Cut or padded to exactly `to` cells, text on the right.
pub fn right(text: &str, to: usize) -> String {
    let cut = truncate(text, to, "…");
    " ".repeat(to.saturating_sub(cut.width())) + &cut
}

/// Breaks at spaces so that no line is longer than `max` cells; words longer than a line are cut.
/// Lines after the first start with `indent` spaces. Returns at most `lines_max` lines.
pub fn wrap(text: &str, max: usize, indent: usize, lines_max: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let mut line = String::new();
    let indent = indent.min(max / 2);
    for word in text.split_whitespace() {
        let start = if lines.is_empty() { 0 } else { indent };
        if line.width() > start && line.width() + 1 + word.width() > max {
            lines.push(std::mem::take(&mut line));
            if lines.len() == lines_max {
                return lines;
            }
            line = " ".repeat(indent);
        } else if line.width() > start {
            line.push(' ');
        }
        let room = max.saturating_sub(line.width());
        line.push_str(&truncate(word, room, "…"));
    }
    if !line.trim().is_empty() {
        lines.push(line);
    }
    lines
}

/// Breaks a line at any character into lines of at most `max` cells.
pub fn fold(line: &str, max: usize) -> Vec<String> {
    let (mut lines, mut last, mut used) = (Vec::new(), String::new(), 0);
    for c in line.chars() {
        let wide = c.width().unwrap_or(0);
        if used + wide > max && used > 0 {
            lines.push(std::mem::take(&mut last));
            used = 0;
        }
        used += wide;
        last.push(c);
    }
    lines.push(last);
    lines
}

/// Breaks a command before its flags. Lines end with the shell's `\`, so that the command can be
/// copied and run. A path that fits no line is broken after a `/`, if it can be.
pub fn wrap_command(command: &str, max: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let mut line = String::new();
    let parts: Vec<&str> = command.split(" --").collect();
    for (i, part) in parts.iter().enumerate() {
        // two cells for the space and the backslash of a broken line
        let room = max.saturating_sub(if i + 1 < parts.len() { 2 } else { 0 });
        if i == 0 {
            line.push_str(part);
        } else if line.width() + " --".len() + part.width() > room {
            lines.push(format!("{line} \\"));
            line = format!("  --{part}");
        } else {
            line = format!("{line} --{part}");
        }
        while line.width() > room {
            // within quotes, a shell keeps the backslash
            let fits = |end: &usize| line[..*end].width() < max && !line[..*end].contains('\'');
            let ends = line.rmatch_indices(['/', '=']).map(|(at, _)| at + 1);
            let ends = ends.chain(line.char_indices().rev().map(|(at, _)| at));
            let Some(end) = ends.filter(|end| (1..line.len()).contains(end)).find(fits) else {
                break;
            };
            let rest = line.split_off(end);
            lines.push(format!("{}\\", std::mem::replace(&mut line, rest)));
        }
    }
    lines.push(line);
    lines
}

/// One line with control characters escaped, so that user data cannot control the terminal.
pub fn printable(text: &str) -> String {
    escape(text, "")
}

/// Escapes control characters as JSON does, except for those in `kept`.
pub fn escape(text: &str, kept: &str) -> String {
    // without an early end, the compiler checks many bytes at a time
    if text.bytes().fold(true, |is_plain, byte| {
        is_plain & matches!(byte, b' '..=b'~')
    }) {
        return text.to_owned();
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            c if !is_unsafe_for_terminal(c) || kept.contains(c) => out.push(c),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c => {
                let _ = write!(out, "\\u{:04x}", c as u32);
            }
        }
    }
    out
}

/// Control characters, and those that reorder or break a line.
pub fn is_unsafe_for_terminal(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

pub fn hex(bytes: &[u8]) -> String {
    let digit = |half: u8| char::from_digit(u32::from(half), 16);
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(digit).collect()
}

/// The part of a cluster's ID that screens show.
pub fn cluster_id(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

/// For display next to `name`, a node or an address: the rest of a message that begins with it.
pub fn after_name<'m>(message: &'m str, name: &str) -> Option<&'m str> {
    let rest = message.strip_prefix(name)?;
    rest.strip_prefix(": ").or(rest.strip_prefix(' '))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_node_is_named_once() {
        let id = NodeId::new("a").expect("valid");
        assert_eq!(with_node_id(&id, "a holds for 120 s"), "a holds for 120 s");
        assert_eq!(with_node_id(&id, "accepted"), "a: accepted");
        assert_eq!(with_node_id(&id, "about to stop"), "a: about to stop");
    }

    #[test]
    fn ages() {
        let cases = [
            (0, "0.0 s"),
            (240, "0.2 s"),
            (9_999, "9.9 s"),
            (14_300, "14 s"),
            (185_000, "3m 05s"),
            (7_860_000, "2h 11m"),
            (792_000_000, "9d 4h"),
        ];
        for (ms, want) in cases {
            assert_eq!(age(Duration::from_millis(ms)), want);
        }
        assert_eq!(age_short(Duration::from_secs(12)), "12s");
        assert_eq!(age_short(Duration::from_secs(200)), "3m");
    }

    #[test]
    fn sizes_and_counts() {
        let cases = [
            (0, "0 B"),
            (999, "999 B"),
            (4_096, "4.1 kB"),
            (41_000_000, "41 MB"),
            (999_600, "1.0 MB"),
            (1_240_000_000, "1.2 GB"),
            (u64::MAX, "18 EB"),
        ];
        for (n, want) in cases {
            assert_eq!(bytes(n), want);
        }
        assert_eq!(count(7), "7");
        assert_eq!(count(12_031), "12,031");
        assert_eq!(count(1_000_000), "1,000,000");
        let short = [99_999, 150_000, 999_999, 2_000_000, 12_345_678].map(count_short);
        assert_eq!(short, ["99,999", "150k", "999k", "2M", "12.3M"]);
        assert_eq!(percent(33.24), "33.2 %");
        assert_eq!(percent(f64::NAN), "–");
        assert_eq!(ms_from_us(3_140), "3.1");
        assert_eq!(plural(1, "node"), "1 node");
        assert_eq!(plural(3, "node"), "3 nodes");
    }

    #[test]
    fn alignment_counts_cells() {
        assert_eq!(left("ab", 4), "ab  ");
        assert_eq!(right("ab", 4), "  ab");
        assert_eq!(left("abcdef", 4), "abc…");
        assert_eq!(width(&left("日本語", 4)), 4);
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(printable("a\x1b[2Jb\n"), r"a\u001b[2Jb\n");
        assert_eq!(printable("\u{9b}\u{202e}é\t"), r"\u009b\u202eé\t");
        assert_eq!(escape("a\tb\r\n", "\n\t"), "a\tb\\r\n");
    }

    #[test]
    fn a_shell_reads_back_every_word() {
        for text in [
            "",
            "a b",
            "it's",
            r"a\n'$(x)`",
            "line\nnext",
            "\u{1b}[2J'\\",
            "\u{202e}é\t",
        ] {
            let word = shell_word(text);
            assert!(!word.contains(is_unsafe_for_terminal), "{word:?}");
            let script = format!("printf %s {word}");
            let mut bash = std::process::Command::new("bash");
            let ended = bash.env("LC_ALL", "C.UTF-8").args(["-c", &script]).output();
            let printed = ended.expect("bash runs").stdout;
            assert_eq!(String::from_utf8_lossy(&printed), text, "{word}");
        }
    }

    #[test]
    fn wrapping_keeps_every_word() {
        let got = wrap("one two three four", 9, 2, 9);
        assert_eq!(got, ["one two", "  three", "  four"]);
        assert_eq!(wrap("one two three four", 9, 2, 1), ["one two"]);
        assert!(wrap("   ", 9, 0, 9).is_empty());
    }

    #[test]
    fn commands_break_before_flags() {
        let command = "ringd --node-id=node-1 --port=8081 --data-dir=<its data dir>";
        assert_eq!(wrap_command(command, 80), [command]);
        assert_eq!(
            wrap_command(command, 40),
            [
                "ringd --node-id=node-1 --port=8081 \\",
                "  --data-dir=<its data dir>"
            ]
        );
    }

    #[test]
    fn a_long_path_breaks_between_its_directories_and_still_runs() {
        let command = "/opt/ringmaster/bin/ringd --data-dir=/var/lib/ringmaster/node-1 --port=8081";
        for max in 16..80 {
            let lines = wrap_command(command, max);
            for line in &lines {
                assert!(line.width() <= max && line.trim() != "\\", "{lines:?}");
                let end = line.strip_suffix('\\');
                assert!(
                    end.is_none_or(|end| end.ends_with([' ', '/', '='])),
                    "{lines:?}"
                );
            }
            let read = lines.join("\n").replace("\\\n", "");
            assert!(read.split_whitespace().eq(command.split(' ')), "{read}");
        }
    }

    proptest! {
        #[test]
        fn any_text_fits_the_width(text in "\\PC{0,40}", to in 0usize..50) {
            prop_assert!(width(&truncate(&text, to, "…")) <= to);
            prop_assert_eq!(width(&right(&text, to)), to);
            for line in wrap(&text, to, 2, 99) {
                prop_assert!(width(&line) <= to, "{line:?} at {to}");
            }
        }
    }
}
