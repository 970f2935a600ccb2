//! `ringmaster replicas` without a number: the replication factor, and what it means. With one, it is a ring change.

use ringmaster_client::Client;
use ringmaster_ops::{
    cluster::replicas::{Replication, tolerated},
    collect::snapshot::visibility::best_view,
    format::{names, plural},
};
use ringmaster_shared::id::NodeId;

use crate::{
    cli::{
        args::{ApplyFlags, Common},
        error::{CliError, Result},
    },
    exit::{self, Exit},
};

pub(super) const NEEDS_NUMBER: &str = "name the number of replicas, as in: ringmaster replicas 5";

pub async fn run(client: &Client, common: &Common, flags: ApplyFlags) -> Result<Exit> {
    if flags.yes || flags.force {
        return Err(CliError::usage(NEEDS_NUMBER));
    }
    let view = best_view(client).await?;
    if view.ring.table.is_empty() {
        let id = &view.status.node.id;
        return Err(CliError::failed(format!(
            "{id} has not joined a ring yet; see `ringmaster doctor`"
        )));
    }
    let now = Replication::of(&view.ring);
    let is_down = |id: &&NodeId| {
        let member = view.members.cluster_members.get(*id);
        member.is_none_or(|member| !member.status.is_reachable())
    };
    let members = view.ring.nodes.iter().map(|node| &node.id);
    let down: Vec<&NodeId> = members.filter(is_down).collect();
    let mut document = serde_json::to_value(now).map_err(CliError::failed)?;
    document["down"] = serde_json::json!(down);
    let lines = lines(now, &down, &common.typed_flags());
    flags.output.output.print(&document, lines)?;
    Ok(exit::OK)
}

fn lines(now: Replication, down: &[&NodeId], flags: &str) -> Vec<String> {
    let (factor, members) = (now.replication_factor, plural(now.members, "member"));
    let mut lines = vec![
        if now.replicas == usize::from(factor) {
            format!("replicas  {factor} of each key, on {members}")
        } else {
            format!(
                "replicas  {} of each key; {factor} once the ring has {factor} members",
                now.replicas
            )
        },
        format!("quorum    {}", now.quorum),
        format!(
            "may fail  {}, while all others serve",
            plural(now.may_fail, "node")
        ),
    ];
    lines.extend((!down.is_empty()).then(|| {
        format!(
            "down      {}; `ringmaster quorum` shows whether another may fail",
            names(down)
        )
    }));
    lines.extend(
        now.changing_to
            .map(|count| format!("changing  to {count}; `ringmaster ring` shows the step")),
    );
    lines.extend(now.safer().map(|count| {
        format!(
            "with {count} replicas, {} may fail; see the plan with: ringmaster replicas {count}{flags}",
            tolerated(count.into())
        )
    }));
    lines
}
