//! `ringmaster lock NAME -- COMMAND`: runs a command while this process holds the lock.

mod command;
mod guard;
pub mod supervisor;

use std::time::Instant;

use ringmaster_client::Client;
use ringmaster_ops::{
    format::shell_word,
    lock::{
        self, Missed,
        expiring::{self, Expiring},
    },
};
use ringmaster_shared::signals::is_new_request;
use rustix::process::Signal;

use crate::{
    cli::{
        args::LockArgs,
        error::{CliError, Result},
        relay::Catcher,
    },
    exit::{self, Exit},
    output::{notice, report},
};

pub async fn run(client: &Client, args: &LockArgs) -> Result<Exit> {
    if args.ttl.is_some() && expiring::refuses_deadlines(client).await {
        return Err(CliError::refused(
            "this cluster accepts --ttl only after all its nodes have run 0.3.0 or later for an hour; \
             the command was not run",
        ));
    }
    let clock = guard::since_boot;
    let expiring = args.ttl.map(|ttl| Expiring { ttl, clock });
    let mut catcher = Catcher::start()?;
    let words = args.command.iter().map(|word| word.to_string_lossy());
    let command = words.map(|word| shell_word(&word)).collect::<Vec<_>>();
    let mut key = lock::key(client, &args.name, command.join(" "), expiring).await;
    let wait = args.timeout.map(|timeout| timeout.0);
    let mut signalled = None;
    let acquired = tokio::select! {
        biased;
        caught = catcher.next() => {
            signalled = Some(Instant::now());
            Err(caught.exit())
        }
        // reported at once, because the withdrawal may take long
        acquired = lock::acquire(&mut key, wait, notice) => acquired.map_err(|why| error_of(why).report()),
    };
    let renewing = match acquired {
        Ok(renewing) => renewing,
        Err(exit) => {
            let is_withdrawn = tokio::select! {
                is_withdrawn = lock::withdraw(&mut key, notice) => is_withdrawn,
                () = further_request(&mut catcher, signalled) => false,
            };
            if !is_withdrawn {
                let name = shell_word(&args.name);
                report!("{name} may be locked for this process; see `ringmaster list --locks`");
            }
            return Ok(exit);
        }
    };
    let ended = command::run(args, renewing.as_ref().zip(expiring), &mut catcher).await;
    let is_released = match renewing {
        Some(lock) => expiring::release(lock, &args.name, notice).await,
        None => lock::release(&mut key, notice).await,
    };
    Ok(match ended? {
        exit::OK => exit::ok_if(is_released),
        exit => exit,
    })
}

/// Skips repetitions of the signal that arrived at `first`.
async fn further_request(catcher: &mut Catcher, first: Option<Instant>) {
    loop {
        let is_hangup = catcher.next().await.number == Signal::HUP.as_raw();
        if first.is_none_or(|first| is_new_request(is_hangup, first.elapsed())) {
            return;
        }
    }
}

fn error_of(missed: Missed) -> CliError {
    match missed {
        Missed::TimedOut(why) => {
            CliError::Stopped(exit::REFUSED, format!("{why}; the command was not run"))
        }
        Missed::Failed(error) => error.into(),
    }
}
