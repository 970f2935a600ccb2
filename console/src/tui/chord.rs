//! A key as the keymap matches it, and as the help and the footer name it.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

/// A line of help: keys and what they do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hint {
    pub keys: &'static str,
    pub what: &'static str,
}

impl Hint {
    pub const fn new(keys: &'static str, what: &'static str) -> Self {
        Self { keys, what }
    }
}

/// A key or key combination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chord {
    Char(char),
    Code(KeyCode),
    Ctrl(char),
    /// The same letter twice.
    Twice(char),
}

impl Chord {
    /// `half` is the pending first press of a double letter.
    pub fn matches(self, key: &KeyEvent, half: Option<char>) -> bool {
        // Shift is part of the letter itself.
        let plain = key.modifiers.difference(KeyModifiers::SHIFT).is_empty();
        match self {
            Self::Char(c) => key.code == KeyCode::Char(c) && plain,
            Self::Code(code) => key.code == code,
            Self::Ctrl(c) => key.code == KeyCode::Char(c) && key.modifiers == KeyModifiers::CONTROL,
            Self::Twice(c) => key.code == KeyCode::Char(c) && plain && half == Some(c),
        }
    }
}
