//! `ringmaster install`: copies a directory of `init` to `/etc`, and names each file that it changed or kept.

use std::{
    io::{self, ErrorKind},
    path::Path,
};

use ringmaster_ops::setup::{
    install::{self, Report, Request},
    update::{Action, Outcome},
};

use super::{ONLY_A_PREVIEW, Preview};
use crate::{
    cli::{
        args::{Common, InstallArgs},
        error::{CliError, Result},
    },
    demo::daemon,
    exit::{self, Exit},
    output::report,
};

pub fn run(common: &Common, args: &InstallArgs) -> Result<Exit> {
    let request = Request {
        source: args.source.clone(),
        root: args.root.clone(),
        overwrite: args.overwrite,
        dry_run: common.dry_run,
        ringd: daemon::find().ok(),
    };
    let done = install::run(&request).map_err(|error| {
        let cause = error.root_cause().downcast_ref::<io::Error>();
        let is_denied = cause.is_some_and(|cause| cause.kind() == ErrorKind::PermissionDenied);
        if is_denied && !rustix::process::geteuid().is_root() {
            return CliError::failed(format!("{error:#}; run the command as root"));
        }
        CliError::of_setup(error)
    })?;
    warn_of_revoked(&done.revoked_tokens, &args.source);
    let output = args.output.output;
    if common.dry_run {
        output.print(&Preview::of(&done), preview_lines(&done))?;
    } else {
        output.print(&done, lines(&done, args))?;
    }
    Ok(exit::OK)
}

/// A file, or its settings that change.
pub(super) fn what_changes(file: &Outcome) -> String {
    let path = file.path.display();
    match &file.changed[..] {
        [] => path.to_string(),
        settings => format!("{} in {path}", settings.join(", ")),
    }
}

fn preview_lines(done: &Report) -> Vec<String> {
    let written = done.files.iter().filter(|file| file.is_written());
    let mut lines: Vec<String> = written
        .map(|file| format!("would write {}", what_changes(file)))
        .collect();
    if lines.is_empty() {
        lines.push("no file would change".to_owned());
    }
    let own = done
        .files
        .iter()
        .filter(|file| !file.is_written() || !file.kept.is_empty());
    lines.extend(own.map(kept));
    let restarts = done.node_id.iter().filter(|_| done.needs_restart);
    lines.extend(restarts.map(|id| format!("{id} would need a restart for its settings")));
    lines.push(ONLY_A_PREVIEW.to_owned());
    lines
}

fn lines(done: &Report, args: &InstallArgs) -> Vec<String> {
    let mut lines = Vec::new();
    for file in &done.files {
        let what = what_changes(file);
        match &file.action {
            Action::Created => lines.push(format!("created {what}")),
            Action::Updated => lines.push(format!("updated {what}")),
            Action::Overwritten { saved_as } => {
                lines.push(format!(
                    "replaced {what}; the old file is {}",
                    saved_as.display()
                ));
            }
            Action::Kept => {}
        }
        if !file.is_written() || !file.kept.is_empty() {
            lines.push(kept(file));
        }
    }
    lines.push(match &done.node_id {
        _ if !done.files.iter().any(Outcome::is_written) => "nothing to change".to_owned(),
        None => "try it with: ringmaster status".to_owned(),
        Some(id) if done.is_first => format!("start {id} with: systemctl enable --now ringd"),
        Some(id) if done.needs_restart => format!(
            "{id} needs a restart for its settings: `ringmaster restart --rolling --yes` when all machines have theirs, \
             or for a new address `systemctl restart ringd`"
        ),
        Some(id) => format!("{id} needs no restart: it loads certificates and tokens within 20 s"),
    });
    lines.push(format!(
        "{} has secrets; if it is a copy, delete it",
        args.source.display()
    ));
    lines
}

pub(super) fn warn_of_revoked(names: &[String], dir: &Path) {
    for name in names {
        report!(
            "warning: {} had the revoked token {name} again, as after a Git merge or in an older copy; it stays revoked",
            dir.display()
        );
    }
}

/// What the operator has changed in a file, and stays.
pub(super) fn kept(file: &Outcome) -> String {
    let path = file.path.display();
    match &file.kept[..] {
        [] => format!("kept {path}, which was changed by hand"),
        settings => format!("kept your own {} in {path}", settings.join(", ")),
    }
}
