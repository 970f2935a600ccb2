//! `ringmaster limit`: slows or blocks a client or a prefix in the whole cluster.

use jiff::Timestamp;
use ringmaster_client::{Client, admin::Node};
use ringmaster_data::bulk::cluster_time;
use ringmaster_ops::operations::limits::{none_in_force, sentence, warnings};

use crate::{
    cli::{
        args::LimitVerb,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::report,
};

pub async fn run(client: &Client, verb: &LimitVerb) -> Result<Exit> {
    let (LimitVerb::Add { output, .. }
    | LimitVerb::Remove { output, .. }
    | LimitVerb::List(output)) = verb;
    let response = match verb.order() {
        Some(order) => {
            let changed = client.write(|node| node.change_limit(&order)).await;
            changed.map_err(CliError::Order)?
        }
        None => client.read(Node::limits).await?,
    };
    if response.limits.is_empty() {
        report!("{}", none_in_force(&response));
    } else {
        for why in warnings(&response) {
            report!("{why}");
        }
    }
    // the order has taken effect, whatever this returns
    let now = cluster_time(client).await.unwrap_or(Timestamp::now());
    let lines = response.limits.iter().map(|limit| sentence(limit, now));
    output.output.print(&response, lines)?;
    Ok(exit::OK)
}
