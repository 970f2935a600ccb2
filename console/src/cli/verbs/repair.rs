//! `ringmaster repair`: starts a comparison of all replicas now, instead of at the next scheduled
//! round.

use ringmaster_client::Client;
use ringmaster_ops::operations::{jobs, repair};

use crate::{
    cli::{args::RepairArgs, error::Result, table::Table},
    exit::{self, Exit},
    output::report,
};

pub async fn run(client: &Client, args: &RepairArgs) -> Result<Exit> {
    let results = if args.wait {
        repair::complete(client, |node, progress| {
            report!("{node}: {}", jobs::describe(progress));
        })
        .await?
    } else {
        repair::start(client).await?
    };
    let ok = results.iter().all(|t| t.ok);
    let table = Table::of(&results)
        .left("NODE", |result| &result.node_id)
        .left("", |result| &result.message);
    let document = serde_json::json!({"ok": ok, "nodes": results});
    args.output.output.print(&document, table.lines())?;
    Ok(exit::ok_if(ok))
}
