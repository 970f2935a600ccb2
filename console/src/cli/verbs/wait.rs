//! `ringmaster wait`: returns when the cluster is ready, for scripts.
//!
//! Works before any node answers. Every round asks all endpoints and the members they list, and
//! `wait/readiness.rs` evaluates the answers. Missing conditions are reported every few seconds.

mod readiness;

use std::time::Duration;

use futures_util::future::join_all;
use ringmaster_client::Client;
use ringmaster_ops::{format::plural, link::backoff_ms, procedure::survey::members_of};
use serde::Serialize;
use tokio::time::{Instant, sleep_until};

use crate::{
    cli::{args::WaitArgs, error::Result},
    exit::{self, Exit},
    output::report,
    signals,
};
use readiness::{Answer, Goal, Readiness, readiness};

/// A node that is slower than this is not ready.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The same in the last round, which begins at the deadline.
const ANSWER_TIMEOUT_LAST: Duration = Duration::from_millis(500);
/// Longest pause between two rounds.
const PAUSE_MAX_MS: u64 = 1_000;
/// Shortest time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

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
    let deadline = Instant::now() + Duration::from_secs(args.timeout);
    let mut progress = Progress::default();
    let mut interrupt = std::pin::pin!(signals::ctrl_c());
    let mut found = Readiness::default();
    let mut rounds = 0;
    let state = loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let client = client.with_timeout(left.clamp(ANSWER_TIMEOUT_LAST, ANSWER_TIMEOUT));
        let answers = tokio::select! {
            answers = ask(&client) => answers,
            () = &mut interrupt => break State::Interrupted,
        };
        found = readiness(&answers, goal);
        if found.is_ready() {
            break State::Ready;
        }
        if Instant::now() >= deadline {
            let heard = answers.iter().any(|a| a.view.is_ok());
            break if heard {
                State::TimedOut
            } else {
                State::Unreachable
            };
        }
        if progress.is_due(Instant::now(), &found.missing) {
            let goal = goal.describe();
            report!("waiting for {goal}: {}", found.why());
        }
        let pause = backoff_ms(rounds, rand::random()).min(PAUSE_MAX_MS);
        rounds += 1;
        // the last round begins at the deadline
        let next = deadline.min(Instant::now() + Duration::from_millis(pause));
        tokio::select! {
            () = sleep_until(next) => {}
            () = &mut interrupt => break State::Interrupted,
        }
    };
    finish(args, goal, state, &found)
}

/// How waiting ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Ready,
    TimedOut,
    /// Timed out, and no endpoint answered in the last round.
    Unreachable,
    Interrupted,
}

impl State {
    fn exit(self) -> Exit {
        match self {
            Self::Ready => exit::OK,
            Self::TimedOut => exit::FAILED,
            Self::Unreachable => exit::UNREACHABLE,
            Self::Interrupted => exit::INTERRUPTED,
        }
    }
}

fn finish(args: &WaitArgs, goal: Goal, state: State, found: &Readiness) -> Result<Exit> {
    let output = args.output.output;
    output.json(&Report {
        ok: state == State::Ready,
        state,
        readiness: found,
    })?;
    let goal = goal.describe();
    match state {
        State::Ready => output.lines([format!(
            "ready: {} of {} serving, every partition has a quorum, epoch {}",
            found.serving,
            plural(found.members, "member"),
            found.epoch
        )]),
        State::TimedOut | State::Unreachable => {
            let seconds = args.timeout;
            let why = found.why();
            report!("timed out after {seconds} s waiting for {goal}: {why}");
        }
        State::Interrupted => report!("interrupted while waiting for {goal}"),
    }
    Ok(state.exit())
}

/// Limits how often the missing conditions are reported.
#[derive(Default)]
struct Progress {
    last: Option<(Instant, Vec<String>)>,
}

impl Progress {
    fn is_due(&mut self, now: Instant, missing: &[String]) -> bool {
        let due = self
            .last
            .as_ref()
            .is_none_or(|(at, last)| last != missing && now >= *at + PROGRESS_INTERVAL);
        if due {
            self.last = Some((now, missing.to_vec()));
        }
        due
    }
}

/// One round: every endpoint, then the members that have not answered at any of them.
async fn ask(client: &Client) -> Vec<Answer> {
    let endpoints = client.endpoints();
    let one = async |endpoint: &String| Answer {
        endpoint: endpoint.clone(),
        view: client
            .node(endpoint)
            .cluster()
            .await
            .map_err(|e| e.why().to_owned()),
    };
    let mut answers = join_all(endpoints.iter().map(one)).await;
    let views = || answers.iter().filter_map(|a| a.view.as_ref().ok());
    let members = views().max_by_key(|view| view.ring.epoch).map(members_of);
    let mut rest: Vec<String> = Vec::new();
    for member in members.into_iter().flatten() {
        let answered = views().any(|view| view.status.node.id == member.id);
        if !answered && !endpoints.contains(&member.address) {
            rest.push(member.address);
        }
    }
    answers.extend(join_all(rest.iter().map(one)).await);
    answers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_reported_when_it_changes_but_not_too_often() {
        let began = Instant::now();
        let mut progress = Progress::default();
        let mut due = |seconds, missing: &str| {
            let now = began + Duration::from_secs(seconds);
            progress.is_due(now, &[missing.to_owned()])
        };
        assert!(due(0, "a"), "the first one at once");
        assert!(!due(1, "b"), "too soon");
        assert!(due(5, "b"));
        assert!(!due(60, "b"), "the same");
        assert!(due(61, "a"));
    }
}
