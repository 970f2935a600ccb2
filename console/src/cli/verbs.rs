//! The verbs without a terminal: one answer and one exit code, for scripts and for people.
//!
//! `--output json` prints the daemon's own answer, or a documented object that combines several.
//! Standard output has only the answer; messages go to standard error.

mod adopt;
mod backup;
mod bundle;
pub mod cert;
mod change;
mod check;
mod diagnosis;
mod doctor;
mod entries;
mod events;
mod keyring;
mod list;
mod lock;
mod long_work;
mod many;
mod one_cluster;
mod orders;
mod refill;
mod repair;
pub mod restart;
pub mod restore;
pub mod single;
pub mod source;
mod staged;
pub mod table;
pub mod token;
mod wait;

use std::{pin::Pin, process::ExitCode, time::Duration};

use futures_util::StreamExt;
use ringmaster_client::{
    Client, Error as ClientError, Outcome,
    admin::{Access, Condition, Content, Mutation},
};
use ringmaster_ops::{
    connect,
    merge::{Clients, Sides},
    order::NodeOrder,
    progress::ProcedureKind,
};
use ringmaster_shared::{api::data::Consistency, id::NodeId};

pub use self::lock::VARIABLE as LOCK_VARIABLE;
pub use crate::{
    cli::args::Output,
    output::{print_json, print_lines, print_text},
};
use crate::{
    cli::args::{
        AdoptArgs, BatchVerb, Common, ConsistencyArg, KeyringVerb, PutArgs, RingVerb, WaitArgs,
    },
    exit::{self, Exit},
    output::{self, report},
    signals,
    tui::command::value_of,
};
use adopt::Adoption;
use change::ApplyOptions;
use restart::{RestartAction, RestartArgs};
use single::{Verb, data::for_keys};
use wait::{Goal, Wait};

/// Longest input of `get` and `put`, bytes; the daemon has its own limits.
pub const INPUT_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Runs one verb; the exit code is for scripts.
pub async fn run(common: &Common, verb: BatchVerb) -> ExitCode {
    let changes = changes_something(&verb);
    end(Box::pin(dispatch(common, verb)).await, changes)
}

/// Reports what went wrong, also with standard output; `changes` if the verb changes a cluster.
pub fn end(result: anyhow::Result<Exit>, changes: bool) -> ExitCode {
    let exit = result.unwrap_or_else(|error| {
        report!("{error:#}");
        exit::FAILED
    });
    let Some(why) = output::cut_off() else {
        return exit.into();
    };
    report!("cannot write the whole answer to standard output: {why}");
    if exit != exit::OK {
        return exit.into();
    }
    if changes {
        report!("outcome: it took effect");
    }
    exit::FAILED.into()
}

async fn dispatch(common: &Common, verb: BatchVerb) -> anyhow::Result<Exit> {
    let access = match &verb {
        // asks no node
        BatchVerb::Keyring(KeyringVerb::Generate) => &Access::default(),
        _ => &common.access,
    };
    let client = match connect::client(&common.endpoints, access) {
        Ok(client) => client,
        Err(error) => {
            report!("{error:#}");
            return Ok(exit::USAGE);
        }
    };
    let endpoints = &common.endpoints;
    if common.refuses_changes() && changes_something(&verb) {
        report!("refused: this cluster is read-only, by --read-only or by the config file");
        return Ok(exit::REFUSED);
    }
    if needs_one_cluster(&verb) {
        one_cluster::ensure(&client, endpoints).await?;
    }
    let reads_keys = matches!(
        verb,
        BatchVerb::Get(_) | BatchVerb::Put(_) | BatchVerb::Del(_) | BatchVerb::List(_)
    );
    let check = reads_keys.then(|| one_cluster::check(&client, endpoints));
    let ended = carry_out(common, client, verb).await;
    if let Some(check) = check {
        one_cluster::warn(check).await;
    }
    ended
}

/// Whether a result from the wrong cluster would do harm: a useless backup, or a lock with two holders.
fn needs_one_cluster(verb: &BatchVerb) -> bool {
    matches!(
        verb,
        BatchVerb::Backup(_)
            | BatchVerb::Restore(_)
            | BatchVerb::Export(_)
            | BatchVerb::Import(_)
            | BatchVerb::Lock(_)
    )
}

