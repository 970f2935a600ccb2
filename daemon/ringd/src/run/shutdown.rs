//! Stops the node step by step, whatever the reason. Every step has a time limit.
//! An order to stop may cancel a restart at any time, so each step reads the cause again.

use std::time::Duration;

use ringd_base::{failure::Failure, plural::plural, time};
use ringd_gossip::GossipHandle;
use ringd_node::{
    SharedNode,
    data_dir::restore_identity_file,
    lifecycle::{state::Cause, ticket::StandbyTicket},
    membership::{duplicates, merge},
};
use ringd_replication::coordinator::Coordinator;
use ringd_storage::Store;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    api::server::{Server, Successor},
    logging::failures,
};

/// For the leave message; if it takes longer, the other nodes detect the failure.
const LEAVE_MESSAGE: Duration = Duration::from_secs(2);
/// A checkpoint of much data on a slow disk; what is acknowledged is in the log anyway.
const CLOSE: Duration = Duration::from_secs(60);
/// For clients to receive the last responses.
const LAST_ANSWERS: Duration = Duration::from_secs(3);
/// For the leave message of a quiesced node. Clients are waiting, and nodes that stop too may never acknowledge it.
const QUICK_LEAVE_MESSAGE: Duration = Duration::from_millis(20);
/// How often shutdown polls the count of running requests.
const POLL_EVERY: Duration = Duration::from_millis(1);

pub struct Stopped {
    pub cause: Cause,
    /// For a restart into standby.
    pub ticket: Option<StandbyTicket>,
    /// It is open, like the server, for the next generation in this process.
    pub kept_store: Option<Store>,
}

pub async fn shutdown(node: &SharedNode, server: &Server) -> Result<Stopped, Failure> {
    let keeps_process = |cause: &Cause| cause.restart().is_some_and(|next| next.keeps_process);
    let first = node.state.cause().await;
    if keeps_process(&first) {
        node.hold.keep_for_restart();
        leave_quickly(node).await;
    } else {
        turn_clients_away(node, server, &first);
        // during this wait the node is still a replica, and forwards requests; a lone one would refuse them
        let has_others = node
            .topology
            .current()
            .is_some_and(|ring| ring.members.len() > 1);
        if has_others && first.restart().is_some_and(|next| next.standby.is_none()) {
            server.wind_down().await;
        }
        leave(node, server).await;
    }
    // the start has ended or was dropped, so the stage is final
    let stage = node.stage();
    // a node that restarts keeps its registration
    if let Some(lookup) = stage.opened().and_then(|opened| opened.lookup.as_ref())
        && node.state.cause().await.restart().is_none()
    {
        lookup.remove().await;
    }
    node.stop.cancel();
    if let Some(running) = stage.running() {
        close_coordinator(running.coordinator.clone()).await;
    }
    node.save_load_history().await;
    restore_identity_file(&node.identity, node.stage().store()).await;
    failures::log_counts();
    let cause = node.state.cause().await;
    let kept_store = stage.store().filter(|_| keeps_process(&cause)).cloned();
    let ended = if kept_store.is_some() {
        server.detach();
        if let Some(opened) = stage.opened() {
            opened.peers.close();
        }
        tracing::info!("stopped; the process keeps its store and its clients");
        Ok(cause)
    } else {
        end_process(node, server).await
    };
    node.events.flush();
    let cause = ended?;
    let ticket = cause.restart().and_then(|next| next.standby.clone());
    let ticket = ticket.map(|ticket| with_lease(node, ticket));
    Ok(Stopped {
        cause,
        ticket,
        kept_store,
    })
}

/// Clients do not wait for a process that ends, and their next requests should take new connections.
fn turn_clients_away(node: &SharedNode, server: &Server, cause: &Cause) {
    node.hold.release(node.admission.spare_slots(0));
    if let Some(next) = cause.restart() {
        server.expect(match next.standby {
            Some(_) => Successor::InStandby,
            None => Successor::Serving,
        });
    }
}

/// Finishes the requests in flight, and notifies the other nodes.
async fn leave(node: &SharedNode, server: &Server) {
    let until = Instant::now() + node.config.limits.drain_timeout;
    finish_requests(node, until).await;
    server.wait_for_slow_clients(until).await;
    if let Some(opened) = node.stage().opened() {
        duplicates::introduce(node, &opened.peers).await;
    }
    if let Some(running) = node.running() {
        send_leave_message(node, &running.gossip).await;
    }
}

async fn leave_quickly(node: &SharedNode) {
    node.control.update(|facts| facts.awaits_requests = false);
    if let Some(running) = node.running() {
        let _ = timeout(QUICK_LEAVE_MESSAGE, running.gossip.announce_stopped()).await;
    }
}

