//! The revert of a change set, and the abort of one that has stalled.

use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_data::{
    bulk::{Cluster, Connected, cluster_time},
    change_sets::{self, NO_PLAN, counts_text, title},
    history::{Change, authors_text, time_text},
    revert::{
        Applied, Preview,
        change_set::{Overtaken, Undo},
        choice::{self, Choice},
        plan::{self, Summary},
        selection::{Selected, Selector},
    },
};
use ringmaster_ops::format::{self, key_line};
use ringmaster_shared::{
    api::change_sets::{ChangeSet, ChangeSetState},
    time::TimeFormat,
};

use super::{
    PlanFile,
    report::{self, Document},
    report_only_a_plan,
};
use crate::{
    cli::{
        args::{Common, RevertArgs},
        error::{CliError, Result},
        long_work::OBSERVER,
        verbs::history::{of_reading, revert_command, undo_command},
    },
    exit::{self, Exit},
    output::{Output, notice, report},
};

pub async fn preview(
    client: &Client,
    selector: Selector<'_>,
    common: &Common,
    args: &RevertArgs,
) -> Result<Exit> {
    let (output, times) = (args.output.output, &args.output.output.times());
    let Connected { cluster, id, .. } =
        Cluster::connect(client, notice).await.map_err(of_reading)?;
    let selected = selector
        .select(cluster.patient(), false)
        .await
        .map_err(refused)?;
    let (set, is_in_effect) = chosen(client, selector, selected, times)?;
    if set.state == ChangeSetState::Applying {
        return Err(CliError::refused(format!(
            "{} is still being applied ({}); --yes waits for its end, and --abort ends one that has stalled",
            title(&set),
            counts_text(&set)
        )));
    }
    let mut preview = Preview::default();
    if is_in_effect {
        let undo = undo(client, &cluster, &set, args.out_of_order).await?;
        preview = undo
            .preview()
            .await
            .map_err(|error| of_undo(client, &set, error, times))?;
        output.lines(report::preview_lines(
            heading(&set, undo.now, times),
            &preview,
        ));
    }
    let file = PlanFile::create(common, args)?;
    plan::write_for_change_set(file.file.as_file(), &id, &set, args.out_of_order)?;
    let path = file.save(!common.dry_run && output == Output::Json && preview.steps() > 0)?;
    output.json(&Document {
        preview: Some(&preview),
        change_set: Some(&set),
        plan: path.as_deref(),
        applied: None,
    })?;
    if preview.steps() > 0 {
        let mut arguments = vec!["--change-set".to_owned(), set.id.clone()];
        arguments.extend(args.out_of_order.then(|| "--out-of-order".to_owned()));
        report_only_a_plan(&revert_command(client, arguments, Some("--yes")));
    } else if is_in_effect {
        report!("the plan changes no key");
    }
    Ok(exit::OK)
}

pub async fn apply(
    client: &Client,
    selector: Selector<'_>,
    out_of_order: bool,
    output: Output,
) -> Result<Exit> {
    let times = &output.times();
    let cluster = Cluster::connect(client, notice)
        .await
        .map_err(of_reading)?
        .cluster;
    let selected = selector
        .select(cluster.patient(), true)
        .await
        .map_err(refused)?;
    let (set, is_in_effect) = chosen(client, selector, selected, times)?;
    let (mut preview, mut applied) = (Preview::default(), Applied::default());
    if is_in_effect {
        let undo = undo(client, &cluster, &set, out_of_order).await?;
        (preview, applied) = undo
            .apply()
            .await
            .map_err(|error| of_undo(client, &set, error, times))?;
        output.lines(report::preview_lines(
            heading(&set, undo.now, times),
            &preview,
        ));
    }
    let document = Document {
        preview: Some(&preview),
        change_set: Some(&set),
        ..Document::default()
    };
    report::applied(&applied, Summary::default(), &document, output)
}

