//! What Git does to the files of `init`: a checkout may change their line ends, and a merge may leave both sides. Pure.

use anyhow::Result;
use ringmaster_shared::text;

const CONFLICT_BEGINS: &str = "<<<<<<<";
const MARKERS: [&str; 4] = [CONFLICT_BEGINS, "|||||||", "=======", ">>>>>>>"];

/// The number of the line at which the first unresolved conflict begins.
pub fn conflict_line(content: &[u8]) -> Option<usize> {
    let mut lines = content.split(|byte| *byte == b'\n');
    let index = lines.position(|line| line.starts_with(CONFLICT_BEGINS.as_bytes()))?;
    Some(index + 1)
}

/// The lines of a list, including both sides of each conflict.
pub fn list_lines(content: &[u8]) -> Result<impl Iterator<Item = &str>> {
    let is_marker = |line: &str| MARKERS.iter().any(|marker| line.starts_with(marker));
    let lines = text::decode(content)?.split(['\r', '\n']).map(str::trim);
    Ok(lines.filter(move |line| !line.is_empty() && !is_marker(line)))
}

/// The content as a checkout on Linux has it.
pub fn with_lf(content: &[u8]) -> Vec<u8> {
    with_line_ends(content, b"\n")
}

/// The content as a checkout on Windows has it.
pub fn with_crlf(content: &[u8]) -> Vec<u8> {
    with_line_ends(content, b"\r\n")
}

fn with_line_ends(content: &[u8], end: &[u8]) -> Vec<u8> {
    let lines = content.split(|byte| *byte == b'\n');
    let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    lines.collect::<Vec<_>>().join(end)
}
