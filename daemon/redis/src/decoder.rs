//! Splits the bytes of a connection into requests: arrays of bulk strings, or inline commands.
//!
//! It keeps its place between calls, and refuses an announced length before the bytes arrive.

use bytes::{Buf, Bytes, BytesMut};
use memchr::memchr;

use crate::{number::integer, reply::Reply};

const INLINE_BYTES_MAX: usize = 64 << 10;
/// Of a line with a count or a length.
const HEADER_BYTES_MAX: usize = 32;
/// Counted for each word beside its content.
const WORD_BYTES: usize = size_of::<Bytes>();
const TLS_HANDSHAKE: u8 = 0x16;

#[derive(Debug, Default)]
pub struct Decoder {
    words: Vec<Bytes>,
    /// Words of the current array that have yet to arrive.
    missing: usize,
    bytes: usize,
    is_too_large: bool,
}

/// What a request counts against the limits.
pub fn size_of_request(words: &[Bytes]) -> usize {
    words.iter().map(|word| WORD_BYTES + word.len()).sum()
}

impl Decoder {
    /// Of the incomplete request, as far as it was taken from the input.
    pub fn held_bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the last error was about the size of the request.
    pub fn is_too_large(&self) -> bool {
        self.is_too_large
    }

    /// The words of the next request; `None` if it needs more input. After an error, the connection has to close.
    pub fn decode(
        &mut self,
        input: &mut BytesMut,
        bytes_max: usize,
    ) -> Result<Option<Vec<Bytes>>, Reply> {
        while self.missing == 0 {
            match input.first() {
                None => return Ok(None),
                Some(&TLS_HANDSHAKE) => return Err(error("this node does not use TLS")),
                Some(b'*') => {
                    let Some((count, end)) = header(input)? else {
                        return Ok(None);
                    };
                    self.missing = usize::try_from(count).unwrap_or(0);
                    self.count(self.missing.saturating_mul(WORD_BYTES), bytes_max)?;
                    input.advance(end);
                }
                Some(_) => {
                    let end = line_end(input, bytes_max.min(INLINE_BYTES_MAX));
                    self.is_too_large = end.is_err();
                    let Some(end) = end? else {
                        return Ok(None);
                    };
                    let words = inline(&input.split_to(end))?;
                    if !words.is_empty() {
                        return Ok(Some(words));
                    }
                }
            }
        }
        while self.missing > 0 {
            if input.first().is_some_and(|kind| *kind != b'$') {
                return Err(error("expected '$'"));
            }
            let Some((length, start)) = header(input)? else {
                return Ok(None);
            };
            let length = usize::try_from(length).map_err(|_| error("invalid length"))?;
            let bytes = self.count(length.saturating_add(WORD_BYTES), bytes_max)?;
            let Some(line) = input.get(start..start + length + 2) else {
                return Ok(None);
            };
            let word = line.strip_suffix(b"\r\n");
            let word = word.ok_or_else(|| error("a string is longer than its length"))?;
            // a copy, so that a stored value does not keep the whole buffer
            self.words.push(Bytes::copy_from_slice(word));
            input.advance(start + length + 2);
            (self.bytes, self.missing) = (bytes, self.missing - 1);
        }
        Ok(Some(std::mem::take(self).words))
    }

    /// The size of the request with so many more bytes.
    fn count(&mut self, more: usize, bytes_max: usize) -> Result<usize, Reply> {
        let bytes = self.bytes.saturating_add(more);
        if bytes > bytes_max {
            self.is_too_large = true;
            return Err(error(&format!(
                "the request is larger than the {bytes_max} bytes allowed here"
            )));
        }
        Ok(bytes)
    }
}

fn error(why: &str) -> Reply {
    Reply::Error(format!("ERR Protocol error: {why}"))
}

/// The position behind the first line.
fn line_end(input: &[u8], bytes_max: usize) -> Result<Option<usize>, Reply> {
    match memchr(b'\n', &input[..input.len().min(bytes_max)]) {
        None if input.len() >= bytes_max => {
            Err(error(&format!("a line is longer than {bytes_max} bytes")))
        }
        found => Ok(found.map(|at| at + 1)),
    }
}

/// The number after the first byte, and the position behind its line.
fn header(input: &[u8]) -> Result<Option<(i64, usize)>, Reply> {
    let Some(end) = line_end(input, HEADER_BYTES_MAX)? else {
        return Ok(None);
    };
    let digits = input[1..end].strip_suffix(b"\r\n").unwrap_or_default();
    let number = integer(digits).map_err(|_| error("invalid length"))?;
    Ok(Some((number, end)))
}

/// Words between spaces, with the quotes of `redis-cli`.
fn inline(line: &[u8]) -> Result<Vec<Bytes>, Reply> {
    let mut rest = line.trim_ascii();
    // a web page could otherwise send commands in the body of a request
    if rest.ends_with(b" HTTP/1.1") || rest.ends_with(b" HTTP/1.0") {
        return Err(error(
            "this is the Redis port; send HTTP requests to the node's --port",
        ));
    }
    let mut words = Vec::new();
    while !rest.is_empty() {
        let word = inline_word(&mut rest).ok_or_else(|| error("unbalanced quotes in request"))?;
        words.push(word.into());
        rest = rest.trim_ascii_start();
    }
    Ok(words)
}

fn inline_word(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let (mut word, mut quote) = (Vec::new(), None);
    while let Some(&byte) = rest.split_off_first() {
        match (quote, byte) {
            (None, b'"' | b'\'') => quote = Some(byte),
            (None, _) if byte.is_ascii_whitespace() => break,
            (Some(open), _) if byte == open => {
                return rest
                    .first()
                    .is_none_or(u8::is_ascii_whitespace)
                    .then_some(word);
            }
            (Some(open), b'\\') if open == b'"' || rest.first() == Some(&open) => {
                word.push(escaped(rest)?);
            }
            _ => word.push(byte),
        }
    }
    quote.is_none().then_some(word)
}

fn escaped(rest: &mut &[u8]) -> Option<u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    if let [b'x', high, low, after @ ..] = *rest
        && let (Some(high), Some(low)) = (digit(high), digit(low))
    {
        *rest = after;
        return Some((16 * high + low) as u8);
    }
    rest.split_off_first()
        .map(|letter| control_character(*letter))
}

/// What a letter means after a backslash.
pub fn control_character(letter: u8) -> u8 {
    match letter {
        b'a' => 7,
        b'b' => 8,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        other => other,
    }
}
