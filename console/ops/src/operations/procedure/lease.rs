//! The lease that this console holds on every node while its procedure runs.
//!
//! The procedure's own task renews it, whatever the procedure waits for. If that task hangs or this console dies, the
//! lease expires, and the nodes serve again automatically. `daemon/node/src/lifecycle/lease.rs` has the rules by which a node
//! grants and refuses it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::{AbortHandle, Abortable, BoxFuture, abortable, join_all};
use ringmaster_client::{Client, Error as ClientError, admin::Node};
use ringmaster_shared::{
    api::procedure::{CANCELLED, LeaseAction, LeaseOrder, LeaseResponse, Procedure, ProcedureKind},
    error::ErrorCode,
    id::NodeId,
};
use tokio::{sync::Notify, time::timeout};

pub use crate::cluster::restart::LEASE_SECONDS;
use crate::{cluster::Target, collect::connect::operator};

/// Four renewals may be lost.
const RENEW_EVERY: Duration = Duration::from_secs(2);

/// Why the procedure has to stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lost {
    /// Another operator's procedure holds a node, and gives the orders from now on.
    TakenOver(String),
    /// A node had no contact to this console for too long, and serves again by itself.
    Expired(String),
}

/// The answer of a node to a lease order.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Granted,
    Lost(Lost),
    /// No answer, or a temporary failure.
    Silent(String),
}

/// Whether an order was refused because the node takes part in another procedure.
pub fn is_taken_over(error: &ClientError) -> bool {
    error.details()["procedure"].is_object()
}

fn verdict_of(answer: Result<LeaseResponse, ClientError>) -> Verdict {
    match answer {
        Ok(_) => Verdict::Granted,
        Err(e) if is_taken_over(&e) => Verdict::Lost(Lost::TakenOver(e.why().to_owned())),
        Err(e) if e.is(ErrorCode::Conflict) => Verdict::Lost(Lost::Expired(e.why().to_owned())),
        Err(e) => Verdict::Silent(e.to_string()),
    }
}

/// Renews a lease while it is polled, until the lease is ended or dropped.
pub type Renewals = Abortable<BoxFuture<'static, ()>>;

pub struct Lease {
    holder: Arc<Holder>,
    renewals: AbortHandle,
}

struct Holder {
    client: Client,
    nodes: Vec<Target>,
    /// The procedure this one takes over from.
    replaces: Option<String>,
    state: Mutex<State>,
    renew_now: Notify,
}

struct State {
    procedure: Procedure,
    /// Whether the current process of each node has granted the lease.
    granted: BTreeMap<NodeId, bool>,
    /// The node that has got the latest order to restart.
    restarting: Option<NodeId>,
    /// Its next process runs, so the lease only has to be renewed there.
    has_returned: bool,
    lost: Option<Lost>,
}

impl State {
    /// Whether a process that does not know the lease may take the node's place.
    fn awaits_process(&self, node: &NodeId) -> bool {
        self.restarting.as_ref() == Some(node) && !self.has_returned
    }
}

impl Lease {
    /// Begins it on all nodes, or on none. Consoles ask the nodes one by one in the same order, so if two
    /// begin at once, the first node refuses one of them.
    pub async fn begin(
        client: &Client,
        procedure: Procedure,
        mut nodes: Vec<Target>,
        replaces: Option<String>,
    ) -> Result<(Self, Renewals), String> {
        nodes.sort();
        let holder = Arc::new(Holder {
            client: client.clone(),
            nodes,
            replaces,
            renew_now: Notify::new(),
            state: Mutex::new(State {
                procedure,
                granted: BTreeMap::new(),
                restarting: None,
                has_returned: false,
                lost: None,
            }),
        });
        for node in &holder.nodes {
            let refused = match holder.ask(node).await {
                Verdict::Granted => continue,
                // in a takeover the other console is gone, and nodes may be down as well
                Verdict::Silent(_) if holder.replaces.is_some() => continue,
                Verdict::Lost(Lost::TakenOver(why) | Lost::Expired(why)) | Verdict::Silent(why) => {
                    why
                }
            };
            holder.end().await;
            return Err(refused);
        }
        let renewing = holder.clone();
        let renew: BoxFuture<()> = Box::pin(async move {
            loop {
                let _ = timeout(RENEW_EVERY, renewing.renew_now.notified()).await;
                renewing.renew().await;
            }
        });
        let (renew, renewals) = abortable(renew);
        Ok((Self { holder, renewals }, renew))
    }

    /// Sends orders with the ID of the procedure.
    pub fn orders(&self) -> Client {
        self.holder.client.in_procedure(&self.id())
    }

    pub fn id(&self) -> String {
        self.holder.lock().procedure.id.clone()
    }

    pub fn lost(&self) -> Option<Lost> {
        self.holder.lock().lost.clone()
    }

    /// The routes of a member for the orders of this procedure. Only the node that has granted the lease accepts them,
    /// so they need no other check of its identity, which would double their round trips.
    pub fn node<'a>(&self, target: &'a Target, orders: &'a Client) -> Node<'a> {
        if self.holder.lock().granted.get(&target.id) == Some(&true) {
            orders.node(&target.address)
        } else {
            target.node(orders)
        }
    }

    /// Reports the current step to all nodes.
    pub async fn at(&self, step: usize, title: &str) {
        self.set_step(step, title);
        self.renew().await;
    }

    /// [`Self::at`] in the background, while clients wait.
    pub fn report_soon(&self, step: usize, title: &str) {
        self.set_step(step, title);
        self.holder.renew_now.notify_one();
    }

    fn set_step(&self, step: usize, title: &str) {
        let procedure = &mut self.holder.lock().procedure;
        procedure.step = step;
        title.clone_into(&mut procedure.title);
    }