async fn carry_out(common: &Common, client: Client, verb: BatchVerb) -> anyhow::Result<Exit> {
    let endpoints = &common.endpoints;
    let (verb, output) = match verb {
        BatchVerb::Status(o) => (Verb::Status, o.output),
        BatchVerb::Members(o) => (Verb::Members, o.output),
        BatchVerb::Quorum(o) => (Verb::Quorum, o.output),
        BatchVerb::Check(o) => (Verb::Check, o.output),
        BatchVerb::Ring(args) => match args.verb {
            None => (Verb::Ring { key: args.key }, args.output.output),
            Some(_) if args.key.is_some() => {
                report!("ring plan and ring apply take no key");
                return Ok(exit::USAGE);
            }
            Some(verb) => {
                let output = args.output.output;
                return ring(&client, endpoints, verb, output).await;
            }
        },
        BatchVerb::Wait(args) => return wait::run(&client, endpoints, &args.into()).await,
        BatchVerb::Get(args) if args.raw && args.keys.len() > 1 => {
            report!("--raw takes one key: nothing would separate several values");
            return Ok(exit::USAGE);
        }
        BatchVerb::Get(args) => {
            let (consistency, output) = (args.consistency.into(), args.output.output);
            match named_keys(args.keys, args.batch.as_deref())? {
                Named::One(key) => {
                    let raw = args.raw;
                    let verb = Verb::Get {
                        key,
                        consistency,
                        raw,
                    };
                    (verb, output)
                }
                Named::Many(keys) => {
                    return many::get(&for_keys(&client, consistency), &keys, output).await;
                }
            }
        }
        BatchVerb::Put(args) => {
            let (consistency, output) = (args.consistency.into(), args.output.output);
            if let Some(file) = &args.batch {
                let entries = entries::from_file(file)?;
                return many::put(&for_keys(&client, consistency), &entries, output).await;
            }
            (put(args)?, output)
        }
        BatchVerb::Del(args)
            if args.keys.len() > 1 && (args.context.is_some() || args.if_match.is_some()) =>
        {
            report!("a context belongs to one key: delete several keys without one");
            return Ok(exit::USAGE);
        }
        BatchVerb::Del(args) => {
            let (consistency, output) = (args.consistency.into(), args.output.output);
            match named_keys(args.keys, args.batch.as_deref())? {
                Named::One(key) => {
                    let delete = Mutation::delete().with_context(args.context);
                    let verb = Verb::Write {
                        key,
                        mutation: delete.with_condition(args.if_match.map(Condition::Match)),
                        consistency,
                    };
                    (verb, output)
                }
                Named::Many(keys) => {
                    return many::delete(&for_keys(&client, consistency), &keys, output).await;
                }
            }
        }
        BatchVerb::Restart(args) => {
            let what = match args {
                _ if args.clean => RestartAction::Begin(ProcedureKind::CleanRestart),
                _ if args.finish => RestartAction::Finish,
                _ if args.abort => RestartAction::Abort,
                _ if args.outdated => RestartAction::Upgrade,
                _ => RestartAction::Begin(ProcedureKind::RollingRestart),
            };
            let restart = RestartArgs {
                what,
                yes: args.yes,
            };
            return restart::run(client, endpoints, &restart, args.output.output).await;
        }
        BatchVerb::Change(args) => {
            let (change, flags) = args.into_parts();
            let orders = ApplyOptions {
                yes: flags.yes,
                timeout: Duration::from_secs(flags.timeout),
                output: flags.output.output,
            };
            return change::carry_out(&client, endpoints, &change, &orders).await;
        }
        BatchVerb::Adopt(args) => {
            let own = |access: &Option<Access>| {
                access.as_ref().map_or(Ok(client.clone()), |access| {
                    connect::client(endpoints, access)
                })
            };
            let (losing, into) = match (own(&args.losing_access), own(&args.into_access)) {
                (Ok(losing), Ok(into)) => (losing, into),
                (Err(error), _) | (_, Err(error)) => {
                    report!("{error:#}");
                    return Ok(exit::USAGE);
                }
            };
            return adopt::run(&Clients { losing, into }, &args.into()).await;
        }
        BatchVerb::Refill(args) => {
            let wanted = refill::Refill {
                node: args.node,
                yes: args.yes,
                reason: args.reason,
                output: args.output.output,
            };
            return refill::run(&client, endpoints, wanted).await;
        }
        BatchVerb::Repair(o) => return repair::run(&client, endpoints, o.output).await,
        BatchVerb::Keyring(verb) => return keyring::run(&client, verb).await,
        BatchVerb::Lock(args) => return lock::run(&client, args).await,
        BatchVerb::List(args) => return list::run(&client, args).await,
        BatchVerb::Bundle(args) => {
            let name = common.cluster.as_deref();
            return until_stopped(Box::pin(bundle::run(&client, endpoints, name, args))).await;
        }
        BatchVerb::Events(args) => return events::run(&client, endpoints, args).await,
        BatchVerb::Backup(args) => {
            return until_stopped(Box::pin(backup::run(&client, args))).await;
        }
        BatchVerb::Verify(args) => return until_stopped(Box::pin(backup::verify(args))).await,
        BatchVerb::Restore(args) => {
            return until_stopped(Box::pin(restore::restore(&client, args))).await;
        }
        BatchVerb::Export(args) => {
            return until_stopped(Box::pin(backup::export(&client, args))).await;
        }
        BatchVerb::Import(args) => {
            return until_stopped(Box::pin(restore::import(&client, args))).await;
        }
        BatchVerb::Doctor(o) => return doctor::run(&client, endpoints, o.output).await,
        order @ (BatchVerb::Drain(_)
        | BatchVerb::Resume(_)
        | BatchVerb::Standby(_)
        | BatchVerb::Start(_)) => {
            let only_shows = matches!(&order, BatchVerb::Standby(args) if !args.yes);
            let (order, output) = node_order(order);
            if only_shows {
                let (nodes, order) = &order;
                return orders::show(&client, endpoints, (nodes, order), output).await;
            }
            return orders::run(&client, endpoints, order, output).await;
        }
    };
    single::run(&client, endpoints, verb, output).await
}

