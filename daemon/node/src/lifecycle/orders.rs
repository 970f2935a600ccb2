//! Orders that stop or restart a running node: from operators, signals and fatal errors.

use ringd_base::failure::Failure;
use tokio::sync::mpsc;

use crate::lifecycle::ticket::StandbyTicket;

/// More are refused; each order ends or restarts the node anyway.
const QUEUE: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    Stop {
        why: String,
    },
    /// Replace the process image and start again, with `adopt` to merge into the cluster of these seeds.
    Restart {
        why: String,
        adopt: Option<Vec<String>>,
    },
    /// Restart into standby; in standby, replace the ticket.
    Standby(StandbyTicket),
    /// Leave standby. `None`: the configured seeds.
    Start {
        seeds: Option<Vec<String>>,
    },
    /// Stop with a fatal error.
    Fail(Failure),
}

pub type OrderSender = mpsc::Sender<Order>;
pub type OrderReceiver = mpsc::Receiver<Order>;

pub fn channel() -> (OrderSender, OrderReceiver) {
    mpsc::channel(QUEUE)
}
