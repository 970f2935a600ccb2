//! What each operation needs, and what it achieves. Plans, refusals, the dashboard's menu and the doctor all ask here.
//!
//! An unmet need leads to the operation that achieves it, so neither a refusal nor a finding proposes a command that
//! would be refused. [`checks`] evaluates the needs. Pure.

pub mod checks;

use ringmaster_shared::{
    api::procedure::{Procedure, ProcedureKind},
    id::NodeId,
};
use strum::EnumIter;

use super::fix::Operation;
use crate::cluster::{Cluster, change::candidates, restart::awaits_restart, split::Sides};

/// The operations that change nodes or the ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumIter)]
pub enum OperationKind {
    Drain,
    Resume,
    Standby,
    /// Ends a standby.
    Start,
    /// Any other admin command for single nodes.
    Order,
    Restart,
    RollingRestart,
    CleanRestart,
    /// Takes the leases of another console's restart, to continue it.
    Finish,
    /// Continues that clean restart, once it has the leases.
    TakeOver,
    Merge,
    Join,
    Leave,
    /// Also a replacement.
    Remove,
    Rebalance,
    /// Changes the replication factor.
    Replicas,
    /// Accepts a loss for all members.
    Refill,
}

/// A condition on the cluster, or on the nodes that an operation depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumIter)]
pub enum Need {
    /// The members that run have this release or the one before it, and the cluster has left its rollback window.
    SupportedRelease,
    NoOtherRestart,
    OneCluster,
    OpenPaths,
    /// Some node that answers has a ring.
    Ring,
    /// An endpoint leads to the nodes, if the console uses forwarded ports.
    Endpoint,
    /// If the console uses forwarded ports, there is one for each node and each live member. They need not answer yet.
    EveryEndpoint,
    /// The nodes answer the console.
    Answers,
    /// The members that the operation leaves out neither answer the console nor the other members.
    OthersAreDown,
    /// The node is not merely cut off from the others.
    NotCutOff,
    /// The members do not consider the node alive.
    NotConsideredAlive,
    /// The members that gain partitions run. The planning node takes one that has just ended for alive.
    ReceiversRun,
    NoRingChange,
    NotInStandby,
    NotDrained,
    Serving,
    SeenAlive,
    /// No node outside the ring takes part in gossip.
    NoOutsiders,
    /// The doctor finds nothing that a restart could make worse.
    NoGraveFinding,
    RoomForHints,
    /// Every partition has a quorum; for a merge, in the cluster that remains.
    Quorum,
    /// Every partition has a quorum without any one of the nodes.
    Redundancy,
    /// No partition loses its quorum while all the nodes are away.
    KeepsQuorum,
    /// Another node answers the clients.
    OtherNodeServes,
    /// No live member of the remaining cluster has the ID of a node that merges.
    NoNamesake,
    /// The nodes could start with the binary and the settings on their disks.
    NextStart,
    /// The nodes would return at their addresses.
    SameAddress,
    /// The console will reach a node at its new port, if it reaches the node only through a forwarded one.
    SameEndpoint,
    /// The nodes run the binary and the settings on their disks. No operation needs it, but several achieve it.
    UpToDate,
}

