//! The command line.

mod backup;
mod bundle;
mod cert;
mod cluster;
mod common;
pub mod completion;
mod data;
mod deploy;
mod dry_run;
mod empty;
mod examples;
mod groups;
mod guesses;
mod history;
mod kubernetes;
mod limit;
mod operate;
mod paths;
mod prefix;
#[cfg(test)]
mod reference;
mod ring;
mod setup;
mod sync;
mod token;
mod top;
mod values;
mod words;

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{
    ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind,
    parser::ValueSource,
};
use clap_complete::Shell;
use common::Purpose;
use ringmaster_data::redis_import::credentials_in;
use ringmaster_shared::time;

use crate::output::Output;

pub use backup::{BackupArgs, ExportArgs, ImportArgs, RestoreArgs, VerifyArgs};
pub use bundle::{BundleArgs, OpenArgs};
pub use cert::{CertArgs, CertVerb};
pub use cluster::{AdoptArgs, KeyringVerb, RefillArgs, RestartArgs};
pub use common::{Common, Naming, Origin, Rank};
pub use data::{
    DelArgs, FENCE_VARIABLE, GetArgs, LOCK_VARIABLE, LockArgs, PutArgs, RenewArgs, WatchArgs,
};
pub use deploy::{DeployArgs, MachinesArgs, SSH_VARIABLE};
pub use dry_run::NO_PLAN;
pub use examples::with_examples;
pub use history::{HistoryArgs, RevertArgs};
pub use kubernetes::{KubernetesVerb, UpdateArgs};
pub use limit::{LimitVerb, seconds as limit_seconds};
pub use operate::{CheckArgs, DrainArgs, EventsArgs, ListArgs, LogsArgs, StandbyArgs, StartArgs};
pub use prefix::Prefix;
pub use ring::{ApplyArgs, ApplyFlags, ChangeVerb, RingArgs, RingVerb};
pub use setup::{InitArgs, InstallArgs};
pub use sync::SyncArgs;
pub use token::{RevokeArgs, TokenArgs, TokenVerb};
pub use top::{DuArgs, TopArgs};
pub use values::{OutputArgs, ttl};

/// Operator's console of a ringd cluster.
///
/// Without a subcommand it opens the dashboard. It connects to the first endpoint that answers and sees the
/// cluster, switches to another one if the connection is lost, and polls if there is no live feed. It
/// learns further endpoints from the members. Press ? inside for the keys.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "ringmaster",
    version = crate::version::text(),
    after_help = "Examples:\n  \
        ringmaster wait --members 3 && ringmaster put greeting hello\n  \
        ringmaster -e db-1:8081,db-2:8081 wait --quorum --timeout 30\n  \
        ringmaster status --output json | jq .replication.quorum_available\n\n\
        Exit codes:\n  \
        0  success\n  \
        1  the cluster is unhealthy, a key is absent, or the operation failed or has an unknown outcome\n  \
        2  invalid command line\n  \
        3  no endpoint answered, or a read has no quorum; nothing was done\n  \
        4  refused: a precondition does not hold, nothing was done\n  \
        5  sync --check has found a difference\n  \
        130  interrupted"
)]
pub struct Cli {
    #[command(flatten)]
    pub common: Common,
    #[command(subcommand)]
    pub verb: Option<Verb>,
}

impl Cli {
    /// Parses the command line and the environment; exits if they are invalid.
    pub fn read() -> Self {
        let cli = Self::parsed().and_then(Self::checked);
        cli.unwrap_or_else(|error| without_passwords(error).exit())
    }

