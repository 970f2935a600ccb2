//! Input from files and standard input.

use std::{fs::File, io::Read};

use anyhow::{Context, ensure};
use ringmaster_shared::text;

/// Longest input of `get` and `put`, bytes; the daemon has its own limits.
pub const INPUT_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The content of a file, or of standard input for `-`; an error if it is longer than `max_bytes` bytes.
pub fn bytes(path: &str, max_bytes: u64) -> anyhow::Result<Vec<u8>> {
    let mut found = Vec::new();
    let read = if path == "-" {
        std::io::stdin().take(max_bytes + 1).read_to_end(&mut found)
    } else {
        File::open(path).and_then(|file| file.take(max_bytes + 1).read_to_end(&mut found))
    };
    let name = name(path);
    read.with_context(|| format!("cannot read {name}"))?;
    ensure!(
        found.len() as u64 <= max_bytes,
        "{name} is longer than the limit of {max_bytes} bytes"
    );
    Ok(found)
}

/// The same as text, without a byte-order mark.
pub fn text(path: &str, max_bytes: u64) -> anyhow::Result<String> {
    let bytes = bytes(path, max_bytes)?;
    let text = text::decode(&bytes).with_context(|| format!("cannot read {}", name(path)))?;
    Ok(text.to_owned())
}

/// The name for messages.
pub fn name(path: &str) -> &str {
    if path == "-" { "standard input" } else { path }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn file(content: &[u8]) -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(content).expect("written");
        file
    }

    #[test]
    fn files_are_read_whole_or_refused() {
        let saved = file(b"\xef\xbb\xbfapp:name\r\n");
        let path = saved.path().to_str().expect("UTF-8");
        assert_eq!(text(path, 13).expect("text"), "app:name\r\n");
        assert_eq!(bytes(path, 13).expect("bytes").len(), 13);
        let long = text(path, 12).expect_err("too long").to_string();
        assert!(
            long.ends_with("longer than the limit of 12 bytes"),
            "{long}"
        );
        let missing = format!("{:#}", text("/nowhere/keys", 1).expect_err("missing"));
        assert!(
            missing.starts_with("cannot read /nowhere/keys: "),
            "{missing}"
        );
    }

    #[test]
    fn other_encodings_are_named() {
        for (content, cause) in [(&b"\xff\xfea\0"[..], "UTF-16"), (b"caf\xe9", "Latin-1")] {
            let saved = file(content);
            let path = saved.path().to_str().expect("UTF-8");
            let error = format!("{:#}", text(path, 100).expect_err("no UTF-8"));
            assert!(
                error.contains(cause) && error.contains("save it as UTF-8"),
                "{error}"
            );
        }
    }
}