impl OperationKind {
    /// In the order in which they have to be met.
    pub fn needs(self) -> &'static [Need] {
        #[allow(clippy::enum_glob_use, reason = "the lists name nearly all variants")]
        use Need::*;
        match self {
            Self::Drain => &[Endpoint, Answers, OtherNodeServes],
            Self::Resume | Self::Order => &[Endpoint, Answers],
            Self::Start => &[Endpoint, Answers, NoOtherRestart, NextStart, SameEndpoint],
            Self::Standby | Self::Restart => &[
                SupportedRelease,
                Endpoint,
                Answers,
                KeepsQuorum,
                NoOtherRestart,
                NextStart,
                SameEndpoint,
            ],
            Self::RollingRestart => &[
                SupportedRelease,
                NoOtherRestart,
                OneCluster,
                OpenPaths,
                Ring,
                Answers,
                NoRingChange,
                NotInStandby,
                NotDrained,
                Serving,
                SeenAlive,
                NoGraveFinding,
                RoomForHints,
                Redundancy,
                NextStart,
                SameAddress,
            ],
            Self::CleanRestart => &[
                SupportedRelease,
                NoOtherRestart,
                OneCluster,
                OpenPaths,
                OthersAreDown,
                Answers,
                Ring,
                NoRingChange,
                NotInStandby,
                NotDrained,
                Serving,
                NoOutsiders,
                NextStart,
                SameAddress,
            ],
            // a node that is between two processes does not answer, and the takeover waits for it
            Self::Finish => &[SupportedRelease, EveryEndpoint, NextStart],
            // its nodes are between serving and standby, and the paths between them fail
            Self::TakeOver => &[
                SupportedRelease,
                NoOtherRestart,
                OneCluster,
                Answers,
                Ring,
                NoRingChange,
                NoOutsiders,
            ],
            Self::Merge => &[
                SupportedRelease,
                NoOtherRestart,
                NoNamesake,
                NotInStandby,
                NextStart,
                SameAddress,
                Quorum,
            ],
            Self::Refill => &[Ring, EveryEndpoint, Answers, NotInStandby, SeenAlive],
            Self::Join | Self::Leave => &[
                SupportedRelease,
                OpenPaths,
                ReceiversRun,
                NoRingChange,
                Quorum,
            ],
            Self::Remove => &[
                SupportedRelease,
                NotCutOff,
                NotConsideredAlive,
                OpenPaths,
                ReceiversRun,
                NoRingChange,
                Quorum,
            ],
            Self::Rebalance => &[
                SupportedRelease,
                OpenPaths,
                ReceiversRun,
                NoRingChange,
                Answers,
                NotInStandby,
            ],
            Self::Replicas => &[
                SupportedRelease,
                OpenPaths,
                ReceiversRun,
                NoRingChange,
                SeenAlive,
                NotInStandby,
                Quorum,
            ],
        }
    }

    pub fn achieves(self) -> Option<Need> {
        match self {
            Self::Resume => Some(Need::NotDrained),
            Self::Start => Some(Need::NotInStandby),
            Self::Restart | Self::RollingRestart => Some(Need::UpToDate),
            Self::Merge => Some(Need::OneCluster),
            Self::Join => Some(Need::NoOutsiders),
            Self::Drain
            | Self::Standby
            | Self::Order
            | Self::CleanRestart
            | Self::Finish
            | Self::TakeOver
            | Self::Leave
            | Self::Remove
            | Self::Rebalance
            | Self::Replicas
            | Self::Refill => None,
        }
    }
}

/// An operation with the nodes that it works on.
#[derive(Debug, Clone)]
pub struct Request {
    pub kind: OperationKind,
    /// For a replacement, the dead node and then its successor.
    pub nodes: Vec<NodeId>,
    /// Of a ring change that has its plan.
    pub receivers: Vec<NodeId>,
    /// Of a merge, in place of `nodes`: nodes of two clusters may have the same ID.
    pub sides: Option<Sides>,
    /// The address of its node, if the member list has another one or none. Only the needs of that node itself are known then.
    pub at: Option<String>,
    /// The ID of the procedure, if it has its lease already.
    pub procedure: Option<String>,
}

/// A need that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unmet {
    pub need: Need,
    /// The nodes that it fails for, if any.
    pub nodes: Vec<NodeId>,
    /// The address of the first of them, if the members do not lead there.
    pub own_endpoint: Option<String>,
    /// Without a full stop.
    pub why: String,
    /// It ends without an operator.
    pub is_passing: bool,
}

impl Request {
    pub fn new(kind: OperationKind, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Self {
            kind,
            nodes: nodes.into_iter().collect(),
            receivers: Vec::new(),
            sides: None,
            at: None,
            procedure: None,
        }
    }

    pub fn merge(sides: Sides) -> Self {
        Self {
            sides: Some(sides),
            ..Self::new(OperationKind::Merge, [])
        }
    }

    /// In the order of [`OperationKind::needs`].
    pub fn unmet<'a>(&'a self, cluster: &'a Cluster) -> impl Iterator<Item = Unmet> + 'a {
        self.kind
            .needs()
            .iter()
            .filter(|need| {
                self.at.is_none()
                    || matches!(
                        need,
                        Need::NoOtherRestart | Need::NextStart | Need::KeepsQuorum
                    )
            })
            .filter_map(move |need| checks::unmet(*need, self, cluster))
    }

    /// The refusal for the first unmet need.
    pub fn check(&self, cluster: &Cluster) -> Result<(), String> {
        self.unmet(cluster)
            .next()
            .map_or(Ok(()), |unmet| Err(unmet.refusal(cluster)))
    }
}

impl Unmet {
    /// The operation that achieves the need. It may have unmet needs itself.
    pub fn remedy(&self, cluster: &Cluster) -> Option<Operation> {
        // a node moves to its new address in a restart of its own
        let wanted = if self.need == Need::SameAddress {
            Need::UpToDate
        } else {
            self.need
        };
        let (first, mut waiting) = (self.nodes.first().cloned(), candidates(cluster));
        waiting.retain(|id| self.nodes.contains(id));
        let sides =
            (wanted == Need::OneCluster).then(|| cluster.proposed_merge(cluster.picture_ms()));
        let options = [
            first.clone().map(Operation::Resume),
            Some(Operation::Start(self.nodes.clone())),
            first.map(Operation::Restart),
            sides
                .flatten()
                .map(|Sides { losing, into }| Operation::Merge { losing, into }),
            (!waiting.is_empty()).then_some(Operation::Join(waiting)),
        ];
        let found = options
            .into_iter()
            .flatten()
            .find(|option| option.achieves(cluster) == Some(wanted))?;
        Some(match self.own_endpoint.clone() {
            Some(at) => Operation::At(at, Box::new(found)),
            None => found,
        })
    }

