//! `ringmaster restart`: shows the plan, and with `--yes` the progress line by line.
//!
//! SIGINT, SIGTERM and SIGHUP cancel it. After SIGHUP, standard output and standard error are closed, but
//! the nodes still have to be started: lines that cannot be written are dropped.

use std::time::Duration;

use futures_util::{Stream, StreamExt};
use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_data::siblings;
use ringmaster_ops::{
    cluster::{Cluster, LinkView, Target},
    collect::{Collector, Probes},
    doctor::{self, fix::connection_flags},
    operations::{
        procedure::{
            Refusal, clean,
            lease::LEASE_SECONDS,
            plan::{RestartAction, plan},
            rolling::PAUSE,
            runner::{Runner, merge_first},
        },
        progress::{CleanOptions, Job, Preview, ProcedureKind, Progress, StepState, StepView},
    },
};
use ringmaster_shared::{api::procedure::CANCELLED, id::NodeId};
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};

use crate::{
    cli::{args::RestartArgs, error::Result},
    exit::{self, Exit},
    output::{Output, print_lines, report},
    signals,
};

pub async fn run(client: &Client, args: &RestartArgs) -> Result<Exit> {
    if let Some(node) = &args.node {
        return super::orders::restart(client, node, args).await;
    }
    if args.dismiss {
        return super::orders::dismiss(client, args).await;
    }
    let output = args.output.output;
    let snapshot = Collector::new(client).snapshot(Probes::All).await?;
    let mut cluster = snapshot.cluster();
    if args.clean {
        Collector::new(client)
            .measure_round_trips(&snapshot, &mut cluster)
            .await;
    }
    let options = CleanOptions {
        merge: cluster
            .proposed_merge(cluster.picture_ms())
            .filter(|_| args.merge),
        without: args.without.clone(),
        processes: args.processes,
    };
    let what = match args {
        _ if args.clean => RestartAction::Begin(Job::Clean(options.clone())),
        _ if args.finish => RestartAction::Finish,
        _ if args.abort => RestartAction::Abort,
        _ if args.outdated => RestartAction::Begin(Job::Upgrade),
        _ => RestartAction::Begin(Job::Rolling),
    };
    let pause = args.pause.unwrap_or(PAUSE);
    // a procedure that begins has every node test its restart before the first one stops
    if !args.yes || args.finish || plan(&cluster, &what, pause).is_err() {
        Collector::new(client).test_restarts(&mut cluster).await;
    }
    let (title, plan) = plan(&cluster, &what, pause).map_err(|Refusal(why)| {
        let remedy = remedy(client, &cluster, &options, args.yes).filter(|_| args.clean);
        Refusal(why + &remedy.unwrap_or_default())
    })?;
    if let Some(sides) = &options.merge {
        merge_first::plan(client, sides, |why| report!("waiting: {why}")).await?;
    }
    print_plan(title, &plan, output);
    if args.yes {
        let job = plan.job;
        let (kind, begins) = (
            job.kind(),
            matches!(job, Job::Clean(_) | Job::Rolling | Job::Upgrade),
        );
        let interrupts = signals::interrupts()?;
        let run = carry_out(client, snapshot.targets, job, pause, output, interrupts);
        let (progress, interrupted) = run.await;
        let exit = print_end(kind, &progress, output)?;
        if exit == exit::OK {
            print_start_commands(&cluster, &options.without);
        }
        // without steps, the cluster has changed since the plan, or another operator was faster
        let changed_nothing = progress.was_refused || progress.steps.is_empty();
        if begins && exit == exit::FAILED && !interrupted && changed_nothing {
            return Ok(exit::REFUSED);
        }
        // an interrupt that came too late had no effect
        let stopped = interrupted && exit == exit::FAILED;
        return Ok(if stopped { exit::INTERRUPTED } else { exit });
    }
    output.json(&json!({"steps": plan.steps, "effects": plan.effects}))?;
    report!("this is only the plan, nothing was changed; --yes applies it");
    Ok(exit::OK)
}

