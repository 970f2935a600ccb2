//! Standby: the port answers, but nothing is served until it is started.
//!
//! The node starts automatically when the lease of the procedure that ordered the standby expires or,
//! without a procedure, when the hold time is over.

use std::time::Duration;

use ringd_base::time;

use crate::{
    SharedNode,
    lifecycle::{
        orders::{Order, OrderReceiver},
        shutdown_cause::Cause,
        ticket::StandbyTicket,
    },
};

/// How the standby ended.
pub enum StandbyEnd {
    Start { seeds: Option<Vec<String>> },
    End(Cause),
}

/// What ends the standby by itself.
struct Wait {
    /// To be shown; stays the same while a lease is renewed.
    what: String,
    rest: Duration,
}

pub async fn hold(
    node: &SharedNode,
    mut ticket: StandbyTicket,
    received: &mut OrderReceiver,
) -> StandbyEnd {
    tracing::info!("in standby: {}", ticket.reason);
    let mut leases = node.leases.watch();
    let mut shown = String::new();
    loop {
        let wait = wait(node, &mut ticket);
        if wait.what != shown {
            shown.clone_from(&wait.what);
            tracing::info!("waiting for {shown}");
            node.control
                .update(|facts| facts.waiting_for = Some(wait.what));
        }
        let order = tokio::select! {
            order = received.recv() => order,
            // renewed, taken over or ended; the sender is part of the node, so it is never gone here
            _ = leases.changed() => continue,
            () = tokio::time::sleep(wait.rest) => {
                let over = if ticket.lease.is_some() {
                    "the lease of the procedure has expired"
                } else {
                    "the hold time is over"
                };
                tracing::warn!("{over}; starting automatically");
                return StandbyEnd::Start { seeds: None };
            }
        };
        match order {
            Some(Order::Start { seeds }) => return StandbyEnd::Start { seeds },
            Some(Order::Standby(longer)) => ticket = longer,
            Some(order) => {
                if let Some(cause) = Cause::of(order) {
                    return StandbyEnd::End(cause);
                }
            }
            None => {
                let why = "the order channel is closed".to_owned();
                return StandbyEnd::End(Cause::Stop { why });
            }
        }
    }
}

/// A lease that begins during the standby replaces the hold time.
fn wait(node: &SharedNode, ticket: &mut StandbyTicket) -> Wait {
    let now = time::unix_ms();
    if let Some(held) = node.leases.status() {
        ticket.lease = node.leases.carry(now);
        let (kind, operator) = (held.procedure.kind, held.procedure.operator);
        return Wait {
            what: format!("the {kind} by {operator} to start it"),
            rest: Duration::from_millis(held.lease_ms),
        };
    }
    let rest = match ticket.lease {
        Some(_) => 0,
        None => ticket.remaining_ms(now),
    };
    let until = time::timestamp_of_ms(ticket.hold_until);
    Wait {
        what: format!("an order to start, or {until:.0} ({})", ticket.reason),
        rest: Duration::from_millis(rest),
    }
}
