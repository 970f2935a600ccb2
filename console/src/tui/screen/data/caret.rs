//! The keys that move through the lines of a value that is edited. The prompt handles all others.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use tui_input::{Input, InputRequest};

use crate::tui::context::LINE_MAX;

/// False if the key has no meaning of its own in a text of several lines.
pub fn press(input: &mut Input, key: &KeyEvent) -> bool {
    let text: Vec<char> = input.value().chars().collect();
    let at = input.cursor();
    let start_of = |at: usize| {
        text[..at]
            .iter()
            .rposition(|c| *c == '\n')
            .map_or(0, |n| n + 1)
    };
    let end_of = |at: usize| at + text[at..].iter().take_while(|c| **c != '\n').count();
    let (start, end) = (start_of(at), end_of(at));
    let in_line = |from: usize| (from + at - start).min(end_of(from));
    let ctrl = key.modifiers.contains(KeyModifiers::CONTROL);
    let mut repeat = |request, times| {
        for _ in 0..times {
            input.handle(request);
        }
    };
    let to = match (key.code, ctrl) {
        (KeyCode::Up, _) => start
            .checked_sub(1)
            .map_or(0, |above| in_line(start_of(above))),
        (KeyCode::Down, _) if end < text.len() => in_line(end + 1),
        (KeyCode::Home, _) | (KeyCode::Char('a'), true) => start,
        (KeyCode::End | KeyCode::Down, _) | (KeyCode::Char('e'), true) => end,
        (KeyCode::PageUp, _) => 0,
        (KeyCode::PageDown, _) => text.len(),
        (KeyCode::Char('k'), true) => {
            repeat(InputRequest::DeleteNextChar, (end - at).max(1));
            at
        }
        (KeyCode::Enter, _) if key.modifiers.is_empty() => return false,
        (KeyCode::Enter, _) | (KeyCode::Char('j'), true) => {
            let indent = text[start..at].iter().take_while(|c| **c == ' ').count();
            if text.len() + indent >= LINE_MAX {
                return true;
            }
            repeat(InputRequest::InsertChar('\n'), 1);
            repeat(InputRequest::InsertChar(' '), indent);
            at + 1 + indent
        }
        _ => return false,
    };
    input.handle(InputRequest::SetCursor(to));
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `|` is the caret.
    fn after(text: &str, code: KeyCode, modifiers: KeyModifiers) -> String {
        let at = text.chars().position(|c| c == '|').expect("a caret");
        let mut input = Input::new(text.replace('|', "")).with_cursor(at);
        assert!(press(&mut input, &KeyEvent::new(code, modifiers)));
        let mut text: Vec<char> = input.value().chars().collect();
        text.insert(input.cursor(), '|');
        text.into_iter().collect()
    }

    #[test]
    fn the_caret_moves_by_lines() {
        let (plain, ctrl) = (KeyModifiers::NONE, KeyModifiers::CONTROL);
        for (from, code, modifiers, to) in [
            ("äbc\nde|f", KeyCode::Up, plain, "äb|c\ndef"),
            ("a\nde|f", KeyCode::Up, plain, "a|\ndef"),
            ("a|b", KeyCode::Up, plain, "|ab"),
            ("ab|c\n\nd", KeyCode::Down, plain, "abc\n|\nd"),
            ("a\nb|c", KeyCode::Down, plain, "a\nbc|"),
            ("a\nb|c\nd", KeyCode::Home, plain, "a\n|bc\nd"),
            ("a\nb|c\nd", KeyCode::End, plain, "a\nbc|\nd"),
            ("a|bc\nd", KeyCode::Char('k'), ctrl, "a|\nd"),
            ("  a,|\n}", KeyCode::Char('j'), ctrl, "  a,\n  |\n}"),
        ] {
            assert_eq!(after(from, code, modifiers), to, "{from:?} {code:?}");
        }
    }
}
