//! `ringmaster enable-databases`: names the Redis clients that would leave database 0, and lets them.

use ringmaster_client::{Client, admin::Node};
use ringmaster_ops::{
    collect::{Collector, Probes},
    doctor::redis_refusals,
    format,
};
use serde_json::json;

use crate::{
    cli::{
        args::EnableDatabasesArgs,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::report,
};

pub async fn run(client: &Client, args: &EnableDatabasesArgs) -> Result<Exit> {
    let output = args.output.output;
    let ring = client.read(Node::ring).await?;
    if args.yes || ring.has_redis_databases {
        let answer = client.write(Node::enable_redis_databases).await;
        let answer = answer.map_err(CliError::Write)?;
        let since = if answer.changed {
            format!("from epoch {} on", answer.epoch)
        } else {
            "already".to_owned()
        };
        output.print(
            &answer,
            [format!("the Redis port keeps databases apart {since}")],
        )?;
        return Ok(exit::OK);
    }
    let snapshot = Collector::new(client).snapshot(Probes::None).await?;
    let mut asking = redis_refusals::merged(snapshot.statuses());
    asking.retain(|refusal| refusal.is_of_database);
    let silent = snapshot.members().filter(|(_, view)| view.is_err());
    let silent: Vec<_> = silent.map(|(member, _)| &member.id).collect();
    if !silent.is_empty() {
        report!(
            "the clients of {} are unknown: no answer",
            format::names(&silent)
        );
    }
    let mut lines = vec![match asking.len() {
        0 if !silent.is_empty() => {
            "No client has asked the other nodes for a database since they started.".to_owned()
        }
        0 => "No client has asked for a database since the nodes started.".to_owned(),
        _ => "These clients would leave database 0, and so lose their sessions, locks and counts:"
            .to_owned(),
    }];
    lines.extend(
        asking
            .iter()
            .map(|refusal| format!("  {}", redis_refusals::describe(refusal))),
    );
    lines.push("An application keeps its keys if you set it to database 0 first.".to_owned());
    lines.push(
        "Nothing was changed; --yes enables the databases, which cannot be undone.".to_owned(),
    );
    output.print(&json!({"changed": false, "clients": asking}), lines)?;
    Ok(exit::OK)
}
