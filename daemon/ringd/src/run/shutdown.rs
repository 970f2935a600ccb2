//! Stops the node step by step, whatever the reason. Every step has a time limit.
//! An order to stop that arrives during a restart cancels the restart.

use std::time::Duration;

use ringd_base::{failure::Failure, lifecycle::facts::ProcessPhase, plural::plural, time};
use ringd_gossip::GossipHandle;
use ringd_node::{
    SharedNode,
    data_dir::restore_identity_file,
    lifecycle::{
        in_process,
        orders::{Order, OrderReceiver},
        shutdown_cause::{Cause, End, NextProcess},
        ticket::StandbyTicket,
    },
    membership::{duplicates, merge},
    status::load_log,
};
use ringd_replication::coordinator::Coordinator;
use ringd_storage::Store;
use ringmaster_shared::{event::EventCode, member::STOPPING_REASON};
use tokio::time::{Instant, sleep, timeout};

use super::generation::Generation;
use crate::api::server::{Server, Successor};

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

pub enum Stopped {
    /// The store and the server are open, for a generation that begins in standby.
    Generation(Store, StandbyTicket),
    Process(Result<End, Failure>),
}

pub async fn shutdown(generation: &mut Generation, server: &Server, cause: Cause) -> Stopped {
    let node = &generation.node;
    stop_taking(node, &cause);
    let keeps_process = keeps_process(node, &cause);
    let mut ending = Ending {
        node,
        received: &mut generation.received,
        cause,
    };
    if keeps_process {
        node.hold.keep_for_restart();
        ending.during(leave_quickly(node)).await;
    } else {
        turn_clients_away(node, server, &ending.cause);
        // during this wait the node is still a replica, and forwards requests; a lone one would refuse them
        let has_others = node
            .topology
            .current()
            .is_some_and(|ring| ring.members.len() > 1);
        if has_others && matches!(&ending.cause, Cause::Replace(next) if next.standby.is_none()) {
            ending.during(server.wind_down()).await;
        }
        ending.during(leave(node)).await;
    }
    // the start has ended or was dropped, so the stage is final
    let stage = node.stage();
    // a node that restarts keeps its registration
    if let Some(lookup) = stage.opened().and_then(|opened| opened.lookup.as_ref())
        && !matches!(ending.cause, Cause::Replace(_))
    {
        ending.during(lookup.remove()).await;
    }
    node.stop.cancel();
    if let Some(running) = stage.running() {
        ending
            .during(close_coordinator(running.coordinator.clone()))
            .await;
    }
    ending.during(load_log::save_at_end(node)).await;
    ending.during(restore_identity_file(node)).await;
    let kept = stage.store().zip(standby_ticket(&ending.cause));
    let stopped = if let Some((store, ticket)) = kept.filter(|_| keeps_process) {
        server.detach();
        if let Some(opened) = stage.opened() {
            opened.peers.close();
        }
        tracing::info!("stopped; the process keeps its store and its clients");
        Stopped::Generation(store.clone(), with_lease(node, ticket.clone()))
    } else {
        Stopped::Process(end_process(ending, server).await)
    };
    node.events.flush();
    stopped
}

fn standby_ticket(cause: &Cause) -> Option<&StandbyTicket> {
    match cause {
        Cause::Replace(next) if next.adopt.is_none() => next.standby.as_ref(),
        _ => None,
    }
}

/// Only a quiesced node enters standby inside its process.
fn keeps_process(node: &SharedNode, cause: &Cause) -> bool {
    if !node.hold.is_active() || standby_ticket(cause).is_none() {
        return false;
    }
    let obstacle = in_process::obstacle(node);
    if let Some(why) = obstacle {
        tracing::info!("replacing the process, because {why}");
    }
    obstacle.is_none()
}

/// Clients do not wait for a process that ends, and their next requests should take new connections.
fn turn_clients_away(node: &SharedNode, server: &Server, cause: &Cause) {
    node.hold.release(node.admission.spare_slots(0));
    if let Cause::Replace(next) = cause {
        server.expect(match next.standby {
            Some(_) => Successor::InStandby,
            None => Successor::Serving,
        });
    }
}