/// Runs a verb that a signal may end at any moment.
async fn until_stopped(
    verb: Pin<Box<impl Future<Output = anyhow::Result<Exit>>>>,
) -> anyhow::Result<Exit> {
    let mut interrupts = Box::pin(signals::interrupts()?);
    tokio::select! {
        ended = verb => match ended {
            // an error of the cluster has an exit code of its own
            Err(error) => match error.downcast_ref::<ClientError>() {
                Some(cause) if cause.was_not_sent() => {
                    report!("{error:#}");
                    Ok(exit::UNREACHABLE)
                }
                _ => Err(error),
            },
            ended => ended,
        },
        _ = interrupts.next() => {
            report!("interrupted");
            Ok(exit::INTERRUPTED)
        }
    }
}

/// The nodes, what to order, and the output format.
fn node_order(verb: BatchVerb) -> ((Vec<NodeId>, NodeOrder), Output) {
    match verb {
        BatchVerb::Drain(args) => {
            let order = NodeOrder::Drain {
                reason: args.reason,
            };
            ((args.nodes, order), args.output.output)
        }
        BatchVerb::Resume(args) => {
            let order = NodeOrder::Resume {
                reason: args.reason,
            };
            ((args.nodes, order), args.output.output)
        }
        BatchVerb::Standby(args) => {
            let order = NodeOrder::Standby {
                hold_s: args.hold,
                reason: args.reason,
            };
            ((args.nodes, order), args.output.output)
        }
        BatchVerb::Start(args) => ((args.nodes, NodeOrder::Start), args.output.output),
        _ => ((Vec::new(), NodeOrder::Start), Output::Table),
    }
}

/// Whether a verb may change the cluster or its data; showing a plan does not.
fn changes_something(verb: &BatchVerb) -> bool {
    match verb {
        BatchVerb::Status(_)
        | BatchVerb::Members(_)
        | BatchVerb::Quorum(_)
        | BatchVerb::Check(_)
        | BatchVerb::Wait(_)
        | BatchVerb::Doctor(_)
        | BatchVerb::Events(_)
        | BatchVerb::Bundle(_)
        | BatchVerb::List(_)
        | BatchVerb::Backup(_)
        | BatchVerb::Verify(_)
        | BatchVerb::Export(_)
        | BatchVerb::Get(_) => false,
        BatchVerb::Restore(args) => args.yes,
        BatchVerb::Import(args) => args.yes,
        BatchVerb::Ring(args) => matches!(args.verb, Some(RingVerb::Apply(_))),
        BatchVerb::Change(args) => args.flags().yes,
        BatchVerb::Adopt(args) => args.yes,
        BatchVerb::Refill(args) => args.yes,
        BatchVerb::Keyring(verb) => !matches!(verb, KeyringVerb::List(_) | KeyringVerb::Generate),
        BatchVerb::Standby(args) => args.yes,
        BatchVerb::Restart(args) => args.yes,
        BatchVerb::Put(_)
        | BatchVerb::Del(_)
        | BatchVerb::Lock(_)
        | BatchVerb::Repair(_)
        | BatchVerb::Drain(_)
        | BatchVerb::Resume(_)
        | BatchVerb::Start(_) => true,
    }
}

/// `output` is the format that was set before the verb; it can also be set after it.
async fn ring(
    client: &Client,
    endpoints: &[String],
    verb: RingVerb,
    output: Output,
) -> anyhow::Result<Exit> {
    let format = |after: Output| {
        if output == Output::Json {
            output
        } else {
            after
        }
    };
    match verb {
        RingVerb::Plan(args) => {
            let (change, output) = args.change.into_parts();
            change::plan(client, endpoints, &change, format(output.output)).await
        }
        RingVerb::Apply(args) => {
            let wait = args.wait.then(|| Duration::from_secs(args.timeout));
            let output = format(args.output.output);
            change::apply(client, endpoints, &args.plan_id, wait, output).await
        }
    }
}

enum Named {
    One(String),
    Many(Vec<String>),
}

