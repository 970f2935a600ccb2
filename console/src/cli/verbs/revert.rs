//! `ringmaster revert`: passes its arguments to the kind of revert that they name, and keeps the plan files.

mod change_set;
mod latest;
mod refusals;
mod report;
mod to_time;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::Context;
use ringmaster_client::{Client, admin::Node, history::Keys};
use ringmaster_data::{
    bulk::{Clock, Cluster, cluster_time},
    pipeline::{Compared, Verdict},
    plan,
    revert::{change_set::Edits, order::Scope, selection::Selector},
    sync::Change,
};
use tempfile::NamedTempFile;

use self::{change_set::Request, report::Document};
use super::{
    history::{of_reading, revert_command},
    sync::print_change,
};
use crate::{
    cli::{
        args::{Common, RevertArgs},
        error::{CliError, Result},
    },
    exit::Exit,
    output::{IN_DASHBOARD, Output, notice, report},
};

pub async fn run(client: &Client, common: &Common, args: &RevertArgs) -> Result<Exit> {
    if let Some(path) = &args.apply {
        return apply_file(client, path, common, args).await;
    }
    let keys = args.keys();
    let has_time = args.before.is_some() || args.to.is_some() || args.from.is_some();
    if has_time || matches!(keys, Keys::Key(_)) {
        return to_time::run(client, common, args).await;
    }
    let Some(name) = args.change_set.as_deref().or(args.after.as_deref()) else {
        return latest::run(client, keys.prefix(), args).await;
    };
    let prefix = keys.prefix();
    let selector = Selector { prefix, name };
    if args.abort {
        return change_set::abort(client, selector, args).await;
    }
    let request = Request {
        selector,
        scope: match (&args.after, args.out_of_order) {
            (Some(_), _) => Scope::After,
            (None, true) => Scope::OutOfOrder,
            (None, false) => Scope::Latest,
        },
        edits: match (args.overwrite, args.keep_edits) {
            (true, _) => Edits::Overwrite,
            (_, true) => Edits::Keep,
            _ => Edits::Refuse,
        },
        applies: args.yes,
    };
    Box::pin(change_set::run(client, request, common, args)).await
}

async fn apply_file(
    client: &Client,
    path: &Path,
    common: &Common,
    args: &RevertArgs,
) -> Result<Exit> {
    let refuse = |why: anyhow::Error| CliError::refused(format!("{}: {why:#}", path.display()));
    let (plan, output) = (plan::open(path).map_err(refuse)?, args.output.output);
    let (head, summary) = plan::check(&plan).map_err(refuse)?;
    let here = client.read(Node::status).await?.cluster.cluster_id;
    head.ensure_for(&here).map_err(|why| refuse(why.into()))?;
    let exit = if let (Some(name), None) = (&head.change_set, &head.prefix) {
        let request = Request {
            selector: Selector { prefix: "", name },
            scope: if head.out_of_order {
                Scope::OutOfOrder
            } else {
                Scope::Latest
            },
            edits: Edits::Refuse,
            applies: true,
        };
        return Box::pin(change_set::run(client, request, common, args)).await;
    } else if head.is_done || head.change_set.is_some() || head.returns_to.is_some() {
        change_set::apply_plan(client, &plan, &head, output).await?
    } else {
        to_time::apply(client, (&plan, path, summary), Document::default(), output).await?
    };
    if plan::is_temporary(path) && std::env::var_os(IN_DASHBOARD).is_some() {
        drop(fs::remove_file(path));
    } else if plan::is_temporary(path) && !head.is_done {
        plan::forget_values(path)?;
    }
    Ok(exit)
}

/// Prints how the values change from now to those of the plan.
async fn print_diff(client: &Client, plan: &File, output: Output) -> Result<()> {
    let cluster = Cluster::connect(client, notice)
        .await
        .map_err(of_reading)?
        .cluster;
    let clock = Clock::at(cluster_time(client).await.map_err(of_reading)?);
    let each = |compared: Compared| {
        if compared.verdict != Verdict::Equal {
            let change = Change::between(&compared.key, &compared.found, &compared.target);
            print_change(change, true, output);
        }
        Ok(())
    };
    plan::compare(&cluster, plan, clock, each)
        .await
        .map_err(of_reading)
}

fn apply_command(client: &Client, plan: &Path) -> String {
    let arguments = vec!["--apply".to_owned(), plan.to_string_lossy().into_owned()];
    revert_command(client, arguments, None)
}

fn report_only_a_plan(command: &str) {
    report!("this is only the plan, nothing was changed; to apply it: {command}");
}

/// The file that a preview writes, and the place that the operator has named for it.
struct PlanFile<'a> {
    file: NamedTempFile,
    named: Option<&'a Path>,
}

impl<'a> PlanFile<'a> {
    fn create(common: &Common, args: &'a RevertArgs) -> Result<Self> {
        let named = args.plan.as_deref().filter(|_| !common.dry_run);
        let place = named.map(std::path::absolute).transpose();
        let place = place.context("cannot find the working directory")?;
        let file = plan::create(place.as_deref().and_then(Path::parent))?;
        Ok(Self { file, named })
    }

    /// Without a named place, it stays only if it `is_needed`.
    fn save(self, is_needed: bool) -> Result<Option<PathBuf>> {
        let Some(place) = self.named else {
            let kept = is_needed.then(|| self.file.keep().context("cannot keep the plan"));
            return Ok(kept.transpose()?.map(|(_, path)| path));
        };
        let is_plan = || File::open(place).is_ok_and(|old| plan::check(&old).is_ok());
        // the rename would replace a link, and not its target
        let is_free = fs::symlink_metadata(place)
            .ok()
            .is_none_or(|old| old.is_file() && (old.len() == 0 || is_plan()));
        if !is_free {
            let why = format!("{} exists, and is not a revert plan", place.display());
            return Err(CliError::refused(why));
        }
        self.file
            .persist(place)
            .with_context(|| format!("cannot write {}", place.display()))?;
        Ok(Some(place.to_owned()))
    }
}
