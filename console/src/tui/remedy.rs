//! What the console itself can do about a finding: the suggested commands, parsed by the definitions of
//! the command line. So the text and the action cannot differ.

use clap::Parser;
use ringmaster_ops::{
    doctor::Finding,
    format,
    merge::Sides,
    order::NodeOrder,
    progress::{Job, ProcedureKind},
};
use ringmaster_shared::api::ring::Change;

use crate::{
    cli::args::{BatchVerb, Cli, RingVerb, Verb},
    tui::command::Command,
};

pub trait Remedies {
    fn commands(&self) -> Vec<&str>;
    fn proposals(&self) -> Vec<Command>;
}

impl Remedies for Finding {
    /// The first group of suggested commands; those after "Or" are alternatives.
    fn commands(&self) -> Vec<&str> {
        let lines = self.fix.iter().map(|line| line.strip_prefix("$ "));
        let first = lines.skip_while(Option::is_none);
        first.map_while(|command| command).collect()
    }

    /// The suggested commands that the console can carry out, in order.
    fn proposals(&self) -> Vec<Command> {
        let commands = self.fix.iter().filter_map(|line| line.strip_prefix("$ "));
        commands.filter_map(command).collect()
    }
}

/// `None` for a command that the console cannot carry out.
fn command(line: &str) -> Option<Command> {
    if !line.starts_with("ringmaster ") {
        return None;
    }
    let verb = Cli::try_parse_from(line.split_whitespace()).ok()?.verb?;
    let Verb::Batch(verb) = verb else {
        return None;
    };
    Some(match verb {
        BatchVerb::Restart(args) if args.finish || args.abort => {
            Command::TakeOver { aborts: args.abort }
        }
        BatchVerb::Restart(args) if args.outdated => Command::Restart(Job::Upgrade),
        BatchVerb::Restart(args) => Command::Restart(Job::Begin(if args.clean {
            ProcedureKind::CleanRestart
        } else {
            ProcedureKind::RollingRestart
        })),
        BatchVerb::Change(verb) => Command::Change(verb.into_parts().0),
        BatchVerb::Ring(args) => match args.verb? {
            RingVerb::Plan(plan) => Command::Change(plan.change.into_parts().0),
            RingVerb::Apply(_) => return None,
        },
        BatchVerb::Drain(args) => {
            let reason = args.reason;
            Command::Order(NodeOrder::Drain { reason }, args.nodes)
        }
        BatchVerb::Resume(args) => {
            let reason = args.reason;
            Command::Order(NodeOrder::Resume { reason }, args.nodes)
        }
        BatchVerb::Start(args) => Command::Order(NodeOrder::Start, args.nodes),
        BatchVerb::Adopt(args) => Command::Merge(Sides {
            losing: args.losing,
            into: args.into,
        }),
        _ => return None,
    })
}

/// What a proposal does, for its key.
pub fn label(proposal: &Command) -> String {
    match proposal {
        Command::Restart(Job::Upgrade) => "continue the upgrade: preview".to_owned(),
        Command::Restart(job) => format!("preview a {}", job.kind().title().to_lowercase()),
        Command::TakeOver { aborts: true } => "abort it, so that every node serves".to_owned(),
        Command::TakeOver { aborts: false } => "take it over and finish it".to_owned(),
        Command::Order(_, nodes) if nodes.is_empty() => "start all nodes in standby".to_owned(),
        Command::Order(order, nodes) => format!("{} {}", order.verb(), format::names(nodes)),
        Command::Change(change) => match change {
            Change::Join { nodes } => format!("plan to add {}", format::names(nodes)),
            Change::Leave { node } => format!("plan to decommission {node}"),
            Change::Remove { node } => format!("plan to remove {node}"),
            Change::Replace { dead, with } => format!("plan to replace {dead} with {with}"),
            Change::Rebalance {} => "plan to rebalance".to_owned(),
            Change::Cancel {} => "plan to cancel the ring change".to_owned(),
        },
        Command::Merge(sides) => {
            format!("plan to merge the cluster of {}", sides.losing.join(", "))
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::id::NodeId;

    use super::*;

    #[test]
    fn suggested_commands_become_the_consoles_own() {
        let remove = Change::Remove {
            node: NodeId::new("node-3").expect("valid"),
        };
        let cases = [
            (
                "ringmaster restart --clean --endpoint a:1",
                Some(Command::Restart(Job::Begin(ProcedureKind::CleanRestart))),
            ),
            (
                "ringmaster restart --abort",
                Some(Command::TakeOver { aborts: true }),
            ),
            ("ringmaster remove node-3", Some(Command::Change(remove))),
            (
                "ringmaster ring plan cancel",
                Some(Command::Change(Change::Cancel {})),
            ),
            (
                "ringmaster start",
                Some(Command::Order(NodeOrder::Start, vec![])),
            ),
            (
                "ringmaster drain n2 --endpoint a:1",
                Some(Command::Order(
                    NodeOrder::Drain { reason: None },
                    vec![NodeId::new("n2").expect("valid")],
                )),
            ),
            ("ringmaster repair", None),
            ("ringmaster frobnicate", None),
            ("df -h", None),
        ];
        for (line, want) in cases {
            assert_eq!(command(line), want, "{line}");
            assert!(want.is_none_or(|proposal| !label(&proposal).is_empty()));
        }
    }
}
