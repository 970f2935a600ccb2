//! `ringmaster adopt`: merges the named nodes of one cluster into another.

use std::time::Duration;

use ringmaster_ops::merge::{
    self, Clients, Plan, Sides,
    order::{Cause, MergeOrder, Note, merge_one},
};
use tokio::time::Instant;

use super::{Output, explain, print_json, print_lines};
use crate::{
    exit::{self, Exit},
    output::report,
};

/// How often the reason for waiting is printed.
const PRINT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub struct Adoption {
    pub sides: Sides,
    /// The losing cluster was given by its name, so all its nodes that answer are merged.
    pub is_whole: bool,
    pub yes: bool,
    /// For each node.
    pub timeout: Duration,
    pub reason: Option<String>,
    pub output: Output,
}

pub async fn run(clients: &Clients, adoption: &Adoption) -> anyhow::Result<Exit> {
    let survey = if adoption.is_whole {
        merge::survey_whole(clients, &adoption.sides).await
    } else {
        merge::survey(clients, &adoption.sides).await
    };
    let survey = match survey {
        Ok(survey) => survey,
        Err(error) => return Ok(explain(&error)),
    };
    let mut plan = match merge::plan(&survey) {
        Ok(plan) => plan,
        Err(refusal) => {
            report!("refused: {refusal}");
            return Ok(exit::REFUSED);
        }
    };
    if adoption.output == Output::Table {
        print_lines(plan.lines());
    }
    for address in &plan.left_out {
        report!(
            "{address} belongs to the losing cluster and was not named: data that only it has \
             stays there"
        );
    }
    if !adoption.yes {
        if adoption.output == Output::Json {
            print_json(&plan)?;
        }
        report!("this is only the plan, nothing was changed; --yes applies it");
        return Ok(exit::OK);
    }
    let exit = carry_out(clients, adoption, &mut plan).await;
    if adoption.output == Output::Json {
        let ok = exit == exit::OK;
        print_json(&serde_json::json!({
            "ok": ok, "into_cluster": plan.into_cluster, "steps": plan.steps,
            "left_out": plan.left_out,
        }))?;
    }
    Ok(exit)
}

async fn carry_out(clients: &Clients, adoption: &Adoption, plan: &mut Plan) -> Exit {
    let order = MergeOrder {
        into_cluster: plan.into_cluster.clone(),
        into: adoption.sides.into.clone(),
        reason: adoption.reason.clone(),
        timeout: adoption.timeout,
    };
    let prints = adoption.output == Output::Table;
    let mut done = false;
    for step in plan.steps.iter_mut().filter(|step| step.is_pending()) {
        let id = step.node_id.clone();
        let mut printed = Instant::now();
        let note = |note| match note {
            Note::Answered(text) if prints => print_lines([text]),
            Note::Waits(why) if prints && printed.elapsed() >= PRINT_INTERVAL => {
                printed = Instant::now();
                print_lines([format!("{id}: {why}")]);
            }
            Note::Answered(_) | Note::Waits(_) => {}
        };
        let result = tokio::select! {
            result = merge_one(&clients.losing, &order, step, note) => result,
            _ = tokio::signal::ctrl_c() => {
                report!("interrupted; {} still has its order to merge, the nodes after it got none",
                    step.node_id
                );
                return exit::INTERRUPTED;
            }
        };
        match result {
            Ok(message) => {
                done = true;
                step.state = "adopted";
                step.message = message;
                if prints {
                    print_lines([format!("{}: {}", step.node_id, step.message)]);
                }
            }
            Err(failure) => {
                step.state = "failed";
                step.message.clone_from(&failure.0);
                report!("{}: {}", step.node_id, failure.0);
                // the exit codes of a refusal and an unreachable node mean that nothing was done
                return match failure.1 {
                    Cause::Request(error) if !done => exit::of(&error),
                    Cause::OtherNode if !done => exit::REFUSED,
                    _ => exit::FAILED,
                };
            }
        }
    }
    exit::OK
}

#[cfg(test)]
mod tests;
