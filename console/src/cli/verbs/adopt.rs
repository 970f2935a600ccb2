//! `ringmaster adopt`: merges the named nodes of one cluster into another.

use std::time::Duration;

use ringmaster_client::{Client, admin::Access};
use ringmaster_ops::{
    connect,
    merge::{
        self, Clients, Plan, Sides,
        order::{Cause, MergeOrder, Note, merge_one},
    },
};
use tokio::time::Instant;

use crate::{
    cli::{
        args::AdoptArgs,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::{Output, print_lines, report},
    signals,
};

/// How often the reason for waiting is printed.
const PRINT_INTERVAL: Duration = Duration::from_secs(5);

pub async fn run(client: &Client, args: &AdoptArgs) -> Result<Exit> {
    let own = |access: &Option<Access>| match access {
        Some(access) => connect::client(client.endpoints(), access).map_err(CliError::usage),
        None => Ok(client.clone()),
    };
    let clients = &Clients {
        losing: own(&args.losing_access)?,
        into: own(&args.into_access)?,
    };
    let sides = Sides {
        losing: args.losing.clone(),
        into: args.into.clone(),
    };
    // of a cluster that was given by its name, all nodes that answer are merged
    let survey = if args.losing_access.is_some() {
        merge::survey_whole(clients, &sides).await?
    } else {
        merge::survey(clients, &sides).await?
    };
    let mut plan = merge::plan(&survey).map_err(CliError::refused)?;
    let output = args.output.output;
    output.lines(plan.lines());
    for address in &plan.left_out {
        report!(
            "{address} belongs to the losing cluster and was not named: data that only it has \
             stays there"
        );
    }
    if !args.yes {
        output.json(&plan)?;
        report!("this is only the plan, nothing was changed; --yes applies it");
        return Ok(exit::OK);
    }
    let exit = carry_out(clients, args, &mut plan).await;
    let ok = exit == exit::OK;
    output.json(&serde_json::json!({
        "ok": ok, "into_cluster": plan.into_cluster, "steps": plan.steps,
        "left_out": plan.left_out,
    }))?;
    Ok(exit)
}

async fn carry_out(clients: &Clients, args: &AdoptArgs, plan: &mut Plan) -> Exit {
    let order = MergeOrder {
        into_cluster: plan.into_cluster.clone(),
        into: args.into.clone(),
        reason: args.reason.clone(),
        timeout: Duration::from_secs(args.timeout),
    };
    let prints = args.output.output == Output::Table;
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
            () = signals::ctrl_c() => {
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