    /// Renews it on all nodes now, and begins it on processes that do not know it yet.
    pub async fn renew(&self) {
        self.holder.renew().await;
    }

    /// From now on `node` may return as a process that does not know the lease.
    pub fn restarts(&self, node: &NodeId) {
        let mut state = self.holder.lock();
        state.granted.insert(node.clone(), false);
        (state.restarting, state.has_returned) = (Some(node.clone()), false);
    }

    /// For the restarted node. Afterwards the lease is only renewed there, which that node refuses after a takeover.
    pub async fn begin_on_new_process(&self) {
        self.renew().await;
        self.holder.lock().has_returned = true;
    }

    /// The order to restart failed.
    pub fn stays(&self) {
        self.holder.lock().restarting = None;
    }

    /// With the end of the lease, the nodes learn that the operator has cancelled the procedure.
    pub fn mark_cancelled(&self) {
        CANCELLED.clone_into(&mut self.holder.lock().procedure.title);
    }

    /// `is_done`: the procedure was carried out. Otherwise the nodes learn how far a rolling restart came, so that
    /// the doctor can propose to continue it.
    pub async fn end(self, is_done: bool) {
        self.renewals.abort();
        let reached = self.holder.reached();
        if !is_done {
            self.holder.lock().procedure.step = reached;
        }
        self.holder.end().await;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewals.abort();
    }
}

impl Holder {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn renew(&self) {
        join_all(self.nodes.iter().map(|node| self.ask(node))).await;
    }

    /// Begins or renews the lease on one node.
    async fn ask(&self, node: &Target) -> Verdict {
        let order = {
            let state = self.lock();
            let is_granted = state.granted.get(&node.id) == Some(&true);
            let renews = is_granted && !state.awaits_process(&node.id);
            let action = if renews {
                LeaseAction::Renew
            } else {
                LeaseAction::Begin
            };
            self.order(&state, action)
        };
        let verdict = verdict_of(self.send(node, &order).await);
        let mut state = self.lock();
        // the node may have restarted since it was asked
        let restarts = state.awaits_process(&node.id);
        match &verdict {
            Verdict::Lost(Lost::Expired(_)) | Verdict::Silent(_) if restarts => {
                state.granted.insert(node.id.clone(), false);
            }
            Verdict::Lost(lost) => {
                state.lost.get_or_insert(lost.clone());
            }
            Verdict::Granted => {
                state.granted.insert(node.id.clone(), true);
            }
            // the gates decide how long a silent node is tolerated
            Verdict::Silent(_) => {}
        }
        verdict
    }

    async fn end(&self) {
        let order = self.order(&self.lock(), LeaseAction::End);
        // the lease expires on nodes that this does not reach
        join_all(self.nodes.iter().map(|node| self.send(node, &order))).await;
    }

    /// How many nodes a rolling restart has come to: that of the current step may still wait for its turn.
    fn reached(&self) -> usize {
        let state = self.lock();
        let procedure = &state.procedure;
        let before = procedure.step.saturating_sub(1);
        let current = procedure.nodes.get(before);
        before + usize::from(procedure.step > 0 && current == state.restarting.as_ref())
    }

    fn order(&self, state: &State, action: LeaseAction) -> LeaseOrder {
        LeaseOrder {
            action,
            procedure: state.procedure.clone(),
            lease_seconds: LEASE_SECONDS,
            replaces: self.replaces.clone(),
        }
    }

    async fn send(&self, node: &Target, order: &LeaseOrder) -> Result<LeaseResponse, ClientError> {
        let client = self.client.with_timeout(RENEW_EVERY);
        node.node(&client).lease(order).await
    }
}

/// Has a node forget its expired lease. The end of an unknown procedure does that, and leaves a held lease alone.
pub async fn forget_last(node: Node<'_>) -> Result<(), ClientError> {
    let procedure = Procedure {
        id: "dismissal".to_owned(),
        kind: ProcedureKind::RollingRestart,
        operator: operator(),
        step: 0,
        title: "dismiss".to_owned(),
        nodes: Vec::new(),
    };
    let order = LeaseOrder {
        action: LeaseAction::End,
        procedure,
        lease_seconds: LEASE_SECONDS,
        replaces: None,
    };
    node.lease(&order).await.map(drop)
}

#[cfg(test)]
mod tests {
    use fake_node::{FakeNode, ok};
    use serde_json::json;

    use super::*;
    use crate::fixture::{self, id};

    #[tokio::test]
    async fn a_lease_is_only_renewed_on_a_node_that_has_returned() {
        let status = fixture::cluster(3).status.expect("a status").value;
        let (name, actions) = (status.node.id.clone(), Arc::new(Mutex::new(Vec::new())));
        let log = Arc::clone(&actions);
        let node = FakeNode::start(move |request, body| {
            if request == "GET /api/v1/status" {
                return ok(&status);
            }
            log.lock().expect("one thread").push(body["action"].clone());
            ok(&json!({"node_id": status.node.id, "procedure": null}))
        })
        .await;
        let procedure = Procedure {
            id: "5f0c".to_owned(),
            kind: ProcedureKind::RollingRestart,
            operator: operator(),
            step: 1,
            title: String::new(),
            nodes: vec![name.clone(), id("other")],
        };
        let target = Target::new(name.clone(), fixture::CLUSTER, node.address.clone());
        let client = fixture::client(&[]);
        let begun = Lease::begin(&client, procedure, vec![target], None).await;
        let (lease, _) = begun.expect("granted");
        lease.restarts(&name);
        lease.renew().await;
        lease.begin_on_new_process().await;
        lease.renew().await;
        assert_eq!(
            *actions.lock().expect("one thread"),
            ["begin", "begin", "begin", "renew"]
        );
    }
}
