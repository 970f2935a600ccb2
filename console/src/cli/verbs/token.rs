//! `ringmaster token`: creates and revokes the tokens of clients. A token is printed once and stored nowhere.

pub(super) mod list;

use std::{path::Path, process::ExitCode};

use anyhow::Context;
use jiff::{Timestamp, tz::TimeZone};
use ringmaster_ops::{
    format::{plural, shell_word},
    setup::{
        deploy::{NodeReport, Report},
        init,
        tokens::{self, Edit, Grant},
        update::Action,
    },
    staged,
};
use ringmaster_shared::list::with_commas;
use rustix::fs::{FileType, Mode, fchmod, fstat};

use super::{
    ONLY_A_PREVIEW,
    deploy::{self, REPEAT, next_steps, node_lines},
};
use crate::{
    cli::{
        args::{BatchVerb, Common, RevokeArgs, TokenArgs, TokenVerb},
        directory::{Directory, Task},
        error::{CliError, Result, end},
    },
    exit::{self, Exit},
    output::{self, print_lines, report},
};

pub async fn run(common: &Common, verb: TokenVerb) -> ExitCode {
    match verb {
        TokenVerb::Create(args) => end(create(common, &args).await, false),
        TokenVerb::List(args) => super::run(common, &BatchVerb::ListTokens(args)).await,
        TokenVerb::Revoke(args) => end(revoke(common, &args).await, !common.dry_run),
    }
}

async fn create(common: &Common, args: &TokenArgs) -> Result<Exit> {
    let today = Timestamp::now().to_zoned(TimeZone::UTC).date();
    if let Some(expires) = args.expires.filter(|day| *day < today) {
        let why = format!("--expires {expires} is in the past; today is {today} in UTC");
        return Err(CliError::usage(why));
    }
    let name = &args.name;
    let grant = Grant {
        name: name.clone(),
        operate: args.operate,
        read: args.read.iter().map(|prefix| prefix.to_string()).collect(),
        write: args.write.iter().map(|prefix| prefix.to_string()).collect(),
        expires: args.expires,
    };
    for prefix in args.read.iter().chain(&args.write) {
        if prefix.contains(',') {
            report!(
                "warning: {:?} is one literal prefix, not a list; repeat the flag for several",
                &**prefix
            );
        }
    }
    if !common.dry_run {
        make_output_private()?;
    }
    let token = tokens::generate();
    let edit = Edit::Add {
        token: &token,
        grant: &grant,
    };
    match &args.file {
        Some(file) if common.dry_run => return preview_edit(file, edit, &format!("add {name} to")),
        Some(file) => return add_to_file(file, &grant),
        None => {}
    }
    let dir = &Directory::choose(common, &args.machines.dir, Task::Deploy).await?;
    let undo = dir.command(&format!("token revoke {name}"));
    let done = deploy::deploy(common, dir, &args.machines, Some(edit), || {
        if common.dry_run {
            Ok(())
        } else {
            print(&token, &undo)
        }
    })
    .await?;
    let (valid, others) = split(&done, NodeReport::may_have_other_tokens);
    let all = plural(valid.len() + others.len(), "member");
    let members = format!("on {} of {all}", valid.len());
    let verdict = if done.dry_run {
        format!("{name} would be valid {members}")
    } else {
        format!("{name} is valid {members}; the token is not shown again")
    };
    let retry = format!("run: {}", dir.command("deploy"));
    for line in [
        other_changes(&done),
        vec![verdict],
        next_steps(&done, dir, &retry),
    ]
    .concat()
    {
        report!("{line}");
    }
    Ok(exit::ok_if(others.is_empty()))
}

fn preview_edit(file: &Path, edit: Edit<'_>, what: &str) -> Result<Exit> {
    edit.planned(file).map_err(CliError::of_setup)?;
    report!("would {what} {}", file.display());
    report!("{ONLY_A_PREVIEW}");
    Ok(exit::OK)
}

fn add_to_file(file: &Path, grant: &Grant) -> Result<Exit> {
    let (name, shown) = (&grant.name, file.display());
    let new = if file.exists() { "" } else { "the new file " };
    let token = tokens::create(file, grant).map_err(CliError::of_setup)?;
    let undo = format!(
        "ringmaster token revoke {name} --file={}",
        shell_word(&shown.to_string())
    );
    print(&token, &undo)?;
    report!(
        "added {name} to {new}{shown}; {}. The token is not shown again",
        way_to_nodes(file)
    );
    Ok(exit::OK)
}

