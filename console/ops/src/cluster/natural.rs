//! The order of node names.

use std::cmp::Ordering;

use ringmaster_shared::id::NodeId;

/// Orders names as people count: `node-2` comes before `node-10`.
pub fn natural(a: &NodeId, b: &NodeId) -> Ordering {
    let parts = |id: &NodeId| -> Vec<(u64, String)> {
        let chunks = id.as_str().as_bytes();
        let chunks = chunks.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
        let part = |chunk: &[u8]| {
            let text = String::from_utf8_lossy(chunk).into_owned();
            (text.parse().unwrap_or(u64::MAX), text)
        };
        chunks.map(part).collect()
    };
    parts(a).cmp(&parts(b)).then_with(|| a.cmp(b))
}
