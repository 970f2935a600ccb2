//! Splits a script into tokens.

use memchr::{memchr_iter, memchr2, memmem};

use super::{compile_error, value::Lua};
use crate::{decoder::control_character, error::Result, number::parse_number};

#[derive(Debug)]
pub struct Token<'a> {
    /// As in the source; empty at its end.
    pub text: &'a [u8],
    pub literal: Option<Lua>,
    pub line: usize,
}

/// The last token marks the end.
pub fn tokens(mut rest: &[u8]) -> Result<Vec<Token<'_>>> {
    let (mut tokens, mut line) = (Vec::new(), 1);
    loop {
        let malformed = || compile_error(line, "a string, number or comment is malformed");
        let (length, literal) = next(rest).ok_or_else(malformed)?;
        let (text, after) = rest.split_at(length);
        if !text.starts_with(b"--") && !text.first().is_some_and(u8::is_ascii_whitespace) {
            tokens.push(Token {
                text,
                literal,
                line,
            });
        }
        if text.is_empty() {
            return Ok(tokens);
        }
        line += memchr_iter(b'\n', text).count();
        rest = after;
    }
}

pub fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// The length of the first token, space or comment, and its value if it is a literal.
fn next(source: &[u8]) -> Option<(usize, Option<Lua>)> {
    let length = match source {
        [] => 0,
        [b'-', b'-', comment @ ..] => 2 + comment_length(comment)?,
        [b'"' | b'\'', ..] => return string(source),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => return number(source),
        [b'[', b'[' | b'=', ..] => {
            let (length, content) = long_bracket(source)?;
            let content = content.strip_prefix(b"\n").unwrap_or(content);
            return Some((length, Some(Lua::String(content.to_vec().into()))));
        }
        [b'.', b'.', b'.', ..] => 3,
        [b'=' | b'~' | b'<' | b'>', b'=', ..] | [b'.', b'.', ..] => 2,
        _ => source
            .iter()
            .take_while(|byte| is_in_name(**byte))
            .count()
            .max(1),
    };
    let literal = match &source[..length] {
        b"nil" => Some(Lua::Nil),
        b"true" => Some(Lua::Boolean(true)),
        b"false" => Some(Lua::Boolean(false)),
        _ => None,
    };
    Some((length, literal))
}

fn comment_length(comment: &[u8]) -> Option<usize> {
    if level(comment).is_some() {
        return long_bracket(comment).map(|(length, _)| length);
    }
    Some(memchr2(b'\n', b'\r', comment).unwrap_or(comment.len()))
}

/// The number of equal signs in an opening long bracket, such as `[==[`.
fn level(source: &[u8]) -> Option<usize> {
    let rest = source.strip_prefix(b"[")?;
    let level = rest.iter().take_while(|byte| **byte == b'=').count();
    (rest.get(level) == Some(&b'[')).then_some(level)
}

/// The length with both brackets, and the content.
fn long_bracket(source: &[u8]) -> Option<(usize, &[u8])> {
    let bracket = level(source)? + 2;
    let end = [b"]", &source[1..bracket - 1], b"]"].concat();
    let length = memmem::find(&source[bracket..], &end)?;
    Some((length + 2 * bracket, &source[bracket..bracket + length]))
}

fn number(source: &[u8]) -> Option<(usize, Option<Lua>)> {
    let is_hex = matches!(source, [b'0', b'x' | b'X', ..]);
    let continues = |pair: &&[u8]| match pair {
        [b'e' | b'E', b'+' | b'-'] => !is_hex,
        _ => is_in_name(pair[1]) || pair[1] == b'.',
    };
    let length = 1 + source.windows(2).take_while(continues).count();
    Some((length, Some(Lua::Number(parse_number(&source[..length])?))))
}

fn string(source: &[u8]) -> Option<(usize, Option<Lua>)> {
    let (quote, mut rest) = source.split_first()?;
    let mut content = Vec::new();
    loop {
        match *rest.split_off_first()? {
            b'\n' | b'\r' => return None,
            b'\\' => content.push(escaped(&mut rest)?),
            byte if byte == *quote => break,
            byte => content.push(byte),
        }
    }
    Some((source.len() - rest.len(), Some(Lua::String(content.into()))))
}

fn escaped(rest: &mut &[u8]) -> Option<u8> {
    let digits = rest
        .iter()
        .take(3)
        .take_while(|byte| byte.is_ascii_digit())
        .count();
    if digits > 0 {
        return str::from_utf8(rest.split_off(..digits)?).ok()?.parse().ok();
    }
    Some(match *rest.split_off_first()? {
        b'v' => 11,
        b'f' => 12,
        letter => control_character(letter),
    })
}
