//! `ringmaster keyring`: shows the keys that encrypt gossip, and changes them on all nodes.
//!
//! A key is read from a file or from standard input, never from the command line, where other users of
//! the machine could see it. Only `keyring generate` prints one.

use anyhow::Context;
use ringmaster_client::Client;
use ringmaster_ops::operations::keyring;
use ringmaster_shared::{
    api::keys::{KeyOperation, KeyringInfo, KeysChanged, KeysOrder, KeysResponse},
    error::ErrorCode,
};

use crate::{
    cli::{
        args::KeyringVerb,
        error::{CliError, Result},
        table::Table,
    },
    exit::{self, Exit},
    output::print_lines,
    source,
};

/// Enough for a key with comments.
const FILE_BYTES_MAX: u64 = 4096;

pub async fn run(client: &Client, verb: &KeyringVerb) -> Result<Exit> {
    use KeyOperation::{Install, Remove, Use};
    let (operation, key_file, fingerprint, output) = match verb {
        KeyringVerb::Generate => {
            print_lines([keyring::generate()]);
            return Ok(exit::OK);
        }
        KeyringVerb::List(args) => {
            let keys = keyring::list(client).await?;
            args.output.print(&keys, listed(&keys))?;
            return Ok(exit::ok_if(keys.agreed));
        }
        KeyringVerb::Install { key_file, output } => (Install, Some(key_file), &None, output),
        KeyringVerb::Use(a) => (Use, a.key_file.as_ref(), &a.fingerprint, &a.output),
        KeyringVerb::Remove(a) => (Remove, a.key_file.as_ref(), &a.fingerprint, &a.output),
    };
    let order = KeysOrder {
        operation,
        key: key_file.map(|path| read(path)).transpose()?,
        fingerprint: fingerprint.clone(),
    };
    let changed = match keyring::change(client, &order).await {
        Err(error) if error.is(ErrorCode::Conflict) => return Err(CliError::refused(error.why())),
        changed => changed.map_err(CliError::Order)?,
    };
    output.output.print(&changed, outcomes(&changed))?;
    Ok(exit::ok_if(changed.complete))
}

/// The key in a file; `-` is standard input.
fn read(path: &str) -> anyhow::Result<String> {
    let text = source::text(path, FILE_BYTES_MAX)?;
    keyring::parse_key(&text).with_context(|| source::name(path).to_owned())
}

fn listed(keys: &KeysResponse) -> Vec<String> {
    let others = |ring: &KeyringInfo| {
        let others = ring.keys.iter().filter(|key| **key != ring.primary);
        others.map(String::as_str).collect::<Vec<_>>().join(" ")
    };
    let verifies = |ring: &KeyringInfo| match (ring.verify_incoming, ring.verify_outgoing) {
        (true, true) => "both",
        (true, false) => "incoming",
        (false, true) => "outgoing",
        (false, false) => "nothing",
    };
    let mut lines = Table::of(&keys.nodes)
        .left("NODE", |n| &n.node_id)
        .left("PRIMARY", |n| {
            n.keyring.as_ref().map_or("-", |ring| &ring.primary)
        })
        .left("OTHERS", |n| {
            n.keyring.as_ref().map(others).unwrap_or_default()
        })
        .left("VERIFIES", |n| n.keyring.as_ref().map_or("", verifies))
        .left("", |n| n.message.as_deref().unwrap_or_default())
        .lines();
    if keys.nodes.iter().all(|n| n.keyring.is_none()) {
        lines.push("gossip is not encrypted".to_owned());
    } else if !keys.agreed {
        lines.push(keyring::disagreement(keys));
    }
    lines
}

fn outcomes(changed: &KeysChanged) -> Vec<String> {
    let mut lines = vec![format!(
        "{} {}",
        changed.operation.as_str(),
        changed.fingerprint
    )];
    let table = Table::of(&changed.nodes)
        .left("NODE", |node| &node.node_id)
        .left("", |node| node.outcome.as_str())
        .left("", |node| node.message.as_deref().unwrap_or_default());
    lines.extend(table.lines());
    if !changed.complete {
        lines.push("not applied on all nodes: fix the cause, and repeat the command".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::{
        api::keys::{KeyOutcome, NodeKeyOutcome, NodeKeys},
        id::NodeId,
    };

    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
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