fn refused(error: ringmaster_client::Error) -> CliError {
    CliError::of_bulk(change_sets::refusal(error))
}

fn of_undo(client: &Client, set: &ChangeSet, error: anyhow::Error, times: &TimeFormat) -> CliError {
    let Some(overtaken) = error.downcast_ref::<Overtaken>() else {
        return CliError::of_bulk(error);
    };
    let latest = match overtaken.later.first() {
        Some(latest) => description(latest, times),
        None => "one of a shorter prefix, which this token may not read".to_owned(),
    };
    let mut why = format!("{overtaken}: {latest}. Deploy the state that you want");
    if !overtaken.has_changed {
        why += ", or add --out-of-order if the deploys are independent";
    }
    // the undo of a revert would restore a deploy that was not wanted
    let can_go_back = |set: &ChangeSet| set.has_plan && !set.is_revert;
    if overtaken.hidden || !overtaken.later.iter().all(can_go_back) {
        return CliError::refused(why);
    }
    let all = overtaken.later.iter().chain([set]);
    CliError::Choose(
        format!("{why}. Or undo these in this order:"),
        all.map(|set| offer(client, set, times)).collect(),
    )
}

fn offer(client: &Client, set: &ChangeSet, times: &TimeFormat) -> String {
    format!(
        "{}    # {}",
        undo_command(client, set),
        description(set, times)
    )
}

fn description(set: &ChangeSet, times: &TimeFormat) -> String {
    format!(
        "{}{} of {} by {} at {}",
        title(set),
        if set.is_revert { ", a revert," } else { "" },
        key_line(&set.prefix),
        authors_text(std::slice::from_ref(&set.client)),
        time_text(set.began_at, times)
    )
}

async fn undo<'a>(
    client: &Client,
    cluster: &'a Cluster,
    set: &'a ChangeSet,
    out_of_order: bool,
) -> Result<Undo<'a>> {
    Ok(Undo {
        cluster,
        set,
        now: cluster_time(client).await.map_err(of_reading)?,
        out_of_order,
        observer: OBSERVER,
    })
}

fn heading(set: &ChangeSet, now: Timestamp, times: &TimeFormat) -> String {
    format!(
        "undo {} of {} by {} at {}, {} ago",
        title(set),
        format::shell_word(&set.prefix),
        authors_text(std::slice::from_ref(&set.client)),
        time_text(set.began_at, times),
        format::age(format::between(set.began_at, now))
    )
}

/// The change set, and whether there is something to undo. If not, it says why.
fn chosen(
    client: &Client,
    selector: Selector,
    selected: Selected,
    times: &TimeFormat,
) -> Result<(ChangeSet, bool)> {
    if let Some(later) = &selected.later {
        return Err(ambiguity(client, &selected.choice, later, times));
    }
    match selected.choice {
        Choice::Undo(set) => Ok((set, true)),
        Choice::Nothing(set) => {
            let why = match (&set.reverted_by, set.state) {
                (Some(revert), _) => format!("was reverted already, by change set {revert}"),
                (None, ChangeSetState::Uncommitted) => "was not committed".to_owned(),
                (None, _) => "has changed no key".to_owned(),
            };
            let at = time_text(set.began_at, times);
            report!(
                "{} from {at} {why}, so there is nothing to undo",
                title(&set)
            );
            Ok((set, false))
        }
        Choice::Unknown => Err(CliError::refused(unknown(selector))),
        Choice::NoPlan(set) => Err(CliError::refused(format!(
            "the cluster does not have the old values of {}: {NO_PLAN}. The undo backup of its sync has them",
            title(&set)
        ))),
        Choice::OtherPrefix(set) => Err(CliError::Choose(
            format!(
                "{} has the prefix {:?}, not {:?}; if you mean it, undo it as a whole:",
                title(&set),
                set.prefix,
                selector.prefix
            ),
            vec![offer(client, &set, times)],
        )),
        Choice::Prefixes(prefixes) => Err(which_prefix(&prefixes)),
        Choice::Several(sets) => Err(CliError::Choose(
            format!(
                "{} change sets with this name have changed keys; undo those that you mean, the latest first:",
                sets.len()
            ),
            sets.iter().map(|set| offer(client, set, times)).collect(),
        )),
    }
}

