//! Values as numbered lines: JSON in colour, text as it is, binary data in hexadecimal.

use ratatui::{
    style::Style,
    text::{Line, Span},
};
use ringmaster_ops::format;
use unicode_width::UnicodeWidthChar;

use crate::tui::{
    screen::data::{
        json::{self, Token},
        text::Form,
    },
    theme::{NodeColor, Theme},
};

const TAB: &str = "    ";

fn style(token: Token, theme: &Theme) -> Style {
    match token {
        Token::Name => theme.node(NodeColor(0)),
        Token::Text => theme.plain(),
        Token::Literal => theme.node(NodeColor(4)),
        Token::Punctuation => theme.quiet(),
    }
}

#[derive(Default)]
pub struct Code {
    pub lines: Vec<Line<'static>>,
    /// The line and the column of the caret.
    pub caret: (usize, usize),
}

/// Folds long lines, and escapes control characters. `caret` counts the characters of `text`.
pub fn numbered(text: &str, form: Form, caret: Option<usize>, width: usize, theme: &Theme) -> Code {
    let digits = text.split('\n').count().to_string().len().max(2);
    let gutter =
        |number: &str| Line::from(Span::styled(format!("{number:>digits$}  "), theme.faint()));
    // the caret needs a cell behind the last character
    let width = width.saturating_sub(usize::from(caret.is_some()));
    let (mut code, mut characters) = (Code::default(), 0);
    for (index, source) in text.split('\n').enumerate() {
        let (mut line, mut used) = (gutter(&(index + 1).to_string()), digits + 2);
        let tokens = match form {
            Form::Json | Form::JsonInString | Form::Collection(_) => json::tokens(source),
            Form::Lines | Form::Raw => vec![(Token::Text, source)],
        };
        for (token, text) in tokens {
            let (style, mut run) = (style(token, theme), String::new());
            for c in text.chars() {
                let escaped = format::is_unsafe_for_terminal(c).then(|| match c {
                    '\t' => TAB.to_owned(),
                    _ => format::printable(&c.to_string()),
                });
                let cells = escaped.as_ref().map_or(c.width().unwrap_or(0), String::len);
                if used + cells > width && used > digits + 2 {
                    line.push_span(Span::styled(std::mem::take(&mut run), style));
                    code.lines.push(std::mem::replace(&mut line, gutter("")));
                    used = digits + 2;
                }
                if caret == Some(characters) {
                    code.caret = (code.lines.len(), used);
                }
                match escaped {
                    Some(escaped) => run += &escaped,
                    None => run.push(c),
                }
                (used, characters) = (used + cells, characters + 1);
            }
            line.push_span(Span::styled(run, style));
        }
        if caret == Some(characters) {
            code.caret = (code.lines.len(), used);
        }
        characters += 1;
        code.lines.push(line);
    }
    code
}

/// Offset, bytes and their ASCII characters.
pub fn hex(bytes: &[u8], width: usize, theme: &Theme) -> Vec<Line<'static>> {
    let fits = |count: &usize| 7 + 4 * count <= width;
    let per_line = [16, 8].into_iter().find(fits).unwrap_or(4);
    let line = |(index, chunk): (usize, &[u8])| {
        let pairs: Vec<String> = chunk.chunks(1).map(format::hex).collect();
        let shown = |&byte: &u8| match byte {
            b' '..=b'~' => char::from(byte),
            _ => '.',
        };
        Line::from(vec![
            Span::styled(format!("{:04x}  ", index * per_line), theme.faint()),
            Span::styled(
                format::left(&pairs.join(" "), 3 * per_line + 1),
                style(Token::Literal, theme),
            ),
            Span::raw(chunk.iter().map(shown).collect::<String>()),
        ])
    };
    bytes.chunks(per_line).enumerate().map(line).collect()
}
