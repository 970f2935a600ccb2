//! Asks the terminal for the colour of its background (OSC 11), without waiting.
//!
//! The answer arrives among the operator's keys, as if it were typed. A blocking query would delay the start, lose the
//! keys that are typed while it waits, and take a late answer for keys.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use crate::config::Background;

pub const QUERY: &str = "\x1b]11;?\x1b\\";
/// `11;rgba:ffff/ffff/ffff/ffff` is the longest answer.
const ANSWER_MAX: usize = 32;

#[derive(Debug, PartialEq, Eq)]
pub enum Input {
    /// The operator pressed the key.
    Key,
    Part,
    Complete(Background),
}

#[derive(Debug)]
pub enum Answer {
    NotExpected,
    Expected,
    /// After Esc, which may be the first byte of the answer.
    Escaped,
    Begun(String),
}

impl Answer {
    /// The key parser reports `ESC ]` and `ESC \` with Alt, and BEL as Ctrl-G. If the answer is split after an `ESC`,
    /// that arrives as a key of its own. The first one is passed on, because the operator's Esc must not wait.
    pub fn read(&mut self, key: &KeyEvent) -> Input {
        match (&mut *self, key.code, key.modifiers) {
            (Self::Expected | Self::Escaped, KeyCode::Char(']'), KeyModifiers::ALT)
            | (Self::Escaped, KeyCode::Char(']'), KeyModifiers::NONE) => {
                *self = Self::Begun(String::new());
            }
            (Self::Begun(text), KeyCode::Esc, _) if parse(text).is_some() => {}
            (Self::Expected | Self::Escaped, KeyCode::Esc, _) => {
                *self = Self::Escaped;
                return Input::Key;
            }
            (Self::Begun(text), KeyCode::Char('\\'), KeyModifiers::ALT | KeyModifiers::NONE)
            | (Self::Begun(text), KeyCode::Char('g'), KeyModifiers::CONTROL) => {
                let background = parse(text);
                *self = Self::NotExpected;
                return background.map_or(Input::Part, Input::Complete);
            }
            (Self::Begun(text), KeyCode::Char(next), KeyModifiers::NONE | KeyModifiers::SHIFT)
                if continues(text, next) =>
            {
                text.push(next);
            }
            (Self::Begun(_) | Self::Escaped, ..) => {
                *self = Self::Expected;
                return Input::Key;
            }
            _ => return Input::Key,
        }
        Input::Part
    }
}

fn continues(text: &str, next: char) -> bool {
    match "11;".chars().nth(text.len()) {
        Some(expected) => next == expected,
        None => text.len() < ANSWER_MAX && (next.is_ascii_hexdigit() || "rg:/".contains(next)),
    }
}

/// Each channel has one to four hexadecimal digits.
fn parse(answer: &str) -> Option<Background> {
    let channel = |digits: &str| {
        let most = (1_u32 << (4 * digits.len().clamp(1, 4))) - 1;
        u8::try_from(u32::from(u16::from_str_radix(digits, 16).ok()?) * 255 / most).ok()
    };
    let mut channels = answer.split_once(':')?.1.split('/').map(channel);
    Some(Background([
        channels.next()??,
        channels.next()??,
        channels.next()??,
    ]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys that remain of `bytes`, and the background. `⎋` is an `ESC` that arrives alone.
    fn read(bytes: &str) -> (String, Option<[u8; 3]>) {
        let (mut answer, mut keys, mut found) = (Answer::Expected, String::new(), None);
        let mut characters = bytes.chars();
        while let Some(character) = characters.next() {
            let (character, modifiers) = match character {
                '\x1b' => (characters.next().expect("a key"), KeyModifiers::ALT),
                '\x07' => ('g', KeyModifiers::CONTROL),
                other => (other, KeyModifiers::NONE),
            };
            let code = match character {
                '⎋' => KeyCode::Esc,
                other => KeyCode::Char(other),
            };
            match answer.read(&KeyEvent::new(code, modifiers)) {
                Input::Key => keys.push(character),
                Input::Part => {}
                Input::Complete(background) => found = Some(background.0),
            }
        }
        (keys, found)
    }

    #[test]
    fn keys_before_and_after_the_answer_stay_keys() {
        assert_eq!(
            read("8\x1b]11;rgb:ffff/8080/0000\x1b\\1"),
            ("81".to_owned(), Some([255, 128, 0]))
        );
        assert_eq!(
            read("\x1b]11;rgb:1e/1e/2e\x07Q"),
            ("Q".to_owned(), Some([30, 30, 46]))
        );
        assert_eq!(
            read("\x1b]11;rgba:f/0/f/f\x07"),
            (String::new(), Some([255, 0, 255]))
        );
    }

    #[test]
    fn an_answer_may_be_split_after_each_escape() {
        let white = Some([255; 3]);
        assert_eq!(read("⎋]11;rgb:ff/ff/ff⎋\\2"), ("⎋2".to_owned(), white));
        assert_eq!(read("⎋\x1b]11;rgb:f/f/f\x07"), ("⎋".to_owned(), white));
        assert_eq!(read("⎋1]1"), ("⎋1]1".to_owned(), None));
    }

    #[test]
    fn what_is_no_answer_swallows_no_later_key() {
        assert_eq!(read("]11;"), ("]11;".to_owned(), None));
        assert_eq!(read("\x1b]:q"), (":q".to_owned(), None));
        assert_eq!(read("\x1b]11;rgb:/\x07Q"), ("Q".to_owned(), None));
    }
}
