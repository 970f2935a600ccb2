//! Runs a rolling restart: one node after the other, each only when its gate permits, and the next only
//! when it is back.

use std::time::Instant;

use ringmaster_client::{Client, admin::Order};
use ringmaster_shared::{api::admin::RestartOrder, id::NodeId};

use super::{POLL_MAX, Runner, Stop};
use crate::{
    cluster::Target,
    collect::{Collector, Probes},
    doctor::needs::nodes_left,
    format,
    operations::{
        procedure::{Gate, rolling},
        progress::{
            Job, StepState,
            lanes::{Move, Stage},
        },
    },
};

impl Runner {
    pub(super) async fn rolling(&mut self) -> Result<String, Stop> {
        let began = Instant::now();
        let snapshot = self.snapshot(Probes::All).await?;
        // after a takeover the node of the current step restarts again: it is unknown whether it did
        let (order, done, detail) = if let Job::Finish(taken) = &self.job {
            let order = snapshot.in_order_of(&taken.nodes);
            let detail = format!("taken over from {}", taken.operator);
            (order, taken.nodes.len() - nodes_left(taken).len(), detail)
        } else {
            let plan = rolling::plan(&snapshot.cluster(), self.job == Job::Upgrade);
            let plan = plan.map_err(|r| Stop::Failed(r.0))?;
            let detail = format::plural_of(
                snapshot.targets.len(),
                "node answers",
                "nodes answer and agree",
            );
            (plan.order, 0, detail)
        };
        self.take_lease(&order).await?;
        let mut titles = vec!["preflight".to_owned()];
        titles.extend(order.iter().map(|t| format!("restart {}", t.id)));
        let nodes = order.iter().map(|t| t.id.clone()).collect();
        self.record.lay_out_lanes(self.job.kind(), nodes, titles);
        self.record.open(0);
        let remaining = order.get(done..).unwrap_or_default();
        if let Err((_, error)) = self.test_restarts(&self.orders()?, remaining).await {
            self.record.mark_refused();
            return Err(error.into());
        }
        self.record.close(StepState::Done, detail);
        let everyone = snapshot.targets.iter();
        let everyone: Vec<String> = everyone.map(|t| t.address.clone()).collect();
        let everyone = self.client.with_endpoints(&everyone);
        for (n, target) in order.iter().enumerate() {
            if n < done {
                self.record.open(n + 1);
                self.record.advance([&target.id], Move::Ends(Stage::Canary));
                let detail = "restarted before the take-over".to_owned();
                self.record.close(StepState::Done, detail);
                continue;
            }
            self.open(n + 1).await?;
            self.record
                .advance([&target.id], Move::Begins(Stage::Check));
            if let Some(previous) = order[..n].last() {
                self.pause_after(&previous.id).await?;
            }
            self.roll(target, &everyone, &snapshot.targets).await?;
        }
        self.remove_canary().await;
        Ok(format!(
            "rolling restart of {} done in {:.1} s{}",
            format::plural(order.len().saturating_sub(done), "node"),
            began.elapsed().as_secs_f64(),
            self.older_members().await.unwrap_or_default()
        ))
    }

    /// Continues the last sentence, if the upgrade has missed a machine.
    async fn older_members(&self) -> Option<String> {
        let members = self
            .client
            .read(ringmaster_client::admin::Node::members)
            .await
            .ok()?;
        let mut running: Vec<_> = members.cluster_members.into_values().collect();
        running.retain(|member| member.status.is_reachable());
        let versions = running.iter().map(|member| &member.version);
        let latest =
            versions.max_by_key(|version| ringmaster_shared::release::sort_key(version))?;
        let older = running.iter().filter(|member| member.version != *latest);
        let older: Vec<_> = older.map(|member| &member.node_id).collect();
        (!older.is_empty()).then(|| {
            let names = format::names(&older);
            format!(", but the versions differ: the binary of {names} is older than {latest}")
        })
    }

    /// Without it, a client that failed at one node could retry at the next just as that stops.
    pub(super) async fn pause_after(&mut self, node: &NodeId) -> Result<(), Stop> {
        let began = Instant::now();
        let pause = rolling::describe_pause(self.pause);
        self.record.waits_for(format!("{pause} after {node}"));
        while let Some(left) = self.pause.checked_sub(began.elapsed()) {
            self.check()?;
            tokio::time::sleep(left.min(POLL_MAX)).await;
        }
        self.record.met();
        Ok(())
    }

    async fn roll(
        &mut self,
        target: &Target,
        everyone: &Client,
        members: &[Target],
    ) -> Result<(), Stop> {
        self.snapshot_gate(everyone, |now| {
            rolling::may_restart(&now.cluster(), &target.id)
        })
        .await?;
        let before = target.node(&self.client).status().await?;
        let order = RestartOrder {
            reason: Some("rolling restart".to_owned()),
            ..RestartOrder::default()
        };
        if let Some(lease) = &self.lease {
            lease.restarts(&target.id);
        }
        self.record.advance([&target.id], Move::Begins(Stage::Stop));
        let ordered = self.order(target, &Order::Restart(order)).await;
        if let (Err(_), Some(lease)) = (&ordered, &self.lease) {
            lease.stays();
        }
        ordered?;
        let old = before.node.generation;
        let collector = Collector::new(everyone).expecting(members);
        let detail = self
            .gate_with_moves(&[], || async {
                match collector.snapshot(Probes::None).await {
                    Ok(now) => {
                        let to = Move::Begins(rolling::stage(&now, &target.id, old));
                        let gate = rolling::is_back(&now, &target.id, old);
                        (gate, Some((vec![target.id.clone()], to)))
                    }
                    Err(error) => (Gate::Waiting(error.to_string()), None),
                }
            })
            .await?;
        if let Some(lease) = &self.lease {
            lease.begin_on_new_process().await;
        }
        self.pass_canary(target).await?;
        self.record
            .close(StepState::Done, format!("{detail}, canary passed"));
        Ok(())
    }
}
