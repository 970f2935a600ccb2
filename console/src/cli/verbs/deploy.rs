//! `ringmaster deploy`: updates all machines, and prints what happened on each and what is left to do.

use std::pin::pin;

use futures_util::StreamExt;
use ringmaster_client::Client;
use ringmaster_ops::{
    format::{plural, shell_word},
    setup::{
        deploy::{self, NoMachine, NodeReport, Report, Request, Ssh, State, TokenChanges},
        identity,
        tokens::Edit,
        update::{Action, Outcome},
    },
};
use ringmaster_shared::{id::NodeId, list::with_commas};

use super::{
    ONLY_A_PREVIEW, ensure_may_change,
    install::{kept, warn_of_revoked, what_changes},
};
use crate::{
    cli::{
        args::{Common, DeployArgs, MachinesArgs},
        directory::{Directory, Task},
        error::{CliError, Result},
    },
    demo::daemon,
    exit::{self, Exit},
    output::report,
    signals,
};

pub(super) const REPEAT: &str = "repeat this command";

pub async fn run(common: &Common, args: &DeployArgs) -> Result<Exit> {
    let dir = Directory::choose(common, &args.machines.dir, Task::Deploy).await?;
    let done = deploy(common, &dir, &args.machines, None, || Ok(())).await?;
    let is_confirmed = |node: &&NodeReport| matches!(node.state, State::Confirmed { .. });
    let confirmed = done.nodes.iter().filter(is_confirmed).count();
    let mut lines = node_lines(&done, |_| true);
    if !done.dry_run {
        let all = plural(done.nodes.len(), "node");
        lines.push(format!("tokens confirmed by {confirmed} of {all}"));
    }
    lines.extend(next_steps(&done, &dir, REPEAT));
    args.output.output.print(&done, lines)?;
    Ok(exit::ok_if(done.is_complete()))
}

/// `when_prepared` runs when the directory has the edit, and no machine has it yet.
pub(super) async fn deploy(
    common: &Common,
    dir: &Directory,
    args: &MachinesArgs,
    edit: Option<Edit<'_>>,
    when_prepared: impl FnOnce() -> Result<()>,
) -> Result<Report> {
    let request = Request {
        dir: dir.path.clone(),
        ssh: Ssh {
            program: args.ssh.program.clone(),
            arguments: args.ssh.arguments.clone(),
            timeout: args.timeout,
        },
        overwrite: args.overwrite,
        dry_run: common.dry_run,
        ringd: daemon::find().ok(),
    };
    let directory = deploy::Directory::open(&request).map_err(CliError::of_setup)?;
    let client = client(common, dir)?;
    let mut interrupts = pin!(signals::interrupts()?);
    let prepared = tokio::select! {
        prepared = directory.prepare(edit) => prepared.map_err(not_prepared)?,
        _ = interrupts.next() => return Err(CliError::interrupted()),
    };
    when_prepared()?;
    warn_of_revoked(&prepared.init.revoked_tokens, &dir.path);
    for file in &prepared.init.kept {
        report!("{}", kept(file));
    }
    if prepared.init.console_changed && !common.dry_run {
        report!(
            "on a backup server, install {} again by hand",
            prepared.init.console.display()
        );
    }
    let done = tokio::select! {
        done = prepared.finish(&client) => done?,
        _ = interrupts.next() => {
            if !common.dry_run {
                report!("some machines may lack the change; `{}` does the rest", dir.command("deploy"));
            }
            return Err(CliError::interrupted());
        }
    };
    if !done.dry_run {
        for line in grouped(token_lines(&done, edit)) {
            report!("{line}");
        }
    }
    Ok(done)
}

/// How the tokens of each machine have changed, apart from the `edit` that the operator has asked for.
fn token_lines<'a>(done: &'a Report, edit: Option<Edit<'_>>) -> Vec<(&'a NodeId, String)> {
    let edited = edit.map(|edit| match edit {
        Edit::Add { grant, .. } => &grant.name,
        Edit::Remove(name) => name,
    });
    let mut lines = Vec::new();
    for node in &done.nodes {
        let TokenChanges {
            added,
            removed,
            changed,
            possibly_revoked,
        } = &node.tokens;
        // every token is new to a new machine
        let added: &[String] = if node.is_first && !done.dry_run {
            &[]
        } else {
            added
        };
        for (what, names) in [
            ("new tokens", added),
            ("removed tokens", removed),
            ("tokens with other permissions or another expiry", changed),
            (
                "warning: these new tokens have the names of revoked ones, so check that no merge has brought them back",
                possibly_revoked,
            ),
        ] {
            let names = with_commas(names.iter().filter(|name| Some(name.as_str()) != edited));
            lines.extend((!names.is_empty()).then(|| (&node.node_id, format!("{what}: {names}"))));
        }
    }
    lines
}

/// For the endpoints in the directory's own config file.
fn client(common: &Common, dir: &Directory) -> Result<Client> {
    let (_, cluster) = dir.cluster()?;
    report!("{}", dir.target_line());
    ensure_may_change(
        common.refuses_changes() || cluster.read_only,
        !common.dry_run,
    )?;
    if !common.dry_run && identity::close_to_others(&dir.path)? {
        let path = shell_word(&dir.path.to_string_lossy());
        report!("closed {path} to other users, who could read its secrets");
    }
    identity::client(&dir.path, &cluster.endpoints).map_err(CliError::usage)
}

