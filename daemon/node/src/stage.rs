//! How far the start of a node has come. A stage has all its parts, so code that takes [`Running`] cannot
//! find one missing.
//!
//! The HTTP API answers in every stage, so it asks the node for the current one.

use std::{ops::Deref, sync::Arc};

use ringd_gossip::GossipHandle;
use ringd_replication::{change_sets::ChangeSets, coordinator::Coordinator, replica::LocalReplica};
use ringd_rpc::peers::Peers;
use ringd_storage::Store;
use tokio::sync::watch;

use crate::{datagrams::ReceivedDatagrams, discovery::lookup::Lookup};

/// No part refers back to the node: a node that restarts inside its process has to release its data directory.
#[derive(Default)]
pub enum Stage {
    /// In standby, or before the store is open.
    #[default]
    Closed,
    /// The store is open, but other nodes cannot connect. A merge pushes its records in this stage.
    Isolated(Store),
    Opened(Box<Opened>),
    Running(Arc<Running>),
}

/// The parts of a node that other nodes can connect to. It may have no cluster yet.
#[derive(Clone)]
pub struct Opened {
    pub store: Store,
    pub peers: Peers,
    /// Shared with the coordinator.
    pub replica: LocalReplica,
    /// `None` until this node has a cluster. Connections from before that stay open.
    pub gossip_started: watch::Receiver<Option<GossipHandle>>,
    pub arrived: ReceivedDatagrams,
    /// The discovery service, if one is configured.
    pub lookup: Option<Arc<Lookup>>,
}

/// The parts of a node that belongs to a cluster.
pub struct Running {
    pub opened: Opened,
    pub gossip: GossipHandle,
    pub coordinator: Coordinator,
    pub change_sets: ChangeSets,
}

impl Deref for Running {
    type Target = Opened;

    fn deref(&self) -> &Opened {
        &self.opened
    }
}

/// How a start ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Started {
    Runs,
    /// A step is done; the next one needs a new process.
    Again {
        why: String,
    },
}

impl Stage {
    pub fn store(&self) -> Option<&Store> {
        match self {
            Self::Isolated(store) => Some(store),
            _ => self.opened().map(|opened| &opened.store),
        }
    }

    pub fn opened(&self) -> Option<&Opened> {
        match self {
            Self::Opened(opened) => Some(opened),
            _ => self.running().map(|running| &running.opened),
        }
    }

    pub fn running(&self) -> Option<&Arc<Running>> {
        match self {
            Self::Running(running) => Some(running),
            _ => None,
        }
    }
}
