//! `ringmaster repair`: starts a comparison of all replicas now, instead of at the next scheduled
//! round.

use ringmaster_client::Client;
use ringmaster_ops::repair;

use crate::{
    cli::{
        args::OutputArgs,
        error::Result,
        table::{Align, Table},
    },
    exit::{self, Exit},
};

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let results = repair::start(client).await?;
    let ok = results.iter().all(|t| t.ok);
    let mut table = Table::new(&[("NODE", Align::Left), ("", Align::Left)]);
    for t in &results {
        table.row([t.node_id.to_string(), t.message.clone()]);
    }
    let document = serde_json::json!({"ok": ok, "nodes": results});
    args.output.print(&document, table.lines())?;
    Ok(exit::ok_if(ok))
}