/// Closes what was left open for the next generation, if none can follow.
pub async fn close_remains(server: &Server, store: &Store) {
    server.expect(Successor::InStandby);
    // a failure is logged, and the next process replays the log
    let _ = tokio::join!(server.close(LAST_ANSWERS), close_store(store));
}

/// Returns the final cause, unless that is a failure.
async fn end_process(node: &SharedNode, server: &Server) -> Result<Cause, Failure> {
    // a signal may have cancelled a restart inside the process
    turn_clients_away(node, server, &node.state.cause().await);
    let closed = match node.stage().store() {
        Some(store) => close_store(store).await,
        None => Ok(()),
    };
    close_server(node, server).await;
    let cause = persist_merge(node).await;
    tracing::info!("stopped");
    match cause {
        Cause::Stop { .. } => closed.map(|()| cause),
        // if the store did not close cleanly, its log is replayed
        Cause::Restart(_) => Ok(cause),
        Cause::Fail(failure) => Err(failure),
    }
}

/// A merge request is persisted only after the last step, where nothing can reject it any more. Returns the final cause.
async fn persist_merge(node: &SharedNode) -> Cause {
    let cause = node.state.cause().await;
    let Some(seeds) = cause.restart().and_then(|next| next.adopt.clone()) else {
        merge::log_pending_request(node);
        return cause;
    };
    merge::persist_request(node, seeds).await;
    let cause = node.state.cause().await;
    if cause.restart().is_none() {
        merge::cancel_request(node).await;
    }
    cause
}

/// The lease may have been renewed, taken over or lost since the standby was ordered. If it was lost,
/// the next process starts at once.
fn with_lease(node: &SharedNode, ticket: StandbyTicket) -> StandbyTicket {
    let lease = ticket.lease.map(|ordered| {
        let held = node.leases.carry(time::unix_ms());
        held.unwrap_or(ordered.expired())
    });
    StandbyTicket { lease, ..ticket }
}

async fn finish_requests(node: &SharedNode, until: Instant) {
    let under_way = || {
        let coordinated = node.running().map_or(0, |r| r.coordinator.in_flight());
        let coordinated = i64::try_from(coordinated).unwrap_or(i64::MAX);
        coordinated.max(node.metrics.requests_in_flight())
    };
    while under_way() > 0 && Instant::now() < until {
        sleep(POLL_EVERY).await;
    }
    node.control.update(|facts| facts.awaits_requests = false);
    match under_way() {
        0 => tracing::info!("stopping: all requests in flight are finished"),
        1 => tracing::warn!("stopping: 1 request did not finish in time and was aborted"),
        n => tracing::warn!("stopping: {n} requests did not finish in time and were aborted"),
    }
}

/// Forwarded requests need nothing of this node but its port, so they are awaited only here.
async fn close_server(node: &SharedNode, server: &Server) {
    let forwarded = || node.metrics.requests_elsewhere();
    let most = match forwarded() {
        0 => LAST_ANSWERS,
        _ => LAST_ANSWERS.max(node.config.limits.drain_timeout),
    };
    server.close(most).await;
    if forwarded() > 0 {
        let aborted = plural(forwarded(), "forwarded request");
        tracing::warn!("stopping: aborted {aborted} that did not finish in time");
    }
}

async fn send_leave_message(node: &SharedNode, gossip: &GossipHandle) {
    let announced = async {
        if node.identity.departure().is_some() {
            gossip.announce_left().await;
        } else {
            gossip.announce_stopped().await;
        }
    };
    if timeout(LEAVE_MESSAGE, announced).await.is_ok() {
        tracing::info!("stopping: notified the other nodes");
    } else {
        tracing::warn!("stopping: could not notify the other nodes in time");
    }
}

/// If this fails, the next process takes a new actor, as after a crash.
async fn close_coordinator(coordinator: Coordinator) {
    let closing = tokio::task::spawn_blocking(move || coordinator.close());
    if let Ok(Ok(Err(error))) = timeout(CLOSE, closing).await {
        tracing::warn!("stopping: cannot record that all writes have ended: {error:#}");
    }
}

async fn close_store(store: &Store) -> Result<(), Failure> {
    if store.poisoned().is_some() || store.is_stuck() {
        // closing would fail or wait in the same way
        tracing::warn!("stopping: the store is left as it is; the next start replays its log");
        return Ok(());
    }
    let failed = match timeout(CLOSE, store.close()).await {
        Ok(Ok(())) => {
            tracing::info!("stopping: data is flushed and the store is closed");
            return Ok(());
        }
        Ok(Err(e)) => e.to_string(),
        Err(_) => "it took too long".to_owned(),
    };
    let message = format!(
        "the store did not close cleanly: {failed}; the next start replays its log, and reports any loss"
    );
    tracing::error!("{message}");
    Err(Failure::Failed(message))
}
