//! Has all nodes serve again, after a clean restart that ended early or for an aborted procedure.

use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream::FuturesUnordered};
use ringmaster_client::{
    Client,
    admin::{Node, Order},
};
use ringmaster_shared::{
    api::admin::StartOrder,
    id::{Generation, NodeId},
    member::Lifecycle,
};
use tokio::time::{sleep, timeout};

use super::{
    POLL_MAX, Runner, Stop, poll_pause,
    watchdog::{Processes, guarding},
};
use crate::{
    cluster::{
        Target,
        restart::{DrainCause, is_progressing},
        state::describe_state,
    },
    collect::{Probes, Snapshot, collector::ask_each},
    format::with_node_id,
    operations::{
        procedure::{
            Gate,
            clean::gates,
            gate_timeout::GateTimeout,
            lease::{LEASE_SECONDS, is_taken_over},
        },
        progress::{Procedure, ProcedureKind, StepState},
    },
};

/// How long a node may be silent before it is left to itself.
const SILENT_MAX: Duration = Duration::from_secs(LEASE_SECONDS + 2);
/// One look at the started nodes delays the orders to the others by at most this.
const LOOK_MAX: Duration = Duration::from_secs(1);
/// How long the runner waits for the first write after the start. It only measures the outage.
const MEASURE_MAX: Duration = Duration::from_secs(5);

impl Runner {
    /// Takes a procedure over and has every node serve again.
    pub(super) async fn abort(&mut self, taken: &Procedure) -> Result<String, Stop> {
        let titles = ["take over", "start all"].map(str::to_owned).to_vec();
        self.record.lay_out(taken.nodes.clone(), titles);
        self.record.open(0);
        let snapshot = self.snapshot(Probes::None).await?;
        self.take_lease(&snapshot.in_order_of(&taken.nodes)).await?;
        let done = format!("from {}", taken.operator);
        self.record.close(StepState::Done, done);
        self.open(1).await?;
        // again, because the other console gave orders until now
        let snapshot = self.snapshot(Probes::None).await?;
        let held = snapshot.members().filter(|(_, view)| match view {
            Ok(view) => {
                view.status.node.lifecycle == Lifecycle::Standby
                    || DrainCause::of(&view.status) == Some(DrainCause::Stopping)
            }
            // the port is closed while the process restarts
            Err(_) => true,
        });
        self.sent = held.map(|(target, _)| target.id.clone()).collect();
        self.sent.retain(|id| taken.nodes.contains(id));
        if !self.sent.is_empty() {
            self.start_all(&snapshot, None).await;
        }
        // so that a node that enters standby only now does not wait for orders
        if let Some(lease) = self.lease.take() {
            lease.end(true).await;
        }
        let (client, nodes) = (self.client.clone(), snapshot.in_order_of(&taken.nodes));
        let serve = self
            .gate(|| async { gates::all_serve(&ask_each(&client, &nodes, Node::status).await) });
        let detail = match taken.kind {
            ProcedureKind::CleanRestart => {
                guarding(&client, &nodes, Processes::Replaced, serve).await?
            }
            ProcedureKind::RollingRestart => serve.await?,
        };
        self.record.close(StepState::Done, detail);
        Ok(format!("{} by {} aborted", taken.kind, taken.operator))
    }