    fn parsed() -> Result<Self, clap::Error> {
        let words = with_format_after_verb(std::env::args_os().collect());
        let (matches, dry_run_warning) = dry_run::parse(&words)?;
        let mut cli = Self::from_arg_matches(&matches)?;
        let source = |id: &str| matches.value_source(id);
        let is_flag = |id: &str| source(id) == Some(ValueSource::CommandLine);
        let refused = |why: String| Self::command().error(ErrorKind::ValueValidation, why);
        // building the command takes time
        if words
            .iter()
            .any(|word| word.is_empty() || word.as_encoded_bytes().ends_with(b"="))
            && let Some(why) = empty::refusal(&Self::command(), &matches)
        {
            return Err(refused(why));
        }
        let deploys = matches!(&cli.verb, Some(Verb::Deploy(_)))
            || matches!(&cli.verb, Some(Verb::Token(verb)) if verb.deploys());
        if deploys && (is_flag("endpoints") || is_flag("cluster")) {
            let why =
                "this command changes the cluster of --dir, and takes no --endpoint or --cluster";
            return Err(refused(why.to_owned()));
        }
        let purpose = match &cli.verb {
            None => Purpose::Dashboard,
            Some(Verb::Batch(BatchVerb::Top(top))) if top.opens_dashboard() => Purpose::Dashboard,
            Some(Verb::Batch(verb)) if !verb.is_local() => Purpose::Verb,
            Some(Verb::Token(TokenVerb::List(_))) => Purpose::Verb,
            Some(Verb::Init(_) | Verb::Batch(BatchVerb::Verify(_))) => Purpose::Directory,
            Some(_) if deploys => Purpose::Directory,
            Some(_) => Purpose::Local,
        };
        let reads_config = match &cli.verb {
            Some(Verb::Batch(BatchVerb::Sync(args))) => args.from_cluster.is_some(),
            Some(Verb::Batch(BatchVerb::Adopt(_)) | Verb::Demo(_) | Verb::Open(_)) => true,
            _ => false,
        };
        let common = &mut cli.common;
        common.has_dir_flag = (deploys || matches!(cli.verb, Some(Verb::Init(_))))
            && levels(&matches)
                .last()
                .and_then(|last| last.value_source("dir"))
                == Some(ValueSource::CommandLine);
        common.prints_json = levels(&matches)
            .any(|level| matches!(level.try_get_one("output"), Ok(Some(Output::Json))));
        if let Some(why) = overridden_flag(&words, levels(&matches).count() - 1, common) {
            return Err(refused(why));
        }
        common.warnings.extend(dry_run_warning);
        common.read_only |= common.dry_run && purpose == Purpose::Dashboard;
        common
            .choose_target(purpose, reads_config, source)
            .map_err(refused)?;
        if let Some(verb) = &cli.verb {
            if common.dry_run && dry_run::acts_on_this_machine(verb) {
                return Err(refused(NO_PLAN.to_owned()));
            }
            if let Some(why) = words::mistaken_path(verb) {
                return Err(refused(why));
            }
            common.warnings.extend(words::tip_for_key(verb, &words));
        }
        if let Some(Verb::Batch(BatchVerb::Adopt(args))) = &mut cli.verb {
            args.losing_access = common.take_named(&mut args.losing).map_err(refused)?;
            args.into_access = common.take_named(&mut args.into).map_err(refused)?;
        }
        Ok(cli)
    }

    /// Checks what a single argument cannot tell.
    fn checked(mut self) -> Result<Self, clap::Error> {
        if let Some(Verb::Batch(BatchVerb::Restart(args))) = &self.verb
            && !(args.clean || args.rolling || args.finish || args.abort || args.dismiss)
            && args.node.is_none()
        {
            return Err(Self::command().error(ErrorKind::MissingRequiredArgument, HOW_TO_RESTART));
        }
        // a trailing comma is allowed
        self.common.endpoints.retain(|e| !e.is_empty());
        if self.common.endpoints.is_empty() {
            let why = "no endpoint is given by --endpoint or RINGMASTER_ENDPOINTS";
            return Err(Self::command().error(ErrorKind::ValueValidation, why));
        }
        Ok(self)
    }
}

/// The arguments before the subcommand, and those of each subcommand.
fn levels(matches: &ArgMatches) -> impl Iterator<Item = &ArgMatches> {
    std::iter::successors(Some(matches), |above| Some(above.subcommand()?.1))
}

fn matches_of(words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let parsed = Cli::command().try_get_matches_from(words);
    match parsed.as_ref().map_err(clap::Error::kind) {
        // only now, because grouping takes time
        Err(ErrorKind::DisplayHelp) => {
            let root = with_examples(Cli::command(), clap::Command::before_help);
            groups::with_groups(root).try_get_matches_from(words)
        }
        Ok(_) => parsed,
        Err(_) => match guesses::translated(words) {
            Some(words) => matches_of(&words),
            None => parsed.map_err(|error| guesses::with_tip(error, words)),
        },
    }
}

/// Options with a value that may stand before the verb.
const BEFORE_VERB: [&str; 9] = [
    "-e",
    "--endpoint",
    "--endpoints",
    "--ca-file",
    "--cluster",
    "--config",
    "--color",
    "--theme",
    "--token-file",
];

/// Accepts `--output` before the verb, like the options of all verbs.
fn with_format_after_verb(mut words: Vec<OsString>) -> Vec<OsString> {
    let mut format = Vec::new();
    let mut at = 1;
    while let Some(word) = words
        .get(at)
        .map(|word| word.to_string_lossy().into_owned())
    {
        if word == "-o" || word == "--output" {
            let end = (at + 2).min(words.len());
            format.extend(words.drain(at..end));
        } else if word.starts_with("--output=") || word.starts_with("-o") {
            format.push(words.remove(at));
        } else if word.starts_with('-') {
            at += if BEFORE_VERB.contains(&word.as_str()) {
                2
            } else {
                1
            };
        } else {
            let is_group = || {
                Cli::command()
                    .find_subcommand(&word)
                    .is_some_and(clap::Command::is_subcommand_required_set)
            };
            at += usize::from(!format.is_empty() && at + 1 < words.len() && is_group());
            words.splice(at + 1..=at, format);
            return words;
        }
    }
    words.extend(format);
    words
}