/// A sentence with the command of a clean restart that could run, if the refused one lacks only flags.
fn remedy(client: &Client, cluster: &Cluster, given: &CleanOptions, yes: bool) -> Option<String> {
    let needed = clean::needed(cluster, given);
    plan(
        cluster,
        &RestartAction::Begin(Job::Clean(needed.clone())),
        PAUSE,
    )
    .ok()?;
    let mut words = connection_flags(Some(&client.endpoints().join(",")), client.access());
    words.push("restart --clean".to_owned());
    words.extend(needed.processes.then(|| "--processes".to_owned()));
    words.extend(needed.without.iter().map(|id| format!("--without {id}")));
    let (command, yes) = (words.join(" "), if yes { " --yes" } else { "" });
    Some(match needed.merge {
        // a merge cannot be undone, so its plan comes first
        Some(_) => format!(
            ". This plans to merge them and then restart, and --yes applies it: `ringmaster {command} --merge`"
        ),
        None => format!(". This restarts the members that answer: `ringmaster {command}{yes}`"),
    })
}

/// The restart has cleared how these members were started, so the doctor cannot print that any more.
fn print_start_commands(before: &Cluster, left_out: &[NodeId]) {
    let link = LinkView::without_feed(String::new(), &[]);
    for id in left_out {
        if let Some(command) = doctor::start_command(before, &link, 0, Timestamp::now(), id) {
            report!("to start {id}, run on its machine: {command}");
        }
    }
}

fn print_plan(title: String, plan: &Preview, output: Output) {
    let effects = plan.effects.iter().map(|e| format!("  {e}"));
    let steps = plan.steps.iter().enumerate();
    let steps = steps.map(|(n, s)| format!("  {}. {s}", n + 1));
    output.lines(std::iter::once(title).chain(effects).chain(steps));
}

/// Runs to the end or to the second interrupt; also returns whether there was an interrupt.
async fn carry_out(
    client: &Client,
    members: Vec<Target>,
    job: Job,
    pause: Duration,
    output: Output,
    interrupts: impl Stream<Item = ()>,
) -> (Progress, bool) {
    let (progress, mut reports) = mpsc::channel(16);
    let (cancel, cancelled) = watch::channel(false);
    let kind = job.kind();
    let runner = Runner::new(
        client.clone(),
        members,
        job,
        progress,
        cancelled,
        siblings::count,
    )
    .with_pause(pause);
    let mut last = runner.progress().clone();
    let mut run = std::pin::pin!(runner.run());
    let mut interrupts = std::pin::pin!(interrupts);
    let mut printer = Printer::default();
    let mut interrupted = false;
    loop {
        tokio::select! {
            done = &mut run => {
                printer.print(&done, output);
                return (done, interrupted);
            }
            Some(now) = reports.recv() => {
                printer.print(&now, output);
                last = now;
            }
            Some(()) = interrupts.next() => {
                if interrupted {
                    last.outcome = Some(Err(unattended(kind, last.waiting_for.as_deref())));
                    return (last, true);
                }
                report!("{}", cancelling(kind));
                let _ = cancel.send(true);
                interrupted = true;
            }
        }
    }
}

fn cancelling(kind: ProcedureKind) -> &'static str {
    match kind {
        ProcedureKind::CleanRestart => {
            "cancelling; starting the nodes in standby. Ctrl+C again exits at once: they then start \
             automatically within seconds"
        }
        ProcedureKind::RollingRestart => {
            "cancelling; a node that is restarting completes its restart. Ctrl+C again exits at once"
        }
    }
}

