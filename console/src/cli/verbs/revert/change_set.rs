//! The revert of change sets by their names, and the abort of one that has stalled.

use std::{fs::File, path::Path};

use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_data::{
    bulk::{Clock, Cluster, cluster_time},
    change_sets::{self, counts_text, title},
    history::time_text,
    plan::{self, Head, Summary},
    revert::{
        Applied, Preview,
        change_set::{Edits, Prepared, Undo, request},
        choice::{self, Choice},
        order::Scope,
        selection::Selector,
    },
};
use ringmaster_ops::format;
use ringmaster_shared::{
    api::change_sets::{ChangeSet, ChangeSetState},
    time::TimeFormat,
};

use super::{
    PlanFile, apply_command, print_diff,
    refusals::{self, description, unknown},
    report::{self, Document},
    report_only_a_plan,
};
use crate::{
    cli::{
        args::{Common, RevertArgs},
        error::{CliError, Result},
        long_work::OBSERVER,
        verbs::history::{of_reading, undo_command},
    },
    exit::{self, Exit},
    output::{Output, notice, report},
};

#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub selector: Selector<'a>,
    pub scope: Scope,
    pub edits: Edits,
    pub applies: bool,
}

pub async fn run(
    client: &Client,
    request: Request<'_>,
    common: &Common,
    args: &RevertArgs,
) -> Result<Exit> {
    let (output, times) = (args.output.output, &args.output.output.times());
    let Request {
        selector,
        scope,
        edits,
        applies,
    } = request;
    let connected = Cluster::connect(client, notice).await.map_err(of_reading)?;
    let choice = selector.select(
        connected.cluster.patient(),
        applies && scope != Scope::After,
    );
    let set = match choice.await.map_err(refused)? {
        Choice::Changed(set) => set,
        // a run that found nothing to change has confirmed a state too
        Choice::Nothing(set) if scope == Scope::After && set.ended_at.is_some() => set,
        Choice::Nothing(set) if scope != Scope::After => {
            // an earlier plan must not stay in the named file
            let plan = PlanFile::create(common, args)?;
            plan::only_name(plan.file.as_file(), connected.id.as_str(), &set)?;
            return nothing(&set, applies, plan.save(false)?.as_deref(), output);
        }
        other => return Err(refusals::of_choice(client, selector, scope, other, times)),
    };
    let now = cluster_time(client).await.map_err(of_reading)?;
    let undo = Undo {
        connected: &connected,
        set: &set,
        scope,
        edits,
        clock: Clock::at(now),
        observer: OBSERVER,
    };
    let plan = PlanFile::create(common, args)?;
    let file = plan.file.as_file();
    let prepared = if applies {
        undo.prepare(file).await
    } else {
        undo.preview(file).await
    };
    let prepared =
        prepared.map_err(|error| refusals::of_undo(client, &set, request, error, times))?;
    let preview = prepared.preview.clone();
    output.lines(report::preview_lines(
        heading(&set, scope, &prepared, now, times),
        &preview,
    ));
    if args.diff {
        print_diff(client, file, output).await?;
    }
    if prepared.is_done && preview.steps() == 0 {
        report!(
            "{}",
            match (scope, prepared.undone) {
                (Scope::After, 0) =>
                    "no later change set has changed keys, so there is nothing to undo; `ringmaster history --prefix` names the writes of clients",
                _ => "that was reverted already, so there is nothing to undo",
            }
        );
    }
    let mut document = Document {
        preview: Some(&preview),
        change_set: Some(&set),
        ..Document::default()
    };
    if applies {
        let applied = prepared.apply(file).await.map_err(CliError::of_bulk)?;
        return finish(&applied, &document, output);
    }
    // pasted later, the other commands could undo a deploy or an edit that this preview has not shown
    let is_plain = scope != Scope::After && scope != Scope::OutOfOrder && edits != Edits::Overwrite;
    let is_needed = preview.steps() > 0 && (output == Output::Json || !is_plain);
    let path = plan.save(is_needed && !common.dry_run)?;
    document.plan = path.as_deref();
    output.json(&document)?;
    match &path {
        _ if preview.steps() == 0 => report!("the plan changes no key"),
        _ if is_plain => report_only_a_plan(&refusals::command(
            client,
            &set.id,
            scope,
            edits,
            Some("--yes"),
        )),
        Some(path) => report_only_a_plan(&apply_command(client, path)),
        None => report!(
            "this is only the plan, and --dry-run does not save it; without that flag, --yes applies it"
        ),
    }
    Ok(exit::OK)
}

pub async fn apply_plan(client: &Client, plan: &File, head: &Head, output: Output) -> Result<Exit> {
    let cluster = Cluster::connect(client, notice)
        .await
        .map_err(of_reading)?
        .cluster;
    let applied = plan::apply(&cluster, plan, &request(head), OBSERVER).await;
    let (set, already) = applied.map_err(CliError::of_bulk)?;
    let mut applied = Applied {
        already,
        ..Applied::default()
    };
    if let Some(set) = set {
        applied.add_result(set);
    }
    finish(&applied, &Document::default(), output)
}

fn finish(applied: &Applied, document: &Document, output: Output) -> Result<Exit> {
    let result = report::applied(applied, Summary::default(), document, output);
    if applied.changed.is_empty() {
        return result;
    }
    Err(CliError::failed(
        "the revert is incomplete, because clients wrote keys while it ran; `ringmaster history --prefix` shows them",
    ))
}

fn nothing(set: &ChangeSet, applies: bool, plan: Option<&Path>, output: Output) -> Result<Exit> {
    let why = match set.state {
        ChangeSetState::Uncommitted => "was not committed",
        _ => "has changed no key",
    };
    let at = time_text(set.began_at, &output.times());
    report!(
        "{} from {at} {why}, so there is nothing to undo",
        title(set)
    );
    let document = Document {
        preview: Some(&Preview::default()),
        change_set: Some(set),
        plan,
        ..Document::default()
    };
    if applies {
        return finish(&Applied::default(), &document, output);
    }
    output.json(&document)?;
    Ok(exit::OK)
}

fn refused(error: ringmaster_client::Error) -> CliError {
    CliError::of_bulk(change_sets::refusal(error))
}

fn heading(
    set: &ChangeSet,
    scope: Scope,
    prepared: &Prepared,
    now: Timestamp,
    times: &TimeFormat,
) -> String {
    let later = match scope {
        Scope::After => format!("{} after ", format::plural(prepared.undone, "change set")),
        _ => String::new(),
    };
    let ago = format::age(format::between(set.began_at, now));
    format!("undo {later}{}, {ago} ago", description(set, times))
}

/// Ends the change sets of this name that are being applied, and keeps its uncommitted ones from committing.
pub async fn abort(client: &Client, selector: Selector<'_>, args: &RevertArgs) -> Result<Exit> {
    let mut sets = selector.list(client).await.map_err(refused)?;
    if sets.is_empty() {
        return Err(CliError::refused(unknown(selector)));
    }
    if let Some(other) = choice::other_prefix(&sets, selector.prefix) {
        let times = &args.output.output.times();
        return Err(refusals::of_choice(
            client,
            selector,
            Scope::Latest,
            other,
            times,
        ));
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
