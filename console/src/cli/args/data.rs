//! `get`, `put`, `renew`, `del`, `watch` and `lock`.

use std::{ffi::OsString, time::Duration};

use clap::{Args, ValueEnum};
use jiff::Timestamp;
use ringmaster_client::{Client, Consistency, admin::PATIENT_TIMEOUT};
use ringmaster_shared::time;

use super::{
    prefix::Prefix,
    values::{OutputArgs, ttl},
};

/// The command of `lock` finds the name of its lock in this variable.
pub const LOCK_VARIABLE: &str = "RINGMASTER_LOCK";
/// The command of `lock --ttl` finds its fencing token in this variable.
pub const FENCE_VARIABLE: &str = "RINGMASTER_FENCE";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum ConsistencyArg {
    /// One replica; may be out of date
    One,
    #[default]
    Quorum,
    /// Every replica
    All,
}

impl ConsistencyArg {
    /// The client for keys at this level.
    pub fn client(self, client: &Client) -> Client {
        client
            .with_timeout(PATIENT_TIMEOUT)
            .with_consistency(match self {
                Self::One => Consistency::One,
                Self::Quorum => Consistency::Quorum,
                Self::All => Consistency::All,
            })
    }
}

#[derive(Debug, Clone, Args)]
pub struct GetArgs {
    /// One or several keys
    #[arg(
        required_unless_present = "batch",
        conflicts_with = "batch",
        value_name = "KEY"
    )]
    pub keys: Vec<String>,
    /// Read the keys in this file, one per line as `list` prints them; "-" reads standard input
    #[arg(long, value_name = "FILE")]
    pub batch: Option<String>,
    /// Print only the stored bytes of one key; a JSON value as JSON text, strings with quotes
    #[arg(long, conflicts_with_all = ["batch", "output"])]
    pub raw: bool,
    /// Print the file that `sync` has stored: a string without quotes or a further line end, bytes as they are, or JSON
    #[arg(long, conflicts_with_all = ["raw", "batch", "output"])]
    pub as_file: bool,
    #[arg(long, value_enum, ignore_case = true, default_value_t)]
    pub consistency: ConsistencyArg,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct PutArgs {
    #[arg(required_unless_present = "batch")]
    pub key: Option<String>,
    /// JSON if it is valid JSON, else text; "-" reads standard input, at most 16 MiB
    #[arg(allow_hyphen_values = true, required_unless_present = "batch")]
    pub value: Option<String>,
    /// The context of a read: replaces the versions that it returned, and no others
    #[arg(long)]
    pub context: Option<String>,
    /// Write only if the key is unchanged since the read that returned this context; else exit 4
    #[arg(long, value_name = "CONTEXT", value_parser = token, conflicts_with_all = ["context", "if_absent"])]
    pub if_match: Option<String>,
    /// Write only if the key has no value; else exit 4
    #[arg(long)]
    pub if_absent: bool,
    /// The value expires after this time, such as 90s, 30m or 7d; without it, the value never expires
    #[arg(long, value_name = "DURATION", value_parser = ttl)]
    pub ttl: Option<Duration>,
    /// Keep the deadline of the replaced value, including its renewals; exit 4 if the key has no value
    #[arg(long, conflicts_with_all = ["ttl", "expires_at", "batch"])]
    pub keep_ttl: bool,
    /// The value expires at this time, such as the `expires_at` that `get --output json` returned for another key
    #[arg(long, value_name = "DEADLINE", value_parser = time::timestamp, conflicts_with_all = ["ttl", "batch"])]
    pub expires_at: Option<Timestamp>,
    /// Store the value as raw bytes, not as JSON or text
    #[arg(long, conflicts_with = "batch")]
    pub raw: bool,
    /// Write the keys in this file: a JSON object of keys and values, a list of objects with key,
    /// value and optional context and ttl, or the body of POST /api/v1/batch/put; "-" reads standard input.
    /// Each key succeeds or fails independently. --ttl applies to the keys without a ttl or deadline of their own
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key", "value", "context", "if_match", "if_absent"])]
    pub batch: Option<String>,
    #[arg(long, value_enum, ignore_case = true, default_value_t)]
    pub consistency: ConsistencyArg,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Move the deadline of a value that expires, or of several.
///
/// The value and its context stay the same, and no watcher is notified. A renewal never moves a deadline back, so it may be
/// repeated after any error. The exit code is 1 if the value is gone, and 4 if it never expires.
#[derive(Debug, Clone, Args)]
pub struct RenewArgs {
    /// One or several keys
    #[arg(required = true, value_name = "KEY")]
    pub keys: Vec<String>,
    /// The value lives for at least this time from now, such as 90s, 30m or 7d
    #[arg(long, value_name = "DURATION", value_parser = ttl)]
    pub ttl: Duration,
    /// Renew one key only if it is unchanged since the read that returned this context; else exit 4
    #[arg(long, value_name = "CONTEXT", value_parser = token)]
    pub if_match: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct DelArgs {
    /// One or several keys
    #[arg(
        required_unless_present_any = ["batch", "prefix"],
        conflicts_with = "batch",
        value_name = "KEY"
    )]
    pub keys: Vec<String>,
    /// Delete the keys in this file, one per line as `list` prints them; "-" reads standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["context", "if_match"])]
    pub batch: Option<String>,
    /// Delete all keys that begin with this, except for locks in use; must not be empty
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::to_delete, conflicts_with_all = ["keys", "batch", "context", "if_match"])]
    pub prefix: Option<Prefix>,
    /// With --prefix: do it; without this the keys are only counted
    #[arg(long, conflicts_with_all = ["keys", "batch"])]
    pub yes: bool,
    /// The context of a read: deletes the versions that it returned, and no others
    #[arg(long)]
    pub context: Option<String>,
    /// Delete only if the key is unchanged since the read that returned this context; else exit 4
    #[arg(long, value_name = "CONTEXT", value_parser = token, conflicts_with = "context")]
    pub if_match: Option<String>,
    #[arg(long, value_enum, ignore_case = true, default_value_t)]
    pub consistency: ConsistencyArg,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Print the state of a key or prefix and then each change, or run a command after each change.
