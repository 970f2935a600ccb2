//! `ringmaster`: the operator's console of a `ringd` cluster.
//!
//! This library exists only for the binary, and has no stable interface.

mod cli;
mod config;
mod demo;
mod exit;
#[cfg(test)]
mod fix_tests;
#[cfg(test)]
#[path = "../../tests/fixtures/ops/mod.rs"]
#[allow(dead_code, unused_imports, reason = "the tests of `ops` use the rest")]
mod ops_fixture;
mod output;
#[cfg(test)]
mod pair_tests;
mod process_ids;
mod signals;
mod source;
mod tui;
mod version;

use std::process::ExitCode;

use cli::{args, error::end, verbs};

const BACKUP_NICENESS: i32 = 15;

/// Runs the command line of this process. `commit` is shown in `--version`.
pub fn main(commit: &'static str) -> ExitCode {
    version::set_commit(commit);
    if let Some(code) = cli::supervisor::run_if_started() {
        return code;
    }
    signals::emulate_defaults_in_process_1();
    args::completion::answer_shell();
    let cli = args::Cli::read();
    let warnings = [config::unknown_variables(), cli.common.warnings.clone()].concat();
    for warning in &warnings {
        output::report!("{warning}");
    }
    if matches!(
        &cli.verb,
        Some(args::Verb::Batch(args::BatchVerb::Backup(_)))
    ) {
        // nodes and clients on this machine come first; new threads inherit it
        let _ = rustix::process::nice(BACKUP_NICENESS);
    }
    match tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
    {
        Ok(tokio) => {
            let code = tokio.block_on(run(cli, warnings));
            // Blocking tasks, such as name resolution or reading a key, must not delay the exit.
            tokio.shutdown_background();
            signals::die_if_ended_by_signal(code);
            code
        }
        Err(error) => {
            output::report!("cannot start the async runtime: {error}");
            exit::FAILED.into()
        }
    }
}

async fn run(cli: args::Cli, warnings: Vec<String>) -> ExitCode {
    match cli.verb {
        None => {
            let settings = config::Settings::new(&cli.common, warnings);
            Box::pin(tui::runtime::run(settings)).await
        }
        Some(args::Verb::Batch(args::BatchVerb::Top(top))) if top.opens_dashboard() => {
            let mut settings = config::Settings::new(&cli.common, warnings);
            settings.top = Some(top.prefix.to_string());
            Box::pin(tui::runtime::run(settings)).await
        }
        Some(args::Verb::Demo(demo)) => {
            let ended = Box::pin(demo::run(&cli.common, demo)).await;
            ended.unwrap_or_else(|error| error.report().into())
        }
        Some(args::Verb::Open(args)) => Box::pin(tui::viewer::open(&args.file, &cli.common)).await,
        Some(args::Verb::Batch(verb)) => verbs::run(&cli.common, &verb).await,
        Some(args::Verb::Init(args)) => end(verbs::init::run(&cli.common, &args).await, false),
        Some(args::Verb::Deploy(args)) => end(
            verbs::deploy::run(&cli.common, &args).await,
            !cli.common.dry_run,
        ),
        Some(args::Verb::Install(args)) => end(verbs::install::run(&cli.common, &args), false),
        Some(args::Verb::Cert(verb)) => end(verbs::cert::run(&verb), false),
        Some(args::Verb::Token(verb)) => verbs::token::run(&cli.common, verb).await,
        Some(args::Verb::Kubernetes(verb)) => end(verbs::kubernetes::run(&verb).await, false),
        Some(args::Verb::Completions { shell }) => verbs::manual::completions(shell),
        Some(args::Verb::Man { dir }) => verbs::manual::pages(dir.as_deref()),
    }
}
