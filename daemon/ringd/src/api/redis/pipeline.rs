//! The commands of a connection that run together, each with one key. Crate `ringd-redis` decides which those are.
//!
//! They run in tasks of their own, so a client that reads no reply holds no admission slot.

use std::{collections::VecDeque, sync::Arc};

use ringd_node::{
    Node,
    access::tokens::Need,
    admission::{CALLER, caller},
};
use ringd_redis::{Following, Job, PIPELINE_BYTES_MAX, PIPELINE_COMMANDS_MAX, Pipeline, next_runs};
use ringd_replication::coordinator::authors::{AUTHOR, author};
use ringmaster_shared::key::Key;
use tokio::{task::JoinSet, time::Instant};

use super::{
    UNCOUNTED_BYTES,
    admission::Sender,
    ended::Ended,
    execute::{self, Answer, AsUpdate, failed_write},
};
use crate::api::{
    error::ApiResult,
    middleware::login::{self, Permit},
    routes::data::service::DataService,
    server::client_connection::SENDING_HALF,
    state::ApiState,
};

/// The commands that have no reply yet, in the order in which they were sent.
pub struct Window {
    commands: VecDeque<(Following, State)>,
    /// Commands are numbered, and this is the number of the first.
    answered: usize,
    /// Since when the first command is the first.
    pub first_since: Instant,
    /// Each with the numbers of its commands.
    runs: JoinSet<(Vec<usize>, Outcome)>,
    /// Replies are large, so only the first command starts.
    is_serial: bool,
}

enum Outcome {
    /// Of the first commands of the run. The others must run again.
    Ended(Vec<Ended>),
    /// A read was dropped, because its reply would have had to wait in memory.
    TooLarge,
}

enum State {
    Waiting,
    Running,
    Ended(Box<Ended>),
}

impl Drop for Window {
    /// A write keeps its admission slot until it has ended.
    fn drop(&mut self) {
        self.runs.detach_all();
    }
}

impl Window {
    pub fn new(name: &'static str, job: Job) -> Self {
        let first = Following {
            name,
            job,
            length: 0,
        };
        Self {
            commands: [(first, State::Waiting)].into(),
            answered: 0,
            first_since: Instant::now(),
            runs: JoinSet::new(),
            is_serial: false,
        }
    }

    pub fn extend(&mut self, requests: impl IntoIterator<Item = Following>) {
        let waiting = |request| (request, State::Waiting);
        self.commands.extend(requests.into_iter().map(waiting));
    }

    pub fn len(&self) -> usize {
        self.commands.len()
    }

    /// Whether it has only ever had one command.
    pub fn is_lone(&self) -> bool {
        self.answered + self.len() == 1
    }

    pub fn running(&self) -> usize {
        self.runs.len()
    }

    /// How many more commands it takes, and of how many bytes.
    pub fn room(&self) -> (usize, usize) {
        if self.is_serial {
            return (0, 0);
        }
        let bytes = self
            .commands
            .iter()
            .map(|(request, _)| request.length)
            .sum();
        (
            PIPELINE_COMMANDS_MAX - self.len(),
            PIPELINE_BYTES_MAX.saturating_sub(bytes),
        )
    }

    /// With their numbers.
    pub fn waiting(&self) -> impl Iterator<Item = (usize, &Job)> {
        let numbered = (self.answered..).zip(&self.commands);
        numbered.filter_map(|(n, (request, state))| {
            matches!(state, State::Waiting).then_some((n, &request.job))
        })
    }

    /// Starts the next commands of at most `width` keys, of which none is running. With `may_refuse`, overload is
    /// the result of the first command. Otherwise it has stored nothing, and waits again.
    pub fn start(
        &mut self,
        api: &ApiState,
        sender: &Sender<'_>,
        width: usize,
        may_refuse: bool,
        began: Instant,
    ) {
        let is_free = |(_, job): &(usize, &Job)| {
            let blocks = |(other, state): &(Following, State)| {
                matches!(state, State::Running) && other.job.keys == job.keys
            };
            !self.commands.iter().any(blocks)
        };
        for numbers in next_runs(self.waiting().filter(is_free))
            .into_iter()
            .take(width)
        {
            let is_first = numbers[0] == self.answered;
            if self.is_serial && !is_first {
                break;
            }
            let (mut jobs, mut admitted) = (Vec::with_capacity(numbers.len()), Ok(()));
            for number in &numbers {
                let (request, state) = &mut self.commands[number - self.answered];
                *state = State::Running;
                if admitted.is_ok() {
                    admitted = sender.admit(
                        &api.node,
                        request.job.may_keep_lock(request.name),
                        request.job.is_write(),
                        request.job.keys.iter().map(Key::as_str),
                    );
                }
                // those from the first refused one on run again
                if admitted.is_ok() {
                    jobs.push(request.job.clone());
                }
            }
            if let (Err(refusal), true) = (admitted, jobs.is_empty()) {
                let ended = Ended::new(api, Err(refusal), false, began.elapsed(), UNCOUNTED_BYTES);
                self.runs
                    .spawn(async { (numbers, Outcome::Ended(vec![ended])) });
                continue;
            }
            let running = run(
                api.clone(),
                sender.permit.cloned(),
                jobs,
                is_first,
                is_first && may_refuse,
                began,
            );
            let running = CALLER.scope(caller().into(), AUTHOR.scope(author(), running));
            let running = SENDING_HALF.scope(SENDING_HALF.get(), running);
            self.runs.spawn(async { (numbers, running.await) });
        }
    }

