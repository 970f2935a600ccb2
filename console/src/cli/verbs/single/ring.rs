//! The ring, and the replicas of a key.

use ringmaster_client::Client;
use ringmaster_ops::procedure::survey::{first_answer, seeing_first};
use ringmaster_shared::{api::ring::LocateResponse, topology::Step};

use super::answer::Outcome;
use crate::{
    cli::verbs::{
        Output, print_json, print_lines,
        table::{Align, Table},
    },
    exit,
};

pub(super) async fn ring(client: &Client, endpoints: &[String], output: Output) -> Outcome {
    let view = first_answer(client, endpoints).await?;
    let r = &view.ring;
    if output == Output::Json {
        print_json(r)?;
        return Ok(exit::OK);
    }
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
        "epoch {}, {} partitions, up to {} replicas, digest {}",
        r.epoch, r.ring.partitions, r.ring.replicas, r.digest
    ));
    if let Some(t) = &r.transition {
        lines.push(format!(
            "a ring change is under way: {}; {} partitions move, {}",
            ringmaster_ops::change::words(&ringmaster_ops::change::seen(t)),
            t.moving,
            match t.step {
                Step::Filling => "copying data to the new replicas",
                Step::Dual => "reading from old and new replicas",
            }
        ));
    }
    print_lines(lines);
    Ok(exit::OK)
}

pub(super) async fn locate(
    client: &Client,
    endpoints: &[String],
    key: &str,
    output: Output,
) -> Outcome {
    let client = client.with_endpoints(&seeing_first(client, endpoints).await);
    let l: LocateResponse = client.read(|node| node.locate(key)).await?;
    if output == Output::Json {
        print_json(&l)?;
    } else {
        let mut table = Table::new(&[
            ("REPLICA", Align::Left),
            ("ADDRESS", Align::Left),
            ("STATUS", Align::Left),
            ("LIFECYCLE", Align::Left),
            ("", Align::Left),
        ]);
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
        print_lines(lines);
    }
    Ok(if l.quorum_available {
        exit::OK
    } else {
        exit::FAILED
    })
}
