//! Why the revert of a change set is refused, and the next step. No step that it prints changes a key.

use ringmaster_client::Client;
use ringmaster_data::{
    change_sets::{NO_PLAN, counts_text, title},
    history::{authors_text, time_text},
    revert::{
        Count,
        change_set::{Edited, Edits},
        choice::Choice,
        order::{Obstacle, Scope},
        selection::Selector,
    },
};
use ringmaster_ops::format::{self, key_line};
use ringmaster_shared::{api::change_sets::ChangeSet, time::TimeFormat};

use super::change_set::Request;
use crate::cli::{error::CliError, verbs::history::revert_command};

/// Keys and change sets that a refusal names.
const NAMED: usize = 10;

pub fn command(
    client: &Client,
    id: &str,
    scope: Scope,
    edits: Edits,
    flag: Option<&str>,
) -> String {
    let mut words = match scope {
        Scope::Latest => vec!["--change-set", id],
        Scope::OutOfOrder => vec!["--change-set", id, "--out-of-order"],
        Scope::After => vec!["--after", id],
    };
    words.extend(match edits {
        Edits::Refuse => None,
        Edits::Overwrite => Some("--overwrite"),
        Edits::Keep => Some("--keep-edits"),
    });
    revert_command(client, words.into_iter().map(str::to_owned).collect(), flag)
}

pub fn description(set: &ChangeSet, times: &TimeFormat) -> String {
    let at = time_text(set.began_at, times);
    if set.is_hidden {
        return format!(
            "{} at {at}, of a shorter prefix that this token may not read",
            title(set)
        );
    }
    format!(
        "{}{} of {} by {} at {at}",
        title(set),
        if set.is_revert { ", a revert," } else { "" },
        format::shell_word(&set.prefix),
        authors_text(std::slice::from_ref(&set.client)),
    )
}

/// The preview of a revert, with a comment.
pub fn offer(client: &Client, set: &ChangeSet, scope: Scope, times: &TimeFormat) -> String {
    let command = command(client, &set.id, scope, Edits::Refuse, None);
    format!("{command}    # {}", description(set, times))
}

pub fn of_choice(
    client: &Client,
    selector: Selector,
    scope: Scope,
    choice: Choice,
    times: &TimeFormat,
) -> CliError {
    let offer = |set| offer(client, set, scope, times);
    match choice {
        Choice::OtherPrefix(set) => CliError::Choose(
            format!(
                "{} has the prefix {:?}, not {:?}; if you mean it, name it without --prefix:",
                title(&set),
                set.prefix,
                selector.prefix
            ),
            vec![offer(&set)],
        ),
        Choice::Prefixes(prefixes) => which_prefix(&prefixes),
        Choice::Several(sets) => CliError::Choose(
            format!(
                "{} change sets with this name have changed keys; choose one, the latest first:",
                sets.len()
            ),
            sets.iter().map(offer).collect(),
        ),
        Choice::Nothing(set) | Choice::Changed(set) => CliError::refused(format!(
            "{} was not committed, so it has left no state to return to; `ringmaster history` lists the deploys",
            title(&set)
        )),
        Choice::Unknown => CliError::refused(unknown(selector)),
    }
}

fn which_prefix(prefixes: &[String]) -> CliError {
    let flag = |prefix: &String| format!("--prefix {}", format::shell_word(prefix));
    CliError::Choose(
        "change sets of several prefixes have this name; add one of these:".to_owned(),
        prefixes.iter().map(flag).collect(),
    )
}

pub fn unknown(Selector { prefix, name }: Selector) -> String {
    let which = match prefix {
        "" => "that this token may read".to_owned(),
        prefix => format!("of the prefix {prefix:?}"),
    };
    format!("no change set {which} has the name or ID {name:?}; `ringmaster history` lists them")
}

pub fn of_undo(
    client: &Client,
    set: &ChangeSet,
    request: Request,
    error: anyhow::Error,
    times: &TimeFormat,
) -> CliError {
    if let Some(edited) = error.downcast_ref() {
        return of_edits(client, set, request.scope, edited);
    }
    let Some(obstacle) = error.downcast_ref() else {
        return CliError::of_bulk(error);
    };
    let step = |id: &str, scope, comment: &str| {
        format!(
            "{}    # {comment}",
            command(client, id, scope, Edits::Refuse, Some("--diff"))
        )
    };
    match obstacle {
        Obstacle::Unknown => CliError::refused(unknown(request.selector)),
        Obstacle::Applying(set) => CliError::refused(format!(
            "{} is still being applied ({}); --yes waits for its end, and --abort ends one that has stalled",
            title(set),
            counts_text(set)
        )),
        Obstacle::NoPlan(set) => CliError::refused(format!(
            "the cluster does not have the old values of {}: {NO_PLAN}. Deploy the state that you want",
            title(set)
        )),
        Obstacle::ShorterPrefix(later) => CliError::refused(format!(
            "a part of a later deploy would stay: {}. Return to a change set of that prefix, or deploy the state that you want",
            description(later, times)
        )),
        Obstacle::Overtaken { later, next } => {
            let followed = later.iter().take(NAMED);
            let mut lines: Vec<String> = followed
                .map(|set| format!("# {}", description(set, times)))
                .collect();
            lines.extend(
                (later.len() > NAMED).then(|| format!("# and {} more", later.len() - NAMED)),
            );
            lines.extend(next.iter().map(|(scope, id)| match scope {
                Scope::After => step(id, *scope, "undoes it, and all later ones"),
                _ => step(id, *scope, "undoes the live one first"),
            }));
            lines.push(step(
                &set.id,
                Scope::OutOfOrder,
                "undoes only it, if the others do not rely on it",
            ));
            CliError::Choose(
                format!("later change sets have followed {}:", title(set)),
                lines,
            )
        }
    }
}

fn of_edits(
    client: &Client,
    set: &ChangeSet,
    scope: Scope,
    Edited { keys, locks }: &Edited,
) -> CliError {
    let names = |count: &Count| {
        let mut names: Vec<_> = count
            .keys
            .iter()
            .take(NAMED)
            .map(|key| key_line(key).to_string())
            .collect();
        let more = count.count - names.len() as u64;
        names.extend((more > 0).then(|| format!("and {} more", format::count(more))));
        names.join(", ")
    };
    let (mut reasons, mut steps) = (Vec::new(), Vec::new());
    let step = |edits, comment| {
        format!(
            "{}    # {comment}",
            command(client, &set.id, scope, edits, Some("--diff"))
        )
    };
    if !keys.is_empty() {
        let count = format::plural_of(keys.count as usize, "key has", "keys have");
        reasons.push(format!("{count} changed since: {}", names(keys)));
    }
    if locks.is_empty() {
        steps.push(step(Edits::Overwrite, "undoes these changes too"));
    } else {
        reasons.push(format!("a process holds a lock at {}", names(locks)));
    }
    steps.push(step(Edits::Keep, "undoes only the other keys"));
    CliError::Choose(
        format!("{}. Nothing was changed; choose:", reasons.join("; ")),
        steps,
    )
}
