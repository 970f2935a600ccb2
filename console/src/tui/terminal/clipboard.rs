//! Copies text to the terminal's clipboard with OSC 52, which also works over SSH.

use base64::{Engine, prelude::BASE64_STANDARD};

/// GNU screen prints what exceeds its buffer for one sequence, which has 256 bytes in old versions.
const SCREEN_PART: usize = 200;

/// A program between the console and the terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Multiplexer {
    Tmux,
    GnuScreen,
}

impl Multiplexer {
    pub fn of(env: impl Fn(&str) -> Option<String>) -> Option<Self> {
        // only TERM passes through SSH, and tmux may set it to `screen` or `screen-256color` as well
        let term = env("TERM").unwrap_or_default();
        if env("TMUX").is_some() || term.starts_with("tmux") {
            Some(Self::Tmux)
        } else if env("STY").is_some() || term.starts_with("screen.") {
            Some(Self::GnuScreen)
        } else {
            None
        }
    }
}

pub fn sequence(text: &str, through: Option<Multiplexer>) -> Vec<u8> {
    let whole = format!("\x1b]52;c;{}\x07", BASE64_STANDARD.encode(text)).into_bytes();
    if through != Some(Multiplexer::GnuScreen) {
        return whole;
    }
    // it passes the content of each device control string to the terminal
    let parts = whole.chunks(SCREEN_PART);
    let parts = parts.flat_map(|part| [b"\x1bP", part, b"\x1b\\"]);
    parts.flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gnu_screen_gets_the_sequence_in_parts() {
        let text = "value ".repeat(400);
        let sent = |name: &str, value: &str| {
            let through = Multiplexer::of(|asked| (asked == name).then(|| value.to_owned()));
            String::from_utf8(sequence(&text, through)).expect("ASCII")
        };
        let whole = sent("TERM", "xterm");
        assert_eq!(sent("TMUX", "socket"), whole);
        for in_parts in [sent("STY", "1.pts"), sent("TERM", "screen.xterm-256color")] {
            let parts = in_parts.split_terminator("\x1b\\");
            let parts = parts.map(|part| part.strip_prefix("\x1bP").expect("wrapped"));
            assert!(parts.clone().all(|part| part.len() < 256));
            assert_eq!(parts.collect::<String>(), whole);
        }
    }
}
