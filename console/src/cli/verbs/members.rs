//! `ringmaster members`: the members as `check` and the dashboard see them.

use ringmaster_client::Client;
use ringmaster_ops::{cluster::members::is_unseen, collect::diagnosis::Diagnosis};
use ringmaster_shared::id::NodeId;

use crate::{
    cli::{
        args::OutputArgs,
        error::Result,
        table::{Table, or_dash},
    },
    exit::{self, Exit},
};

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let found = Diagnosis::take(client).await?;
    let cluster = &found.cluster;
    let known = cluster.members.as_ref();
    let m = known.map_or(&found.newest.members, |known| &known.value);
    let listed = m
        .cluster_members
        .values()
        .map(|n| (&n.node_id, &n.address, &n.zone));
    let mut rows: Vec<_> = listed.collect();
    for node in cluster.unlisted() {
        rows.push((&node.id, &node.address, &node.zone));
    }
    let info = |id: &NodeId| m.cluster_members.get(id);
    let seen = |id| info(id).filter(|n| !is_unseen(n));
    let reachable = |id| info(id).filter(|n| n.status.is_reachable());
    let state = |id| info(id).map(|n| cluster.state_of(id).unwrap_or((n.status, n.lifecycle)));
    let table = Table::of(&rows)
        .left("NODE", |(id, ..)| id)
        .left("STATUS", |(id, ..)| {
            state(id).map_or("unknown", |(status, _)| status.as_str())
        })
        .left("LIFECYCLE", |(id, ..)| match state(id) {
            // of a member that is gone, gossip has the last report
            Some((status, lifecycle)) if status.is_reachable() => lifecycle.as_str(),
            _ => "-",
        })
        .left("ADDRESS", |(_, address, _)| address)
        .left("ZONE", |(.., zone)| zone)
        .right("EPOCH", |(id, ..)| or_dash(seen(id).map(|n| n.ring_epoch)))
        .right("INCARNATION", |(id, ..)| {
            or_dash(seen(id).map(|n| n.incarnation))
        })
        .right("KEYS", |(id, ..)| {
            // the figure of gossip is seconds old, so a node that has just joined would seem empty
            let own = cluster.own_status(id).map(|own| own.storage.key_count);
            or_dash(reachable(id).map(|n| own.unwrap_or(n.load.keys)))
        })
        .left("VERSION", |(id, ..)| or_dash(seen(id).map(|n| &n.version)));
    let (alive, all) = cluster.alive_of_all();
    let mut lines = table.lines();
    lines.push(format!(
        "{alive} of {all} alive, seen by {}, digest {}",
        m.current_node, m.membership_digest
    ));
    args.output.print(m, lines)?;
    Ok(exit::ok_if(alive == all))
}
