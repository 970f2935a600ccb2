//! Short forms of tokens, certificates and keys, by which nodes can be compared without revealing a secret.

use std::{collections::BTreeSet, fmt::Write};

use ring::digest::{SHA256, digest};

const FINGERPRINT_BYTES: usize = 6;

/// The items in order and each once, separated by spaces.
pub fn set(items: impl Iterator<Item = String>) -> String {
    Vec::from_iter(items.collect::<BTreeSet<_>>()).join(" ")
}

/// The beginning of the SHA-256, in hexadecimal digits.
pub fn fingerprint(bytes: &[u8]) -> String {
    let hash = digest(&SHA256, bytes);
    let bytes = hash.as_ref().iter().take(FINGERPRINT_BYTES);
    bytes.fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