///
/// A line is `put`, the key and its value as JSON, or `delete` and the key, separated by tabs. A key never returns
/// to an older value, and no delete is missed, but values in between may be skipped. When its node fails, the
/// watch continues at another endpoint, and tries for as long as it runs.
///
/// The command runs once the state is loaded, and again after changes. Its standard input has the changes as JSON
/// lines. Changes during a run cause one more run. A failed run is repeated with the same changes and any new ones,
/// after a pause that doubles from 1 s to 60 s, or at the next change.
#[derive(Debug, Clone, Args)]
pub struct WatchArgs {
    /// The key
    #[arg(required_unless_present = "prefix")]
    pub key: Option<String>,
    /// Watch all keys that begin with this
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::any, conflicts_with = "key")]
    pub prefix: Option<Prefix>,
    /// Leave out the values, which saves memory on the node
    #[arg(long)]
    pub keys_only: bool,
    #[command(flatten)]
    pub output: OutputArgs,
    /// What to run instead of printing the changes
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// Run a command while holding a lock that only one process in the cluster can hold.
///
/// The lock is a key: it is created before the command starts and deleted after it has ended. The exit code
/// is that of the command, which finds the name in `RINGMASTER_LOCK`. `ringmaster list --locks` names the holder
/// and the command's program, but not its arguments.
///
/// With `--ttl 30s`, which suits most jobs, the lock frees itself if this program is killed or loses its machine.
/// This program renews it every sixth of that time. Without a renewal, the command and all that it has started
/// get SIGTERM at 2/3 of the time and SIGKILL at 9/10. If another client deletes or replaces the key, they get
/// SIGTERM at once, and SIGKILL a tenth of the time later. The exit code is then 1.
///
/// With `--ttl`, the command finds a fencing token in `RINGMASTER_FENCE`, which grows from each holder to the next.
/// Only that token protects against a command whose whole machine was paused.
///
/// Without `--ttl`, the lock never expires, and an outage never ends the command. If this program is killed or
/// loses its machine, the key stays, and a command that waits prints how to release it.
///
/// The exit code is 126 or 127 if the command cannot be run, and 1 if it succeeded but another client released the
/// lock while it ran. After `--timeout`, it is 4 if the lock is held, and 3 in an outage. The lock is held until
/// everything that the command has started has ended, too.
///
/// Signals that would end this program reach the command once, also if sent to the process group.
/// Ctrl+Z stops both, and the lock stays held; with `--ttl`, the renewals stop too.
/// After `kill -9` of this program, the command and all that it has started are killed.
///
/// An attempt that got no answer could take the lock later, so this program cancels it before it exits. Without `--ttl`
/// and while the cluster has no quorum, that outlasts `--timeout` and the first signal. A further signal ends it at once.
/// A value with `released_locks` is a step of this program, and locks nothing.
#[derive(Debug, Clone, Args)]
pub struct LockArgs {
    /// The key
    pub name: String,
    /// The lock frees itself this long after its last renewal, such as 30s
    #[arg(long, value_name = "DURATION", value_parser = ttl)]
    pub ttl: Option<Duration>,
    /// How long to wait for the lock; then exit 4 without running the command, or 3 in an outage [default: for ever]
    #[arg(long, value_name = "DURATION", value_parser = time::seconds)]
    pub timeout: Option<Duration>,
    /// What to run
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// Accepts a context that can be sent in a header.
fn token(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_graphic() && c != '"' && c != ',';
    if !text.is_empty() && text.chars().all(plain) {
        Ok(text.to_owned())
    } else {
        Err("a context is the token that a read returned".to_owned())
    }
}
