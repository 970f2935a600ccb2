//! Runs a clean restart: all nodes hold their requests, then all to standby, gossip state cleared, all nodes started at once.
//!
//! Clients wait from the first of these requests to the last, so each is one round trip to all nodes: quiesce, standby,
//! status, clear-gossip, start.
//!
//! A restart that is taken over begins again with "stop all", whatever the state of the nodes: that is as
//! clean, and simpler than to find out what was done.

use std::{
    iter::{once, repeat},
    sync::OnceLock,
    time::Instant,
};

use futures_util::future::join_all;
use ringmaster_client::{
    Client, Error as ClientError, Outcome,
    admin::{Node, Order},
};
use ringmaster_shared::{
    api::admin::{OrderResponse, StandbyOrder, StartOrder},
    id::NodeId,
};

use super::{
    Runner, Stop,
    watchdog::{Processes, guarding},
};
use crate::{
    cluster::{Target, messages::with_restart_command},
    collect::{Probes, Snapshot, collector::ask_each},
    format::with_node_id,
    operations::{
        order::HOLD_SECONDS,
        procedure::{
            Gate,
            clean::{self, gates},
            lease::{Lease, is_taken_over},
            rolling::restart_failure,
        },
        progress::{
            CleanOptions, Job, Procedure, StepState,
            lanes::{Move, Stage},
        },
    },
};

/// To each node, opened before clients wait: for the steps, the lease and the watchdog.
const CONNECTIONS: usize = 3;

impl Runner {
    pub(super) async fn clean(&mut self) -> Result<String, Stop> {
        let began = Instant::now();
        let options = match &self.job {
            Job::Clean(options) => options.clone(),
            _ => CleanOptions::default(),
        };
        let merged = match &options.merge {
            Some(sides) => Some(Box::pin(self.merge_first(sides)).await?),
            None => None,
        };
        let snapshot = self.snapshot(Probes::All).await?;
        let (snapshot, plan) = if let Job::Finish(taken) = self.job.clone() {
            self.take_over(&snapshot, &taken).await?
        } else {
            let plan = clean::plan(&snapshot.cluster(), &options, None)?;
            self.take_lease(&plan.order).await?;
            (snapshot, plan)
        };
        self.lay_out_clean(&plan);
        self.open(0).await?;
        let (answering, members) = (plan.order.len(), snapshot.targets.len());
        self.record.close(
            StepState::Done,
            format!("{answering} of {members} answer, epoch {}", plan.epoch),
        );
        let processes = match plan.replacement {
            Some(_) => Processes::Replaced,
            None => Processes::Kept,
        };
        let client = self.client.clone();
        let connect = |_| ask_each(&client, &plan.holding, Node::status);
        join_all((0..CONNECTIONS).map(connect)).await;
        let result = guarding(&client, &plan.order, processes, self.clean_steps(&plan)).await;
        if let Err(stop) = &result {
            if let Stop::Lost(id, _) = stop {
                self.record.lose(id);
            }
            if matches!(stop, Stop::Failed(_)) && self.sent.is_empty() && merged.is_none() {
                self.record.mark_refused();
            }
            // reported before the nodes are started, which takes time
            self.record.close(StepState::Failed, stop.sentence());
            match stop {
                Stop::TakenOver(_) => {}
                Stop::Lost(id, _) => self.start_all(&snapshot, Some(id)).await,
                Stop::Cancelled | Stop::Failed(_) => self.start_all(&snapshot, None).await,
            }
        }
        if let Some(incomplete) = result? {
            return Err(Stop::Failed(incomplete));
        }
        let mut outcome = vec![format!(
            "clean restart done in {:.1} s",
            began.elapsed().as_secs_f64()
        )];
        outcome.extend(merged.into_iter().chain(plan.remaining_problems));
        let slow = self.with_slow_requests.iter();
        outcome.extend(slow.map(|id| format!("slow requests at {id} may have been cut off")));
        Ok(outcome.join("; "))
    }

    /// Takes the lease of another console, and plans again. If this fails, the end of the lease starts the nodes.
    async fn take_over(
        &mut self,
        before: &Snapshot,
        taken: &Procedure,
    ) -> Result<(Snapshot, clean::Plan), Stop> {
        let (client, nodes) = (self.client.clone(), before.in_order_of(&taken.nodes));
        self.take_lease(&nodes).await?;
        // the previous console may have ordered nodes to stop just before the takeover
        let stopped = self
            .gate(|| async { gates::none_stops(&ask_each(&client, &nodes, Node::status).await) });
        guarding(&client, &nodes, Processes::Replaced, stopped).await?;
        let snapshot = self.snapshot(Probes::None).await?;
        let members = snapshot.targets.iter().map(|target| target.id.clone());
        let options = CleanOptions {
            without: members.filter(|id| !taken.nodes.contains(id)).collect(),
            ..CleanOptions::default()
        };
        let own = self.lease.as_ref().map(Lease::id);
        let plan = clean::plan(&snapshot.cluster(), &options, own.as_deref())?;
        Ok((snapshot, plan))
    }