fn print(token: &str, undo: &str) -> Result<()> {
    print_lines([token.to_owned()]);
    if output::cut_off().is_some() || output::is_closed() {
        return Err(CliError::failed(format!(
            "the token was not printed; run `{undo}`, and create it again"
        )));
    }
    Ok(())
}

/// The shell creates the file of `> shop.token` with the umask, which usually lets all users read it.
fn make_output_private() -> anyhow::Result<()> {
    let out = std::io::stdout();
    let mode = fstat(&out).context("cannot use standard output")?.st_mode;
    if FileType::from_raw_mode(mode).is_file() && mode & 0o077 != 0 {
        fchmod(&out, Mode::from_raw_mode(mode & 0o700)).context(
            "other users could read the token in the output file, and its mode cannot be changed",
        )?;
    }
    Ok(())
}

async fn revoke(common: &Common, args: &RevokeArgs) -> Result<Exit> {
    let name = args.name().map_err(CliError::usage)?;
    let edit = Edit::Remove(&name);
    if let Some(file) = &args.file {
        if common.dry_run {
            return preview_edit(file, edit, &format!("remove {name} from"));
        }
        edit.apply(file).map_err(CliError::of_setup)?;
        let next = way_to_nodes(file);
        report!(
            "removed {name} from {}; {next}. Until then they accept the token",
            file.display()
        );
        if tokens::dir_of_revoked(file).is_some() {
            report!("its hash is in .revoked, so restoring the file does not undo this");
        }
        return Ok(exit::OK);
    }
    let dir = &Directory::choose(common, &args.machines.dir, Task::Deploy).await?;
    let block = dir.cluster_command(&format!("limit add --token-name={name} --rate 0 --for 24h"));
    let block = format!("to block it for a day, unless it may operate: {block}");
    let done = deploy::deploy(common, dir, &args.machines, Some(edit), || Ok(())).await;
    if let Err(CliError::Stopped(exit::UNREACHABLE, _)) = &done {
        report!("all members may still accept {name}; {block}");
    }
    let done = done?;
    let (refusing, others) = split(&done, NodeReport::may_accept_revoked_tokens);
    let mut lines = other_changes(&done);
    let all = plural(refusing.len() + others.len(), "member");
    let is = if done.dry_run { "would be" } else { "is" };
    lines.push(format!(
        "{name} {is} revoked on {} of {all}",
        refusing.len()
    ));
    if !others.is_empty() {
        lines.push(format!("{} may still accept it", with_commas(&others)));
        lines.extend((!done.dry_run).then_some(block));
    }
    lines.extend(next_steps(&done, dir, REPEAT));
    args.output.output.print(&done, lines)?;
    Ok(exit::ok_if(others.is_empty()))
}

/// The members on which the change holds, and the nodes for which it is in doubt.
fn split(done: &Report, is_in_doubt: fn(&NodeReport) -> bool) -> (Vec<&str>, Vec<&str>) {
    let (mut certain, mut in_doubt) = (Vec::new(), Vec::new());
    for node in &done.nodes {
        if is_in_doubt(node) {
            in_doubt.push(node.node_id.as_str());
        } else if node.is_member {
            certain.push(node.node_id.as_str());
        }
    }
    (certain, in_doubt)
}

/// The machines also get whatever else has changed in the directory.
fn other_changes(done: &Report) -> Vec<String> {
    node_lines(done, |file| {
        file.action != Action::Updated || !file.path.ends_with("tokens.toml")
    })
}

fn way_to_nodes(file: &Path) -> String {
    let dir = staged::parent(file);
    if init::has_cluster(dir) {
        format!(
            "`{}` brings it to the nodes",
            Directory::at(dir).command("deploy")
        )
    } else {
        "copy the file to all nodes".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::args::Cli;

    #[test]
    fn names_and_dates_are_checked() {
        let long = "a".repeat(65);
        for bad in [
            &["a b"][..],
            &[""],
            &["\u{e4}"],
            &[&long],
            &["a", "--expires=2027-02-30"],
            &["a", "--expires=tomorrow"],
            &["a", "--expires=2027-06-30T12:00"],
        ] {
            let line = ["ringmaster", "token", "create", "--file", "t"];
            let error = Cli::try_parse_from(line.iter().chain(bad)).expect_err("refused");
            assert_eq!(error.exit_code(), 2, "{bad:?}");
        }
    }
}
