//! The commands that the doctor suggests, as both front ends understand them.

use std::{collections::HashSet, mem::discriminant};

use clap::Parser;
use ringmaster_client::admin::Access;
use ringmaster_ops::{
    doctor::{
        code::Code,
        diagnose,
        fix::{Connection, Fix, Operation},
    },
    operations::{
        merge::Sides,
        order::NodeOrder,
        progress::{Job, ProcedureKind},
    },
};
use ringmaster_shared::api::ring::Change;
use strum::EnumCount;

use crate::{
    cli::args::{BatchVerb, Cli, RingVerb, Verb},
    config::endpoint::take_https,
    tui::{
        command::Command,
        fixture::{self, id},
        proposal::{Proposal, proposals},
    },
};

fn every_operation() -> Vec<Operation> {
    let addresses = || vec!["a:1".to_owned(), "[::1]:2".to_owned()];
    let nodes = || vec![id("n1"), id("n2")];
    let all = vec![
        Operation::OpenDashboard(addresses()),
        Operation::Diagnose(addresses()),
        Operation::ReadCanary("a:1".to_owned()),
        Operation::ListSiblings,
        Operation::ReadSiblings,
        Operation::ShowLoad,
        Operation::ShowSizes,
        Operation::ListLocks,
        Operation::EnableDatabases,
        Operation::SaveRing,
        Operation::Repair,
        Operation::AcceptLoss(id("n1")),
        Operation::AcceptClusterLoss,
        Operation::CleanRestart,
        Operation::RollingRestart,
        Operation::RestartOutdated,
        Operation::Restart(id("n1")),
        Operation::FinishRestart,
        Operation::AbortRestart,
        Operation::DismissRestart(nodes()),
        Operation::Start(nodes()),
        Operation::Seed {
            node: id("n1"),
            at: "a:1".to_owned(),
            seed: "b:2".to_owned(),
        },
        Operation::Drain(id("n1")),
        Operation::Resume(id("n1")),
        Operation::Join(nodes()),
        Operation::Remove(id("n1")),
        Operation::Replace {
            dead: id("n1"),
            with: id("n2"),
        },
        Operation::Rebalance,
        Operation::CancelChange,
        Operation::At("a:1".to_owned(), Box::new(Operation::Restart(id("n1")))),
        Operation::Merge {
            losing: addresses(),
            into: vec!["c:3".to_owned(), "d:4".to_owned()],
        },
    ];
    let variants: HashSet<_> = all.iter().map(discriminant).collect();
    assert_eq!(variants.len(), Operation::COUNT, "add the new operation");
    all
}

fn every_connection() -> Vec<Connection> {
    let connection = |bits: u8| Connection {
        endpoint: (bits & 1 != 0).then(|| "ring-1:9000".to_owned()),
        access: Access {
            https: bits & 2 != 0,
            ca_file: (bits & 4 != 0).then(|| "ca.crt".into()),
            token_file: (bits & 8 != 0).then(|| "token".into()),
            ..Access::default()
        },
    };
    (0..16).map(connection).collect()
}

/// The command of the dashboard that does what these arguments do.
fn dashboard_command(cli: Cli) -> Option<Command> {
    let Verb::Batch(verb) = cli.verb? else {
        return None;
    };
    Some(match verb {
        BatchVerb::Restart(args) if args.finish || args.abort => {
            Command::TakeOver { aborts: args.abort }
        }
        BatchVerb::Restart(args) if args.dismiss => {
            Command::Order(NodeOrder::Dismiss, vec![id("n1"), id("n2")])
        }
        BatchVerb::Restart(args) if args.node.is_some() => {
            Command::Order(NodeOrder::Restart, Vec::from_iter(args.node))
        }
        BatchVerb::Restart(args) if args.outdated => Command::Restart(Job::Upgrade),
        BatchVerb::Restart(args) => Command::Restart(Job::begin(if args.clean {
            ProcedureKind::CleanRestart
        } else {
            ProcedureKind::RollingRestart
        })),
        BatchVerb::Change(verb) => Command::Change(verb.into_parts().0.expect("a change")),
        BatchVerb::Ring(args) => match args.verb? {
            RingVerb::Plan(plan) => Command::Change(plan.into_parts().0.expect("a change")),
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
        BatchVerb::Start(args) => Command::Order(args.order(), args.nodes),
        BatchVerb::Repair(_) => Command::Order(NodeOrder::Repair, Vec::new()),
        BatchVerb::Adopt(args) => {
            let (mut losing, mut into) = (args.losing, args.into);
            assert_eq!(take_https(&mut losing), take_https(&mut into));
            Command::Merge(Sides { losing, into })
        }
        _ => return None,
    })
}

/// The command line accepts the printed command, and the dashboard does the same.
fn assert_understood(fix: &Fix) {
    let (Some(operation), Some(line)) = (fix.operation(), fix.command()) else {
        return;
    };
    let (line, _file) = line.split_once(" > ").unwrap_or((&line, ""));
    let line = line.replace("HOST:PORT", "localhost:8081");
    let cli = Cli::try_parse_from(line.split(' ')).unwrap_or_else(|why| panic!("{line}: {why}"));
    let proposal = Proposal::of(operation);
    assert!(!proposal.label.is_empty());
    // the dashboard stays with its endpoints, and runs the subcommand for another
    let is_own = !matches!(operation, Operation::At(..));
    match (dashboard_command(cli).filter(|_| is_own), proposal.command) {
        (Some(expected), command) => assert_eq!(command, expected, "{line}"),
        (None, Command::Subcommand(run)) => {
            let words = ["ringmaster".to_owned()].into_iter().chain(run.arguments);
            assert!(
                line.starts_with(&words.collect::<Vec<_>>().join(" ")),
                "{line}"
            );
        }
        (None, command) => assert!(
            matches!(
                command,
                Command::Open(_)
                    | Command::Locks
                    | Command::Siblings
                    | Command::AddEndpoints(_)
                    | Command::Type(_)
            ),
            "{line}"
        ),
    }
}

#[test]
fn every_operation_is_understood_with_every_kind_of_access() {
    for operation in every_operation() {
        for connection in every_connection() {
            assert_understood(&Fix::Run(operation.clone(), connection));
        }
    }
}

#[test]
fn the_commands_of_all_known_states_are_understood() {
    for (_, app) in fixture::all() {
        let found = diagnose(&app.cluster, &app.link, app.now_ms, app.utc);
        found
            .iter()
            .flat_map(|f| &f.fix)
            .for_each(assert_understood);
    }
}

#[test]
fn no_proposal_stops_a_cluster_that_serves() {
    for (name, app) in fixture::all() {
        let counts = app.cluster.partition_counts().unwrap_or_default();
        if counts.total == 0 || counts.unavailable > 0 {
            continue;
        }
        let found = diagnose(&app.cluster, &app.link, app.now_ms, app.utc);
        // the cure of the guide, which holds requests and fails none
        let others = found.iter().filter(|f| f.code != Code::InconsistentViews);
        for Proposal { command, .. } in others.flat_map(proposals) {
            let stops = matches!(
                command,
                Command::Restart(Job::Clean(_)) | Command::Change(Change::Leave { .. })
            );
            assert!(!stops, "{name}: {command:?}");
        }
    }
}
