//! `backup`, `verify`, `restore`, `export` and `import`.

use std::{path::PathBuf, time::Duration};

use bytesize::ByteSize;
use clap::Args;

use super::{
    prefix::{Prefix, PrefixArgs},
    values::{OutputArgs, age},
};

/// Save all keys and values in a new directory below DIR, while the cluster serves.
///
/// The backup has every write that was acknowledged before it began. It can be restored into any cluster.
#[derive(Debug, Clone, Args)]
pub struct BackupArgs {
    /// Directory of the backups; created if necessary
    #[arg(value_name = "DIR", value_parser = super::paths::destination())]
    pub dir: PathBuf,
    /// Then remove the oldest backups of this cluster, and keep this many good ones
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    pub keep: Option<u16>,
    /// As --keep, for the latest good backup of each of the last days that have one
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    pub keep_daily: Option<u16>,
    /// The same for weeks. A backup stays if any of the three options keeps it
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    pub keep_weekly: Option<u16>,
    /// Trust this backup although it lacks most keys of earlier ones, and let those from before a loss go: once, after a
    /// deliberate mass delete or an accepted loss
    #[arg(long)]
    pub new_baseline: bool,
    /// Read at most so many bytes each second, such as 20MiB
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub rate: Option<u64>,
    /// Save the rest if some keys cannot be read; the exit code is 1 all the same
    #[arg(long)]
    pub incomplete: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct VerifyArgs {
    /// A backup, or a directory of backups, of which the latest is read
    #[arg(value_name = "DIR", value_parser = super::paths::source())]
    pub dir: PathBuf,
    /// Exit 1 if it is older than this or dated in the future, such as 26h
    #[arg(long, value_name = "DURATION", value_parser = age)]
    pub max_age: Option<Duration>,
    /// List all backups of the directory with their state; it also compares their checksums
    #[arg(long, conflicts_with = "max_age")]
    pub list: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Write the keys of a backup that do not exist.
///
/// What clients write at the same time is not lost. Locks are left alone, and values whose deadline has
/// passed are skipped. An interrupted restore is run again.
#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    /// A backup, or a directory of backups, of which the latest is used
    #[arg(value_name = "DIR", value_parser = super::paths::source())]
    pub dir: PathBuf,
    /// Only keys that begin with this
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::not_empty)]
    pub prefix: Option<Prefix>,
    /// Only exactly this key; may be repeated. If the backup lacks one, nothing is written
    #[arg(long = "key", value_name = "KEY", conflicts_with_all = ["prefix", "delete"])]
    pub keys: Vec<String>,
    /// Also replace values that differ, after saving them in a backup named undo-TIME
    #[arg(long)]
    pub overwrite: bool,
    /// Also delete keys that the backup does not have, after saving them in the same way
    #[arg(long)]
    pub delete: bool,
    /// Where to put undo-TIME [default: beside the backup; if that is read-only, ~/.local/state/ringmaster]
    #[arg(long, value_name = "DIR", value_parser = super::paths::destination())]
    pub undo_dir: Option<PathBuf>,
    /// Leave out all values that expire
    #[arg(long)]
    pub skip_expiring: bool,
    /// Name each key that is missing, differs or is new, instead of counting them
    #[arg(long, conflicts_with = "yes")]
    pub list: bool,
    /// Do it; without this only the differences are counted
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct ExportArgs {
    #[command(flatten)]
    pub prefix: PrefixArgs,
}

/// Write the keys that do not exist: of an export, of etcd, of Consul or of a live Redis.
///
/// It reads the output of `ringmaster export`, `etcdctl get "" --prefix -w json` and `consul kv export`.
/// Values of etcd and Consul become JSON if they are valid JSON, else text, else raw bytes.
/// From a Redis it copies strings, hashes and sorted sets with their deadlines, and changes nothing there.
#[derive(Debug, Clone, Args)]
#[expect(clippy::doc_markdown, reason = "the text of --help")]
pub struct ImportArgs {
    /// "-" reads standard input; redis://HOST:PORT reads all databases of a Redis, or the one that /NUMBER names. The
    /// password is in the URL or in REDISCLI_AUTH
    pub file: String,
    /// Also replace values that differ, after saving them in the directory undo-TIME
    #[arg(long)]
    pub overwrite: bool,
    /// Where to put undo-TIME [default: the current directory; if that is read-only, ~/.local/state/ringmaster]
    #[arg(long, value_name = "DIR", value_parser = super::paths::destination())]
    pub undo_dir: Option<PathBuf>,
    /// Leave out all values that expire
    #[arg(long)]
    pub skip_expiring: bool,
    /// Store all values of etcd and Consul as raw bytes
    #[arg(long)]
    pub raw: bool,
    /// Also import the keys with a lease of etcd or a session of Consul; they will never expire here
    #[arg(long)]
    pub with_leases: bool,
    /// Accept an export of etcd in which all values are empty, as they are with --keys-only
    #[arg(long)]
    pub empty_values: bool,
    /// Do it; without this only the differences are counted
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

fn size(text: &str) -> Result<u64, String> {
    match text.parse::<ByteSize>() {
        Ok(ByteSize(bytes)) if bytes > 0 => Ok(bytes),
        _ => Err("expected a number of bytes, such as 500kB or 20MiB".to_owned()),
    }
}
