//! The only receiver of commands and orders. It passes each to the [`State`], and carries out the effect.
//!
//! An input and the publication of its result are one step, so two inputs never see the same state.

use std::{convert::Infallible, future::pending, time::Duration};

use ringd_base::{failure::Failure, time};
use ringmaster_shared::{
    api::health::WaitingCause,
    event::EventCode,
    member::{Lifecycle, STOPPING_REASON},
};
use tokio::time::{sleep, timeout};

use super::inspect::{self, NextBinary};
use crate::{
    Node, SharedNode,
    lifecycle::{
        preflight,
        state::{Cause, Command, Effect, Input, Order, Refusal, Situation, State},
        ticket::StandbyTicket,
    },
    membership::{entry, merge},
    stage::Started,
    status::health::available,
};

/// Between two attempts to end a standby whose data directory is gone or incomplete.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a node that has a quorum waits for the other restarted nodes, which `consistency=all` needs.
const MEMBERS_TIMEOUT: Duration = Duration::from_millis(500);

impl Node {
    pub fn order(&self, order: Order) {
        notify(self, Input::Order(order));
    }
}

/// Gives an input that cannot be refused, which is any but a command.
pub fn notify(node: &Node, input: Input) {
    let _ = apply(node, input, &|| {});
}

/// Gives a command, with a check of the next start if it needs one. `on_accept` runs before the effect, so that the
/// events of the command come before those that it causes.
pub async fn command(
    node: &Node,
    binary: &dyn NextBinary,
    command: Command,
    is_of_procedure: bool,
    on_accept: &(dyn Fn() + Sync),
) -> Result<Effect, Refusal> {
    let mut check = None;
    loop {
        let input = input_for(node, command.clone(), is_of_procedure, check).await;
        match apply(node, input, on_accept)? {
            Effect::Check => check = Some(inspect::check(node, binary).await),
            effect => return Ok(effect),
        }
    }
}

/// Why [`command`] would refuse, if it would. Changes nothing.
pub async fn test(
    node: &Node,
    binary: &dyn NextBinary,
    command: Command,
    is_of_procedure: bool,
) -> Result<(), Refusal> {
    let mut check = None;
    loop {
        let input = input_for(node, command.clone(), is_of_procedure, check).await;
        match node.state.get().on(input)? {
            Effect::Check => check = Some(inspect::check(node, binary).await),
            _ => return Ok(()),
        }
    }
}

async fn input_for(
    node: &Node,
    command: Command,
    is_of_procedure: bool,
    check: Option<preflight::Check>,
) -> Input {
    let mut changes = inspect::changes(node);
    // the clients of a procedure are waiting, and the store is judged again when it opens
    if !is_of_procedure && matches!(node.state.get(), State::Standby { .. }) {
        changes.directory |= !inspect::has_current_store(node).await;
    }
    let situation = Situation {
        is_of_procedure,
        changes,
        check,
    };
    Input::Command(command, Box::new(situation))
}

fn apply(node: &Node, input: Input, on_accept: &dyn Fn()) -> Result<Effect, Refusal> {
    let mut outcome = Ok(Effect::None);
    node.state.current.send_if_modified(|state| {
        let before = state.clone();
        outcome = state.on(input);
        if let Ok(effect) = &outcome
            && *effect != Effect::Check
        {
            on_accept();
            publish(node, state, effect);
            carry_out(node, state, effect);
        }
        *state != before
    });
    outcome
}

fn publish(node: &Node, state: &State, effect: &Effect) {
    node.control.update(|facts| {
        facts.phase = state.phase();
        if let Effect::Start { .. } = effect {
            facts.waiting_for = None;
        }
        if let State::Stopping(cause) = state {
            facts.stop_reason = Some(match cause {
                Cause::Restart(_) => format!("{STOPPING_REASON}, {}", cause.sentence()),
                Cause::Stop { .. } | Cause::Fail(_) => STOPPING_REASON.to_owned(),
            });
            facts.awaits_requests |= matches!(effect, Effect::ShutDown { .. });
            facts.awaits_requests &= !matches!(cause, Cause::Fail(_));
        }
    });
}

fn carry_out(node: &Node, state: &State, effect: &Effect) {
    let id = &node.facts.id;
    match (effect, state) {
        (Effect::HoldRequests, _) => node.hold.begin(),
        (Effect::ReleaseRequests, _) => node.hold.release(node.admission.spare_slots(0)),
        (Effect::Start { seeds, unapplied }, _) => {
            if let Some(why) = unapplied {
                tracing::error!("starting with the old settings, because {why}");
            }
            node.state.seeds.lock().clone_from(seeds);
        }
        (Effect::ShutDown { .. }, State::Stopping(cause)) => {
            let why = cause.sentence();
            let message = format!("{id} is draining: {why}; other nodes take new requests");
            node.events.info(EventCode::NodeStopping, Some(id), message);
            if node.hold.is_active()
                && let Some(why) = preflight::new_process(inspect::changes(node))
            {
                tracing::info!("replacing the process, because {why}");
            }
        }
        (Effect::CancelRestart { why, was_merge }, _) => {
            let message = format!("{id} does not start again: {why}");
            node.events.info(EventCode::NodeStopping, Some(id), message);
            if *was_merge {
                merge::report_cancelled(node, "it was told to stop before it had restarted");
            }
        }
        _ => {}
    }
}