/// What happens to the nodes after the second interrupt.
fn unattended(kind: ProcedureKind, waiting_for: Option<&str>) -> String {
    let waited = waiting_for.map_or(String::new(), |w| format!(" while waiting for {w}"));
    let next = match kind {
        ProcedureKind::CleanRestart => format!(
            "nodes in standby start automatically in {LEASE_SECONDS} s, and those that are stopping as \
             soon as they have stopped. Check with `ringmaster status`"
        ),
        ProcedureKind::RollingRestart => {
            "a node that is restarting completes its restart".to_owned()
        }
    };
    format!("interrupted again{waited}; {next}")
}

/// Prints each step once when it ends, and each new reason for waiting. The nodes' answers go to
/// standard error for every output format: they are all there is if this ends before the report.
#[derive(Default)]
struct Printer {
    done: usize,
    /// Number of log lines so far, including dropped ones.
    logged: usize,
    waiting: Option<String>,
}

impl Printer {
    fn print(&mut self, progress: &Progress, output: Output) {
        if output == Output::Table {
            self.print_steps(progress);
        }
        for line in self.new_lines(progress) {
            report!("{line}");
        }
        if output == Output::Table && progress.waiting_for != self.waiting {
            self.waiting.clone_from(&progress.waiting_for);
            if let Some(why) = &self.waiting {
                print_lines([format!("  waits   {why}")]);
            }
        }
    }

    /// The lines that were logged since the last call.
    fn new_lines<'a>(&mut self, progress: &'a Progress) -> &'a [String] {
        let known = self.logged.saturating_sub(progress.log_dropped);
        self.logged = progress.log_dropped + progress.log.len();
        progress.log.get(known..).unwrap_or_default()
    }

    fn print_steps(&mut self, progress: &Progress) {
        let ended = |s: &StepState| matches!(s, StepState::Done | StepState::Failed);
        let steps = progress.steps.iter().take_while(|s| ended(&s.state));
        for s in steps.skip(self.done) {
            self.done += 1;
            let mark = match s.state {
                StepState::Done => "done  ",
                _ if s.detail == CANCELLED => "ended ",
                _ => "failed",
            };
            let seconds = s.elapsed_ms as f64 / 1000.0;
            let (title, detail) = (&s.title, &s.detail);
            print_lines([format!("  {mark}  {title:<22}  {seconds:>6.1} s  {detail}")]);
        }
    }
}

fn print_end(kind: ProcedureKind, progress: &Progress, output: Output) -> Result<Exit> {
    let (ok, message) = match &progress.outcome {
        Some(Ok(message)) => (true, message.as_str()),
        Some(Err(message)) => (false, message.as_str()),
        None => (false, "the procedure did not finish"),
    };
    let line = match progress.effect_on_clients() {
        Some(effect) => format!("{message}; {effect}"),
        None => message.to_owned(),
    };
    match output {
        Output::Table if ok => print_lines([line]),
        Output::Table => report!("{line}"),
        Output::Json => output.json(&document(kind, progress, ok, message))?,
    }
    Ok(exit::ok_if(ok))
}

/// The result as JSON. `log` has the responses of the nodes, oldest first.
fn document(kind: ProcedureKind, progress: &Progress, ok: bool, message: &str) -> Value {
    let step = |s: &StepView| {
        let state = match s.state {
            StepState::Done => "done",
            StepState::Failed => "failed",
            StepState::Pending => "pending",
            StepState::Running | StepState::Waiting => "running",
        };
        json!({"title": s.title, "state": state, "detail": s.detail, "elapsed_ms": s.elapsed_ms})
    };
    let steps: Vec<Value> = progress.steps.iter().map(step).collect();
    json!({
        "procedure": kind, "ok": ok, "message": message, "nodes": progress.nodes,
        "writes_refused_ms": progress.writes_refused_ms + progress.merged.as_ref().map_or(0, |(_, ms)| *ms),
        "longest_write_wait_ms": progress.longest_wait_ms,
        "steps": steps, "log": progress.log,
    })
}

#[cfg(test)]
mod tests;
