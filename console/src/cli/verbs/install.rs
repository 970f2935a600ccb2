//! `ringmaster install`: copies a directory of `init` to `/etc`, and names each file that it changed or kept.

use std::io::{self, ErrorKind};

use ringmaster_ops::setup::{
    install::{self, Report, Request},
    update::{Action, Outcome},
};

use crate::{
    cli::{
        args::InstallArgs,
        error::{CliError, Result},
    },
    exit::{self, Exit},
};

pub fn run(args: &InstallArgs) -> Result<Exit> {
    let request = Request {
        source: args.source.clone(),
        root: args.root.clone(),
        overwrite: args.overwrite,
    };
    let done = install::run(&request).map_err(|error| {
        let cause = error.root_cause().downcast_ref::<io::Error>();
        let is_denied = cause.is_some_and(|cause| cause.kind() == ErrorKind::PermissionDenied);
        if is_denied && !rustix::process::geteuid().is_root() {
            return CliError::failed(format!("{error:#}; run the command as root"));
        }
        CliError::of_setup(error)
    })?;
    args.output.output.print(&done, lines(&done, args))?;
    Ok(exit::OK)
}

fn lines(done: &Report, args: &InstallArgs) -> Vec<String> {
    let source = args.source.display();
    let line = |Outcome { path, action }: &Outcome| {
        let path = path.display();
        match action {
            Action::Created => format!("created {path}"),
            Action::Updated => format!("updated {path}"),
            Action::Kept => format!("kept {path}, which was changed on this machine"),
            Action::Overwritten { saved_as } => {
                format!("replaced {path}; the old one is {}", saved_as.display())
            }
        }
    };
    let mut lines: Vec<String> = done.files.iter().map(line).collect();
    if !done.kept_settings.is_empty() {
        let settings = done.kept_settings.join(", ");
        lines.push(format!(
            "kept the settings of this machine, which differ from {source} in {settings}"
        ));
    }
    let has_written = done.files.iter().any(|file| file.action != Action::Kept);
    lines.push(match &done.node_id {
        _ if !has_written => "nothing to change".to_owned(),
        None => "the console of this machine finds its cluster without flags".to_owned(),
        Some(id) if done.is_first => format!("start {id} with: systemctl enable --now ringd"),
        Some(id) => format!(
            "{id} loads certificates and tokens within 20 s, and the other files at its next start"
        ),
    });
    lines.push(format!(
        "the directory {source} has secrets, and is not needed any more: delete it"
    ));
    lines
}
