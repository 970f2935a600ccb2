//! `revert --prefix` without a name or a time: the latest deploys, and the command for each. It changes nothing.

use ringmaster_client::Client;
use ringmaster_data::{
    change_sets::{self, state_text},
    revert::{
        change_set::Edits,
        choice::is_named,
        order::{self, Scope},
    },
};
use ringmaster_shared::api::change_sets::{ChangeSet, ChangeSetState};

use super::refusals::{command, description};
use crate::{
    cli::{
        args::RevertArgs,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::report,
};

const SHOWN: usize = 5;

pub async fn run(client: &Client, prefix: &str, args: &RevertArgs) -> Result<Exit> {
    let all = change_sets::recent(client, prefix, None, usize::MAX)
        .await?
        .change_sets;
    let mut sets = all.clone();
    let is_wanted = |set: &ChangeSet| {
        args.client
            .as_ref()
            .is_none_or(|name| is_named(&set.client, name))
    };
    let is_undone = |set: &ChangeSet| set.state == ChangeSetState::Reverted;
    let has_returned =
        |set: &ChangeSet| !set.is_live && (set.reverts.is_some() || set.returns_to.is_some());
    sets.retain(|set| is_wanted(set) && !set.is_hidden && !is_undone(set) && !has_returned(set));
    sets.truncate(SHOWN);
    let times = &args.output.output.times();
    let line = |(at, set): (usize, &ChangeSet)| {
        let is_latest = sets[..at].iter().all(|later| later.prefix != set.prefix);
        let (scope, flag, verb) = if is_latest {
            (Scope::Latest, "--yes", "undoes")
        } else {
            (Scope::After, "--diff", "returns to")
        };
        let what = format!("{} ({})", description(set, times), state_text(set));
        if order::undone(&all, set, scope).is_err() {
            return format!("# no revert {verb} {what}");
        }
        let command = command(client, &set.id, scope, Edits::Refuse, Some(flag));
        format!("{command}    # {verb} {what}")
    };
    let commands: Vec<String> = sets.iter().enumerate().map(line).collect();
    let otherwise = "with key history, --before TIME undoes all changes since a time";
    if args.yes || args.plan.is_some() {
        let flag = if args.yes { "--yes" } else { "--plan" };
        let why = format!(
            "{flag} needs --change-set NAME, --after NAME or a fixed time, because a retry would find another latest deploy; {otherwise}"
        );
        return Err(CliError::Ambiguous(why, commands));
    }
    if sets.is_empty() {
        let by = args.client.as_ref().map(|name| format!(" by {name:?}"));
        return Err(CliError::refused(format!(
            "no change set{} is in effect for these keys; {otherwise}",
            by.unwrap_or_default()
        )));
    }
    args.output
        .output
        .print(&serde_json::json!({"change_sets": sets}), commands)?;
    report!("nothing was changed; run one of these commands");
    Ok(exit::OK)
}
