//! What the dashboard itself can do about a finding. A proposal does the same as the command that the doctor prints.

use ringmaster_ops::{
    doctor::{
        Finding,
        code::Code,
        diagnose,
        fix::{ANY_ENDPOINT, Operation},
    },
    format::names,
    operations::{
        merge::Sides,
        order::NodeOrder,
        progress::{Job, ProcedureKind},
    },
};
use ringmaster_shared::api::ring::Change;

use crate::tui::{
    action::{Needs, ScreenId},
    command::Command,
    context::Context,
    message::Subcommand,
    view::View,
};

pub struct Proposal {
    pub command: Command,
    /// What it does, for its key.
    pub label: String,
}

/// The suggested operations: first those with a plan or a dialog of the dashboard, and otherwise in order.
pub fn proposals(finding: &Finding) -> Vec<Proposal> {
    let mut all: Vec<_> = finding.operations().map(Proposal::of).collect();
    all.sort_by_key(|p| {
        matches!(
            p.command,
            Command::Subcommand(_) | Command::Open(_) | Command::Siblings
        )
    });
    all
}

/// The first proposal for a finding with this code.
pub fn cure(ctx: &Context, code: Code) -> Result<Command, String> {
    let findings = diagnose(&ctx.cluster, &ctx.link, ctx.now_ms, ctx.utc);
    let finding = findings.iter().find(|finding| finding.code == code);
    let finding = finding.ok_or("first add the node with :endpoint HOST:PORT")?;
    let first = proposals(finding).into_iter().next();
    Ok(first.ok_or("no command cures it; 8 has the steps")?.command)
}

/// The merge into the side that stays, in a split brain.
pub fn merge(view: &View) -> Option<Operation> {
    let kept = view.sides[view.kept_side()?].cluster_id;
    let Sides { losing, into } = view.cluster.merge_into(kept, view.now_ms)?;
    Some(Operation::Merge { losing, into })
}

/// What Enter does about the problem that Overview shows; `None` if its first step has to run elsewhere.
pub fn of_overview(view: &View) -> Option<Proposal> {
    let ctx = view.ctx;
    if ctx.screen != ScreenId::Overview || !ctx.permits(Needs::Operate) {
        return None;
    }
    if let Some(merge) = merge(view) {
        let unmet = merge.unmet(view.cluster);
        let first = unmet.and_then(|unmet| unmet.remedy(view.cluster));
        let first = first.filter(|first| first.unmet(view.cluster).is_none());
        return Some(Proposal::of(&first.unwrap_or(merge)));
    }
    let problem = view
        .shown_problem()
        .filter(|_| !ctx.is_choosing_node && !view.is_empty())?;
    let first = problem.proposed().find(|step| step.command().is_some())?;
    // another console's restart needs no cure
    let cure = first
        .operation()
        .filter(|_| problem.code != Code::RestartUnderWay);
    cure.map(Proposal::of)
}

impl Proposal {
    pub fn of(operation: &Operation) -> Self {
        let run = |endpoints, applies_after: Option<String>| {
            let arguments = operation.arguments("").unwrap_or_default();
            Command::Subcommand(Subcommand {
                endpoints,
                output: operation.output_file(),
                asks_first: matches!(operation, Operation::At(..)) && applies_after.is_none(),
                applies_after,
                ..Subcommand::of(arguments.split_whitespace())
            })
        };
        let order = |order: NodeOrder, nodes: Vec<_>| {
            let label = format!("{} {}", order.verb(), names(&nodes));
            (label, Command::Order(order, nodes))
        };
        let restart = |kind: ProcedureKind| {
            let label = format!("preview a {}", kind.title().to_lowercase());
            (label, Command::Restart(Job::begin(kind)))
        };
        let plan = |what: String, change| (format!("plan to {what}"), Command::Change(change));
        let (label, command) = match operation.clone() {
            Operation::CleanRestart => restart(ProcedureKind::CleanRestart),
            Operation::RollingRestart => restart(ProcedureKind::RollingRestart),
            Operation::RestartOutdated => (
                "restart the remaining nodes: preview".to_owned(),
                Command::Restart(Job::Upgrade),
            ),
            Operation::FinishRestart => (
                "take it over and finish it".to_owned(),
                Command::TakeOver { aborts: false },
            ),
            Operation::AbortRestart => (
                "abort it, so that every node serves".to_owned(),
                Command::TakeOver { aborts: true },
            ),
            Operation::DismissRestart(nodes) => (
                "dismiss the notice".to_owned(),
                Command::Order(NodeOrder::Dismiss, nodes),
            ),
            Operation::Start(nodes) => order(NodeOrder::Start, nodes),
            Operation::Seed { node, seed, .. } => (
                format!("give {node} a seed"),
                Command::Order(NodeOrder::Seed(seed), vec![node]),
            ),
            Operation::Repair => (
                "start a repair".to_owned(),
                Command::Order(NodeOrder::Repair, Vec::new()),
            ),
            Operation::Drain(node) => order(NodeOrder::Drain { reason: None }, vec![node]),
            Operation::Restart(node) => order(NodeOrder::Restart, vec![node]),
            Operation::Resume(node) => order(NodeOrder::Resume { reason: None }, vec![node]),
            Operation::Join(nodes) => {
                plan(format!("add {}", names(&nodes)), Change::Join { nodes })
            }
            Operation::Remove(node) => plan(format!("remove {node}"), Change::Remove { node }),
            Operation::Replace { dead, with } => plan(
                format!("replace {dead} with {with}"),
                Change::Replace { dead, with },
            ),
            Operation::Rebalance => plan("rebalance".to_owned(), Change::Rebalance {}),
            Operation::CancelChange => plan("cancel the ring change".to_owned(), Change::Cancel {}),
            Operation::Merge { losing, into } => (
                "plan the merge".to_owned(),
                Command::Merge(Sides { losing, into }),
            ),
            Operation::ListSiblings | Operation::ReadSiblings => {
                ("resolve the siblings".to_owned(), Command::Siblings)
            }
            Operation::ShowLoad | Operation::ShowSizes => {
                ("open Top".to_owned(), Command::Open(ScreenId::Top))
            }
            Operation::ListLocks => ("show the locks".to_owned(), Command::Locks),
            Operation::OpenDashboard(at) | Operation::Diagnose(at)
                if at.iter().any(|at| at == ANY_ENDPOINT) =>
            {
                ("add an endpoint".to_owned(), Command::Type("endpoint "))
            }
            Operation::OpenDashboard(at) | Operation::Diagnose(at) => (
                "connect to those nodes, too".to_owned(),
                Command::AddEndpoints(at),
            ),
            Operation::ReadCanary(at) => {
                ("read the test key".to_owned(), run(Some(vec![at]), None))
            }
            Operation::At(at, operation) => {
                let confirmed = match &*operation {
                    Operation::Restart(node) => Some(node.to_string()),
                    _ => None,
                };
                (
                    format!("{} at {at}", Self::of(&operation).label),
                    run(Some(vec![at]), confirmed),
                )
            }
            Operation::SaveRing => ("save the ring".to_owned(), run(None, None)),
            Operation::EnableDatabases => (
                "plan to enable databases".to_owned(),
                run(None, Some("databases".to_owned())),
            ),
            Operation::AcceptLoss(node) => (
                "plan to accept the loss".to_owned(),
                run(None, Some(node.to_string())),
            ),
            Operation::AcceptClusterLoss => (
                "plan to accept the loss".to_owned(),
                run(None, Some("accept".to_owned())),
            ),
        };
        Self { command, label }
    }
}
