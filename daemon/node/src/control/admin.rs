//! What the admin commands of an operator do to a node, beyond the state changes of the [`driver`].

use anyhow::Context;
use ringd_gossip::encryption::{Encryption, KeyringChange};
use ringd_replication::coordinator::Coordinator;
use ringmaster_shared::api::{keys::NodeKeyOutcome, procedure::ProcedureKind};
use tokio::time::Instant;

use super::{
    driver,
    inspect::{self, NextBinary},
};
use crate::{
    Node, SharedNode,
    data_dir::dismiss_loss,
    keys::{self, MemberKeyring},
    lifecycle::{
        accepted_loss::{AcceptedLoss, Losses},
        preflight::{self, RestartKind},
        state::{Command, Effect, Refusal},
    },
    membership::{
        LocalMember, departure,
        merge::{self, Declined},
    },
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

/// Tests a restart, or the clean restart that holds the lease. Returns the new address if the node would move.
pub async fn test_restart(
    node: &Node,
    binary: &dyn NextBinary,
    is_of_procedure: bool,
) -> Result<Option<String>, Refusal> {
    let kind = node.leases.status().map(|held| held.procedure.kind);
    if kind == Some(ProcedureKind::CleanRestart) {
        let check = inspect::check(node, binary).await;
        preflight::restart(&check, RestartKind::Clean).map_err(Refusal::KeepsRunning)?;
        return Ok(None);
    }
    let tested = driver::command(node, binary, Command::TestRestart, is_of_procedure, &|| {});
    match tested.await? {
        Effect::Tested { moves_to } => Ok(moves_to),
        _ => Ok(None),
    }
}

pub enum MergeRefusal {
    State(Refusal),
    Declined(Declined),
}

/// Checks the node's state, the cluster of the seeds and the paths, and returns the command that starts the merge.
pub async fn merge_command(
    node: &Node,
    seeds: Vec<String>,
    peers: &[String],
    why: String,
) -> Result<Command, MergeRefusal> {
    let began = Instant::now();
    let is_removed = departure::waits_after_removal(node);
    // before the seeds are asked, which may take seconds
    if !is_removed {
        let allowed = node
            .state
            .get()
            .require_running("merged into another cluster");
        allowed.map_err(MergeRefusal::State)?;
    }
    let check = async {
        merge::check_request(node, &seeds).await?;
        merge::check_paths(node, &seeds, peers, began).await
    };
    tokio::select! {
        checked = check => checked.map_err(MergeRefusal::Declined)?,
        // a stopping node refuses the request anyway, and waiting for seeds would delay its exit
        _ = node.state.cause() => return Err(MergeRefusal::State(Refusal::Stopping)),
    }
    Ok(Command::Merge {
        why,
        seeds,
        is_removed,
    })
}

pub enum LossRefusal {
    /// With the state of the node.
    NoLoss(&'static str),
    /// The identity file cannot be written.
    Storage(String),
}

/// `on_accept` runs before the identity file changes, so that the event of the command comes first.
pub async fn accept_loss(
    node: &LocalMember,
    coordinator: &Coordinator,
    on_accept: impl FnOnce(&AcceptedLoss),
) -> Result<AcceptedLoss, LossRefusal> {
    let losses = Losses {
        // this also releases the recovery
        blocked: coordinator.accept_loss(),
        is_acceptor_state_lost: node.topology.acceptor_state_lost().is_some(),
        reported: node.identity.loss(),
        is_recovering: node.identity.needs_refill(),
    };
    let loss = losses.first().map_err(LossRefusal::NoLoss)?;
    on_accept(&loss);
    let written = match &loss {
        AcceptedLoss::Partitions(_) => Ok(()),
        AcceptedLoss::AcceptorState => node
            .topology
            .vote_again()
            .await
            .map_err(|e| format!("{e:#}")),
        AcceptedLoss::Reported(_) => dismiss_loss(&node.identity)
            .await
            .map_err(|e| e.to_string()),
    };
    written.map(|()| loss).map_err(LossRefusal::Storage)
}
