//! `ringmaster lock NAME -- COMMAND`: runs a command while this process holds the lock.

mod command;

use std::time::Duration;

use ringmaster_client::Client;
use ringmaster_ops::{
    format::shell_word,
    lock::{self, LockKey, Missed},
};

use crate::{
    cli::{
        args::LockArgs,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::{notice, report},
    signals::Signals,
};

pub async fn run(client: &Client, args: &LockArgs) -> Result<Exit> {
    let mut stops = Signals::stops()?;
    let words = args.command.iter().map(|word| word.to_string_lossy());
    let command = words.map(|word| shell_word(&word)).collect::<Vec<_>>();
    let mut key = LockKey::new(client, &args.name, command.join(" ")).await;
    let wait = args.timeout.map(Duration::from_secs);
    let missed = tokio::select! {
        // reported at once, because the withdrawal may take long
        acquired = lock::acquire(&mut key, wait, notice) => acquired.err().map(|why| error_of(why).report()),
        signal = stops.next() => Some(command::exit_by(signal)),
    };
    if let Some(exit) = missed {
        let is_withdrawn = tokio::select! {
            is_withdrawn = lock::withdraw(&mut key, notice) => is_withdrawn,
            _ = stops.next() => false,
        };
        if !is_withdrawn {
            let name = shell_word(&args.name);
            report!("{name} may be locked for this process; see `ringmaster list --locks`");
        }
        return Ok(exit);
    }
    let ended = command::run(args, &mut stops).await;
    let is_released = lock::release(&mut key, notice).await;
    Ok(match ended? {
        exit::OK => exit::ok_if(is_released),
        exit => exit,
    })
}

fn error_of(missed: Missed) -> CliError {
    match missed {
        Missed::TimedOut(why) => {
            CliError::Stopped(exit::REFUSED, format!("{why}; the command was not run"))
        }
        Missed::Failed(error) => error.into(),
    }
}
