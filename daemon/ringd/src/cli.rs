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
    control::inspect,
    lifecycle::{
        state::{Effect, Input, Order, State},
        ticket::{Handover, StandbyTicket},
    },
    membership::merge,
};

use crate::{
    exec::Program,
    listeners::Listeners,
    logging, parent_watch,
    run::{self, End, Leftovers},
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
            let program = program.with_settings_of(&settings.node);
            keep_running(settings.node, &program, signals, listeners)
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
    mut config: Config,
    program: &Program,
    mut signals: Signals,
    listeners: Listeners,
) -> Result<ExitCode, Failure> {
    let mut left = ManuallyDrop::new(Leftovers {
        table: None,
        listeners,
        ticket: StandbyTicket::from_environment(),
        handover: Handover::from_environment(),
        failure: None,
    });
    loop {
        let node = || run::run(&config, program, &signals, &mut left);
        let (mut state, start, has_replicas) = match user::for_owner(&config.data_dir, node) {
            Ok(End::Stopped) => return Ok(ExitCode::SUCCESS),
            Ok(End::Restart {
                state,
                start,
                has_replicas,
            }) => (state, start, has_replicas),
            Err(failure) => {
                config = with_other_new_directory(&config).ok_or(failure)?;
                continue;
            }
        };
        let checked = program.check_again(&config);
        logging::flush();
        // a later signal is for the next program
        signals.pause();
        if let Some(why) = signals.asked() {
            cancel_restart(&config, &mut state, why)?;
        }
        let next = checked.clone().map(|checked| checked.start);
        let check = inspect::check_of_files(&start, &config, next, has_replicas);
        let mut effect = state.on(Input::Checked(Box::new(check)));
        if let (Ok(Effect::Exec), Ok(checked)) = (&effect, &checked) {
            let (ticket, listeners) = (left.ticket.as_ref(), &left.listeners);
            let handover = Handover {
                re_replicates: state.re_replicates(),
                ..left.handover.clone()
            };
            let why = program.replace(checked, ticket, &handover, &signals, listeners);
            effect = state.on(Input::ExecFailed(why));
        }
        let Ok(Effect::StartAgain { why, data_dir }) = effect else {
            return Ok(ExitCode::SUCCESS);
        };
        signals.resume().map_err(|e| cannot_listen(&e))?;
        logging::begin_generation();
        tracing::error!("cannot start again ({why}); restarting inside the old process");
        left.failure = Some(format!(
            "its restart kept the old binary and settings: {why}; correct that, and restart it again"
        ));
        left.table = None;
        if let Some(moved) = data_dir {
            config.data_dir = moved.into();
        }
    }
}

/// Two new nodes with one config file both choose the directory beside it. The slower one takes its own instead.
fn with_other_new_directory(config: &Config) -> Option<Config> {
    let now = config.location.is_new.then(|| config.reloaded().ok())??;
    (now.data_dir != config.data_dir).then_some(now)
}

/// For a signal that has come after the shutdown.
fn cancel_restart(config: &Config, state: &mut State, why: &str) -> Result<(), Failure> {
    tracing::info!("does not start again: {why}");
    let why = why.to_owned();
    let effect = state.on(Input::Order(Order::Stop { why }));
    if !matches!(
        effect,
        Ok(Effect::CancelRestart {
            was_merge: true,
            ..
        })
    ) {
        return Ok(());
    }
    user::for_owner(&config.data_dir, || {
        merge::cancel_after_exit(&config.data_dir, &config.node_id);
        Ok(())
    })
}
