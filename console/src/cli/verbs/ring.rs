//! `ringmaster ring`: the ring, and the replicas of a key.

use ringmaster_client::Client;
use ringmaster_ops::{
    collect::snapshot::visibility::{best_view, rank_endpoints},
    format,
};
use ringmaster_shared::api::ring::LocateResponse;

use super::{change, replicas};
use crate::{
    cli::{
        args::{Common, RingArgs, RingVerb},
        error::{CliError, Result},
        table::{Table, or_dash},
    },
    exit::{self, Exit},
    output::Output,
};

pub async fn run(client: &Client, common: &Common, args: &RingArgs) -> Result<Exit> {
    let before = args.output.output;
    // the format may stand before `plan` or `apply`, and after it
    let format = |after| match before {
        Output::Json => before,
        Output::Table => after,
    };
    match (&args.verb, &args.key) {
        (None, None) => owners(client, before).await,
        (None, Some(key)) => locate(client, key, before).await,
        (Some(_), Some(_)) => Err(CliError::usage("ring plan and ring apply take no key")),
        (Some(RingVerb::Plan(verb)), None) => {
            let (change, after) = verb.clone().into_parts();
            let change = change.ok_or_else(|| CliError::usage(replicas::NEEDS_NUMBER))?;
            change::plan(client, common, &change, format(after.output)).await
        }
        (Some(RingVerb::Apply(args)), None) => {
            change::apply(client, common, args, format(args.output.output)).await
        }
    }
}

async fn owners(client: &Client, output: Output) -> Result<Exit> {
    let view = best_view(client).await?;
    let r = &view.ring;
    let mut lines = Table::of(&r.nodes)
        .left("NODE", |n| &n.id)
        .left("ZONE", |n| &n.zone)
        .right("PRIMARIES", |n| n.primaries)
        .right("REPLICAS", |n| n.replicas)
        .right("OWNS %", |n| format!("{:.1}", n.owns_percent))
        .left("", |n| match (n.joining, n.leaving) {
            (true, _) => "joining",
            (_, true) => "leaving",
            _ => "",
        })
        .lines();
    lines.push(format!(
        "epoch {}, {} partitions, up to {}, digest {}",
        r.epoch,
        r.ring.partitions,
        format::plural(r.ring.replicas.into(), "replica"),
        r.digest
    ));
    if let Some(t) = &r.transition {
        lines.push(format!(
            "a ring change is under way: {}; {}, {}",
            ringmaster_ops::cluster::change::words(&ringmaster_ops::cluster::change::seen(t)),
            format::plural_of(t.moving, "partition moves", "partitions move"),
            change::activity(t.step)
        ));
    }
    output.print(r, lines)?;
    Ok(exit::OK)
}

async fn locate(client: &Client, key: &str, output: Output) -> Result<Exit> {
    let client = rank_endpoints(client).await;
    let l: LocateResponse = client.read(|node| node.locate(key)).await?;
    let table = Table::of(&l.replicas)
        .left("REPLICA", |r| &r.node_id)
        .left("ADDRESS", |r| &r.address)
        .left("STATUS", |r| r.status.as_str())
        .left("LIFECYCLE", |r| {
            or_dash(r.status.is_reachable().then(|| r.lifecycle.as_str()))
        })
        .left("", |r| if r.incoming { "incoming" } else { "" });
    let mut lines = vec![format!(
        "{} hashes to {}, partition {}, epoch {}",
        l.key, l.hash, l.partition, l.epoch
    )];
    lines.extend(table.lines());
    output.print(&l, lines)?;
    Ok(exit::ok_if(l.quorum_available))
}
