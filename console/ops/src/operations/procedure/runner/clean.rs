//! Runs a clean restart: all nodes to standby, gossip state cleared, all nodes started at once.
//!
//! A restart that is taken over begins again with "stop all", whatever the state of the nodes: that is as
//! clean, and simpler than to find out what was done.

use std::time::Instant;

use futures_util::future::join_all;
use ringmaster_client::{
    Outcome,
    admin::{Node, Order},
};
use ringmaster_shared::{
    api::admin::{StandbyOrder, StartOrder},
    id::NodeId,
};

use super::{HOLD, HOLD_SECONDS, Meanwhile, Runner, Stop};
use crate::{
    cluster::Target,
    collect::{Probes, collector::ask_each},
    format::with_node_id,
    operations::{
        procedure::{
            clean::{self, gates},
            gate_timeout::StandbyRenewal,
            lease::Lease,
        },
        progress::{
            Job, StepState,
            lanes::{Move, Stage},
        },
    },
};

impl Runner {
    pub(super) async fn clean(&mut self) -> Result<String, Stop> {
        let began = Instant::now();
        let mut snapshot = self.snapshot(Probes::All).await?;
        let plan = if let Job::Finish(taken) = self.job.clone() {
            self.take_lease(&snapshot.in_order_of(&taken.nodes)).await?;
            // the previous console may have ordered nodes to stop just before the takeover
            self.snapshot_gate(&self.client.clone(), gates::none_stops)
                .await?;
            snapshot = self.snapshot(Probes::None).await?;
            let own = self.lease.as_ref().map(Lease::id);
            clean::plan(&snapshot.cluster(), own.as_deref()).map_err(|r| Stop::Failed(r.0))?
        } else {
            let plan = clean::plan(&snapshot.cluster(), None).map_err(|r| Stop::Failed(r.0))?;
            self.take_lease(&plan.order).await?;
            plan
        };
        self.lay_out_clean(&plan);
        self.open(0).await?;
        self.record.close(
            StepState::Done,
            format!("{0} of {0} answer, epoch {1}", plan.order.len(), plan.epoch),
        );
        let result = self.clean_steps(&plan).await;
        if let Err(stop) = &result {
            // reported before the nodes are started, which takes time
            self.record.close(StepState::Failed, stop.sentence());
            if !matches!(stop, Stop::TakenOver(_)) {
                self.start_all(&snapshot).await;
            }
        }
        result?;
        Ok(format!(
            "clean restart done in {:.1} s",
            began.elapsed().as_secs_f64()
        ))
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

    async fn clean_steps(&mut self, plan: &clean::Plan) -> Result<(), Stop> {
        let client = self.client.clone();
        let all: Vec<NodeId> = plan.order.iter().map(|t| t.id.clone()).collect();
        self.open(1).await?;
        let orders = self.orders()?;
        let order = standby();
        self.holds = StandbyRenewal::new(self.began.elapsed(), HOLD);
        for target in &plan.order {
            self.check()?;
            // recorded first: the node may get the order although its answer is lost
            self.sent.insert(target.id.clone());
            self.record.writes_are_refused();
            self.record
                .advance([&target.id], Move::Begins(Stage::Standby));
            if let Err(error) = self.send_order(&orders, target, &order).await {
                if error.outcome() == Outcome::NotStored {
                    self.sent.remove(&target.id);
                }
                return Err(error.into());
            }
        }
        // checked twice, in case a node is in standby only for a moment
        let mut detail = String::new();
        for _ in 0..2 {
            detail = self
                .gate_with_moves(Meanwhile::Hold(&plan.order), || async {
                    let statuses = ask_each(&client, &plan.order, Node::status).await;
                    let moved = (gates::in_standby(&statuses), Move::Ends(Stage::Standby));
                    (gates::barrier(&statuses), Some(moved))
                })
                .await?;
        }
        let standing = ask_each(&client, &plan.order, Node::status).await;
        if let Some(why) = gates::lost_data_directory(plan, &standing) {
            return Err(Stop::Failed(why));
        }
        self.record
            .close(StepState::Done, format!("{detail}, checked twice"));

        self.open(2).await?;
        self.record.advance(&all, Move::Begins(Stage::ClearGossip));
        let nodes = plan.order.iter().map(|t| t.node(&orders));
        let clearing: Vec<_> = nodes.map(Node::clear_gossip).collect();
        for cleared in join_all(clearing).await {
            cleared?;
        }
        self.record.advance(&all, Move::Ends(Stage::ClearGossip));
        self.record
            .close(StepState::Done, format!("{} of {0}", plan.order.len()));

        self.start_together(plan).await?;

        self.open(plan.order.len() + 3).await?;
        self.record.advance(&all, Move::Begins(Stage::Verify));
        let watch = Meanwhile::WatchWrites(&plan.order);
        let agreed = self
            .gate_with_moves(watch, || async {
                let views = ask_each(&client, &plan.order, Node::members).await;
                (gates::agreed(&all, &views), None)
            })
            .await?;
        let verified = self
            .gate_with_moves(watch, || async {
                let statuses = ask_each(&client, &plan.order, Node::status).await;
                (gates::verified(plan, &statuses), None)
            })
            .await?;
        self.record.advance(&all, Move::Ends(Stage::Verify));
        for target in &plan.order {
            self.pass_canary(target).await?;
            self.record.writes_pass();
        }
        self.record.advance(&all, Move::Begins(Stage::Seen));
        self.gate(|| async {
            gates::seen_up(&ask_each(&client, &plan.order, Node::members).await)
        })
        .await?;
        self.record.advance(&all, Move::Ends(Stage::Seen));
        self.remove_canary().await;
        self.record.close(
            StepState::Done,
            format!("{agreed}, {verified}, canary through every node"),
        );
        Ok(())
    }

    /// Starts all nodes before it waits for any, so that their stores open at the same time. Each node has a step.
    async fn start_together(&mut self, plan: &clean::Plan) -> Result<(), Stop> {
        let client = self.client.clone();
        self.open(3).await?;
        let all = plan.order.iter().map(|t| &t.id);
        self.record.advance(all, Move::Begins(Stage::Start));
        self.send_start_orders(plan).await?;
        for n in 0..plan.order.len() {
            if n > 0 {
                self.open(n + 3).await?;
            }
            let detail = self
                .gate_with_moves(Meanwhile::WatchWrites(&plan.order), || async {
                    let statuses = ask_each(&client, &plan.order, Node::status).await;
                    let gate = match &statuses[n] {
                        (_, status) if n == 0 => gates::bootstrapped(plan, status),
                        (id, status) => gates::started(id, status),
                    };
                    let moved = (gates::gossiping(&statuses), Move::Ends(Stage::Start));
                    (gate, Some(moved))
                })
                .await?;
            self.record.close(StepState::Done, detail);
        }
        Ok(())
    }

    async fn send_start_orders(&mut self, plan: &clean::Plan) -> Result<(), Stop> {
        let start = |seeds| Order::Start(StartOrder { seeds: Some(seeds) });
        let (bootstrap, others) = (plan.bootstrap(), &plan.order[1..]);
        self.order(bootstrap, &start(Vec::new())).await?;
        let (orders, order) = (self.orders()?, start(vec![bootstrap.advertised.clone()]));
        let sent = others.iter().map(|t| t.node(&orders).order(&order));
        let mut result = Ok(());
        for (target, answer) in others.iter().zip(join_all(sent).await) {
            match answer {
                Ok(answer) => self.record.log(&with_node_id(&target.id, &answer.message)),
                Err(error) => result = result.and(Err(error.into())),
            }
        }
        result
    }

    /// Renews the hold time of nodes in standby that do not know leases, if it is due. Nodes that are still
    /// stopping are left alone.
    pub(super) async fn renew_holds(&mut self, waiting: &[Target]) {
        let Some(lease) = &self.lease else { return };
        let waiting = waiting.iter().filter(|t| lease.is_unknown_to(&t.id));
        let mut waiting: Vec<Target> = waiting.cloned().collect();
        if waiting.is_empty() || !self.holds.due(self.began.elapsed()) {
            return;
        }
        let order = standby();
        let statuses = ask_each(&self.client, &waiting, Node::status).await;
        let held = gates::in_standby(&statuses);
        waiting.retain(|target| held.contains(&target.id));
        let answers = ask_each(&self.client, &waiting, |node| node.order(&order)).await;
        for (id, answer) in answers {
            if let Err(why) = answer {
                self.record
                    .log(&format!("{id}: its standby was not extended: {why}"));
            }
        }
    }

    /// Stops the clock of refused writes as soon as a write succeeds.
    pub(super) async fn watch_writes(&mut self, started: &[Target]) {
        if !self.record.are_writes_refused() {
            return;
        }
        let statuses = ask_each(&self.client, started, Node::status).await;
        for (target, (_, status)) in started.iter().zip(statuses) {
            // a node that waits for a quorum would hold the write, and with it the gate
            let has_quorum = status.is_ok_and(|s| s.replication.quorum_available);
            if has_quorum && self.canary.write(&self.client, target).await.is_ok() {
                self.record.writes_pass();
                return;
            }
        }
    }
}

fn standby() -> Order {
    Order::Standby(StandbyOrder {
        hold_seconds: Some(HOLD_SECONDS),
        reason: Some("clean restart".to_owned()),
    })
}
