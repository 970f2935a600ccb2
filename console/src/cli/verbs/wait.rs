//! `ringmaster wait`: returns when the cluster is ready, for scripts.

use ringmaster_client::Client;
use ringmaster_ops::{
    format::plural,
    operations::wait::{
        State,
        readiness::{Goal, Readiness},
        wait,
    },
};
use serde::Serialize;

use crate::{
    cli::{args::WaitArgs, error::Result},
    exit::{self, Exit},
    output::report,
    signals,
};

/// JSON output of `wait`.
#[derive(Serialize)]
struct Report<'a> {
    ok: bool,
    state: State,
    #[serde(flatten)]
    readiness: &'a Readiness,
}

pub async fn run(client: &Client, args: &WaitArgs) -> Result<Exit> {
    let goal = match (args.members, args.quorum) {
        (Some(count), _) => Goal::Members(usize::from(count)),
        (None, true) => Goal::Quorum,
        (None, false) => Goal::AllMembers,
    };
    let (timeout, awaited) = (args.timeout, goal.describe());
    let progress = |found: &Readiness| report!("waiting for {awaited}: {}", found.why());
    let (state, found) = wait(client, goal, timeout, signals::ctrl_c(), progress).await;
    let output = args.output.output;
    output.json(&Report {
        ok: state == State::Ready,
        state,
        readiness: &found,
    })?;
    match state {
        State::Ready => output.lines([format!(
            "ready: {} of {} serving, every partition has a quorum, epoch {}",
            found.serving,
            plural(found.members, "member"),
            found.epoch
        )]),
        State::TimedOut | State::Unreachable => {
            let (seconds, why) = (timeout.as_secs_f64(), found.why());
            report!("timed out after {seconds} s waiting for {awaited}: {why}");
        }
        State::Interrupted => report!("interrupted while waiting for {awaited}"),
    }
    Ok(match state {
        State::Ready => exit::OK,
        State::TimedOut => exit::FAILED,
        State::Unreachable => exit::UNREACHABLE,
        State::Interrupted => exit::INTERRUPTED,
    })
}
