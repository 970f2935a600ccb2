//! What editors and Git do to a text file: encodings, byte-order marks, line ends and conflict markers.

use thiserror::Error;

/// Byte-order mark that Notepad and PowerShell write at the start of UTF-8 files.
pub const BOM: &str = "\u{feff}";
/// The lines that Git puts around the sides of a conflict begin with these.
pub const CONFLICT_MARKERS: [&str; 4] = ["<<<<<<< ", "|||||||", "=======", ">>>>>>>"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum NotUtf8 {
    #[error("it is UTF-16 text; save it as UTF-8")]
    Utf16,
    #[error("it is compressed (gzip); unpack it")]
    Gzip,
    #[error(
        "byte {position} (0x{byte:02x}) is not UTF-8; if it is Latin-1 or Windows-1252 text, save it as UTF-8"
    )]
    Byte {
        /// Counted from 1.
        position: usize,
        byte: u8,
    },
}

pub fn strip_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(BOM.as_bytes()).unwrap_or(bytes)
}

/// Removes a byte-order mark.
pub fn decode(bytes: &[u8]) -> Result<&str, NotUtf8> {
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") || is_ascii_in_utf16(bytes)
    {
        return Err(NotUtf8::Utf16);
    }
    if bytes.starts_with(b"\x1f\x8b") {
        return Err(NotUtf8::Gzip);
    }
    std::str::from_utf8(strip_bom(bytes)).map_err(|error| {
        let at = error.valid_up_to() + bytes.len() - strip_bom(bytes).len();
        NotUtf8::Byte {
            position: at + 1,
            byte: bytes[at],
        }
    })
}

/// Whether most pairs of bytes are an ASCII character and a zero, in the same order. Such bytes are valid UTF-8 too.
fn is_ascii_in_utf16(bytes: &[u8]) -> bool {
    let is_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    let pairs = |low: usize| {
        let all = bytes.chunks_exact(2);
        all.filter(|two| is_text(two[low]) && two[1 - low] == 0)
            .count()
    };
    bytes.contains(&0) && bytes.len().is_multiple_of(2) && 4 * pairs(0).max(pairs(1)) > bytes.len()
}

/// The text as a checkout on Linux has it. A CR alone ends a line only in a text without any LF.
pub fn with_lf(text: &str) -> String {
    text.replace(if text.contains('\n') { "\r\n" } else { "\r" }, "\n")
}

/// The text as a checkout on Windows has it.
pub fn with_crlf(text: &str) -> String {
    with_lf(text).replace('\n', "\r\n")
}

/// New text for a file, with the line ends that the file has.
pub fn with_line_ends_of(file: &str, text: &str) -> String {
    if file.contains("\r\n") {
        return with_crlf(text);
    }
    text.to_owned()
}

/// The number of the line at which the first unresolved conflict begins.
pub fn conflict_line(bytes: &[u8]) -> Option<usize> {
    let mut lines = strip_bom(bytes).split(|byte| *byte == b'\n');
    Some(1 + lines.position(|line| line.starts_with(CONFLICT_MARKERS[0].as_bytes()))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_removed() {
        assert_eq!(decode(b"\xef\xbb\xbfa\r\n"), Ok("a\r\n"));
        assert_eq!(decode("é\u{feff}".as_bytes()), Ok("é\u{feff}"));
        assert_eq!(decode(b""), Ok(""));
    }

    #[test]
    fn other_encodings_are_named() {
        for utf16 in [&b"\xff\xfe{\0"[..], b"\xfe\xff\0{"] {
            assert_eq!(decode(utf16), Err(NotUtf8::Utf16));
        }
        assert_eq!(decode(b"\x1f\x8b\x08\0"), Err(NotUtf8::Gzip));
        let latin1 = |position| {
            Err(NotUtf8::Byte {
                position,
                byte: 0xe9,
            })
        };
        assert_eq!(decode(b"caf\xe9"), latin1(4));
        assert_eq!(decode(b"\xef\xbb\xbfcaf\xe9!"), latin1(7));
        let message = decode(b"\xe9").expect_err("Latin-1").to_string();
        assert!(
            message.starts_with("byte 1 (0xe9) is not UTF-8"),
            "{message}"
        );
    }
}
