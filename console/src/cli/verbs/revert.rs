//! `ringmaster revert`: passes its arguments to the kind of revert that they name, and keeps the plan files.

mod change_set;
mod report;
mod to_time;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow};
use ringmaster_client::{Client, admin::Node, history::Keys};
use ringmaster_data::revert::{plan, selection::Selector};
use tempfile::NamedTempFile;

use self::report::Document;
use super::history::revert_command;
use crate::{
    cli::{
        args::{Common, RevertArgs},
        error::{CliError, Result},
    },
    exit::Exit,
    output::{Output, report},
};

pub async fn run(client: &Client, common: &Common, args: &RevertArgs) -> Result<Exit> {
    if let Some(path) = &args.apply {
        return apply_file(client, path, args.output.output).await;
    }
    let keys = args.keys();
    let has_time = args.before.is_some() || args.to.is_some() || args.from.is_some();
    if has_time || matches!(keys, Keys::Key(_)) {
        return to_time::run(client, common, args).await;
    }
    let selector = Selector {
        prefix: keys.prefix(),
        name: args.change_set.as_deref(),
        client: args.client.as_deref(),
    };
    if args.abort {
        change_set::abort(client, selector, args).await
    } else if args.yes {
        change_set::apply(client, selector, args.out_of_order, args.output.output).await
    } else {
        change_set::preview(client, selector, common, args).await
    }
}

async fn apply_file(client: &Client, path: &Path, output: Output) -> Result<Exit> {
    let refuse = |why: anyhow::Error| CliError::refused(format!("{}: {why:#}", path.display()));
    let plan = File::open(path).map_err(|error| refuse(error.into()))?;
    let (head, summary) = plan::check(&plan).map_err(refuse)?;
    let (cluster, here) = (
        head.cluster_id,
        client.read(Node::status).await?.cluster.cluster_id,
    );
    if here != cluster {
        return Err(refuse(anyhow!(
            "it is for cluster {cluster}, and the endpoint belongs to {here}"
        )));
    }
    let Some(id) = &head.change_set else {
        return to_time::apply(client, (path, summary), Document::default(), output).await;
    };
    let selector = Selector {
        prefix: "",
        name: Some(id),
        client: None,
    };
    let exit = change_set::apply(client, selector, head.out_of_order, output).await?;
    plan::discard_if_temporary(path);
    Ok(exit)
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
