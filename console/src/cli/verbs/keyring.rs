//! `ringmaster keyring`: shows the keys that encrypt gossip, and changes them on all nodes.
//!
//! A key is read from a file or from standard input, never from the command line, where other users of
//! the machine could see it. Only `keyring generate` prints one.

use anyhow::Context;
use base64::{Engine, engine::general_purpose::STANDARD};
use rand::RngCore;
use ringmaster_client::{
    Client,
    admin::{Node, PATIENT_TIMEOUT},
};
use ringmaster_shared::{
    api::keys::{KeyOperation, KeysChanged, KeysOrder, KeysResponse},
    error::ErrorCode,
};

use crate::{
    cli::{
        args::{KeyArgs, KeyringVerb},
        error::{CliError, Result},
        table::{Align, Table},
    },
    exit::{self, Exit},
    output::{Output, print_lines},
    source,
};

const KEY_BYTES: usize = 32;
/// Enough for a key with comments.
const FILE_BYTES_MAX: u64 = 4096;

pub async fn run(client: &Client, verb: &KeyringVerb) -> Result<Exit> {
    // the node forwards the order to all others, and each writes to its disk
    let client = client.with_timeout(PATIENT_TIMEOUT);
    let (order, output) = match verb {
        KeyringVerb::Generate => {
            let mut key = [0; KEY_BYTES];
            rand::rng().fill_bytes(&mut key);
            print_lines([STANDARD.encode(key)]);
            return Ok(exit::OK);
        }
        KeyringVerb::List(args) => return list(&client, args.output).await,
        KeyringVerb::Install { key_file, output } => {
            let order = KeysOrder {
                operation: KeyOperation::Install,
                key: Some(read(key_file)?),
                fingerprint: None,
            };
            (order, output.output)
        }
        KeyringVerb::Use(args) => named(KeyOperation::Use, args)?,
        KeyringVerb::Remove(args) => named(KeyOperation::Remove, args)?,
    };
    change(&client, &order, output).await
}

fn named(operation: KeyOperation, args: &KeyArgs) -> anyhow::Result<(KeysOrder, Output)> {
    let order = KeysOrder {
        operation,
        key: args.key_file.as_deref().map(read).transpose()?,
        fingerprint: args.fingerprint.clone(),
    };
    Ok((order, args.output.output))
}

/// The key in a file; `-` is standard input. Errors must not quote the content.
fn read(path: &str) -> anyhow::Result<String> {
    key_in(&source::text(path, FILE_BYTES_MAX)?).with_context(|| source::name(path).to_owned())
}

