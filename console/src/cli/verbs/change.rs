//! Ring changes without a terminal: `ring plan`, `ring apply`, and the short forms (`join`, `leave` and
//! others) that plan, show, apply and wait.
//!
//! Nothing is changed without `--yes` or a plan ID. Exit code 0 means: for a plan, that it can be
//! applied; for an order, that its epoch is committed; with waiting, that the change is done.

use std::time::Duration;

use ringmaster_client::Client;
use ringmaster_ops::{
    cluster::change::{ChangeVerb, watch::Watch, words},
    format,
    operations::change::{self, End},
};
use ringmaster_shared::{
    api::ring::{Change, PlanResponse},
    error::ErrorCode,
    id::{Epoch, NodeId},
    topology::Step,
};
use serde::Serialize;

use crate::{
    cli::{
        args::{ApplyArgs, ApplyFlags, Common},
        directory::init_command,
        error::{CliError, Result},
        table::{Table, or_dash},
    },
    exit::{self, Exit},
    output::{Output, report},
    signals,
};

/// How often a change is planned if the ring changes between plan and order.
const ATTEMPTS: u32 = 3;

/// The outcome of a change that was waited for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Outcome {
    ok: bool,
    state: End,
    /// The newest epoch that was seen.
    epoch: Epoch,
    message: String,
}

/// `ring plan`: shows the plan; exit code 0 if it can be applied.
pub async fn plan(
    client: &Client,
    common: &Common,
    change: &Change,
    output: Output,
) -> Result<Exit> {
    let (plan, _) = planned(client, change).await?;
    let mut lines = lines(&plan);
    if plan.obstacles.is_empty() {
        lines.push(format!(
            "apply with: ringmaster ring apply {}{}",
            plan.plan_id,
            common.typed_flags()
        ));
    }
    output.print(&plan, lines)?;
    Ok(verdict(&plan))
}

/// A node that is too old may not even know the change.
async fn planned(client: &Client, change: &Change) -> Result<(PlanResponse, Client)> {
    let planned = change::plan(client, change).await;
    if planned.as_ref().is_err_and(|error| error.code().is_some()) {
        ensure_supported(client).await?;
    }
    Ok(planned?)
}

async fn ensure_supported(client: &Client) -> Result<()> {
    let unsupported = change::unsupported(client).await;
    unsupported.map_or(Ok(()), |why| Err(CliError::refused(why)))
}

fn verdict(plan: &PlanResponse) -> Exit {
    for why in &plan.obstacles {
        report!("it cannot be applied now: {why}");
    }
    if plan.obstacles.is_empty() {
        exit::OK
    } else {
        exit::REFUSED
    }
}

/// `ring apply`: applies a plan, and with `--wait` waits until it is done.
pub async fn apply(
    client: &Client,
    common: &Common,
    args: &ApplyArgs,
    output: Output,
) -> Result<Exit> {
    ensure_supported(client).await?;
    let applied = change::apply(client, &args.plan_id, args.force)
        .await
        .map_err(CliError::Order)?;
    output.lines([applied.message.clone()]);
    if !args.wait {
        output.json(&applied)?;
        return Ok(exit::OK);
    }
    let watch = Watch::new(applied.change.clone(), applied.epoch);
    let outcome = follow(client, watch, args.timeout, output).await;
    output.json(&serde_json::json!({"applied": applied, "outcome": outcome}))?;
    Ok(ended(client, common, &outcome, &applied.change, output))
}

/// The short forms: plan, show, and with `--yes` apply and wait.
pub async fn run(
    client: &Client,
    common: &Common,
    change: Change,
    flags: ApplyFlags,
) -> Result<Exit> {
    let output = flags.output.output;
    let mut attempt = 1;
    let (plan, planner, applied) = loop {
        let (mut plan, planner) = planned(client, &change).await?;
        if flags.force {
            plan.obstacles.retain(|why| !plan.overridable.contains(why));
            plan.risks.splice(..0, plan.overridable.clone());
        }
        output.lines(lines(&plan));
        if !flags.yes || !plan.obstacles.is_empty() {
            output.json(&plan)?;
            if is_in_force(&plan) {
                plan.obstacles.iter().for_each(|why| report!("{why}"));
                return Ok(exit::OK);
            }
            let exit = verdict(&plan);
            if exit == exit::OK {
                report!("this is only the plan, nothing was changed; --yes applies it");
            }
            return Ok(exit);
        }
        match change::apply(&planner, &plan.plan_id, flags.force).await {
            Ok(applied) => break (plan, planner, applied),
            Err(error) if error.is(ErrorCode::Conflict) && attempt < ATTEMPTS => {
                report!("{}; planning again", error.why());
                attempt += 1;
            }
            Err(error) => return Err(CliError::Order(error)),
        }
    };
    output.lines([applied.message.clone()]);
    let watch = Watch::new(applied.change.clone(), applied.epoch).planned(&plan);
    let outcome = follow(&planner, watch, flags.timeout, output).await;
    output.json(&serde_json::json!({"plan": plan, "applied": applied, "outcome": outcome}))?;
    Ok(ended(client, common, &outcome, &applied.change, output))
}

