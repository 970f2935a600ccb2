//! `ringmaster members`: the members as `check` and the dashboard see them.

use ringmaster_client::Client;
use ringmaster_ops::{cluster::members::is_unseen, collect::diagnosis::Diagnosis};

use crate::{
    cli::{
        args::OutputArgs,
        error::Result,
        table::{Align, Table},
    },
    exit::{self, Exit},
};

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let found = Diagnosis::take(client).await?;
    let cluster = &found.cluster;
    let known = cluster.members.as_ref();
    let m = known.map_or(&found.newest.members, |known| &known.value);
    let mut table = Table::new(&[
        ("NODE", Align::Left),
        ("STATUS", Align::Left),
        ("LIFECYCLE", Align::Left),
        ("ADDRESS", Align::Left),
        ("ZONE", Align::Left),
        ("EPOCH", Align::Right),
        ("INCARNATION", Align::Right),
        ("KEYS", Align::Right),
        ("VERSION", Align::Left),
    ]);
    for info in m.cluster_members.values() {
        let state = cluster.state_of(&info.node_id);
        let (status, lifecycle) = state.unwrap_or((info.status, info.lifecycle));
        let only_if = |is_known: bool, value: String| if is_known { value } else { "-".to_owned() };
        let is_seen = !is_unseen(info);
        table.row([
            info.node_id.to_string(),
            status.as_str().to_owned(),
            // of a member that is gone, gossip has the last report
            only_if(status.is_reachable(), lifecycle.as_str().to_owned()),
            info.address.clone(),
            info.zone.clone(),
            only_if(is_seen, info.ring_epoch.to_string()),
            only_if(is_seen, info.incarnation.to_string()),
            only_if(info.status.is_reachable(), info.load.keys.to_string()),
            only_if(is_seen, info.version.clone()),
        ]);
    }
    for node in cluster.unlisted() {
        let (id, address) = (node.id.as_str(), &node.address);
        let row = [id, "unknown", "-", address, &node.zone, "-", "-", "-", "-"];
        table.row(row.map(str::to_owned));
    }
    let (alive, all) = cluster.alive_of_all();
    let mut lines = table.lines();
    lines.push(format!(
        "{alive} of {all} alive, seen by {}, digest {}",
        m.current_node, m.membership_digest
    ));
    args.output.print(m, lines)?;
    Ok(exit::ok_if(alive == all))
}