fn which_prefix(prefixes: &[String]) -> CliError {
    let flag = |prefix: &String| format!("--prefix {}", format::shell_word(prefix));
    CliError::Choose(
        "change sets of several prefixes have this name; add one of these:".to_owned(),
        prefixes.iter().map(flag).collect(),
    )
}

fn unknown(selector: Selector) -> String {
    match (selector.name, selector.client) {
        (Some(name), _) if !selector.prefix.is_empty() => format!(
            "no change set of the prefix {:?} has the name or ID {name:?}; `ringmaster history` lists them",
            selector.prefix
        ),
        (Some(name), _) => format!(
            "no change set that this token may read has the name or ID {name:?}; `ringmaster history` lists them"
        ),
        (None, client) => format!(
            "no change set{} is known for these keys; with key history, --before TIME undoes all changes since a time",
            client
                .map(|name| format!(" by {name:?}"))
                .unwrap_or_default()
        ),
    }
}

/// The operator may mean a write that is in no change set.
fn ambiguity(client: &Client, choice: &Choice, later: &Change, times: &TimeFormat) -> CliError {
    let (by, at) = (
        authors_text(&later.version.clients),
        time_text(later.version.at, times),
    );
    let why = format!(
        "the latest change is in no change set: {by} has written {} at {at}. \
         Add --before TIME to undo all changes since a time, or choose:",
        key_line(&later.key)
    );
    let write = revert_command(client, later.undo_arguments(times), Some("--yes"));
    let mut commands = vec![format!("{write}    # that write")];
    if let Choice::Undo(set) | Choice::OtherPrefix(set) = choice {
        commands.push(offer(client, set, times));
    }
    CliError::Choose(why, commands)
}

/// Ends the change sets of this name that are being applied, and keeps its uncommitted ones from committing.
pub async fn abort(client: &Client, selector: Selector<'_>, args: &RevertArgs) -> Result<Exit> {
    let mut sets = selector.list(client).await.map_err(refused)?;
    if sets.is_empty() {
        return Err(CliError::refused(unknown(selector)));
    }
    if let Some(Choice::Prefixes(prefixes)) = choice::several_prefixes(&sets) {
        return Err(which_prefix(&prefixes));
    }
    sets.retain(|set| {
        matches!(
            set.state,
            ChangeSetState::Applying | ChangeSetState::Uncommitted
        )
    });
    for set in sets.iter_mut().filter(|_| args.yes) {
        // a node ends it when the writes in flight have timed out, and each request waits for a part of that time
        loop {
            let aborted = client.write(|node| node.abort_change_set(&set.id, true));
            *set = aborted.await.map_err(CliError::Order)?;
            if set.state != ChangeSetState::Applying {
                break;
            }
        }
    }
    let line = |set: &ChangeSet| {
        format!(
            "{}: {}, {}",
            title(set),
            format::word(&set.state),
            counts_text(set)
        )
    };
    args.output.output.print(
        &serde_json::json!({"change_sets": sets}),
        sets.iter().map(line),
    )?;
    if sets.is_empty() {
        report!("that change set has ended, so there is nothing to abort");
    } else if !args.yes {
        report!(
            "an abort leaves the keys as they are, so readers may see a part of the change set until you revert it"
        );
        report!("this is only the plan, nothing was changed; --yes applies it");
    }
    for set in sets
        .iter()
        .filter(|set| set.state == ChangeSetState::Incomplete && set.has_plan)
    {
        report!("to undo what it has changed: {}", undo_command(client, set));
    }
    Ok(exit::OK)
}