fn key_in(text: &str) -> anyhow::Result<String> {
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

async fn list(client: &Client, output: Output) -> Result<Exit> {
    let keys: KeysResponse = client.read(Node::keyring).await?;
    output.print(&keys, listed(&keys))?;
    Ok(exit::ok_if(keys.agreed))
}

fn listed(keys: &KeysResponse) -> Vec<String> {
    let columns = ["NODE", "PRIMARY", "OTHERS", "VERIFIES", ""];
    let mut table = Table::new(&columns.map(|name| (name, Align::Left)));
    for node in &keys.nodes {
        let message = node.message.clone().unwrap_or_default();
        let cells = match &node.keyring {
            Some(ring) => {
                let others = ring.keys.iter().filter(|key| **key != ring.primary);
                let others: Vec<&str> = others.map(String::as_str).collect();
                let verifies = match (ring.verify_incoming, ring.verify_outgoing) {
                    (true, true) => "both",
                    (true, false) => "incoming",
                    (false, true) => "outgoing",
                    (false, false) => "nothing",
                };
                [ring.primary.clone(), others.join(" "), verifies.to_owned()]
            }
            None => ["-".to_owned(), String::new(), String::new()],
        };
        let [primary, others, verifies] = cells;
        table.row([node.node_id.to_string(), primary, others, verifies, message]);
    }
    let mut lines = table.lines();
    if keys.nodes.iter().all(|n| n.keyring.is_none()) {
        lines.push("gossip is not encrypted".to_owned());
    } else if !keys.agreed {
        lines.push(disagreement(keys));
    }
    lines
}

fn disagreement(keys: &KeysResponse) -> String {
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

/// Another endpoint is tried only if the one before was not reached: a node that stops responding may
/// have applied the order.
async fn change(client: &Client, order: &KeysOrder, output: Output) -> Result<Exit> {
    let changed = match client.write(|node| node.change_keyring(order)).await {
        Err(error) if error.is(ErrorCode::Conflict) => return Err(CliError::refused(error.why())),
        changed => changed.map_err(CliError::Order)?,
    };
    output.print(&changed, outcomes(&changed))?;
    Ok(exit::ok_if(changed.complete))
}

fn outcomes(changed: &KeysChanged) -> Vec<String> {
    let mut lines = vec![format!(
        "{} {}",
        changed.operation.as_str(),
        changed.fingerprint
    )];
    let mut table = Table::new(&[("NODE", Align::Left), ("", Align::Left), ("", Align::Left)]);
    for node in &changed.nodes {
        table.row([
            node.node_id.to_string(),
            node.outcome.as_str().to_owned(),
            node.message.clone().unwrap_or_default(),
        ]);
    }
    lines.extend(table.lines());
    if !changed.complete {
        lines.push(
            "not applied on all nodes: repeat the command when the others respond".to_owned(),
        );
    }
    lines
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::{
        api::keys::{KeyOutcome, KeyringInfo, NodeKeyOutcome, NodeKeys},
        id::NodeId,
    };

    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    #[test]
    fn one_key_is_read_and_errors_do_not_quote_it() {
        let key = STANDARD.encode([7; 32]);
        let text = format!("# ours\n\n {key}  # new\n");
        assert_eq!(key_in(&text).expect("one key"), key);
        for (wrong, part) in [
            (String::new(), "found 0"),
            (format!("{key}\n{key}"), "found 2"),
            ("c2hvcnQ=".to_owned(), "32 bytes"),
            ("not base64".to_owned(), "32 bytes"),
        ] {
            let error = key_in(&wrong).expect_err("no key").to_string();
            assert!(error.contains(part), "{error}");
            assert!(wrong.is_empty() || !error.contains(&wrong));
        }
    }

    #[test]
    fn keys_and_outcomes_are_listed_by_node() {
        let ring = KeyringInfo {
            primary: "aa".into(),
            keys: vec!["aa".into(), "bb".into()],
            verify_incoming: true,
            verify_outgoing: true,
        };
        let node = |name: &str, keyring: Option<KeyringInfo>, message: Option<&str>| NodeKeys {
            node_id: id(name),
            keyring,
            message: message.map(Into::into),
        };
        let keys = KeysResponse {
            current_node: id("n1"),
            agreed: false,
            nodes: vec![
                node("n1", Some(ring), None),
                node("n2", None, Some("is dead")),
            ],
        };
        let lines = listed(&keys).join("\n");
        assert!(lines.contains("n1    aa       bb      both"), "{lines}");
        assert!(lines.contains("is dead"), "{lines}");
        assert!(
            lines.contains("everywhere: n2 reports no keys; remove none"),
            "{lines}"
        );
        let mut differ = keys.clone();
        let mut other = keys.nodes[0].keyring.clone().expect("a keyring");
        other.primary = "bb".into();
        differ.nodes[1].keyring = Some(other);
        let lines = listed(&differ).join("\n");
        assert!(lines.contains("have different keys"), "{lines}");
        let changed = KeysChanged {
            current_node: id("n1"),
            operation: KeyOperation::Use,
            fingerprint: "bb".into(),
            complete: false,
            nodes: vec![NodeKeyOutcome {
                node_id: id("n2"),
                outcome: KeyOutcome::Unreachable,
                message: Some("is dead".into()),
            }],
        };
        let lines = outcomes(&changed).join("\n");
        for part in ["use bb", "n2    unreachable  is dead", "repeat"] {
            assert!(lines.contains(part), "{lines}");
        }
    }
}
