//! The verbs without a terminal: one answer and one exit code, for scripts and for people.
//!
//! A verb is a module whose function takes the client and its arguments, prints its answer, and returns the exit code
//! or a [`CliError`]. `--output json` prints the daemon's own answer, or a documented object that combines several.
//! Standard output has only the answer; messages go to standard error.

mod adopt;
mod backup;
mod bundle;
pub mod cert;
mod change;
mod check;
mod databases;
mod del;
pub mod deploy;
mod doctor;
mod du;
mod events;
mod export;
mod get;
mod history;
mod import;
pub mod init;
pub mod install;
mod jobs;
mod keyring;
pub mod kubernetes;
mod limit;
mod list;
mod lock;
mod logs;
pub mod manual;
mod members;
mod orders;
mod put;
mod quorum;
mod refill;
mod renew;
mod repair;
mod replicas;
mod restart;
mod restore;
mod revert;
mod ring;
mod status;
mod sync;
#[cfg(test)]
mod tests;
pub mod token;
mod top;
mod verify;
mod wait;
mod watch;

use std::{
    collections::BTreeSet,
    io::{IsTerminal, stderr},
    pin::pin,
    process::ExitCode,
    sync::Mutex,
};

use futures_util::{StreamExt, future::LocalBoxFuture};
use ringmaster_client::{
    Client,
    admin::{Access, Node, REPORT_SILENCE_AFTER},
};
use ringmaster_data::bulk::Cluster;
use ringmaster_ops::{cluster::link::ENDPOINTS_DEFAULT, collect::connect};
use serde::Serialize;

use crate::{
    cli::{
        args::{BatchVerb, Common, KeyringVerb, NO_PLAN, RingVerb},
        error::{CliError, Result, end, exit_of},
        one_cluster,
    },
    exit::{self, Exit},
    output::{is_closed, notice, queue, report},
    signals,
};

pub async fn run(common: &Common, verb: &BatchVerb) -> ExitCode {
    // local subcommands must work where the token cannot be read
    let access = if verb.is_local() {
        &Access::default()
    } else {
        &common.access
    };
    let client = match connect::client(&common.endpoints, access) {
        Ok(client) if is_cluster_wide(verb) => one_cluster::without_foreign_nodes(&client).await,
        Ok(client) if asks_one_node(verb) => match Cluster::one_side(&client, notice).await {
            Ok(side) => side,
            Err(why) => return end(Err(CliError::refused(why)), false),
        },
        Ok(client) => client,
        Err(error) => return end(Err(CliError::usage(error)), false),
    };
    let client = client.reporting_silence(report_silence);
    let call = call(&client, common, verb);
    let changes = call.changes;
    let work = async {
        let exit = exit_of(call.run(&client, common).await);
        explain_end(&client, common, verb, exit).await;
        Ok(exit)
    };
    if !is_procedure(verb) {
        return end(work.await, changes);
    }
    let exit = exit_of(match queue::start() {
        Ok(()) => work.await,
        Err(error) => Err(error.into()),
    });
    let is_interrupted = exit == exit::INTERRUPTED;
    // output is lost, so the caller must not continue as after a success
    let signal = queue::finish(is_interrupted)
        .await
        .filter(|_| !is_interrupted);
    end(Ok(signal.map_or(exit, Exit::of_signal)), changes)
}

/// Adds what the subcommand itself cannot know.
async fn explain_end(client: &Client, common: &Common, verb: &BatchVerb, exit: Exit) {
    let is_read_back = matches!(verb, BatchVerb::Export(_))
        || matches!(verb, BatchVerb::Get(args) if args.raw || args.as_file);
    if is_read_back && is_closed() {
        report!("warning: the output is incomplete, because the reader has closed the pipe");
    }
    if exit == exit::UNREACHABLE
        && common.endpoints.join(",") == ENDPOINTS_DEFAULT
        && client.read(Node::status).await.is_err()
    {
        report!(
            "these are the default endpoints; name your nodes with --endpoint HOST:PORT or RINGMASTER_ENDPOINTS"
        );
    }
}

/// Names a node that the subcommand waits for, once.
fn report_silence(address: &str) {
    static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if REPORTED
        .lock()
        .is_ok_and(|mut all| all.insert(address.to_owned()))
    {
        report!(
            "still waiting: {address} has not answered for {} s",
            REPORT_SILENCE_AFTER.as_secs()
        );
    }
}

/// Whether any one endpoint runs the subcommand for its whole cluster.
fn is_cluster_wide(verb: &BatchVerb) -> bool {
    use BatchVerb as V;
    let is_admin = matches!(
        verb,
        V::Ring(_) | V::Change(_) | V::Limit(_) | V::Keyring(_) | V::EnableDatabases(_)
    );
    is_admin && !verb.is_local()
}