/// Whether the ring is as the change would make it, so that a script may repeat the command.
fn is_in_force(plan: &PlanResponse) -> bool {
    plan.partitions_moved == 0
        && match plan.change {
            Change::Rebalance {} => true,
            Change::Replicas { count } => plan.replication_factor == Some(count),
            _ => false,
        }
}

fn ended(
    client: &Client,
    common: &Common,
    outcome: &Outcome,
    change: &Change,
    output: Output,
) -> Exit {
    if outcome.ok {
        output.lines([outcome.message.clone()]);
        if let Change::Leave { node }
        | Change::Remove { node }
        | Change::Replace { dead: node, .. } = change
        {
            report!(
                "take {node} out of the seeds of all nodes; for a cluster of `init`: {}",
                init_command(common, &format!("--remove {node}"))
            );
            if client.access().token_file.is_some() {
                report!(
                    "the tokens on the machine of {node} stay valid, usually console and backup; delete \
                     /etc/ringmaster there, or replace and revoke them (\"New secrets\" in docs/operations/deploy.md)"
                );
            }
        }
        if let Change::Replicas { count } = change {
            report!(
                "also set replication_factor to {count}, which a cluster uses if it is ever founded again; for a \
                 cluster of `init`: {}",
                init_command(common, &format!("--replication-factor={count}"))
            );
        }
    } else {
        report!("{}", outcome.message);
    }
    match outcome.state {
        End::Done => exit::OK,
        End::Interrupted => exit::INTERRUPTED,
        End::Aborted | End::TimedOut | End::ContactLost => exit::FAILED,
    }
}

async fn follow(client: &Client, watch: Watch, timeout: Duration, output: Output) -> Outcome {
    let what = words(watch.change());
    let progress = |note| match note {
        change::Note::Step(epoch, step, moving) => output.lines([step_line(epoch, step, moving)]),
        change::Note::Stalled(why) => report!(
            "{}; see `ringmaster doctor`. Ctrl+C stops waiting, and the change continues",
            format::printable(&why)
        ),
    };
    let (state, epoch) = change::follow(client, watch, timeout, signals::ctrl_c(), progress).await;
    let message = match state {
        End::Done => format!("done at epoch {epoch}: {what}"),
        End::Aborted => format!(
            "aborted at epoch {epoch}: {what}; the ring is as before, and `ringmaster events` has the reason"
        ),
        End::Interrupted => format!("interrupted; the change continues: {what}"),
        End::ContactLost => format!(
            "outcome unknown: {what}, and has stopped answering, as it does at the end; check at another member with: ringmaster ring"
        ),
        End::TimedOut => format!(
            "not done after {} s, but it continues: {what}; check with: ringmaster ring",
            timeout.as_secs()
        ),
    };
    Outcome {
        ok: state == End::Done,
        state,
        epoch,
        message,
    }
}

fn step_line(epoch: Epoch, step: Step, moving: usize) -> String {
    let partitions = format::plural(moving, "partition");
    format!("epoch {epoch}: {partitions}, {}", activity(step))
}

pub(super) fn activity(step: Step) -> &'static str {
    match step {
        Step::Filling => "copying data to the new replicas",
        Step::Dual => "reading from old and new replicas",
    }
}

/// The plan as text.
fn lines(plan: &PlanResponse) -> Vec<String> {
    let copies: usize = plan.copies.values().sum();
    let mut lines = vec![
        format!(
            "{}: {}",
            ChangeVerb::of(&plan.change).word(),
            plan.summary.trim_end_matches('.')
        ),
        format!(
            "epoch {}: {} of {} move, {}, about {}",
            plan.base_epoch,
            plan.partitions_moved,
            format::plural(plan.table.len(), "partition"),
            format::plural_of(copies, "replica copy", "replica copies"),
            format::bytes(plan.bytes_moved),
        ),
    ];
    // an impossible change has no shares to compare
    if plan.partitions_moved == 0 && !plan.obstacles.is_empty() {
        lines.truncate(1);
        return lines;
    }
    lines.extend(shares(plan));
    lines.extend(plan.risks.iter().map(|r| format!("risk: {r}")));
    lines
}

fn shares(plan: &PlanResponse) -> Vec<String> {
    let mut ids: Vec<&NodeId> = Vec::new();
    for share in plan.before.iter().chain(&plan.after) {
        if !ids.contains(&&share.node_id) {
            ids.push(&share.node_id);
        }
    }
    let before = |id: &NodeId| plan.before.iter().find(|s| &s.node_id == id);
    let after = |id: &NodeId| plan.after.iter().find(|s| &s.node_id == id);
    Table::of(&ids)
        .left("MEMBER", |id| id)
        .left("ZONE", |id| {
            before(id).or(after(id)).map_or("", |s| &s.zone)
        })
        .right("REPLICAS", |id| or_dash(before(id).map(|s| s.replicas)))
        .right("THEN", |id| or_dash(after(id).map(|s| s.replicas)))
        .right("PRIMARY", |id| or_dash(before(id).map(|s| s.primaries)))
        .right("THEN", |id| or_dash(after(id).map(|s| s.primaries)))
        .right("COPIES", |id| plan.copies.get(*id).copied().unwrap_or(0))
        .lines()
}

#[cfg(test)]
mod tests;
