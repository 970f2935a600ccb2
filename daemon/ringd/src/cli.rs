//! From the command line to a running node, and from its end to an exit code.
//!
//! Guarantees: misuse gives one sentence on stderr and exit code 2, any other failure one sentence and
//! 1, a clean stop 0. A restart that gets here replaces the process image. If that fails, the node starts again inside
//! this process so that the cluster does not lose a member. After a request to stop, however late, it
//! does not start again.

mod arguments;
mod check;
mod ready;
mod salvage;

use std::{io::Write, mem::ManuallyDrop, process::ExitCode};

use ringd_base::failure::Failure;
use ringd_node::{
    config::{Config, Environment, Layers, LogConfig, image, listens_at},
    container,
    lifecycle::{next_start::Stopped, shutdown_cause::End, ticket::StandbyTicket},
    membership::merge,
};

use crate::{
    exec::Program,
    listeners::Listeners,
    logging, parent_watch,
    run::{self, Leftovers},
    signals::{self, Signals},
    user,
};
use arguments::{Flags, Invocation};

pub fn main() -> ExitCode {
    match run() {
        Ok(code) => code,
        Err(failure) => {
            logging::report(&failure);
            ExitCode::from(failure.exit_code())
        }
    }
}

fn run() -> Result<ExitCode, Failure> {
    let program = Program::of_this_process();
    match arguments::parse(std::env::args_os())? {
        Invocation::Print(text) => {
            signals::unblock();
            Ok(print(&text))
        }
        Invocation::Check(flags) => {
            signals::unblock();
            let settings = Settings::load(flags)?;
            let text = check::check(&settings.node)?;
            // a misspelt variable is the same mistake as at a start
            let _log = logging::start(&settings.log)?;
            settings.environment.log_remarks();
            Ok(print(&text))
        }
        Invocation::Ready(flags) => {
            signals::unblock();
            let (_, layers) = sources(flags)?;
            ready::check(listens_at(&layers)?)?;
            Ok(print("ready\n"))
        }
        Invocation::Salvage(dirs) => {
            signals::unblock();
            salvage::salvage(&dirs)?;
            Ok(ExitCode::SUCCESS)
        }
        Invocation::Run(flags) => {
            let listeners = Listeners::inherited();
            let signals = Signals::listen().map_err(|e| cannot_listen(&e))?;
            if flags.exit_with_parent {
                parent_watch::start()
                    .map_err(|e| Failure::Failed(format!("cannot watch standard input: {e}")))?;
            }
            let settings = Settings::load(flags)?;
            let _log = logging::start(&settings.log)?;
            settings.environment.log_remarks();
            keep_running(&settings.node, &program, signals, listeners)
        }
    }
}

fn print(text: &str) -> ExitCode {
    // a closed pipe (`ringd --help | head`) is no failure
    let _ = std::io::stdout().write_all(text.as_bytes());
    ExitCode::SUCCESS
}

/// What flags, variables and file say.
struct Settings {
    environment: Environment,
    log: LogConfig,
    node: Config,
}

impl Settings {
    fn load(flags: Flags) -> Result<Self, Failure> {
        let has_config_flag = flags.config.is_some();
        let (environment, mut layers) = sources(flags)?;
        if environment.is_in_image {
            let has_file = has_config_flag || environment.config.is_some();
            image::add_defaults(&mut layers, &environment, has_file, &container::host_name())?;
        }
        Ok(Self {
            log: LogConfig::resolve(&layers)?,
            node: Config::resolve(&layers)?,
            environment,
        })
    }
}

fn sources(flags: Flags) -> Result<(Environment, Layers), Failure> {
    let environment = Environment::read(std::env::vars_os(), std::env::home_dir())?;
    let layers = Layers::load(flags.settings, &environment, flags.config.as_deref())?;
    Ok((environment, layers))
}

fn cannot_listen(error: &std::io::Error) -> Failure {
    Failure::Failed(format!("cannot listen for signals: {error}"))
}

fn keep_running(
    config: &Config,
    program: &Program,
    mut signals: Signals,
    listeners: Listeners,
) -> Result<ExitCode, Failure> {
    let mut ticket = StandbyTicket::from_environment();
    let mut left = ManuallyDrop::new(Leftovers {
        table: None,
        failure: None,
        listeners,
    });
    loop {
        let node = || run::run(config, program, ticket.take(), &signals, &mut left);
        let End::Replace { standby, adopts } = user::for_owner(&config.data_dir, node)? else {
            return Ok(ExitCode::SUCCESS);
        };
        let stopped = Stopped {
            adopts,
            has_opened_store: left.table.is_some(),
        };
        let checked = program.check_again(config, stopped);
        logging::flush();
        // a later signal is for the next program
        signals.pause();
        if let Some(why) = signals.asked() {
            tracing::info!("does not start again: {why}");
            if adopts {
                user::for_owner(&config.data_dir, || {
                    merge::cancel_after_exit(&config.data_dir, &config.node_id);
                    Ok(())
                })?;
            }
            return Ok(ExitCode::SUCCESS);
        }
        let why = match checked {
            Ok(checked) => program.replace(&checked, standby.as_ref(), &signals, &left.listeners),
            Err(why) => why,
        };
        signals.resume().map_err(|e| cannot_listen(&e))?;
        logging::begin_generation();
        tracing::error!("cannot start again ({why}); restarting inside the old process");
        left.failure = Some(format!(
            "its restart kept the old binary and settings: {why}; correct that, and restart it again"
        ));
        ticket = standby;
        left.table = None;
    }
}
