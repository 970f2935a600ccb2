//! Runs a procedure: gives the orders, waits at the gates, reports each change.
//!
//! The steps are in `clean` and `rolling`; `back` has nodes serve again after a failure. Every wait has a
//! deadline and can be cancelled. The runner holds the procedure's lease on all nodes from before its
//! first order to its end. Once another operator has taken over, it gives no more orders, not even to
//! start nodes in standby.

mod back;
mod canary;
mod clean;
pub mod merge_first;
mod outage;
mod preflight;
mod rolling;
mod watchdog;

use std::{
    collections::BTreeSet,
    future::Future,
    time::{Duration, Instant},
};

use canary::Canary;
use ringmaster_client::{Client, Error as ClientError, admin::Order};
use ringmaster_shared::{api::procedure::CANCELLED, id::NodeId};
use tokio::sync::{mpsc, oneshot, watch};

use super::{
    Gate, Refusal,
    gate_timeout::GateTimeout,
    lease::{Lease, Lost, Renewals},
    rolling::PAUSE,
};
use crate::{
    cluster::{Target, messages::with_restart_command},
    collect::{Collector, Probes, Snapshot, connect::operator},
    format::with_node_id,
    operations::{
        progress::{
            Job, Procedure, ProcedureKind, Progress, StepState,
            lanes::{Move, Stage},
            record::Record,
        },
        siblings,
    },
};

/// Limits of the pause between two checks of a gate.
const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(100);

/// A node cannot notify the console while its process is replaced, so gates are polled. The pause is a tenth of
/// the time since `began`: short steps lose little, and long ones cause few requests.
pub(super) fn poll_pause(began: Instant) -> Duration {
    (began.elapsed() / 10).clamp(POLL_MIN, POLL_MAX)
}

/// Why a procedure ended early.
enum Stop {
    Cancelled,
    Failed(String),
    /// A node has died or hangs, for this reason.
    Lost(NodeId, String),
    /// Another operator's procedure gives the orders.
    TakenOver(String),
}

impl Stop {
    fn sentence(&self) -> String {
        match self {
            Self::Cancelled => CANCELLED.to_owned(),
            Self::Failed(why) => why.clone(),
            Self::Lost(id, why) => format!(
                "the restart was aborted, because {id} was lost ({why}). The other nodes do not wait for it; \
                 `ringmaster doctor` has the next steps"
            ),
            Self::TakenOver(why) => format!("taken over by another operator: {why}"),
        }
    }
}

impl From<ClientError> for Stop {
    fn from(error: ClientError) -> Self {
        Self::Failed(with_restart_command(error.to_string()))
    }
}

impl From<Refusal> for Stop {
    fn from(Refusal(why): Refusal) -> Self {
        Self::Failed(why)
    }
}

/// One run of a procedure.
pub struct Runner {
    client: Client,
    job: Job,
    /// Those that the operator has confirmed. The run stays with their cluster, whatever answers at the endpoints.
    members: Vec<Target>,
    /// On all nodes, once the plan is made.
    lease: Option<Lease>,
    /// Hands the renewals of the lease to [`Self::run`].
    renewals: Option<oneshot::Sender<Renewals>>,
    /// Between two nodes of a rolling restart.
    pause: Duration,
    /// Becomes true to cancel.
    cancel: watch::Receiver<bool>,
    record: Record,
    /// Start of the clock for `GateTimeout`.
    began: Instant,
    /// Nodes that got, or may have got, the order to enter standby.
    sent: BTreeSet<NodeId>,
    /// When they got it.
    stopped: Option<Instant>,
    /// Nodes that were asked to hold their requests.
    quiesced: Vec<Target>,
    /// Those of them whose requests in flight did not all end in time.
    with_slow_requests: BTreeSet<NodeId>,
    canary: Canary,
    count_siblings: siblings::Counter,
}

