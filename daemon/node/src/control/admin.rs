//! What the admin commands of an operator do to a node, apart from those that [`super::driver`] takes.

use anyhow::Context;
use ringd_gossip::encryption::{Encryption, KeyringChange};
use ringmaster_shared::api::keys::NodeKeyOutcome;

use crate::{
    SharedNode,
    keys::{self, MemberKeyring},
};

/// Applies the change on every member, this node first. Runs in a task of its own, so that a client that
/// disconnects does not leave the change half applied.
pub async fn change_keys(
    node: SharedNode,
    encryption: Encryption,
    keyrings: Vec<MemberKeyring>,
    change: KeyringChange,
) -> anyhow::Result<Vec<NodeKeyOutcome>> {
    let carrying = async move {
        // the shutdown waits for this, even when the client is gone
        let _under_way = node.metrics.request_guard();
        keys::apply_everywhere(&node, &encryption, keyrings, &change).await
    };
    let carried = tokio::spawn(carrying).await;
    carried.context("changing the gossip keys failed")
}