    /// The reason, and a command that works if there is one.
    pub fn refusal(&self, cluster: &Cluster) -> String {
        let why = &self.why;
        let Some(remedy) = self.remedy(cluster) else {
            return why.clone();
        };
        let arguments = remedy.arguments("").unwrap_or_default();
        match &remedy {
            _ if remedy.unmet(cluster).is_some() => {
                format!("{why}; `ringmaster doctor` has the steps")
            }
            Operation::At(at, _) => {
                format!("{why}; first run `ringmaster {arguments} --endpoint {at}`")
            }
            _ => format!("{why}; first run `ringmaster {arguments}`"),
        }
    }
}

impl Operation {
    /// `None` for one without known needs.
    fn request(&self, cluster: &Cluster) -> Option<Request> {
        use OperationKind as Kind;
        let members = || cluster.ring_members().cloned().collect();
        let (kind, nodes) = match self.clone() {
            Self::Merge { losing, into } => return Some(Request::merge(Sides { losing, into })),
            Self::At(at, operation) => {
                let (at, request) = (Some(at), operation.request(cluster)?);
                return Some(Request { at, ..request });
            }
            Self::CleanRestart => (Kind::CleanRestart, members()),
            Self::RollingRestart => (Kind::RollingRestart, members()),
            Self::RestartOutdated => (Kind::RollingRestart, outdated(cluster)),
            Self::FinishRestart => {
                let running = cluster.procedure_under_way(cluster.picture_ms())?;
                (Kind::Finish, nodes_left(&running.procedure).to_vec())
            }
            Self::Restart(node) => (Kind::Restart, vec![node]),
            Self::Start(nodes) => (Kind::Start, nodes),
            Self::Drain(node) => (Kind::Drain, vec![node]),
            Self::Resume(node) => (Kind::Resume, vec![node]),
            Self::AcceptLoss(node) => (Kind::Order, vec![node]),
            Self::AcceptClusterLoss => (Kind::Refill, members()),
            Self::Repair => (Kind::Order, members()),
            Self::Join(nodes) => (Kind::Join, nodes),
            Self::Remove(node) => (Kind::Remove, vec![node]),
            Self::Replace { dead, with } => (Kind::Remove, vec![dead, with]),
            Self::Rebalance => (Kind::Rebalance, Vec::new()),
            Self::OpenDashboard(_)
            | Self::Diagnose(_)
            | Self::ReadCanary(_)
            | Self::ListSiblings
            | Self::ReadSiblings
            | Self::ShowLoad
            | Self::ShowSizes
            | Self::ListLocks
            | Self::SaveRing
            | Self::EnableDatabases
            | Self::AbortRestart
            | Self::DismissRestart(_)
            | Self::Seed { .. }
            | Self::CancelChange => return None,
        };
        Some(Request::new(kind, nodes))
    }

    fn achieves(&self, cluster: &Cluster) -> Option<Need> {
        self.request(cluster)?.kind.achieves()
    }

    /// The first need for which it would be refused.
    pub fn unmet(&self, cluster: &Cluster) -> Option<Unmet> {
        let request = self.request(cluster)?;
        // a merge waits for the needs that end automatically
        let mut all = request.unmet(cluster);
        all.find(|unmet| !(unmet.is_passing && request.kind == OperationKind::Merge))
    }

    /// Operations on single nodes that together achieve the same; empty if there are none.
    pub(super) fn node_by_node(&self, cluster: &Cluster) -> Vec<Self> {
        let nodes = self
            .request(cluster)
            .into_iter()
            .flat_map(|request| request.nodes);
        let singles = nodes.map(Self::Restart);
        singles
            .filter(|single| single.achieves(cluster) == self.achieves(cluster))
            .collect()
    }
}

/// The nodes that a takeover of this procedure restarts.
pub fn nodes_left(taken: &Procedure) -> &[NodeId] {
    let done = match taken.kind {
        ProcedureKind::CleanRestart => 0,
        ProcedureKind::RollingRestart => taken.step.saturating_sub(1),
    };
    taken.nodes.get(done..).unwrap_or_default()
}

/// The members that [await a restart](awaits_restart).
pub fn outdated(cluster: &Cluster) -> Vec<NodeId> {
    let waiting = cluster.statuses().filter(|own| awaits_restart(&own.node));
    waiting.map(|own| own.node.id.clone()).collect()
}
