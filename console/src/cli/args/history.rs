//! `history` and `revert`.

use std::path::PathBuf;

use clap::{Args, builder::RangedU64ValueParser};
use ringmaster_client::history::Keys;
use ringmaster_data::history::CHANGES_MAX;
use ringmaster_shared::{
    api::{change_sets, versions::ROWS_DEFAULT},
    time::Moment,
};

use super::{prefix::Prefix, values::OutputArgs};

/// Show the change sets, or who changed a key or the keys of a prefix, and when.
///
/// Without a key or a prefix, it lists the change sets: each `sync`, and each `revert` of a prefix. The cluster keeps
/// single changes, also of deleted keys, for the prefixes in its setting history.prefixes. It also prints the command
/// that undoes the latest change. A TIME is an age such as 10m, a time of day with its zone such as 14:07:31Z or 15:07:31+01:00, or
/// an RFC 3339 time such as 2027-01-31T14:07:31Z.
#[derive(Debug, Clone, Args)]
pub struct HistoryArgs {
    /// The key
    #[arg(group = "keys")]
    key: Option<String>,
    /// All keys that begin with this; '*' for all keys
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::not_empty, group = "keys")]
    pub prefix: Option<Prefix>,
    /// Only the change sets with this name or ID; with --diff, also their keys
    #[arg(long, value_name = "NAME", value_parser = change_sets::name, conflicts_with_all = ["key", "since", "until", "purge"])]
    pub change_set: Option<String>,
    /// Only the changes after this time
    #[arg(long, value_name = "TIME", requires = "keys")]
    pub since: Option<Moment>,
    /// Only the changes up to this time
    #[arg(long, value_name = "TIME", requires = "keys")]
    pub until: Option<Moment>,
    /// The number of changes to show, the latest first; at most 500
    #[arg(long, value_name = "NUMBER", default_value_t = ROWS_DEFAULT,
        value_parser = RangedU64ValueParser::<usize>::new().range(1..=CHANGES_MAX as u64))]
    pub limit: usize,
    /// Show what each change did to the value; the token must be allowed to write the keys
    #[arg(long)]
    pub diff: bool,
    /// Remove all their values from the history permanently; exit 1 if a node still has them
    #[arg(long, requires = "keys", conflicts_with_all = ["since", "until", "limit", "diff"])]
    pub purge: bool,
    /// Purge only the values that were replaced or deleted, so that a later revert can restore the current ones
    #[arg(long, requires = "purge")]
    pub keep_current: bool,
    /// Confirm the purge
    #[arg(long, requires = "purge")]
    pub yes: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Undo a deploy or a change, or put keys back as they were at some time.
///
/// With --change-set, it undoes that `sync` or `revert`, which must be the latest. With --after, it undoes all later
/// ones. With only --prefix, it shows the latest deploys and the command for each; with only a key, the undo of its
/// latest change. A TIME is an age such as 10m, a local time such as 14:07, a time with its offset such as
/// 15:07:31+01:00, or a time that `history` prints.
///
/// It shows its plan, and changes keys only with --yes or --apply. --yes needs a name, an ID or a fixed time, so that a
/// retry changes nothing. If a client has edited a key of the deploy, it changes nothing, unless you choose --overwrite
/// or --keep-edits.
#[derive(Debug, Clone, Args)]
#[command(group(clap::ArgGroup::new("named").args(["change_set", "after"])))]
pub struct RevertArgs {
    /// The key
    #[arg(required_unless_present_any = ["prefix", "apply", "change_set", "after"])]
    key: Option<String>,
    /// All keys that begin with this; '*' for all keys
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::not_empty, conflicts_with = "key")]
    pub prefix: Option<Prefix>,
    /// Undo the change at this time, and all later ones
    #[arg(long, value_name = "TIME", conflicts_with = "to")]
    pub before: Option<Moment>,
    /// Keep the change at this time, and undo all later ones
    #[arg(long, value_name = "TIME")]
    pub to: Option<Moment>,
    /// Undo the change set with this name or ID
    #[arg(long, value_name = "NAME", value_parser = change_sets::name,
        conflicts_with_all = ["key", "before", "to", "client", "from", "until", "delete", "incomplete"])]
    pub change_set: Option<String>,
    /// Return to the change set with this name or ID: undo all later ones of its prefix, as one change
    #[arg(long, value_name = "NAME", value_parser = change_sets::name,
        conflicts_with_all = ["key", "before", "to", "client", "from", "until", "delete", "incomplete", "abort", "out_of_order"])]
    pub after: Option<String>,
    /// Also undo the keys that a client has edited since the deploy
    #[arg(long, requires = "named", conflicts_with_all = ["keep_edits", "abort", "key", "before", "to", "client"])]
    pub overwrite: bool,
    /// Leave the keys that a client has edited since the deploy, and undo the others
    #[arg(long, requires = "named", conflicts_with_all = ["abort", "key", "before", "to", "client"])]
    pub keep_edits: bool,
    /// With --change-set: end it although it is not complete, and leave the keys as they are
    #[arg(long, requires = "change_set", conflicts_with_all = ["plan", "key", "before", "to", "client"])]
    pub abort: bool,
    /// Only the change sets of the client with this token, name or address
    #[arg(long, value_name = "NAME", conflicts_with_all = ["before", "to"])]
    pub client: Option<String>,
    /// Undo a change set although a later one of its prefix is in effect, and may rely on it
    #[arg(long, requires = "change_set", conflicts_with_all = ["key", "before", "to", "from", "abort", "apply"])]
    pub out_of_order: bool,
    /// With --client: undo all its changes from this time on, also those outside change sets
    #[arg(long, value_name = "TIME", requires = "client", conflicts_with_all = ["before", "to"])]
    pub from: Option<Moment>,
    /// With --from: only the changes up to this time
    #[arg(long, value_name = "TIME", requires = "from", conflicts_with_all = ["before", "to"])]
    pub until: Option<Moment>,
    /// With --before or --to: also delete the keys that clients have created since then
    #[arg(long)]
    pub delete: bool,
    /// Continue although the history may lack changes since that time
    #[arg(long)]
    pub incomplete: bool,
    /// Also print how the values change; they may be secrets
    #[arg(long, conflicts_with_all = ["abort", "apply"])]
    pub diff: bool,
    /// Save the plan in this file, which will hold the values [default: a temporary file]
    #[arg(long, value_name = "FILE", conflicts_with = "yes")]
    pub plan: Option<PathBuf>,
    /// Carry out the plan of a preview
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key", "prefix", "before", "to", "change_set", "after", "overwrite", "keep_edits", "abort", "client", "from", "until", "delete", "incomplete", "plan", "yes"])]
    pub apply: Option<PathBuf>,
    /// Make the plan, and carry it out at once
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

fn keys(key: Option<&String>, prefix: Option<&str>) -> Keys {
    let prefix = || Keys::Prefix(prefix.unwrap_or_default().to_owned());
    key.cloned().map_or_else(prefix, Keys::Key)
}

impl HistoryArgs {
    pub fn lists_change_sets(&self) -> bool {
        self.change_set.is_some() || (self.key.is_none() && self.prefix.is_none())
    }

    pub fn keys(&self) -> Keys {
        keys(self.key.as_ref(), self.prefix.as_deref())
    }
}

impl RevertArgs {
    pub fn keys(&self) -> Keys {
        keys(self.key.as_ref(), self.prefix.as_deref())
    }

    pub fn writes(&self) -> bool {
        self.yes || self.apply.is_some()
    }
}
