//! `ringmaster members`: the members as one node sees them.

use ringmaster_client::Client;
use ringmaster_ops::snapshot::visibility::best_view;

use crate::{
    cli::{
        args::OutputArgs,
        error::Result,
        table::{Align, Table},
    },
    exit::{self, Exit},
};

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let view = best_view(client).await?;
    let m = &view.members;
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
        // of a member that is gone, gossip has the last report
        let now = |value: String| {
            if info.status.is_reachable() {
                value
            } else {
                "-".to_owned()
            }
        };
        table.row([
            info.node_id.to_string(),
            info.status.as_str().to_owned(),
            now(info.lifecycle.as_str().to_owned()),
            info.address.clone(),
            info.zone.clone(),
            info.ring_epoch.to_string(),
            info.incarnation.to_string(),
            now(info.load.keys.to_string()),
            info.version.clone(),
        ]);
    }
    let mut lines = table.lines();
    lines.push(format!(
        "{} of {} alive, seen by {}, digest {}",
        m.alive_members, m.total_members, m.current_node, m.membership_digest
    ));
    args.output.print(m, lines)?;
    Ok(exit::ok_if(m.alive_members == m.total_members))
}
