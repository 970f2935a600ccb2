//! Ring changes without a terminal: `ring plan`, `ring apply`, and the short forms (`join`, `leave` and
//! others) that plan, show, apply and wait.
//!
//! Nothing is changed without `--yes` or a plan ID. Exit code 0 means: for a plan, that it can be
//! applied; for an order, that its epoch is committed; with waiting, that the change is done.

use std::time::Duration;

use futures_util::future::join_all;
use ringmaster_client::{Client, Error as ClientError, admin::PATIENT_TIMEOUT};
use ringmaster_ops::{
    change::{
        ChangeVerb, plan_change,
        watch::{ChangeProgress, Watch},
        words,
    },
    format,
    snapshot::visibility::rank_endpoints,
};
use ringmaster_shared::{
    api::ring::{ApplyResponse, Change, PlanResponse, RingResponse},
    error::ErrorCode,
    id::{Epoch, NodeId},
    topology::Step,
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::{
    cli::{
        args::{self, ApplyArgs, ApplyFlags},
        error::{CliError, Result},
        table::{Align, Table},
    },
    exit::{self, Exit},
    output::{Output, print_lines, report},
    signals,
};

const POLL: Duration = Duration::from_millis(200);
/// A slower node is skipped; another one will answer.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a change is planned if the ring changes between plan and order.
const ATTEMPTS: u32 = 3;

/// The outcome of a change that was waited for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Outcome {
    ok: bool,
    /// `done`, `given_up`, `timed_out` or `interrupted`.
    state: &'static str,
    /// The newest epoch that was seen.
    epoch: Epoch,
    message: String,
}

/// JSON output of the short forms with `--yes`.
#[derive(Serialize)]
struct Report<'a> {
    plan: &'a PlanResponse,
    applied: &'a ApplyResponse,
    outcome: &'a Outcome,
}