impl Runner {
    /// `progress` gets every change, and the last one has an outcome; slow readers skip. If `cancel` becomes true, the
    /// run stops at the next safe point.
    pub fn new(
        client: Client,
        members: Vec<Target>,
        job: Job,
        progress: mpsc::Sender<Progress>,
        cancel: watch::Receiver<bool>,
        count_siblings: siblings::Counter,
    ) -> Self {
        Self {
            client,
            cancel,
            record: Record::new(job.kind().title(), progress),
            job,
            members,
            lease: None,
            renewals: None,
            pause: PAUSE,
            began: Instant::now(),
            sent: BTreeSet::new(),
            stopped: None,
            quiesced: Vec::new(),
            with_slow_requests: BTreeSet::new(),
            canary: Canary::default(),
            count_siblings,
        }
    }

    #[must_use]
    pub fn with_pause(mut self, pause: Duration) -> Self {
        self.pause = pause;
        self
    }

    pub fn progress(&self) -> &Progress {
        self.record.progress()
    }

    /// Runs to the end; the returned progress has the outcome.
    pub async fn run(mut self) -> Progress {
        let (sender, renewals) = oneshot::channel();
        self.renewals = Some(sender);
        let renew = async {
            if let Ok(renewals) = renewals.await {
                let _ = renewals.await;
            }
            std::future::pending().await
        };
        tokio::select! {
            end = Box::pin(self.run_steps()) => end,
            never = renew => never,
        }
    }

    async fn run_steps(mut self) -> Progress {
        let result = match (self.job.clone(), self.job.kind()) {
            (Job::Abort(taken), _) => self.abort(&taken).await,
            (_, ProcedureKind::CleanRestart) => self.clean().await,
            (_, ProcedureKind::RollingRestart) => self.rolling().await,
        };
        self.end(result).await
    }

    async fn end(mut self, result: Result<String, Stop>) -> Progress {
        let is_ours = !matches!(result, Err(Stop::TakenOver(_)));
        if let (Err(Stop::Cancelled), Some(lease)) = (&result, &self.lease) {
            lease.mark_cancelled();
        }
        let outcome = result.map_err(|stop| stop.sentence());
        if let Err(why) = &outcome {
            self.record.close(StepState::Failed, why.clone());
        }
        self.remove_canary().await;
        // after a takeover this must not end the lease: nodes that the new owner has not reached would start
        if let Some(lease) = self.lease.take().filter(|_| is_ours) {
            lease.end(outcome.is_ok()).await;
        }
        self.record.finish(outcome).await
    }

    fn procedure(&self, nodes: &[Target], step: usize) -> Procedure {
        Procedure {
            id: format!("{:032x}", rand::random::<u128>()),
            kind: self.job.kind(),
            operator: operator(),
            step,
            title: "preflight".to_owned(),
            nodes: nodes.iter().map(|t| t.id.clone()).collect(),
        }
    }

    /// Makes this the only procedure that can give orders to `nodes`, which are in starting order.
    async fn take_lease(&mut self, nodes: &[Target]) -> Result<(), Stop> {
        let (taken, step) = match &self.job {
            Job::Clean(_) | Job::Rolling | Job::Upgrade => (None, 0),
            Job::Finish(taken) | Job::Abort(taken) => (Some(taken.id.clone()), taken.step),
        };
        let procedure = self.procedure(nodes, step);
        self.record.set_procedure(procedure.id.clone());
        let lease = Lease::begin(&self.client, procedure, nodes.to_vec(), taken).await;
        let (lease, renewals) = lease.map_err(Stop::Failed)?;
        self.lease = Some(lease);
        if let Some(run) = self.renewals.take() {
            let _ = run.send(renewals);
        }
        Ok(())
    }

    /// Begins a step, and reports it to the nodes, where other consoles see it.
    async fn open(&mut self, step: usize) -> Result<(), Stop> {
        self.record.open(step);
        let steps = &self.record.progress().steps;
        if let (Some(lease), Some(view)) = (&self.lease, steps.get(step)) {
            lease.at(step, &view.title).await;
        }
        self.check()
    }

    /// [`Self::open`] without a wait for the nodes.
    fn open_at_once(&mut self, step: usize) -> Result<(), Stop> {
        self.record.open(step);
        let steps = &self.record.progress().steps;
        if let (Some(lease), Some(view)) = (&self.lease, steps.get(step)) {
            lease.report_soon(step, &view.title);
        }
        self.check()
    }

    async fn snapshot(&self, probes: Probes) -> Result<Snapshot, ClientError> {
        let collector = Collector::new(&self.client).expecting(&self.members);
        collector.snapshot(probes).await
    }