/// The refusal of a cluster that is named before a subcommand, if another follows it. Clap would drop the first.
fn overridden_flag(words: &[OsString], mut subcommands: usize, used: &Common) -> Option<String> {
    let mut words = words.iter().skip(1).map(|word| word.to_string_lossy());
    while let Some(word) = words.next().filter(|_| subcommands > 0) {
        let next;
        let (flag, value) = match word.split_once('=') {
            _ if !word.starts_with('-') => {
                subcommands -= 1;
                continue;
            }
            Some(parts) => parts,
            None if BEFORE_VERB.contains(&&*word) || word == "-o" || word == "--output" => {
                next = words.next().unwrap_or_default();
                (&*word, &*next)
            }
            None => word.split_at_checked(2).unwrap_or_default(),
        };
        let (flag, ignored) = match flag {
            "-e" | "--endpoint" | "--endpoints" => {
                let given = value.split(',').flat_map(crate::config::endpoint::endpoint);
                let ignored: Vec<String> =
                    given.filter(|at| !used.endpoints.contains(at)).collect();
                ("--endpoint", ignored.join(","))
            }
            "--cluster" if used.cluster.as_deref() != Some(value) => (flag, value.to_owned()),
            "--config" if used.config != Some(value.into()) => (flag, value.to_owned()),
            _ => continue,
        };
        if !ignored.is_empty() {
            return Some(format!(
                "{flag} is given before the subcommand ({ignored}) and after it; omit one"
            ));
        }
    }
    None
}

const HOW_TO_RESTART: &str = "say how to restart:\n  \
    NODE       only this node\n  \
    --rolling  one node after the other, while the cluster serves\n  \
    --clean    all nodes at once; requests wait meanwhile";

/// An error repeats the wrong argument, or its part between two commas.
fn without_passwords(error: clap::Error) -> clap::Error {
    let words = std::env::args_os().chain(std::env::var_os("RINGMASTER_ENDPOINTS"));
    let words: Vec<String> = words
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    let text = error.to_string();
    let mut masked = text.clone();
    for secret in words.iter().filter_map(|word| credentials_in(word)) {
        masked = masked.replace(&format!("{secret}@"), "***@");
        for part in secret
            .split(',')
            .filter(|part| !part.is_empty() && *part != secret)
        {
            for end in ['@', '\''] {
                masked = masked.replace(&format!("{part}{end}"), &format!("***{end}"));
            }
        }
    }
    if masked == text {
        return error;
    }
    clap::Error::raw(error.kind(), masked.trim_start_matches("error: "))
}

#[derive(Debug, Clone, Subcommand)]
pub enum Verb {
    #[command(flatten)]
    Batch(BatchVerb),
    Init(InitArgs),
    Deploy(DeployArgs),
    Install(InstallArgs),
    /// Create the certificates with which nodes use TLS
    #[command(subcommand)]
    Cert(CertVerb),
    /// Create, list and revoke the tokens that authenticate clients
    #[command(subcommand)]
    Token(TokenVerb),
    /// The steps that the Helm chart runs in pods
    #[command(subcommand)]
    Kubernetes(KubernetesVerb),
    /// Start a local cluster, open the console on it, and stop it on exit
    Demo(DemoArgs),
    /// Show the file of `ringmaster bundle` in the dashboard, without a connection
    Open(OpenArgs),
    /// Print the completions for a shell
    Completions {
        shell: Shell,
    },
    /// Print the manual page, or write those of all subcommands into a directory
    Man {
        #[arg(value_name = "DIR", value_parser = paths::destination())]
        dir: Option<PathBuf>,
    },
}