/// Finishes the requests in flight, and notifies the other nodes.
async fn leave(node: &SharedNode) {
    finish_requests(node).await;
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

/// Closes what a [`Stopped::Generation`] has left open, if no generation can follow it.
pub async fn close_remains(server: &Server, store: &Store) {
    server.expect(Successor::InStandby);
    // a failure is logged, and the next process replays the log
    let _ = tokio::join!(server.close(LAST_ANSWERS), close_store(store));
}

async fn end_process(mut ending: Ending<'_>, server: &Server) -> Result<End, Failure> {
    let node = ending.node;
    // a signal may have cancelled a restart inside the process
    turn_clients_away(node, server, &ending.cause);
    let closed = match node.stage().store() {
        Some(store) => ending.during(close_store(store)).await,
        None => Ok(()),
    };
    ending.during(close_server(node, server)).await;
    let end = match ending.decide().await {
        Cause::Stop { .. } => {
            closed?;
            Ok(End::Stopped)
        }
        // if the store did not close cleanly, its log is replayed
        Cause::Replace(NextProcess { standby, adopt, .. }) => Ok(End::Replace {
            standby: standby.map(|ticket| with_lease(node, ticket)),
            adopts: adopt.is_some(),
        }),
        Cause::Fail(failure) => Err(failure),
    };
    tracing::info!("stopped");
    end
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

/// A shutdown in progress. It still receives orders, because one to stop cancels a pending restart.
struct Ending<'a> {
    node: &'a SharedNode,
    received: &'a mut OrderReceiver,
    cause: Cause,
}

impl Ending<'_> {
    /// Runs a step, and handles orders that arrive during it.
    async fn during<T>(&mut self, step: impl Future<Output = T>) -> T {
        tokio::pin!(step);
        loop {
            tokio::select! {
                done = &mut step => return done,
                Some(order) = self.received.recv() => self.handle_order(order),
            }
        }
    }

    /// The final cause, after the last step. A merge request is persisted only here, where nothing can
    /// reject it any more.
    async fn decide(mut self) -> Cause {
        self.drain_orders();
        if let Some(seeds) = self.merge_seeds() {
            let node = self.node;
            self.during(merge::persist_request(node, seeds)).await;
            self.drain_orders();
            if self.merge_seeds().is_none() {
                merge::cancel_request(self.node).await;
            }
        } else {
            merge::log_pending_request(self.node);
        }
        self.cause
    }

    fn drain_orders(&mut self) {
        while let Ok(order) = self.received.try_recv() {
            self.handle_order(order);
        }
    }

    fn merge_seeds(&self) -> Option<Vec<String>> {
        match &self.cause {
            Cause::Replace(again) => again.adopt.clone(),
            Cause::Stop { .. } | Cause::Fail(_) => None,
        }
    }

    fn handle_order(&mut self, order: Order) {
        let before = matches!(self.cause, Cause::Replace(_));
        let adopts = self.merge_seeds().is_some();
        self.cause = self.cause.clone().then(order);
        let why = match &self.cause {
            Cause::Stop { why } => why.clone(),
            Cause::Fail(failure) => failure.to_string(),
            Cause::Replace(_) => return,
        };
        if before {
            let id = &self.node.facts.id;
            show_waiting(self.node, &self.cause);
            let message = format!("{id} does not start again: {why}");
            let events = &self.node.events;
            events.info(EventCode::NodeStopping, Some(id), message);
            if adopts {
                merge::report_cancelled(self.node, "it was told to stop before it had restarted");
            }
        }
    }
}

fn stop_taking(node: &SharedNode, cause: &Cause) {
    let id = &node.facts.id;
    let why = cause.sentence();
    let message = format!("{id} is draining: {why}; other nodes take new requests");
    // before the phase changes, or a request in between would be refused
    node.control.update(|facts| facts.awaits_requests = true);
    show_waiting(node, cause);
    node.events.info(EventCode::NodeStopping, Some(id), message);
}

fn show_waiting(node: &SharedNode, cause: &Cause) {
    let waits = match cause {
        Cause::Replace(_) => format!("{STOPPING_REASON}, {}", cause.sentence()),
        Cause::Stop { .. } | Cause::Fail(_) => STOPPING_REASON.to_owned(),
    };
    node.control.update(|facts| {
        facts.phase = ProcessPhase::Stopping;
        facts.waiting_for = Some(waits);
        facts.awaits_requests &= !matches!(cause, Cause::Fail(_));
    });
}

async fn finish_requests(node: &SharedNode) {
    let until = Instant::now() + node.config.limits.drain_timeout;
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
    if store.poisoned().is_some() {
        // closing would fail with the same error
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