    /// Starts all nodes that were sent to standby, at once. Each outcome is logged as soon as it is known.
    /// A `lost` node that still runs starts automatically when the lease ends.
    pub(super) async fn start_all(&mut self, before: &Snapshot, lost: Option<&NodeId>) {
        let Ok(orders) = self.orders() else { return };
        let mut open = self.sent.clone();
        open.retain(|id| Some(id) != lost);
        let sent = before
            .members()
            .filter(|(target, _)| open.contains(&target.id));
        let answers = sent.map(|(target, view)| {
            // in a takeover, a node that was in standby already starts in that generation
            let old = view.map_or(0, |view| {
                let own = &view.status.node;
                own.generation
                    .saturating_sub((own.lifecycle == Lifecycle::Standby).into())
            });
            let others = before.targets.iter().filter(|t| *t != target);
            let others = others.map(|t| t.advertised.clone()).collect();
            let line = start_node(&orders, target, old, others);
            async move { (target, line.await) }
        });
        let mut answers: FuturesUnordered<_> = answers.collect();
        if self.sent.is_empty() {
            let mut holding = self.quiesced.clone();
            holding.retain(|target| Some(&target.id) != lost);
            let _ = timeout(LOOK_MAX, self.watch_writes(&holding)).await;
            self.record.writes_never_refused();
            self.record
                .log("no node was sent to standby: all continue as before");
            return;
        }
        self.record
            .log("starting every node in standby from the state on its disk");
        let mut started = Vec::new();
        while !open.is_empty() {
            let names: Vec<&str> = open.iter().map(NodeId::as_str).collect();
            let names = names.join(", ");
            self.record
                .waits_for(format!("{names} to enter standby and to start"));
            if let Ok(Some((target, line))) = timeout(POLL_MAX, answers.next()).await {
                open.remove(&target.id);
                started.extend(line.is_ok().then(|| target.clone()));
                self.record.log(&line.unwrap_or_else(|why| why));
            } else {
                let _ = timeout(LOOK_MAX, self.watch_writes(&started)).await;
            }
        }
        self.record.met();
        let measuring = async {
            let began = Instant::now();
            while !self.watch_writes(&started).await {
                sleep(poll_pause(began)).await;
            }
        };
        let _ = timeout(MEASURE_MAX, measuring).await;
    }
}

/// Starts one node. While it is stopping it would refuse the order and enter standby afterwards, so it is
/// polled until it is in standby, or until a process newer than `old` runs. A node without a cluster gets
/// the others as seeds, so that it does not found a cluster of its own.
async fn start_node(
    orders: &Client,
    target: &Target,
    old: Generation,
    others: Vec<String>,
) -> Result<String, String> {
    let began = Instant::now();
    let mut timeout = GateTimeout::new(Duration::ZERO);
    let mut silent_since = None;
    let id = &target.id;
    loop {
        let status = target.node(orders).status().await;
        let seen = status.as_ref().ok().map(|status| status.node.lifecycle);
        let gate = match status {
            Ok(status) if seen == Some(Lifecycle::Standby) => {
                let has_no_cluster = status.cluster.cluster_id.is_empty();
                let seeds = has_no_cluster.then(|| others.clone());
                let order = Order::Start(StartOrder {
                    seeds,
                    ..StartOrder::default()
                });
                match target.node(orders).order(&order).await {
                    Ok(answer) => return Ok(with_node_id(id, &answer.message)),
                    Err(e) if is_taken_over(&e) => return Err(format!("{id}: {}", e.why())),
                    Err(e) => Gate::Waiting(e.to_string()),
                }
            }
            Ok(status) if status.node.generation > old && seen != Some(Lifecycle::Draining) => {
                return Ok(format!("{id}: is {} again", status.node.lifecycle.as_str()));
            }
            Ok(status) => Gate::unmet(
                is_progressing(&status),
                format!("still {}", describe_state(&status)),
            ),
            Err(e) => Gate::Waiting(e.to_string()),
        };
        // its lease has expired: if it runs, it starts automatically
        let silent = *silent_since.get_or_insert_with(Instant::now);
        if seen.is_some() {
            silent_since = None;
        } else if silent.elapsed() > SILENT_MAX {
            return Err(format!("{id}: does not answer; {}", no_order_advice(None)));
        }
        if let Some(why) = timeout.ends(&gate, began.elapsed()) {
            return Err(format!("{id}: {why}; {}", no_order_advice(seen)));
        }
        sleep(poll_pause(began)).await;
    }
}

/// What happens to a node that did not get the order to start.
pub(super) fn no_order_advice(seen: Option<Lifecycle>) -> String {
    let own = format!("it starts automatically {LEASE_SECONDS} s after this procedure ends");
    match seen {
        Some(Lifecycle::Serving) => {
            format!("it continues as before; if it did get the order to enter standby, {own}")
        }
        Some(_) => own,
        None => format!("if it runs, {own}; if not, start it"),
    }
}