/// Whether any one endpoint would answer for its own keys. Bulk subcommands choose the same side themselves.
fn asks_one_node(verb: &BatchVerb) -> bool {
    use BatchVerb as V;
    match verb {
        V::Get(_)
        | V::List(_)
        | V::Put(_)
        | V::Renew(_)
        | V::Top(_)
        | V::Du(_)
        | V::ListTokens(_) => true,
        V::Del(args) => args.prefix.is_none(),
        V::History(args) => !args.purge,
        _ => false,
    }
}

/// Whether the subcommand prints between its steps, which must not wait for the reader.
fn is_procedure(verb: &BatchVerb) -> bool {
    use BatchVerb as V;
    match verb {
        V::Restart(_)
        | V::Adopt(_)
        | V::Change(_)
        | V::Ring(_)
        | V::Backup(_)
        | V::Restore(_)
        | V::Revert(_)
        | V::Import(_) => true,
        V::Del(args) => args.prefix.is_some(),
        V::Sync(args) => args.writes(),
        _ => false,
    }
}

/// Each verb with its function, and with what has to hold while it runs.
fn call<'a>(client: &'a Client, common: &'a Common, verb: &'a BatchVerb) -> Call<'a> {
    use BatchVerb as V;
    match verb {
        V::Status(args) => reads(status::run(client, args)),
        V::Members(args) => reads(members::run(client, args)),
        V::Ring(args) => {
            let applies = matches!(args.verb, Some(RingVerb::Apply(_)));
            changes_if(applies, ring::run(client, common, args))
        }
        V::Quorum(args) => reads(quorum::run(client, args)),
        V::Check(args) => reads(check::run(client, args)),
        V::Doctor(args) => reads(doctor::run(client, args)),
        V::Top(args) => reads(top::run(client, args)),
        V::Limit(verb) => changes_if(verb.order().is_some(), limit::run(client, verb)),
        V::ListTokens(args) => reads(token::list::run(client, args)),
        V::Du(args) => reads(du::run(client, args)),
        V::Events(args) => reads(events::run(client, args)),
        V::Logs(args) => reads(logs::run(client, args)),
        V::Bundle(args) => reads(bundle::run(client, common, args)).interruptible(),
        V::Wait(args) => reads(wait::run(client, args)),
        V::Get(args) => reads(get::run(client, args)).reads_keys(),
        V::List(args) => reads(list::run(client, args)).reads_keys(),
        V::Put(args) => changes(put::run(client, args)),
        V::Renew(args) => changes(renew::run(client, args)),
        V::Del(args) if args.prefix.is_some() => changes_if(args.yes, del::run(client, args))
            .or_plans()
            .refuses_split()
            .interruptible(),
        V::Del(args) => changes(del::run(client, args)),
        V::History(args) if args.purge => changes_if(args.yes, history::run(client, args))
            .or_plans()
            .refuses_split(),
        V::History(args) => reads(history::run(client, args)).reads_keys(),
        V::Revert(args) => changes_if(args.writes(), revert::run(client, common, args))
            .or_plans()
            .refuses_split()
            .ends_at_a_signal(false),
        V::Sync(args) if args.check => reads(sync::run(client, common, args)).interruptible(),
        V::Sync(args) => changes_if(args.writes(), sync::run(client, common, args))
            .or_plans()
            .ends_at_a_signal(false),
        V::Watch(args) => reads(watch::run(client, args)).reads_keys().refuses_split(),
        V::Lock(args) => changes(lock::run(client, args)),
        V::Backup(args) => reads(backup::run(client, args)).interruptible(),
        V::Verify(args) => reads(verify::run(common, args)).interruptible(),
        V::Restore(args) => changes_if(args.yes, restore::run(client, args))
            .or_plans()
            .interruptible(),
        V::Export(args) => reads(export::run(client, args))
            .reads_keys()
            .interruptible(),
        V::Import(args) => changes_if(args.yes, import::run(client, args))
            .or_plans()
            .interruptible(),
        V::Restart(args) => {
            changes_if(args.yes || args.dismiss, restart::run(client, args)).or_plans()
        }
        V::Drain(args) => changes(orders::drain(client, args)),
        V::Resume(args) => changes(orders::resume(client, args)),
        V::Standby(args) => changes_if(args.yes, orders::standby(client, args)).or_plans(),
        V::Start(args) => changes(orders::start(client, args)),
        V::Change(verb) => match verb.clone().into_parts() {
            (Some(wanted), flags) => {
                changes_if(flags.yes, change::run(client, common, wanted, flags)).or_plans()
            }
            (None, flags) => reads(replicas::run(client, common, flags)),
        },
        V::Adopt(args) => changes_if(args.yes, adopt::run(client, args))
            .or_plans()
            .with_own_target(),
        V::Repair(args) if args.wait => changes(repair::run(client, args)).interruptible(),
        V::Repair(args) => changes(repair::run(client, args)),
        V::EnableDatabases(args) => changes_if(args.yes, databases::run(client, args)).or_plans(),
        V::Jobs(args) => changes_if(args.share.is_some(), jobs::run(client, args)),
        V::Refill(args) => changes_if(args.yes, refill::run(client, args)).or_plans(),
        V::Keyring(args) => {
            let shows = matches!(args, KeyringVerb::List(_) | KeyringVerb::Generate);
            changes_if(!shows, keyring::run(client, args))
        }
    }
}