/// Verbs that need no terminal. One without a text here has it at its arguments, which a text here would hide.
#[derive(Debug, Clone, Subcommand)]
pub enum BatchVerb {
    /// Health of the cluster, with the problems that its nodes report
    Status(OutputArgs),
    /// Members with their status and lifecycle
    #[command(visible_alias = "nodes")]
    Members(OutputArgs),
    /// Owners of the ring, or the replicas of a key; plan and apply ring changes
    Ring(RingArgs),
    /// Which partitions can be read and written, and what one more stopped node would change
    Quorum(OutputArgs),
    /// Check views, epochs, quorums and hints on every node; exit 1 if something is wrong
    Check(CheckArgs),
    /// Name the problems, their causes and what to do; exit 1 if there are any
    Doctor(OutputArgs),
    Top(TopArgs),
    Du(DuArgs),
    /// Slow or block a client or a prefix in the whole cluster, for a set time
    #[command(subcommand)]
    Limit(LimitVerb),
    /// Events of all nodes, the latest last
    Events(EventsArgs),
    /// The latest log lines of some or all nodes
    #[command(alias = "log")]
    Logs(LogsArgs),
    Bundle(BundleArgs),
    /// Wait until the cluster is ready, for scripts
    Wait(WaitArgs),
    /// Read a key, or several at once
    Get(GetArgs),
    /// List the keys that begin with a prefix, or their folders, in byte order
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Write a key, or many from a file
    #[command(visible_alias = "set")]
    Put(PutArgs),
    Renew(RenewArgs),
    /// Delete a key, or several
    #[command(visible_aliases = ["rm", "delete"])]
    Del(DelArgs),
    History(HistoryArgs),
    Revert(Box<RevertArgs>),
    Sync(SyncArgs),
    Watch(WatchArgs),
    Lock(LockArgs),
    Backup(BackupArgs),
    /// Read a backup and compare it with its checksums; exit 1 if it is damaged or too old
    Verify(VerifyArgs),
    Restore(RestoreArgs),
    /// Print all keys and values, one JSON document per line
    Export(ExportArgs),
    Import(ImportArgs),
    /// Restart one node, or all: at once or one after the other
    Restart(RestartArgs),
    /// Make nodes forward client requests to the others; they still serve as replicas
    Drain(DrainArgs),
    /// Have drained nodes accept client requests again
    Resume(DrainArgs),
    /// Restart nodes into standby, where they serve nothing
    Standby(StandbyArgs),
    /// End the standby of nodes
    Start(StartArgs),
    #[command(flatten)]
    Change(ChangeVerb<ApplyFlags>),
    /// Merge a cluster into another one after a split brain: its nodes push their data and join
    Adopt(AdoptArgs),
    /// Start a repair of the replicas on all members
    Repair(RepairArgs),
    /// Show the background jobs of all members, or set their share of the time
    Jobs(JobsArgs),
    /// Accept the loss of data that no replica can supply, so that a node can continue
    Refill(RefillArgs),
    EnableDatabases(EnableDatabasesArgs),
    /// Manage the keys that encrypt gossip
    #[command(subcommand)]
    Keyring(KeyringVerb),
    /// `token list`, the only one of its group that uses the endpoints.
    #[command(skip)]
    ListTokens(OutputArgs),
}

impl BatchVerb {
    /// Whether it asks no node.
    pub fn is_local(&self) -> bool {
        matches!(self, Self::Keyring(KeyringVerb::Generate) | Self::Verify(_))
    }
}

/// Wait until the cluster is ready for reads and writes through every member that serves.
///
/// Without a condition it waits until every known member serves and every partition has a quorum. A
/// new cluster does not know its later members yet: give their number with --members.
#[derive(Debug, Clone, Args)]
pub struct WaitArgs {
    /// Wait until at least this many members serve and every partition has a quorum
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    pub members: Option<u16>,
    /// Wait until every partition has a quorum, even if members are down
    #[arg(long)]
    pub quorum: bool,
    /// How long to wait; then exit 1, or 3 if no endpoint answered
    #[arg(long, value_name = "DURATION", value_parser = time::seconds, default_value = "60s")]
    pub timeout: Duration,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Let SELECT on the Redis port keep databases apart, in a cluster that has only database 0.
///
/// Clients that ask for a database leave database 0 at once, and their keys stay there.
#[derive(Debug, Clone, Args)]
pub struct EnableDatabasesArgs {
    /// Do it; without this only the affected clients are named
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct RepairArgs {
    /// Wait until each member has finished; exit 1 if one could not compare everything
    #[arg(long)]
    pub wait: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct JobsArgs {
    /// Set the share of each member until it restarts
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=100))]
    pub share: Option<u8>,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct DemoArgs {
    /// Nodes to start
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: u8,
    /// Store 1,000 example keys, and read and write them 20 to 100 times a second
    #[arg(long, conflicts_with = "from")]
    pub busy: bool,
    /// Directory for the nodes' data; without it, a temporary one that is removed
    #[arg(long, value_name = "DIR", value_parser = paths::destination())]
    pub data_dir: Option<PathBuf>,
    /// Load this backup, or the latest of these backups
    #[arg(long, value_name = "DIR")]
    pub from: Option<PathBuf>,
    /// The daemon to start; without it, the ringd beside this program, else the one in PATH
    #[arg(long, value_name = "FILE")]
    pub ringd: Option<PathBuf>,
    /// Print the endpoints and wait for Ctrl-C instead of opening the console
    #[arg(long)]
    pub no_console: bool,
}

#[cfg(test)]
mod tests;
