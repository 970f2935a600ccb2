//! A key as one line of text: as it is, or as a JSON string if a reader could take it for another key.

use std::borrow::Cow;

use super::{is_unsafe_for_terminal, printable};

/// The start of a line of `ringmaster export`.
pub const EXPORTED: &str = r#"{"key":"#;

/// The line of a key, without its end.
pub fn key_line(key: &str) -> Cow<'_, str> {
    let is_plain = key.trim() == key
        && unquoted(key).is_none()
        && !key.starts_with(ringmaster_shared::text::BOM)
        && !key.starts_with(EXPORTED)
        && !key.contains(is_unsafe_for_terminal);
    if is_plain {
        return key.into();
    }
    let escaped = key.replace('\\', r"\\").replace('"', r#"\""#);
    format!("\"{}\"", printable(&escaped)).into()
}

pub fn unquoted(line: &str) -> Option<String> {
    let quoted = line.starts_with('"').then_some(line)?;
    serde_json::from_str(quoted).ok()
}