/// One key is one request; several are a batch.
fn named_keys(mut keys: Vec<String>, batch: Option<&str>) -> anyhow::Result<Named> {
    if let Some(file) = batch {
        keys = many::keys_from(file)?;
    } else if let [key] = keys.as_mut_slice() {
        return Ok(Named::One(std::mem::take(key)));
    }
    Ok(Named::Many(keys))
}

fn put(args: PutArgs) -> anyhow::Result<Verb> {
    let condition = match (args.if_match, args.if_absent) {
        (Some(context), _) => Some(Condition::Match(context)),
        (None, true) => Some(Condition::Absent),
        (None, false) => None,
    };
    let put = Mutation::put(content(&args.value.unwrap_or_default(), args.raw)?);
    Ok(Verb::Write {
        key: args.key.unwrap_or_default(),
        mutation: put.with_context(args.context).with_condition(condition),
        consistency: args.consistency.into(),
    })
}

fn json(text: &str) -> anyhow::Result<Content> {
    value_of(text)
        .map(Content::Json)
        .map_err(anyhow::Error::msg)
}

/// `-` reads standard input. JSON when it is JSON, else text; or the bytes as they are.
fn content(value: &str, raw: bool) -> anyhow::Result<Content> {
    Ok(match (value, raw) {
        ("-", true) => Content::Raw(source::bytes("-", INPUT_BYTES_MAX)?),
        (value, true) => Content::Raw(value.into()),
        ("-", false) => json(&source::text("-", INPUT_BYTES_MAX)?)?,
        (value, false) => json(value)?,
    })
}

impl From<WaitArgs> for Wait {
    fn from(args: WaitArgs) -> Self {
        let goal = match (args.members, args.quorum) {
            (Some(count), _) => Goal::Members(usize::from(count)),
            (None, true) => Goal::Quorum,
            (None, false) => Goal::AllMembers,
        };
        Self {
            goal,
            timeout: Duration::from_secs(args.timeout),
            output: args.output.output,
        }
    }
}

impl From<AdoptArgs> for Adoption {
    fn from(args: AdoptArgs) -> Self {
        Self {
            is_whole: args.losing_access.is_some(),
            sides: Sides {
                losing: args.losing,
                into: args.into,
            },
            yes: args.yes,
            timeout: Duration::from_secs(args.timeout),
            reason: args.reason,
            output: args.output.output,
        }
    }
}

impl From<ConsistencyArg> for Consistency {
    fn from(arg: ConsistencyArg) -> Self {
        match arg {
            ConsistencyArg::One => Self::One,
            ConsistencyArg::Quorum => Self::Quorum,
            ConsistencyArg::All => Self::All,
        }
    }
}

/// Reports why there is no answer; returns the exit code.
pub fn explain(error: &ClientError) -> Exit {
    report!("{error}");
    exit::of(error)
}

/// Reports why a write failed, and what it may have stored. Only if nothing was stored, the exit code
/// is that of a refusal or of an unreachable cluster.
pub fn explain_write(error: &ClientError) -> Exit {
    explain_change(
        error,
        "read the key before you write it again",
        "resolve the siblings before you write it again",
    )
}

/// The same for an order.
pub fn explain_order(error: &ClientError) -> Exit {
    let next = "check `ringmaster status` before you repeat the order";
    explain_change(error, next, next)
}

fn explain_change(error: &ClientError, unknown: &str, stored: &str) -> Exit {
    let exit = explain(error);
    match error.outcome() {
        Outcome::NotStored => exit,
        Outcome::Stored => {
            report!("outcome: it took effect; {stored}");
            exit::FAILED
        }
        Outcome::Unknown => {
            report!("outcome: unknown, it may have taken effect; {unknown}");
            exit::FAILED
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::args::{Cli, Verb as CliVerb};

    #[test]
    fn read_only_refuses_changes_and_allows_plans() {
        let changes = |line: &str| {
            let cli = Cli::try_parse_from(line.split_whitespace()).expect(line);
            match cli.verb {
                Some(CliVerb::Batch(verb)) => changes_something(&verb),
                other => panic!("{line}: {other:?}"),
            }
        };
        for shows in [
            "ringmaster status",
            "ringmaster restart --clean",
            "ringmaster restart --rolling",
            "ringmaster leave node-1",
            "ringmaster keyring list",
            "ringmaster get k",
            "ringmaster wait --members 3",
        ] {
            assert!(!changes(shows), "{shows}");
        }
        for acts in [
            "ringmaster restart --clean --yes",
            "ringmaster restart --rolling --yes",
            "ringmaster leave node-1 --yes",
            "ringmaster keys use aabbccddeeff",
            "ringmaster put k v",
            "ringmaster del k",
            "ringmaster repair",
        ] {
            assert!(changes(acts), "{acts}");
        }
    }
}