    fn lay_out_clean(&mut self, plan: &clean::Plan) {
        let mut titles = vec![
            "preflight".to_owned(),
            "stop all".into(),
            "clear gossip".into(),
        ];
        titles.push(format!("bootstrap {}", plan.bootstrap().id));
        titles.extend(plan.order.iter().skip(1).map(|t| format!("start {}", t.id)));
        titles.push("verify".into());
        let nodes = plan.order.iter().map(|t| t.id.clone()).collect();
        self.record.lay_out_lanes(self.job.kind(), nodes, titles);
    }

    /// A node that could not apply its new binary or settings passes all steps; the result is that [`restart_failure`].
    async fn clean_steps(&mut self, plan: &clean::Plan) -> Result<Option<String>, Stop> {
        let client = self.client.clone();
        let all: Vec<NodeId> = plan.order.iter().map(|t| t.id.clone()).collect();
        self.open(1).await?;
        let orders = self.orders()?;
        self.stop_all(plan).await?;
        let standing = OnceLock::new();
        let detail = self
            .gate_with_moves(&[], || async {
                let statuses = ask_each(&client, &plan.order, Node::status).await;
                let moved = (gates::in_standby(&statuses), Move::Ends(Stage::Standby));
                let gate = gates::barrier(&statuses);
                if matches!(gate, Gate::Met(_)) {
                    standing.get_or_init(|| statuses);
                }
                (gate, Some(moved))
            })
            .await?;
        let standing = standing.into_inner().unwrap_or_default();
        self.note_holds(&standing);
        if let Some(why) = gates::lost_data_directory(plan, &standing) {
            return Err(Stop::Failed(why));
        }
        self.record.close(StepState::Done, detail);

        // a node that has left its standby since refuses this, and then none is started
        self.open_at_once(2)?;
        self.record.advance(&all, Move::Begins(Stage::ClearGossip));
        let nodes = plan.order.iter().map(|t| self.leased(t, &orders));
        let clearing: Vec<_> = nodes.map(Node::clear_gossip).collect();
        for (target, cleared) in plan.order.iter().zip(join_all(clearing).await) {
            cleared.map_err(|error| failure(target, &error))?;
        }
        self.record.advance(&all, Move::Ends(Stage::ClearGossip));
        self.record
            .close(StepState::Done, format!("{} of {0}", plan.order.len()));

        self.start_together(plan).await?;

        self.open(plan.order.len() + 3).await?;
        self.record.advance(&all, Move::Begins(Stage::Verify));
        let agreed = self
            .gate_with_moves(&plan.order, || async {
                let views = ask_each(&client, &plan.order, Node::members).await;
                (gates::agreed(&all, &plan.without, &views), None)
            })
            .await?;
        let final_statuses = OnceLock::new();
        let verified = self
            .gate_with_moves(&plan.order, || async {
                let statuses = ask_each(&client, &plan.order, Node::status).await;
                let gate = gates::verified(plan, &statuses);
                if matches!(gate, Gate::Met(_)) {
                    final_statuses.get_or_init(|| statuses);
                }
                (gate, None)
            })
            .await?;
        self.record.advance(&all, Move::Ends(Stage::Verify));
        for target in plan.order.iter().filter(|_| plan.can_write) {
            self.pass_canary(target).await?;
            self.record.writes_pass();
        }
        // a later stage would mark the test write as passed
        let tested = || all.iter().filter(|_| plan.can_write);
        self.record.advance(tested(), Move::Begins(Stage::Seen));
        self.gate(|| async {
            gates::seen_up(&ask_each(&client, &plan.order, Node::members).await)
        })
        .await?;
        self.record.advance(tested(), Move::Ends(Stage::Seen));
        self.watch_writes(&plan.order).await;
        self.remove_canary().await;
        let canary = if plan.can_write {
            ", canary through every node"
        } else {
            ""
        };
        self.record
            .close(StepState::Done, format!("{agreed}, {verified}{canary}"));
        let statuses = final_statuses.into_inner().unwrap_or_default();
        Ok(restart_failure(
            statuses.iter().flat_map(|(_, status)| status),
        ))
    }