/// `ring plan`: shows the plan; exit code 0 if it can be applied.
pub async fn plan(client: &Client, change: &Change, output: Output) -> Result<Exit> {
    let (plan, _) = planned(client, change).await?;
    let mut lines = lines(&plan);
    if plan.obstacles.is_empty() {
        lines.push(format!(
            "apply with: ringmaster ring apply {}",
            plan.plan_id
        ));
    }
    output.print(&plan, lines)?;
    Ok(verdict(&plan))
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
pub async fn apply(client: &Client, args: &ApplyArgs, output: Output) -> Result<Exit> {
    let endpoints = client.endpoints();
    let applied = applied_at(client, endpoints, &args.plan_id).await;
    let (applied, by) = applied.map_err(CliError::Order)?;
    output.lines([applied.message.clone()]);
    if !args.wait {
        output.json(&applied)?;
        return Ok(exit::OK);
    }
    let timeout = Duration::from_secs(args.timeout);
    let watch = Watch::new(applied.change.clone(), applied.epoch);
    let asked = in_front(&by, endpoints);
    let outcome = follow(client, &asked, watch, timeout, output).await;
    output.json(&serde_json::json!({"applied": applied, "outcome": outcome}))?;
    Ok(ended(&outcome, output))
}

/// The short forms: plan, show, and with `--yes` apply and wait.
pub async fn run(client: &Client, args: &args::ChangeVerb<ApplyFlags>) -> Result<Exit> {
    let (change, flags) = args.clone().into_parts();
    let (endpoints, output) = (client.endpoints(), flags.output.output);
    let timeout = Duration::from_secs(flags.timeout);
    let mut attempt = 1;
    let (plan, applied, by) = loop {
        let (plan, by) = planned(client, &change).await?;
        output.lines(lines(&plan));
        if !flags.yes || !plan.obstacles.is_empty() {
            output.json(&plan)?;
            if plan.change == (Change::Rebalance {}) && plan.partitions_moved == 0 {
                plan.obstacles.iter().for_each(|why| report!("{why}"));
                return Ok(exit::OK);
            }
            let exit = verdict(&plan);
            if exit == exit::OK {
                report!("this is only the plan, nothing was changed; --yes applies it");
            }
            return Ok(exit);
        }
        match applied_at(client, &in_front(&by, endpoints), &plan.plan_id).await {
            Ok((applied, by)) => break (plan, applied, by),
            Err(error) if error.is(ErrorCode::Conflict) && attempt < ATTEMPTS => {
                report!("{}; planning again", error.why());
                attempt += 1;
            }
            Err(error) => return Err(CliError::Order(error)),
        }
    };
    output.lines([applied.message.clone()]);
    let watch = Watch::new(applied.change.clone(), applied.epoch).planned(&plan);
    let asked = in_front(&by, endpoints);
    let outcome = follow(client, &asked, watch, timeout, output).await;
    output.json(&Report {
        plan: &plan,
        applied: &applied,
        outcome: &outcome,
    })?;
    Ok(ended(&outcome, output))
}

fn ended(outcome: &Outcome, output: Output) -> Exit {
    if outcome.ok {
        output.lines([outcome.message.clone()]);
    } else {
        report!("{}", outcome.message);
    }
    match outcome.state {
        "done" => exit::OK,
        "interrupted" => exit::INTERRUPTED,
        _ => exit::FAILED,
    }
}

fn in_front(first: &str, endpoints: &[String]) -> Vec<String> {
    let rest = endpoints.iter().filter(|e| *e != first).cloned();
    std::iter::once(first.to_owned()).chain(rest).collect()
}

/// The first plan that an endpoint can make, and that endpoint. Planning has no effect, so all may be
/// asked. A node that sees only itself comes last: it would consider all others down.
async fn planned(client: &Client, change: &Change) -> Result<(PlanResponse, String), ClientError> {
    let ranked = rank_endpoints(client).await;
    // planning asks all members, after the node's own deadline
    let ranked = ranked.without_hedging().with_timeout(2 * PATIENT_TIMEOUT);
    ranked
        .read(|node| async move {
            let plan = plan_change(client, node.address(), change).await?;
            Ok((plan, node.address().to_owned()))
        })
        .await
}

/// The next endpoint is tried only if the one before certainly did nothing: otherwise the change may
/// be committed.
async fn applied_at(
    client: &Client,
    endpoints: &[String],
    plan_id: &str,
) -> Result<(ApplyResponse, String), ClientError> {
    let client = client.with_endpoints(endpoints);
    client
        .write(|node| async move { Ok((node.apply(plan_id).await?, node.address().to_owned())) })
        .await
}

/// Polls the ring until the change is done or aborted, or the time is over.
async fn follow(
    client: &Client,
    endpoints: &[String],
    mut watch: Watch,
    timeout: Duration,
    output: Output,
) -> Outcome {
    let client = client.with_timeout(LOOK_TIMEOUT);
    let what = words(watch.change());
    let deadline = Instant::now() + timeout;
    let mut asked: Vec<String> = endpoints.to_vec();
    let mut reported = None;
    let mut epoch = watch.epoch();
    let outcome = |ok, state, epoch, message| Outcome {
        ok,
        state,
        epoch,
        message,
    };
    let mut interrupt = std::pin::pin!(signals::ctrl_c());
    loop {
        let ring = tokio::select! {
            ring = newest(&client, &mut asked) => ring,
            () = &mut interrupt => {
                let message = format!("interrupted; the change continues: {what}");
                return outcome(false, "interrupted", epoch, message);
            }
        };
        if let Some(ring) = ring {
            epoch = epoch.max(ring.epoch);
            match watch.look(&ring) {
                ChangeProgress::Done => {
                    return outcome(
                        true,
                        "done",
                        epoch,
                        format!("done at epoch {epoch}: {what}"),
                    );
                }
                ChangeProgress::Aborted => {
                    let message = format!("aborted at epoch {epoch}: {what}");
                    return outcome(false, "given_up", epoch, message);
                }
                ChangeProgress::Moving { step, moving } => {
                    if output == Output::Table && reported.replace(step) != Some(step) {
                        print_lines([step_line(epoch, step, moving)]);
                    }
                }
                ChangeProgress::NotSeen => {}
            }
        }
        if Instant::now() >= deadline {
            let message = format!(
                "not done after {} s, but it continues: {what}; check with: ringmaster ring",
                timeout.as_secs()
            );
            return outcome(false, "timed_out", epoch, message);
        }
        sleep(POLL).await;
    }
}

fn step_line(epoch: Epoch, step: Step, moving: usize) -> String {
    let what = match step {
        Step::Filling => "copying data to the new replicas",
        Step::Dual => "reading from old and new replicas",
    };
    format!(
        "epoch {epoch}: {}, {what}",
        format::plural(moving, "partition")
    )
}

/// The newest ring of all nodes in `asked`, to which its members are added: a node that has left the
/// ring gets no newer one.
async fn newest(client: &Client, asked: &mut Vec<String>) -> Option<RingResponse> {
    let answers = join_all(asked.iter().map(|e| client.node(e).ring())).await;
    let rings = answers.into_iter().flatten().filter(|r| r.epoch > 0);
    let newest = rings.max_by_key(|r| r.epoch)?;
    for node in &newest.nodes {
        if !asked.contains(&node.address) {
            asked.push(node.address.clone());
        }
    }
    Some(newest)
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
    let mut table = Table::new(&[
        ("MEMBER", Align::Left),
        ("ZONE", Align::Left),
        ("REPLICAS", Align::Right),
        ("THEN", Align::Right),
        ("PRIMARY", Align::Right),
        ("THEN", Align::Right),
        ("COPIES", Align::Right),
    ]);
    let mut ids: Vec<&NodeId> = Vec::new();
    for share in plan.before.iter().chain(&plan.after) {
        if !ids.contains(&&share.node_id) {
            ids.push(&share.node_id);
        }
    }
    for id in ids {
        let before = plan.before.iter().find(|s| &s.node_id == id);
        let after = plan.after.iter().find(|s| &s.node_id == id);
        let number = |n: Option<usize>| n.map_or("-".to_owned(), |n| n.to_string());
        let zone = before.or(after).map_or("", |s| s.zone.as_str());
        table.row([
            id.to_string(),
            zone.to_owned(),
            number(before.map(|s| s.replicas)),
            number(after.map(|s| s.replicas)),
            number(before.map(|s| s.primaries)),
            number(after.map(|s| s.primaries)),
            plan.copies.get(id).copied().unwrap_or(0).to_string(),
        ]);
    }
    table.lines()
}

#[cfg(test)]
mod tests;
