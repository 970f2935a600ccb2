//! `ringmaster lock NAME -- COMMAND`: runs a command while this process holds the lock.

use std::{
    io,
    pin::pin,
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt,
    future::{FusedFuture, OptionFuture},
};
use ringmaster_client::{Client, Lock};
use ringmaster_data::lock::{
    self, Missed, Wait,
    expiring::{self, Expiring},
};
use ringmaster_ops::format::shell_word;
use ringmaster_shared::signals::is_new_request;
use rustix::process::Signal;

use crate::{
    cli::{
        args::{FENCE_VARIABLE, LOCK_VARIABLE, LockArgs},
        error::{CliError, Result},
        one_cluster,
        supervisor::{
            Role,
            guard::{self, Reporter},
            relay::{Event, Relay},
        },
    },
    exit::{self, Exit},
    output::{notice, report},
};

const SPLIT_CHECK_MIN: Duration = Duration::from_millis(500);

pub async fn run(client: &Client, args: &LockArgs) -> Result<Exit> {
    let clock = guard::since_boot;
    let expiring = args.ttl.map(|ttl| Expiring { ttl, clock });
    let (wait, program) = (Wait::begin(args.timeout), args.command[0].as_ref());
    // two clusters would give the lock two holders; a silent endpoint must leave time for an attempt
    let limit = args.timeout.filter(|timeout| !timeout.is_zero());
    let limit = limit.map(|timeout| (timeout / 2).max(SPLIT_CHECK_MIN));
    one_cluster::ensure(client, limit).await?;
    let mut relay = Relay::new()?;
    let mut key = tokio::select! {
        biased;
        number = relay.signal() => return Ok(Exit::of_signal(number)),
        key = lock::key(client, &args.name, program, expiring, wait) => key,
    };
    let mut signalled = None;
    let acquired = tokio::select! {
        biased;
        number = relay.signal() => {
            signalled = Some(Instant::now());
            Err(Exit::of_signal(number))
        }
        // reported at once, because the withdrawal may take long
        acquired = lock::acquire(&mut key, wait, notice) => acquired.map_err(|why| error_of(why).report()),
    };
    let renewing = match acquired {
        Ok(renewing) => renewing,
        Err(exit) => {
            let is_withdrawn = tokio::select! {
                is_withdrawn = lock::withdraw(&mut key, notice) => is_withdrawn,
                () = further_request(&mut relay, signalled) => false,
            };
            if !is_withdrawn {
                let name = shell_word(&args.name);
                report!("{name} may be locked for this process; see `ringmaster list --locks`");
            }
            return Ok(exit);
        }
    };
    let guarded = renewing.as_ref().zip(expiring);
    let ended = run_command(args, guarded, &mut relay, &mut signalled).await;
    let signal = async {
        if signalled.is_none() {
            relay.signal().await;
        }
    };
    let is_released = match renewing {
        Some(lock) => expiring::release(lock, &args.name, signal, notice).await,
        None => lock::release(&mut key, notice).await,
    };
    Ok(match ended? {
        exit::OK => exit::ok_if(is_released),
        exit => exit,
    })
}

/// Runs the command, and what it leaves behind, to the end, whatever signals arrive.
async fn run_command(
    args: &LockArgs,
    renewing: Option<(&Lock, Expiring)>,
    relay: &mut Relay,
    signalled: &mut Option<Instant>,
) -> io::Result<Exit> {
    let reporter = renewing.map(|(lock, expiring)| Reporter::new(lock, expiring));
    let reporter = reporter.transpose()?;
    let mut supervisor = reporter
        .as_ref()
        .map_or(Role::Lock, |_| Role::Guard)
        .command();
    if let Some(reporter) = &reporter {
        supervisor.arg(reporter.pipe().to_string());
        supervisor.env(FENCE_VARIABLE, reporter.fence().to_string());
    }
    supervisor
        .args(&args.command)
        .env(LOCK_VARIABLE, &args.name);
    relay.start(supervisor)?;
    let lost = reporter.as_ref().map(|r| r.until_lost().fuse());
    let mut lost = pin!(OptionFuture::from(lost));
    loop {
        tokio::select! {
            event = relay.next() => match event {
                Event::Ended(exit) | Event::NotStarted(exit) => return Ok(exit),
                Event::Signal(_) => *signalled = Some(Instant::now()),
            },
            Some(lost) = &mut lost, if !lost.is_terminated() => {
                report!("{}: {lost}; stopping the command", shell_word(&args.name));
            }
        }
    }
}

/// Skips repetitions of the signal that arrived at `first`.
async fn further_request(relay: &mut Relay, first: Option<Instant>) {
    loop {
        let is_hangup = relay.signal().await == Signal::HUP.as_raw();
        if first.is_none_or(|first| is_new_request(is_hangup, first.elapsed())) {
            return;
        }
    }
}

fn error_of(missed: Missed) -> CliError {
    let (exit, why) = match missed {
        Missed::Held(why) => (exit::REFUSED, why),
        Missed::Unavailable(why) => (exit::UNREACHABLE, why),
        Missed::Failed(error) => return error.into(),
    };
    CliError::Stopped(exit, format!("{why}; the command was not run"))
}