    fn orders(&self) -> Result<Client, Stop> {
        let lease = self.lease.as_ref().map(Lease::orders);
        lease.ok_or_else(|| Stop::Failed("a bug: an order without a lease".to_owned()))
    }

    async fn order(&mut self, target: &Target, order: &Order) -> Result<(), Stop> {
        self.check()?;
        let orders = self.orders()?;
        let answer = target.node(&orders).order(order).await?;
        self.record.log(&with_node_id(&target.id, &answer.message));
        Ok(())
    }

    /// Polls until the gate is met, and shows what it waits for.
    async fn gate<F, Fut>(&mut self, ask: F) -> Result<String, Stop>
    where
        F: Fn() -> Fut,
        Fut: Future<Output = Gate>,
    {
        self.gate_with_moves(&[], || async { (ask().await, None) })
            .await
    }

    /// [`Self::gate`], where each answer may move some nodes in their lanes. Before each check it tries a write
    /// through `writers`, to measure the outage.
    async fn gate_with_moves<F, Fut>(&mut self, writers: &[Target], ask: F) -> Result<String, Stop>
    where
        F: Fn() -> Fut,
        Fut: Future<Output = (Gate, Option<(Vec<NodeId>, Move)>)>,
    {
        let began = Instant::now();
        let mut timeout = GateTimeout::new(self.began.elapsed());
        loop {
            self.check()?;
            if !writers.is_empty() && self.record.are_writes_refused() {
                self.watch_writes(writers).await;
            }
            let (gate, moved) = ask().await;
            if let Some((nodes, to)) = moved {
                self.record.advance(&nodes, to);
            }
            if let Some(why) = timeout.ends(&gate, self.began.elapsed()) {
                return Err(Stop::Failed(why));
            }
            match gate {
                Gate::Met(detail) => {
                    self.record.met();
                    return Ok(detail);
                }
                Gate::Waiting(why) | Gate::Working(why) | Gate::Failed(why) => {
                    self.record.waits_for(why);
                }
            }
            // a cancel ends the interval early
            let _ = tokio::time::timeout(poll_pause(began), self.cancel.changed()).await;
        }
    }

    /// [`Self::gate`] on a new snapshot each time.
    async fn snapshot_gate(
        &mut self,
        client: &Client,
        gate: impl Fn(&Snapshot) -> Gate,
    ) -> Result<String, Stop> {
        let collector = Collector::new(client).expecting(&self.members);
        self.gate(|| async {
            match collector.snapshot(Probes::None).await {
                Ok(snapshot) => gate(&snapshot),
                Err(error) => Gate::Waiting(error.to_string()),
            }
        })
        .await
    }

    /// Waits until a write through one node can be read through it.
    async fn pass_canary(&mut self, target: &Target) -> Result<(), Stop> {
        let began = Instant::now();
        let deadline = began + Duration::from_secs(10);
        self.record
            .advance([&target.id], Move::Begins(Stage::Canary));
        loop {
            self.check()?;
            match self.canary.pass(&self.client, target).await {
                Ok(()) => {
                    self.record.met();
                    self.record.advance([&target.id], Move::Ends(Stage::Canary));
                    return Ok(());
                }
                Err(e) if Instant::now() >= deadline => {
                    return Err(Stop::Failed(format!("the canary did not pass: {e}")));
                }
                Err(e) => self.record.waits_for(format!("canary: {e}")),
            }
            let _ = tokio::time::timeout(poll_pause(began), self.cancel.changed()).await;
        }
    }

    async fn remove_canary(&mut self) {
        if let Some(why) = self.canary.remove(&self.client).await {
            let key = canary::KEY;
            self.record.log(&format!(
                "the canary key {key} was left behind: {why}; `ringmaster del {key}` removes it"
            ));
        }
    }

    /// Fails if the procedure was cancelled or has lost its lease.
    fn check(&self) -> Result<(), Stop> {
        match self.lease.as_ref().and_then(Lease::lost) {
            Some(Lost::TakenOver(why)) => Err(Stop::TakenOver(why)),
            Some(Lost::Expired(why)) => Err(Stop::Failed(why)),
            None if *self.cancel.borrow() => Err(Stop::Cancelled),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