    /// Waits for the end of a run; `None` if its task has failed. Safe to cancel.
    pub async fn collect(&mut self) -> Option<()> {
        let mut next = Some(self.runs.join_next().await?);
        while let Some(run) = next {
            let (numbers, outcome) = run.ok()?;
            self.is_serial |= matches!(outcome, Outcome::TooLarge);
            let results = match outcome {
                Outcome::Ended(results) => results,
                Outcome::TooLarge => Vec::new(),
            };
            let mut results = results.into_iter().map(Box::new);
            for number in numbers {
                self.commands[number - self.answered].1 =
                    results.next().map_or(State::Waiting, State::Ended);
            }
            next = self.runs.try_join_next();
        }
        Some(())
    }

    /// Removes the first command if it has ended.
    pub fn pop_ended(&mut self) -> Option<(Following, Ended)> {
        match self.commands.pop_front()? {
            (request, State::Ended(ended)) => {
                self.answered += 1;
                self.first_since = Instant::now();
                Some((request, *ended))
            }
            unfinished => {
                self.commands.push_front(unfinished);
                None
            }
        }
    }
}

async fn run(
    api: ApiState,
    permit: Option<Permit>,
    jobs: Vec<Job>,
    is_first: bool,
    may_refuse: bool,
    began: Instant,
) -> Outcome {
    let _in_flight = api.node.metrics.request_guard();
    let results: Vec<_> = match of_one_key(&api.node, permit.as_ref(), &jobs, began).await {
        Ok(answers)
            if !is_first && !jobs[0].is_write() && answers[0].reply.size() > UNCOUNTED_BYTES =>
        {
            return Outcome::TooLarge;
        }
        Ok(answers) => answers.into_iter().map(Ok).collect(),
        Err(error) if error.is_overloaded() && !may_refuse => Vec::new(),
        Err(error) => jobs.iter().map(|_| Err(error.clone())).collect(),
    };
    let uncounted = UNCOUNTED_BYTES / if is_first { 1 } else { PIPELINE_COMMANDS_MAX };
    let ended = |result| Ended::new(&api, result, jobs[0].is_write(), began.elapsed(), uncounted);
    Outcome::Ended(results.into_iter().map(ended).collect())
}

/// Several jobs are updates, which run as one. Returns the answers of those that have run, which include the first.
async fn of_one_key(
    node: &Node,
    permit: Option<&Permit>,
    jobs: &[Job],
    began: Instant,
) -> ApiResult<Vec<Answer>> {
    let (service, first) = (DataService::open_since(node, began)?, &jobs[0]);
    let key = &first.keys[0];
    if jobs.len() == 1 {
        login::check(permit, execute::need(first.is_write(), key))?;
        return Ok(vec![execute::single(&service, first).await?]);
    }
    login::check(permit, Need::Write(key.as_str()))?;
    let programs = jobs.iter().map(|job| Arc::clone(&job.program)).collect();
    let update = Arc::new(AsUpdate(Pipeline(programs)));
    let updating = service.update(key, update.clone(), first.bytes);
    let updated = match updating.await {
        Err(error) if execute::is_full(&error) => {
            return Ok(vec![execute::single(&service, first).await?]);
        }
        updated => updated.map_err(failed_write)?,
    };
    let (.., replies) = update.0.run(updated.found.as_ref(), updated.now);
    service.count_further_writes(began, replies.len() - 1);
    let answer = |reply| Answer {
        waited: updated.waited,
        ..Answer::from(reply)
    };
    Ok(replies.into_iter().map(answer).collect())
}
