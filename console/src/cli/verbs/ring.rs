//! `ringmaster ring`: the ring, and the replicas of a key.

use ringmaster_client::Client;
use ringmaster_ops::{
    collect::snapshot::visibility::{best_view, rank_endpoints},
    format,
};
use ringmaster_shared::api::ring::LocateResponse;

use super::change;
use crate::{
    cli::{
        args::{RingArgs, RingVerb},
        error::{CliError, Result},
        table::{Align, Table},
    },
    exit::{self, Exit},
    output::Output,
};

pub async fn run(client: &Client, args: &RingArgs) -> Result<Exit> {
    let before = args.output.output;
    // the format may stand before `plan` or `apply`, and after it
    let format = |after| {
        if before == Output::Json {
            before
        } else {
            after
        }
    };
    match (&args.verb, &args.key) {
        (None, None) => owners(client, before).await,
        (None, Some(key)) => locate(client, key, before).await,
        (Some(_), Some(_)) => Err(CliError::usage("ring plan and ring apply take no key")),
        (Some(RingVerb::Plan(verb)), None) => {
            let (change, after) = verb.clone().into_parts();
            change::plan(client, &change, format(after.output)).await
        }
        (Some(RingVerb::Apply(args)), None) => {
            change::apply(client, args, format(args.output.output)).await
        }
    }
}

async fn owners(client: &Client, output: Output) -> Result<Exit> {
    let view = best_view(client).await?;
    let r = &view.ring;
    let mut table = Table::new(&[
        ("NODE", Align::Left),
        ("ZONE", Align::Left),
        ("PRIMARIES", Align::Right),
        ("REPLICAS", Align::Right),
        ("OWNS %", Align::Right),
        ("", Align::Left),
    ]);
    for n in &r.nodes {
        table.row([
            n.id.to_string(),
            n.zone.clone(),
            n.primaries.to_string(),
            n.replicas.to_string(),
            format!("{:.1}", n.owns_percent),
            match (n.joining, n.leaving) {
                (true, _) => "joining".to_owned(),
                (_, true) => "leaving".to_owned(),
                _ => String::new(),
            },
        ]);
    }
    let mut lines = table.lines();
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
    let mut table = Table::left_aligned(&["REPLICA", "ADDRESS", "STATUS", "LIFECYCLE", ""]);
    for r in &l.replicas {
        table.row([
            r.node_id.to_string(),
            r.address.clone(),
            r.status.as_str().to_owned(),
            if r.status.is_reachable() {
                r.lifecycle.as_str().to_owned()
            } else {
                "-".to_owned()
            },
            if r.incoming {
                "incoming".to_owned()
            } else {
                String::new()
            },
        ]);
    }
    let mut lines = vec![format!(
        "{} hashes to {}, partition {}, epoch {}",
        l.key, l.hash, l.partition, l.epoch
    )];
    lines.extend(table.lines());
    output.print(&l, lines)?;
    Ok(exit::ok_if(l.quorum_available))
}
