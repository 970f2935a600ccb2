//! What Git does to the files of `init`: a checkout may change their line ends, and a merge may leave both sides. Pure.

use anyhow::Result;
use ringmaster_shared::text;

/// The lines of a list, including both sides of each conflict.
pub fn list_lines(content: &[u8]) -> Result<Vec<String>> {
    let is_marker = |line: &str| {
        text::CONFLICT_MARKERS
            .iter()
            .any(|marker| line.starts_with(marker))
    };
    let text = text::with_lf(text::decode(content)?);
    let lines = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !is_marker(line));
    Ok(lines.map(str::to_owned).collect())
}

/// The content as a checkout on Linux has it.
pub fn with_lf(content: &[u8]) -> Vec<u8> {
    as_text(content, text::with_lf)
}

/// The content as a checkout on Windows has it.
pub fn with_crlf(content: &[u8]) -> Vec<u8> {
    as_text(content, text::with_crlf)
}

/// Git leaves other files as they are.
fn as_text(content: &[u8], change: fn(&str) -> String) -> Vec<u8> {
    str::from_utf8(content).map_or_else(|_| content.to_vec(), |text| change(text).into_bytes())
}
