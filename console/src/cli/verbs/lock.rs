//! `ringmaster lock NAME -- COMMAND`: runs a command while a key says that this process holds the lock.
//!
//! The key is written only while it is free, so one process holds the lock, through any nodes. It has
//! no time limit: an expired lock would let two commands run at once. The lock of a process that died
//! stays, names its holder, and is released by deleting the key.

mod command;
mod key;
mod state;

use std::time::Duration;

use ringmaster_client::{Client, Error as ClientError, Outcome, admin::Retry};
use ringmaster_ops::format::shell_word;
use ringmaster_shared::error::ErrorCode;

use self::{
    command::exit_by,
    key::{LockKey, is_conflict},
    state::Lock,
};
use crate::{
    cli::{
        args::LockArgs,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::report,
    signals::Signals,
};

pub use self::state::State;

/// Between two attempts; doubles each time, and each pause is random.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// So many failures in a row are reported; a single one may be a busy node.
const REPORTED_TROUBLE: u32 = 2;
/// How long to try to release the lock.
const RELEASE: Duration = Duration::from_secs(60);

/// Why the lock was not acquired.
enum Missed {
    Late,
    Failed(ClientError),
}

/// The result of one attempt in which the key could be read.
enum Attempt {
    Won,
    /// Another process holds the lock, or has competed for it.
    Lost(State),
    /// The key is free, but the write failed.
    Failed(ClientError),
}

pub async fn run(client: &Client, args: &LockArgs) -> Result<Exit> {
    let mut stops = Signals::stops()?;
    let words = args.command.iter().map(|word| word.to_string_lossy());
    let command = words.map(|word| shell_word(&word)).collect::<Vec<_>>();
    let lock = Lock::new(command.join(" "));
    let mut key = LockKey::new(client, &args.name, lock).await;
    let wait = args.timeout.map(Duration::from_secs);
    let missed = tokio::select! {
        acquired = acquire(&mut key, wait) => acquired.err().map(|missed| match missed {
            Missed::Late => exit::REFUSED,
            Missed::Failed(error) => CliError::Read(error).report(),
        }),
        signal = stops.next() => Some(exit_by(signal)),
    };
    if let Some(exit) = missed {
        let is_withdrawn = tokio::select! {
            is_withdrawn = withdraw(&mut key) => is_withdrawn,
            _ = stops.next() => false,
        };
        if !is_withdrawn {
            let name = shell_word(key.name());
            report!("{name} may be locked for this process; see `ringmaster list --locks`");
        }
        return Ok(exit);
    }
    let ended = command::run(args, &mut stops).await;
    let is_released = release(&mut key).await;
    let exit = ended?;
    Ok(if is_released || exit != exit::OK {
        exit
    } else {
        exit::FAILED
    })
}

/// Whether the same request can get another answer.
fn may_succeed_later(error: &ClientError) -> bool {
    error.is(ErrorCode::PreconditionFailed)
        || error.outcome() != Outcome::NotStored
        || (error.may_try_next_node() && !error.is_unreachable())
        || error.is(ErrorCode::TooBusy)
}

async fn acquire(key: &mut LockKey, wait: Option<Duration>) -> Result<(), Missed> {
    let retry = Retry::new(wait.unwrap_or(Duration::MAX));
    let mut backoff = retry.pausing(PAUSE, PAUSE_MAX).begin();
    let mut reported = None;
    let mut troubles = 0;
    loop {
        let trouble = match attempt(key).await {
            Ok(Attempt::Won) => return Ok(()),
            Ok(Attempt::Lost(state)) => {
                if state.has_other_claim(key.ids()) && reported.as_ref() != Some(&state) {
                    report_holder(key, &state);
                    reported = Some(state);
                }
                None
            }
            Ok(Attempt::Failed(error)) | Err(error) if may_succeed_later(&error) => Some(error),
            // the cluster answered before
            Err(error) if reported.is_some() => Some(error),
            Ok(Attempt::Failed(error)) | Err(error) => return Err(Missed::Failed(error)),
        };
        troubles = if trouble.is_some() { troubles + 1 } else { 0 };
        if let Some(error) = &trouble
            && troubles == REPORTED_TROUBLE
        {
            report!("{error}; retrying");
        }
        if backoff.is_exhausted() {
            let why = trouble.map(|error| error.to_string());
            let why = why.unwrap_or_else(|| format!("{} is still locked", shell_word(key.name())));
            report!("{why}; the command was not run");
            return Err(Missed::Late);
        }
        backoff.pause().await;
    }
}

async fn attempt(key: &mut LockKey) -> Result<Attempt, ClientError> {
    let mut state = key.read().await?;
    while state.is_free() {
        let Err(failure) = key.take(&state).await else {
            return Ok(Attempt::Won);
        };
        // after a lost answer, this process may hold the lock
        let before = std::mem::replace(&mut state, key.read().await?);
        if state.is_free() && (!is_conflict(&failure) || state == before) {
            return Ok(Attempt::Failed(failure));
        }
    }
    if key.holds(&state) {
        return Ok(Attempt::Won);
    }
    // a sibling of this process would keep all others out
    while state.has_claim_of(key.ids()) {
        match key.leave(&state).await {
            Err(error) if !is_conflict(&error) => return Err(error),
            _ => state = key.read().await?,
        }
    }
    Ok(Attempt::Lost(state))
}

fn report_holder(key: &LockKey, state: &State) {
    let (name, context) = (shell_word(key.name()), &state.context);
    match state.other(key.ids()) {
        Some(lock) => {
            report!("waiting for {name}, held by {lock}: {}", lock.command);
            report!(
                "if that process and its command have ended, release the lock: ringmaster del {name} --if-match {context}"
            );
        }
        None => report!("waiting until {name} is deleted; its value is no lock"),
    }
}

/// Returns when no attempt of this process has won or can still win, however long the cluster is unavailable.
/// `false`: the cluster refuses that for good.
async fn withdraw(key: &mut LockKey) -> bool {
    let mut backoff = Retry::new(Duration::MAX).pausing(PAUSE, PAUSE_MAX).begin();
    let mut troubles = 0;
    while key.is_involved() {
        let left = match key.read().await {
            Ok(state) => key.leave(&state).await,
            Err(error) => Err(error),
        };
        match left {
            Ok(true) => break,
            Ok(false) => {}
            Err(error) if may_succeed_later(&error) || error.is_unreachable() => {
                troubles += 1;
                if troubles == REPORTED_TROUBLE {
                    let name = shell_word(key.name());
                    report!(
                        "cannot cancel the attempt to lock {name}: {error}; retrying until the next signal"
                    );
                }
                backoff.pause().await;
            }
            Err(error) => {
                report!("{error}");
                return false;
            }
        }
    }
    true
}

/// `false`: the lock was lost before, or may remain.
async fn release(key: &mut LockKey) -> bool {
    let mut backoff = Retry::new(RELEASE).pausing(PAUSE, PAUSE).begin();
    let name = shell_word(key.name());
    let mut has_tried = false;
    let mut troubles = 0;
    loop {
        let left = match key.read().await {
            Ok(state) if !has_tried && !state.has_claim_of(key.ids()) => {
                report!(
                    "another client released {name} while the command ran; a second command may have run"
                );
                return false;
            }
            Ok(state) => {
                has_tried = true;
                key.leave(&state).await
            }
            Err(error) => Err(error),
        };
        let error = match left {
            Ok(true) => return true,
            Ok(false) => continue,
            Err(error) => error,
        };
        if backoff.is_exhausted() {
            report!("{error}");
            let condition = key
                .held_version()
                .map(|context| format!(" --if-match {context}"));
            let condition = condition.unwrap_or_default();
            report!("the lock may remain; release it with: ringmaster del {name}{condition}");
            return false;
        }
        troubles += 1;
        if troubles == REPORTED_TROUBLE {
            report!(
                "cannot release {name}: {error}; retrying for {} s",
                RELEASE.as_secs()
            );
        }
        backoff.pause().await;
    }
}
