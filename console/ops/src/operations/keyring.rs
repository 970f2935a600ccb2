//! The keys that encrypt gossip. One node forwards each request to all others, and each writes to its disk.

use anyhow::Context;
use base64::{Engine, engine::general_purpose::STANDARD};
use ringmaster_client::{
    Client, Result,
    admin::{Node, PATIENT_TIMEOUT},
};
use ringmaster_shared::api::keys::{KeysChanged, KeysOrder, KeysResponse};

const KEY_BYTES: usize = 32;
/// In one keyring.
const KEYS_MAX: usize = 16;

pub fn generate() -> String {
    STANDARD.encode(rand::random::<[u8; KEY_BYTES]>())
}

/// The key in the text of a file. Errors do not quote the text.
pub fn parse_key(text: &str) -> anyhow::Result<String> {
    let lines = text
        .lines()
        .map(|line| line.split('#').next().unwrap_or_default().trim());
    let keys: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
    let [key] = keys.as_slice() else {
        anyhow::bail!("expected one key, found {}", keys.len());
    };
    let bytes = STANDARD.decode(key).map_or(0, |bytes| bytes.len());
    anyhow::ensure!(
        bytes == KEY_BYTES,
        "a key is {KEY_BYTES} bytes in base64 (44 characters); `ringmaster keyring generate` creates one"
    );
    Ok((*key).to_owned())
}

/// Fails if a node would refuse this keyring file. Errors do not quote it.
pub fn check_file(file: &[u8]) -> anyhow::Result<()> {
    let mut keys = 0;
    for (number, line) in (1..).zip(ringmaster_shared::text::decode(file)?.lines()) {
        if !matches!(line.trim().chars().next(), None | Some('#')) {
            parse_key(line).with_context(|| format!("line {number}"))?;
            keys += 1;
        }
    }
    anyhow::ensure!(
        (1..=KEYS_MAX).contains(&keys),
        "it has {keys} keys, and needs 1 to {KEYS_MAX}"
    );
    Ok(())
}

pub async fn list(client: &Client) -> Result<KeysResponse> {
    let client = client.with_timeout(PATIENT_TIMEOUT);
    client.read(Node::keyring).await
}

pub async fn change(client: &Client, order: &KeysOrder) -> Result<KeysChanged> {
    let client = client.with_timeout(PATIENT_TIMEOUT);
    client.write(|node| node.change_keyring(order)).await
}

/// Why the nodes do not agree on their keys, and what to do.
pub fn disagreement(keys: &KeysResponse) -> String {
    let mut shown = keys.nodes.iter().filter_map(|n| n.keyring.as_ref());
    let first = shown.next().map(|ring| (&ring.primary, &ring.keys));
    if shown.any(|ring| Some((&ring.primary, &ring.keys)) != first) {
        return "the nodes have different keys: repeat the last command".to_owned();
    }
    let others = keys.nodes.iter().filter(|n| n.keyring.is_none());
    let others: Vec<&str> = others.map(|n| n.node_id.as_str()).collect();
    format!(
        "cannot confirm the same keys everywhere: {} reports no keys; remove none before it does",
        others.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_key_is_read_and_errors_do_not_quote_it() {
        let key = STANDARD.encode([7; 32]);
        let text = format!("# ours\n\n {key}  # new\n");
        assert_eq!(parse_key(&text).expect("one key"), key);
        for (wrong, part) in [
            (String::new(), "found 0"),
            (format!("{key}\n{key}"), "found 2"),
            ("c2hvcnQ=".to_owned(), "32 bytes"),
            ("not base64".to_owned(), "32 bytes"),
        ] {
            let error = parse_key(&wrong).expect_err("no key").to_string();
            assert!(error.contains(part), "{error}");
            assert!(wrong.is_empty() || !error.contains(&wrong));
        }
    }
}
