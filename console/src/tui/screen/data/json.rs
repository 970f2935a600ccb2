//! JSON as lines of tokens. It works on the text, so numbers keep their digits, and unfinished JSON has tokens too.

use ringmaster_shared::json_text::pretty;

/// An array of plain values stays on one line up to this length.
const INLINE_MAX: usize = 44;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Token {
    Name,
    Text,
    /// A number, `true`, `false` or `null`.
    Literal,
    Punctuation,
}

/// Indented, with short arrays on one line.
pub fn indent(json: &str) -> String {
    let pretty = pretty(json);
    let (mut lines, mut out) = (pretty.lines(), Vec::new());
    while let Some(line) = lines.next() {
        let inline = line.ends_with('[').then(|| inline(line, lines.clone()));
        match inline.flatten() {
            Some((joined, used)) => {
                out.push(joined);
                lines.nth(used - 1);
            }
            None => out.push(line.to_owned()),
        }
    }
    out.join("\n")
}

/// The array that `first` opens as one line, and the number of lines that it replaces after `first`.
fn inline<'a>(first: &str, rest: impl Iterator<Item = &'a str>) -> Option<(String, usize)> {
    let mut joined = first.to_owned();
    for (n, line) in rest.map(str::trim_start).enumerate() {
        if joined.ends_with(',') {
            joined.push(' ');
        }
        if line.ends_with(['[', '{']) || joined.len() + line.len() > INLINE_MAX {
            return None;
        }
        joined.push_str(line);
        if line.starts_with(']') {
            return Some((joined, n + 1));
        }
    }
    None
}

/// The tokens of one line; together they are the line.
pub fn tokens(mut line: &str) -> Vec<(Token, &str)> {
    let is_punctuation = |c: char| "{}[],: ".contains(c);
    let mut tokens = Vec::new();
    while let Some(first) = line.chars().next() {
        let (token, length) = if first == '"' {
            let length = string_length(line);
            let is_name = line[length..].trim_start().starts_with(':');
            let token = if is_name { Token::Name } else { Token::Text };
            (token, Some(length))
        } else if is_punctuation(first) {
            (Token::Punctuation, line.find(|c| !is_punctuation(c)))
        } else {
            (Token::Literal, line.find(|c| c == '"' || is_punctuation(c)))
        };
        let (text, rest) = line.split_at(length.unwrap_or(line.len()));
        tokens.push((token, text));
        line = rest;
    }
    tokens
}

/// With both quotes.
fn string_length(text: &str) -> usize {
    let mut is_escaped = false;
    let end = text.bytes().skip(1).position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(text.len(), |end| end + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_arrays_of_plain_values_stay_on_one_line() {
        let long = "x".repeat(INLINE_MAX);
        let json = format!(r#"{{"a":[1.10,"]["],"b":[{{"c":[]}}],"d":["{long}"]}}"#);
        let expected = format!(
            "{{\n  \"a\": [1.10, \"][\"],\n  \"b\": [\n    {{\n      \"c\": []\n    }}\n  ],\n  \"d\": [\n    \"{long}\"\n  ]\n}}"
        );
        assert_eq!(indent(&json), expected);
    }

    #[test]
    fn names_differ_from_strings_also_in_unfinished_json() {
        use Token::{Literal, Name, Punctuation, Text};
        let expected = [
            (Name, r#""a\":""#),
            (Punctuation, ": ["),
            (Literal, "-1.5"),
            (Punctuation, ", "),
            (Text, r#""ö\\""#),
            (Punctuation, ","),
            (Text, "\"open"),
        ];
        assert_eq!(tokens(r#""a\":": [-1.5, "ö\\","open"#), expected);
    }
}