fn not_prepared(error: anyhow::Error) -> CliError {
    let Some(NoMachine(reasons)) = error.downcast_ref() else {
        return CliError::of_setup(error);
    };
    for line in grouped(reasons.iter().map(|(id, why)| (id, why.clone()))) {
        report!("{line}");
    }
    CliError::Stopped(exit::UNREACHABLE, error.to_string())
}

/// What happened on each node. `is_news` selects the written files to name; a preview names all.
pub(super) fn node_lines(done: &Report, is_news: fn(&Outcome) -> bool) -> Vec<String> {
    let mut lines = Vec::new();
    for node in &done.nodes {
        let news = node
            .files
            .iter()
            .filter(|file| file.is_written() && (done.dry_run || is_news(file)));
        let news = with_commas(news.map(if done.dry_run {
            what_changes
        } else {
            what_changed
        }));
        let updated = match (done.dry_run, &node.state) {
            (_, State::Missed { .. }) => None,
            (false, _) if node.is_first => Some("files installed".to_owned()),
            (false, _) => (!news.is_empty()).then(|| format!("updated {news}")),
            (true, _) if news.is_empty() => Some("no file would change".to_owned()),
            (true, _) => Some(format!("would write {news}")),
        };
        let own = node
            .files
            .iter()
            .filter(|file| !file.is_written() || !file.kept.is_empty());
        let texts = updated
            .into_iter()
            .chain(own.map(kept))
            .chain(remark(&node.state));
        lines.extend(texts.map(|text| (&node.node_id, text)));
    }
    if done.dry_run {
        lines.extend(token_lines(done, None));
    }
    grouped(lines)
}

fn remark(state: &State) -> Option<String> {
    Some(match state {
        State::Confirmed {
            enforces_tokens: true,
        } => return None,
        State::Confirmed { .. } => {
            "accepts clients without a valid token, because of enforce_access = false".to_owned()
        }
        State::Stopped { runs_at: None, .. } => "not running".to_owned(),
        State::Stopped {
            runs_at: Some(at), ..
        } => format!("still runs at {at}"),
        State::Unconfirmed { reason } => format!("not confirmed: {reason}"),
        State::Missed { reason } => format!("not updated: {reason}"),
    })
}

fn what_changed(file: &Outcome) -> String {
    let path = file.path.display();
    match (&file.action, &file.changed[..]) {
        (Action::Overwritten { saved_as }, _) => {
            format!("{path} (the old file is {})", saved_as.display())
        }
        (_, []) => path.to_string(),
        (_, settings) => with_commas(settings),
    }
}

/// One line for each text, with the nodes that have it.
fn grouped<'a>(lines: impl IntoIterator<Item = (&'a NodeId, String)>) -> Vec<String> {
    let mut groups: Vec<(Vec<&NodeId>, String)> = Vec::new();
    for (id, text) in lines {
        match groups.iter_mut().find(|(_, known)| *known == text) {
            Some((ids, _)) => ids.push(id),
            None => groups.push((vec![id], text)),
        }
    }
    groups
        .into_iter()
        .map(|(ids, text)| format!("{}: {text}", with_commas(ids)))
        .collect()
}

/// The commands that the operator still has to run. `retry` says how to reach the nodes that were missed.
pub(super) fn next_steps(done: &Report, dir: &Directory, retry: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for node in &done.nodes {
        let node_id = &node.node_id;
        lines.extend(match &node.state {
            State::Stopped {
                start,
                runs_at: None,
            } if !node.is_member && !node.is_first => Some(format!(
                "{node_id} is no member; if it has left the ring, run `{}`; if it is new, start it with: {start}",
                dir.command(&format!("init --remove {node_id}"))
            )),
            State::Stopped {
                start,
                runs_at: None,
            } => Some(format!("start {node_id} with: {start}")),
            State::Stopped {
                start,
                runs_at: Some(at),
            } => Some(format!(
                "stop {node_id} at {at} for good, and only then start it with: {start}"
            )),
            _ => None,
        });
    }
    if !done.is_complete() && !done.dry_run {
        lines.push(format!("correct that, and then {retry}"));
    }
    let restarts = done.restarts.iter();
    lines.extend(
        restarts
            .map(|restart| format!("apply the settings with: {}", dir.cluster_command(restart))),
    );
    if done.dry_run {
        lines = lines
            .iter()
            .map(|step| format!("afterwards, {step}"))
            .collect();
        lines.push(ONLY_A_PREVIEW.to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_or_a_new_node_is_simply_started() {
        for (is_member, is_first, beginning) in [
            (true, false, "start a with: go"),
            (false, true, "start a with: go"),
            (
                false,
                false,
                "a is no member; if it has left the ring, run `ringmaster init --remove a`",
            ),
        ] {
            let node = NodeReport {
                node_id: NodeId::new("a").expect("valid"),
                is_member,
                state: State::Stopped {
                    start: "go".to_owned(),
                    runs_at: None,
                },
                is_first,
                files: Vec::new(),
                tokens: TokenChanges::default(),
                pending_settings: Vec::new(),
            };
            let steps = next_steps(
                &Report {
                    dry_run: false,
                    nodes: vec![node],
                    restarts: Vec::new(),
                },
                &Directory::at("ring".as_ref()),
                REPEAT,
            );
            assert!(steps[0].starts_with(beginning), "{steps:?}");
        }
    }
}