    /// No node stops before all have finished their requests, which need the other replicas.
    async fn stop_all(&mut self, plan: &clean::Plan) -> Result<(), Stop> {
        let orders = self.orders()?;
        // for the nodes that hold their requests, `quiesce` is the test
        let mut others = plan.order.clone();
        others.retain(|t| !plan.holding.contains(t));
        let tested = self.test_restarts(&orders, &others).await;
        tested.map_err(|(target, error)| failure(target, &error))?;

        let all = || plan.order.iter().map(|target| &target.id);
        self.record.advance(all(), Move::Begins(Stage::Standby));
        self.quiesced.clone_from(&plan.holding);
        let answers = join_all(
            plan.holding
                .iter()
                .map(|t| self.leased(t, &orders).quiesce()),
        )
        .await;
        self.log_answers(&plan.holding, answers)?;

        self.stopped = Some(Instant::now());
        if plan.replacement.is_some() {
            self.record.writes_are_refused(Instant::now());
        }
        // a node that has not quiesced may still refuse, and the others should then not have stopped
        let order = standby();
        for group in others.chunks(1).chain([&plan.holding[..]]) {
            self.check()?;
            // recorded first: a node may get the order although its answer is lost
            self.sent.extend(group.iter().map(|t| t.id.clone()));
            let answers =
                join_all(group.iter().map(|t| self.leased(t, &orders).order(&order))).await;
            for (target, answer) in group.iter().zip(&answers) {
                if answer
                    .as_ref()
                    .is_err_and(|e| e.outcome() == Outcome::NotStored)
                {
                    self.sent.remove(&target.id);
                }
            }
            self.log_answers(group, answers)?;
        }
        Ok(())
    }

    /// Fails with the first error.
    fn log_answers(
        &mut self,
        targets: &[Target],
        answers: Vec<Result<OrderResponse, ClientError>>,
    ) -> Result<(), Stop> {
        let mut result = Ok(());
        for (target, answer) in targets.iter().zip(answers) {
            match answer {
                Ok(answer) => self.record.log(&with_node_id(&target.id, &answer.message)),
                Err(error) => result = result.and(Err(failure(target, &error))),
            }
        }
        result
    }

    /// Starts all nodes before it waits for any, so that their stores open at the same time. Each node has a step.
    async fn start_together(&mut self, plan: &clean::Plan) -> Result<(), Stop> {
        let client = self.client.clone();
        self.open_at_once(3)?;
        let all = plan.order.iter().map(|t| &t.id);
        self.record.advance(all, Move::Begins(Stage::Start));
        self.send_start_orders(plan).await?;
        for (n, target) in plan.order.iter().enumerate() {
            // not reported to the nodes: that takes n² requests, while clients wait
            self.record.open(n + 3);
            let detail = self
                .gate_with_moves(&plan.order, || async {
                    let status = target
                        .node(&client)
                        .status()
                        .await
                        .map_err(|e| e.to_string());
                    match n {
                        0 => (gates::bootstrapped(plan, &status), None),
                        _ => (gates::started(&target.id, &status), None),
                    }
                })
                .await?;
            self.record.advance([&target.id], Move::Ends(Stage::Start));
            self.record.close(StepState::Done, detail);
        }
        Ok(())
    }

    async fn send_start_orders(&mut self, plan: &clean::Plan) -> Result<(), Stop> {
        let start = |seeds| {
            Order::Start(StartOrder {
                seeds: Some(seeds),
                ..StartOrder::default()
            })
        };
        let (first, later) = (
            start(Vec::new()),
            start(vec![plan.bootstrap().advertised.clone()]),
        );
        let orders = self.orders()?;
        let each = plan.order.iter().zip(once(&first).chain(repeat(&later)));
        let answers = join_all(each.map(|(t, order)| self.leased(t, &orders).order(order))).await;
        self.log_answers(&plan.order, answers)
    }

    fn leased<'a>(&self, target: &'a Target, orders: &'a Client) -> Node<'a> {
        let lease = self.lease.as_ref();
        lease.map_or_else(|| target.node(orders), |lease| lease.node(target, orders))
    }
}

fn failure(target: &Target, error: &ClientError) -> Stop {
    match error.status() {
        _ if is_taken_over(error) => Stop::TakenOver(error.why().to_owned()),
        None if !error.is_wrong_node() => Stop::Lost(target.id.clone(), error.why().to_owned()),
        _ => Stop::Failed(with_restart_command(error.to_string())),
    }
}

fn standby() -> Order {
    Order::Standby(StandbyOrder {
        hold_seconds: Some(HOLD_SECONDS),
        reason: Some("clean restart".to_owned()),
    })
}
