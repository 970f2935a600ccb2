//! `ringmaster repair`: starts a comparison of all replicas now, instead of at the next scheduled
//! round.

use futures_util::future::join_all;
use ringmaster_client::Client;
use ringmaster_ops::{
    procedure::survey::{members_of, newest_answer},
    progress::Target,
};
use ringmaster_shared::{api::admin::RepairResponse, id::NodeId};
use serde::Serialize;

use crate::{
    cli::{
        args::OutputArgs,
        error::Result,
        table::{Align, Table},
    },
    exit::{self, Exit},
};

#[derive(Serialize)]
struct NodeResult {
    node_id: NodeId,
    endpoint: String,
    /// Whether a round started; false also if one was in progress.
    started: bool,
    /// Whether the node answered.
    ok: bool,
    message: String,
}

pub async fn run(client: &Client, args: &OutputArgs) -> Result<Exit> {
    let view = newest_answer(client, client.endpoints()).await?;
    let results = join_all(
        members_of(&view)
            .into_iter()
            .map(|t| start_round(client, t)),
    )
    .await;
    let ok = results.iter().all(|t| t.ok);
    let mut table = Table::new(&[("NODE", Align::Left), ("", Align::Left)]);
    for t in &results {
        table.row([t.node_id.to_string(), t.message.clone()]);
    }
    let document = serde_json::json!({"ok": ok, "nodes": results});
    args.output.print(&document, table.lines())?;
    Ok(exit::ok_if(ok))
}

async fn start_round(client: &Client, target: Target) -> NodeResult {
    let answer = client.node(&target.address).repair().await;
    let (ok, started, message) = match answer {
        Ok(RepairResponse { started, message }) => (true, started, message),
        Err(error) => (false, false, error.to_string()),
    };
    NodeResult {
        node_id: target.id,
        endpoint: target.address,
        started,
        ok,
        message,
    }
}