/// Takes a generation through its standby and its `start`, which gets the seeds. Returns when it has to shut down.
pub async fn run<F>(
    node: &SharedNode,
    binary: &dyn NextBinary,
    start: impl FnOnce(Vec<String>) -> F,
) where
    F: Future<Output = Result<Started, Failure>>,
{
    let live = async {
        wait_in_standby(node, binary).await;
        let ordered = node.state.seeds.lock().take();
        match start(entry::seeds_to_use(node, ordered)).await {
            Ok(Started::Runs) => {}
            Ok(Started::Again { why }) => node.order(Order::Restart { why, adopt: None }),
            Err(failure) => node.order(Order::Fail(failure)),
        }
        pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        _ = node.state.cause() => {}
        never = live => match never {},
        never = follow_lease(node) => match never {},
        never = node.hold.release_after_restart(|| serves_again(node)) => match never {},
    }
}

/// Returns the spare admission slots.
async fn serves_again(node: &Node) -> usize {
    let mut states = node.lifecycle.watch();
    let is_starting = |lifecycle| matches!(lifecycle, Lifecycle::Standby | Lifecycle::Joining);
    drop(states.wait_for(|now| !is_starting(now.lifecycle)).await);
    if let Some((running, restart)) = node.running().zip(node.leases.status()) {
        let mut lists = running.gossip.watch();
        let has_all = lists.wait_for(|members| {
            let found = available(members);
            restart.procedure.nodes.iter().all(|id| found.contains(id))
        });
        drop(timeout(MEMBERS_TIMEOUT, has_all).await);
    }
    node.admission.spare_slots(0)
}

async fn follow_lease(node: &Node) -> Infallible {
    let is_quiesced = |state: &State| matches!(state, State::Quiesced { .. }).then_some(());
    loop {
        node.state.until(is_quiesced).await;
        node.leases.ended().await;
        notify(node, Input::LeaseEnded);
    }
}

/// Returns when the node may start.
async fn wait_in_standby(node: &Node, binary: &dyn NextBinary) {
    loop {
        match node.state.get() {
            State::Standby { ticket, .. } => {
                let has_changed = |state: &State| match state {
                    State::Standby { ticket: now, .. } if *now == ticket => None,
                    _ => Some(()),
                };
                tokio::select! {
                    biased;
                    () = node.state.until(has_changed) => {}
                    () = time_out(node, binary, &ticket) => {}
                }
            }
            State::Stopping(_) => return pending().await,
            State::Starting | State::Running | State::Quiesced { .. } => return,
        }
    }
}

async fn time_out(node: &Node, binary: &dyn NextBinary, ticket: &StandbyTicket) {
    tracing::info!("in standby: {}", ticket.reason);
    let had_lease = wait_out(node, ticket).await;
    let over = if had_lease {
        "the lease of the procedure has expired"
    } else {
        "the hold time is over"
    };
    tracing::warn!("{over}; starting automatically");
    let timed_out = || Command::Timeout(ticket.clone());
    while let Err(refusal) = command(node, binary, timed_out(), had_lease, &|| {}).await {
        show_waiting(node, format!("an operator, because it {refusal}"));
        sleep(RETRY_PAUSE).await;
    }
}

/// Waits for the end of the hold time. A lease replaces that, also one that begins later. Returns whether there was one.
async fn wait_out(node: &Node, ticket: &StandbyTicket) -> bool {
    let (mut leases, mut had_lease) = (node.leases.watch(), ticket.lease.is_some());
    loop {
        let rest_ms = if let Some(held) = node.leases.status() {
            had_lease = true;
            let (kind, operator) = (held.procedure.kind, held.procedure.operator);
            show_waiting(node, format!("the {kind} by {operator} to start it"));
            held.lease_ms
        } else if had_lease {
            return true;
        } else {
            let until = time::timestamp_of_ms(ticket.hold_until);
            show_waiting(
                node,
                format!("an order to start, or {until:.0} ({})", ticket.reason),
            );
            ticket.remaining_ms(time::unix_ms())
        };
        tokio::select! {
            // renewed, taken over or ended; the node has the sender, so this cannot fail
            _ = leases.changed() => {}
            () = sleep(Duration::from_millis(rest_ms)) => return had_lease,
        }
    }
}

fn show_waiting(node: &Node, what: String) {
    if node
        .control
        .facts()
        .waiting_for
        .is_none_or(|(_, shown)| shown != what)
    {
        tracing::info!("waiting for {what}");
        node.control
            .update(|facts| facts.wait_for(WaitingCause::Other, what));
    }
}