/// The JSON document of a preview: that of the command itself, and a mark.
#[derive(Serialize)]
struct Preview<'a, T> {
    dry_run: bool,
    #[serde(flatten)]
    report: &'a T,
}

impl<'a, T> Preview<'a, T> {
    fn of(report: &'a T) -> Self {
        Self {
            dry_run: true,
            report,
        }
    }
}

/// The last line of a preview.
const ONLY_A_PREVIEW: &str =
    "this is only a preview, nothing was changed; repeat the command without --dry-run to do it";

/// Refuses a change of a read-only cluster, and warns for a plan.
fn ensure_may_change(is_read_only: bool, changes: bool) -> Result<()> {
    let why = "this cluster is read-only, by --read-only or by the config file";
    match (is_read_only, changes) {
        (true, true) => return Err(CliError::refused(why)),
        (true, false) => report!("warning: the change itself would be refused: {why}"),
        (false, _) => {}
    }
    Ok(())
}

/// A verb that has not begun.
struct Call<'a> {
    work: LocalBoxFuture<'a, Result<Exit>>,
    /// It may change the cluster or its data; showing a plan does not.
    changes: bool,
    is_plan: bool,
    /// Its own arguments name the cluster.
    has_own_target: bool,
    refuses_split: bool,
}

fn reads<'a>(work: impl Future<Output = Result<Exit>> + 'a) -> Call<'a> {
    changes_if(false, work)
}

fn changes<'a>(work: impl Future<Output = Result<Exit>> + 'a) -> Call<'a> {
    changes_if(true, work)
}

fn changes_if<'a>(changes: bool, work: impl Future<Output = Result<Exit>> + 'a) -> Call<'a> {
    Call {
        work: Box::pin(work),
        changes,
        is_plan: false,
        has_own_target: false,
        refuses_split: false,
    }
}

impl Call<'_> {
    /// Unless it changes something, it shows what `--yes` would do.
    fn or_plans(mut self) -> Self {
        self.is_plan = !self.changes;
        self
    }

    fn with_own_target(mut self) -> Self {
        self.has_own_target = true;
        self
    }

    /// Exit code 1 means that a key is absent, so an outage gets another.
    fn reads_keys(mut self) -> Self {
        self.work = Box::pin(async move { self.work.await.map_err(CliError::of_outage) });
        self
    }

    /// A result from the wrong cluster would do harm, such as a watch that goes back.
    fn refuses_split(mut self) -> Self {
        self.refuses_split = true;
        self
    }

    /// A signal may end the verb at any moment.
    fn interruptible(self) -> Self {
        let is_repeatable = self.changes;
        self.ends_at_a_signal(is_repeatable)
    }

    fn ends_at_a_signal(mut self, is_repeatable: bool) -> Self {
        self.work = Box::pin(async move {
            let mut interrupts = pin!(signals::interrupts()?);
            tokio::select! {
                ended = self.work => ended,
                _ = interrupts.next() => {
                    if is_repeatable {
                        report!("what was done so far stays; the same command does the rest");
                    }
                    Err(CliError::interrupted())
                }
            }
        });
        self
    }

    async fn run(self, client: &Client, common: &Common) -> Result<Exit> {
        if self.changes && common.dry_run {
            return Err(CliError::usage(NO_PLAN));
        }
        if self.changes || self.is_plan {
            // not for a script: cron would mail it, and `ssh -t` would mix it into JSON
            let is_for_person = stderr().is_terminal() && !common.prints_json;
            if (is_for_person || common.dry_run) && !self.has_own_target {
                report!("{}", common.target_line());
            }
            ensure_may_change(common.refuses_changes(), self.changes)?;
        }
        if self.refuses_split {
            one_cluster::ensure(client, None).await?;
        }
        self.work.await
    }
}
