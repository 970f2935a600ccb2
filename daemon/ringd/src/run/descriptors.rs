//! Raises the limit of open files, and divides the descriptors by purpose.
//!
//! Clients must not use them up. The store opens files at run time, and the node stops when that fails.
//! Without connections to other nodes there is no quorum.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Enough for any number of connections this node takes; some systems refuse more.
const WANTED: u64 = 65_536;
/// For the store and for outgoing connections.
const RESERVE: u64 = 512;
/// Connections that other nodes open: five each, for far more nodes than a cluster has.
const NODES: u64 = 4096;
/// The same when descriptors are scarce.
const NODES_MIN: u64 = 256;
/// Connections that have not sent a request yet, beyond those of clients.
const NEWCOMERS: u64 = 256;

/// How many connections there may be to this node's port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connections {
    pub clients: usize,
    pub nodes: usize,
    pub newcomers: usize,
}

/// Raises the soft limit as far as possible, and returns how many connections it allows, at most `wanted`
/// from clients.
pub fn connections(wanted: usize) -> Connections {
    let limit = getrlimit(Resource::Nofile);
    let goal = limit.maximum.unwrap_or(WANTED).min(WANTED);
    if limit.current.is_some_and(|current| current < goal) {
        let raised = Rlimit {
            current: Some(goal),
            maximum: limit.maximum,
        };
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            tracing::debug!("cannot raise the limit of open files: {error}");
        }
    }
    let descriptors = getrlimit(Resource::Nofile).current;
    let connections = share_out(descriptors.unwrap_or(u64::MAX), wanted);
    if connections.clients < wanted {
        tracing::warn!(
            "the limit of open files is too low for {wanted} client connections; accepting at most {}. Raise it with ulimit -n",
            connections.clients
        );
    }
    connections
}

/// With few descriptors, clients still get at least three eighths of them.
fn share_out(descriptors: u64, wanted: usize) -> Connections {
    let reserve = RESERVE.min(descriptors / 4);
    let nodes = (descriptors / 16).clamp(NODES_MIN.min(descriptors / 4), NODES);
    let newcomers = NEWCOMERS.min(descriptors / 8);
    let count = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
    Connections {
        clients: wanted.min(count(descriptors - reserve - nodes - newcomers)),
        nodes: count(nodes),
        newcomers: count(newcomers),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_descriptors_for_the_rest() {
        let shares = |descriptors, wanted| {
            let c = share_out(descriptors, wanted);
            (c.clients, c.nodes, c.newcomers)
        };
        assert_eq!(shares(65_536, 16_384), (16_384, 4096, 256));
        assert_eq!(shares(65_536, 1_000_000), (60_672, 4096, 256));
        assert_eq!(shares(20_000, 16_384), (16_384, 1250, 256));
        assert_eq!(shares(1024, 16_384), (384, 256, 128));
        assert_eq!(shares(256, 16_384), (96, 64, 32));
        assert_eq!(shares(0, 16_384), (0, 0, 0));
        assert!(connections(10).clients <= 10);
    }
}
