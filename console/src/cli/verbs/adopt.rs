//! `ringmaster adopt`: merges the named nodes of one or more clusters into another.

use std::time::Duration;

use ringmaster_client::{Client, admin::Access};
use ringmaster_data::siblings;
use ringmaster_ops::{
    collect::connect,
    doctor::fix::node_flags,
    operations::{
        merge::{
            self, Clients, Plan, Sides,
            order::{Cause, Failure, MergeOrder, Note},
            readiness,
        },
        siblings::Count,
    },
};
use ringmaster_shared::id::NodeId;
use tokio::time::Instant;

use crate::{
    cli::{
        args::AdoptArgs,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::report,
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
    readiness::check(clients, &sides.into, &survey, &plan, |why| {
        report!("waiting: {why}");
    })
    .await?;
    let output = args.output.output;
    output.lines(plan.lines());
    for address in &plan.left_out {
        report!(
            "{address} belongs to a losing cluster and was not named: data that only it has \
             stays there"
        );
    }
    if !args.yes {
        output.json(&plan)?;
        report!("this is only the plan, nothing was changed; --yes applies it");
        return Ok(exit::OK);
    }
    let has_work = plan.pending().next().is_some();
    let exit = carry_out(clients, args, &mut plan).await;
    let ok = exit == exit::OK;
    let siblings = if ok && has_work {
        Some(count_siblings(&clients.into, args).await)
    } else {
        None
    };
    output.json(&serde_json::json!({
        "ok": ok, "into_cluster": plan.into_cluster, "steps": plan.steps,
        "left_out": plan.left_out, "siblings": siblings,
    }))?;
    Ok(exit)
}

async fn count_siblings(client: &Client, args: &AdoptArgs) -> Count {
    let output = args.output.output;
    output.lines([merge::COUNTING.to_owned()]);
    let merged = client.with_endpoints(&args.into);
    let count = tokio::select! {
        count = siblings::count(&merged) => count,
        () = signals::ctrl_c() => Count::default(),
    };
    let flags = node_flags(Some(&args.into.join(",")), client.access());
    output.lines([count.sentence(&flags)]);
    count
}

async fn carry_out(clients: &Clients, args: &AdoptArgs, plan: &mut Plan) -> Exit {
    let order = MergeOrder {
        into: args.into.clone(),
        reason: args.reason.clone(),
        timeout: args.timeout,
    };
    let output = args.output.output;
    let mut printed = Instant::now();
    let note = |id: &NodeId, note| match note {
        Note::Begins(_) => printed = Instant::now(),
        Note::Answered(text) => output.lines([text]),
        Note::Waits(_) if printed.elapsed() < PRINT_INTERVAL => {}
        Note::Waits(text) | Note::Merged(text) => {
            printed = Instant::now();
            output.lines([format!("{id}: {text}")]);
        }
    };
    let ended = tokio::select! {
        ended = merge::run(&clients.losing, &order, plan, note) => Some(ended),
        () = signals::ctrl_c() => None,
    };
    match (ended, plan.pending().next()) {
        (Some(Err((id, Failure(why, cause)))), _) => {
            report!("{id}: {why}");
            match cause {
                Cause::Request(error) => exit::of(&error),
                Cause::OtherNode => exit::REFUSED,
                Cause::Incomplete => exit::FAILED,
            }
        }
        (None, Some(id)) => {
            report!("interrupted; {id} still has its order to merge, the nodes after it got none");
            exit::INTERRUPTED
        }
        _ => exit::OK,
    }
}

#[cfg(test)]
mod tests;
