//! The event loop: handles keys, network messages, the clock and signals, and runs effects.
//!
//! It never waits for the network or the terminal, so keys and signals always work. It draws only after changes: at once after a key, but at
//! most four times a second for what the nodes report.

mod data;
mod folder;
mod request;
mod subcommand;
mod task;

use std::{
    io,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use jiff::{Timestamp, tz::TimeZone};
use request::Requests;
use ringmaster_client::Client;
use ringmaster_data::{plan, siblings};
use ringmaster_ops::{
    cluster::{Report, Target},
    collect::{
        Collector, connect,
        link::driver::{self, LinkHandle},
    },
    operations::{
        merge::{self, Sides},
        order::NodeOrder,
        procedure::{Refusal, lease::LEASE_SECONDS, runner::Runner},
        progress::{ProcedureCommand, Progress},
    },
};
use ringmaster_shared::time::TimeFormat;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::{MissedTickBehavior, interval, sleep_until, timeout},
};

use crate::{
    config::Settings,
    exit,
    output::{queue, report},
    tui::{
        action::ScreenId,
        app::{App, update},
        context::{Context, Tone},
        editor, frame,
        message::{Effect, Msg},
        terminal::{self, Input, Screen},
    },
};

/// Queued network messages; network tasks wait while the queue is full.
const QUEUE: usize = 256;
/// Messages handled before the next draw.
const BATCH: usize = 64;
/// From one draw to the next,
const FRAME: Duration = Duration::from_millis(50);
/// if only the feed or the clock has changed something,
const FEED_FRAME: Duration = Duration::from_millis(250);
/// and if only answers to the regular requests have come. Each node sends one every second.
const POLLS_FRAME: Duration = Duration::from_secs(1);
/// Time limit for a cancelled restart to start the nodes again.
const LAST_WAIT: Duration = Duration::from_secs(LEASE_SECONDS);
/// Queued progress updates of a procedure.
const PROGRESS_QUEUE: usize = 16;

/// Runs the dashboard until the operator quits.
pub async fn run(settings: Settings) -> ExitCode {
    let client = match connect::dashboard(&settings.endpoints, &settings.access) {
        Ok(client) => client,
        Err(error) => {
            report!("{error:#}");
            return exit::USAGE.into();
        }
    };

    let mut screen = match enter(&settings).await {
        Ok(screen) => screen,
        Err(exit) => return exit.into(),
    };
    let (ended, it) = match Loop::new(settings, client, &screen) {
        Ok(mut it) => (it.run(&mut screen).await, Some(it)),
        Err(error) => (Err(error), None),
    };
    let is_interrupted = screen.has_ended;
    drop(screen);
    if let Some(mut it) = it {
        it.end_procedure().await;
    }
    finish(ended, is_interrupted).await
}

/// Sets up the terminal, or reports why it cannot.
pub async fn enter(settings: &Settings) -> Result<Screen, exit::Exit> {
    let entered = Screen::enter(settings);
    if let Err(error) = &entered {
        report!("the dashboard needs a terminal: {error}. In scripts, use `ringmaster status`");
        queue::finish(false).await;
    }
    entered.map_err(|_| exit::FAILED)
}

/// Reports an error, and waits until the terminal is restored. The screen must be dropped before.
pub async fn finish(ended: anyhow::Result<exit::Exit>, is_interrupted: bool) -> ExitCode {
    let exit = ended.unwrap_or_else(|error| {
        report!("{error:#}");
        exit::FAILED
    });
    queue::finish(is_interrupted).await;
    exit.into()
}

struct Loop {
    settings: Settings,
    app: App,
    /// Zero of the console's clock.
    epoch: Instant,
    link: LinkHandle,
    messages: mpsc::Receiver<Msg>,
    requests: Requests,
    /// The procedure that was started last.
    procedure: Option<Run>,
    /// Of the subcommand that was started last.
    interrupt: Option<mpsc::Sender<()>>,
    /// The plan of a revert that has not begun. It holds values, so it is deleted when the dashboard ends.
    plan: Option<tempfile::TempPath>,
    /// Set if something has changed since the last draw.
    draw_at: Option<Instant>,
    drawn: Instant,
}

struct Run {
    /// Set to true to cancel the procedure.
    cancel: watch::Sender<bool>,
    task: JoinHandle<()>,
}

/// The exit code, if the loop is to end.
type Step = Option<exit::Exit>;

impl Loop {
    fn new(mut settings: Settings, client: Client, screen: &Screen) -> anyhow::Result<Self> {
        let epoch = Instant::now();
        let (sender, messages) = mpsc::channel(QUEUE);
        let link = driver::spawn(&client, epoch, sender.clone());
        let ctx = Context::new(settings.display, settings.read_only, Timestamp::now());
        let mut app = App::new(ctx);
        app.ctx.times = TimeFormat::Local(TimeZone::system());
        app.ctx.dry_run = settings.dry_run;
        app.ctx.size = screen.size()?;
        app.ctx.clusters.clone_from(&settings.clusters);
        app.ctx.name.clone_from(&settings.name);
        if let Some(prefix) = settings.top.take() {
            app.ctx.open(ScreenId::Top);
            app.screens.top.narrow_to(prefix);
        }
        if !settings.warnings.is_empty() {
            app.ctx.notify(Tone::Warn, settings.warnings.join("; "));
        } else if let Some(command) = &settings.suggested_command {
            app.ctx.suggest_command(command);
        }
        Ok(Self {
            settings,
            app,
            epoch,
            link,
            messages,
            requests: Requests::new(client, sender),
            procedure: None,
            interrupt: None,
            plan: None,
            draw_at: Some(epoch),
            drawn: epoch,
        })
    }

    async fn run(&mut self, screen: &mut Screen) -> anyhow::Result<exit::Exit> {
        let mut seconds = interval(Duration::from_secs(1));
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            if self.draw_at.is_some_and(|at| Instant::now() >= at) {
                self.draw(screen)?;
            }
            let draw_at = self.draw_at.unwrap_or(self.drawn);
            let step = tokio::select! {
                input = screen.next(&mut self.settings) => self.input(input?, screen)?,
                Some(msg) = self.messages.recv() => self.messages(msg, screen)?,
                _ = seconds.tick() => self.take(Msg::Second, screen)?,
                () = sleep_until(draw_at.into()), if self.draw_at.is_some() => None,
                // Tasks send their results themselves.
                Some(_) = self.requests.tasks.join_next() => None,
            };
            if let Some(exit) = step {
                return Ok(exit);
            }
        }
    }

    /// Cancels a running restart or merge when the dashboard ends. Nodes in standby that do not respond in
    /// time start automatically when their leases expire.
    async fn end_procedure(&mut self) {
        let Some(Run { cancel, mut task }) = self.procedure.take() else {
            return;
        };
        if task.is_finished() {
            return;
        }
        report!("cancelling what this console is running; nodes in standby start again");
        cancel.send_replace(true);
        let ended = async {
            loop {
                tokio::select! {
                    _ = &mut task => return,
                    // drains the queue, so that the procedure does not block on it
                    Some(_) = self.messages.recv() => {}
                }
            }
        };
        let _ = timeout(LAST_WAIT, ended).await;
    }

    fn draw(&mut self, screen: &mut Screen) -> io::Result<()> {
        self.set_clocks();
        screen.draw(|buf, area| frame::draw(buf, area, &self.app))?;
        self.draw_at = None;
        self.drawn = Instant::now();
        Ok(())
    }

    fn set_clocks(&mut self) {
        let now_ms = self.epoch.elapsed().as_millis() as u64;
        self.app.ctx.set_time(now_ms, Timestamp::now());
    }

    fn input(&mut self, input: Input, screen: &mut Screen) -> anyhow::Result<Step> {
        match input {
            Input::Msg(msg) => self.take(msg, screen),
            Input::Suspend => {
                // as for Ctrl+Z: a stopped console could not continue its procedure
                match self.app.ctx.check_idle() {
                    Ok(()) => screen.suspend()?,
                    Err(why) => self.app.ctx.notify(Tone::Warn, why),
                }
                Ok(None)
            }
            Input::End(exit) => Ok(Some(exit)),
        }
    }

    /// Handles queued messages together, so that a burst needs only one draw.
    fn messages(&mut self, first: Msg, screen: &mut Screen) -> anyhow::Result<Step> {
        let mut step = self.take(first, screen)?;
        for _ in 0..BATCH {
            if step.is_none()
                && let Ok(msg) = self.messages.try_recv()
            {
                step = self.take(msg, screen)?;
            }
        }
        Ok(step)
    }

    fn take(&mut self, msg: Msg, screen: &mut Screen) -> anyhow::Result<Step> {
        self.set_clocks();
        let pause = match &msg {
            _ if self.app.ctx.cluster.members.is_none() => FRAME,
            Msg::Report(Report::Node(_) | Report::Observations { .. } | Report::Figures { .. }) => {
                POLLS_FRAME
            }
            Msg::Report(_) | Msg::Second => FEED_FRAME,
            _ => FRAME,
        };
        let draw_at = self.drawn + pause;
        self.draw_at = Some(self.draw_at.map_or(draw_at, |at| at.min(draw_at)));
        for effect in update(&mut self.app, msg) {
            if let Some(exit) = self.effect(effect, screen)? {
                return Ok(Some(exit));
            }
        }
        let wanted = self.app.screens.data.live.requests();
        self.requests.watch(wanted, &self.app.ctx.link.cluster_ids);
        Ok(None)
    }

    fn effect(&mut self, effect: Effect, screen: &mut Screen) -> anyhow::Result<Step> {
        let ids = &self.app.ctx.link.cluster_ids;
        match effect {
            Effect::Quit => return Ok(Some(exit::OK)),
            Effect::Suspend => screen.suspend()?,
            Effect::RetryNow => self.link.retry_now(),
            Effect::AddEndpoints(added) => {
                let client = &mut self.requests.client;
                *client = client.with_endpoints(&[client.endpoints(), &added].concat());
                self.link.add_endpoints(added);
            }
            Effect::AcceptCluster(id) => self.link.accept_cluster(id),
            Effect::Switch(name) => {
                if let Some(mut settings) = self.settings.of(&name) {
                    settings.warnings.clear();
                    settings.suggested_command = None;
                    match connect::dashboard(&settings.endpoints, &settings.access) {
                        // ends the connections to the other cluster, and forgets its state
                        Ok(client) => *self = Self::new(settings, client, screen)?,
                        Err(error) => self.app.ctx.notify(Tone::Warn, format!("{error:#}")),
                    }
                }
            }
            Effect::Request(request) => self.requests.start(request, ids),
            Effect::StopFolder => self.requests.stop_folder(),
            Effect::Log { target, after } => {
                self.requests
                    .spawn(|client| read_log(client, target, after));
            }
            Effect::Subcommand(wanted) => {
                let (interrupt, interrupts) = mpsc::channel(1);
                self.interrupt = Some(interrupt);
                let plan = wanted.plan_flag.and_then(|flag| self.plan_for(flag));
                let (link, sender) = (self.app.ctx.link.clone(), self.requests.sender.clone());
                let config = self.settings.config.clone();
                self.requests
                    .spawn(|_| subcommand::run(wanted, link, config, plan, sender, interrupts));
            }
            Effect::Interrupt => self.interrupt.iter().for_each(|to| _ = to.try_send(())),
            Effect::Procedure(command) => self.command(command),
            Effect::Order(order, targets) => {
                self.requests.spawn(|client| give(client, order, targets));
            }
            Effect::PlanMerge(sides) => self.requests.spawn(|client| plan_merge(client, sides)),
            Effect::Yank(text) => yank(&mut self.app, &text),
            Effect::Editor(text) => {
                let edited = screen.lend(|| editor::edit(&text))?;
                let edited = edited.map_err(|why| format!("{why:#}"));
                return self.take(Msg::Edited(edited), screen);
            }
        }
        Ok(None)
    }

    /// A plan is kept once it is applied, because it may have the only copy of a value. The revert deletes it at its end.
    fn plan_for(&mut self, flag: &str) -> Option<PathBuf> {
        if flag == "--apply" {
            return self.plan.take()?.keep().ok();
        }
        let plan = plan::create(None).ok()?.into_temp_path();
        Some(self.plan.insert(plan).to_path_buf())
    }

    fn command(&mut self, command: ProcedureCommand) {
        let client = self.requests.client.clone();
        let (cancel, cancelled) = watch::channel(false);
        let (progress, steps) = mpsc::channel(PROGRESS_QUEUE);
        let task = match command {
            ProcedureCommand::Start(job, targets) => tokio::spawn(async move {
                let members = Collector::new(&client)
                    .expecting(&targets)
                    .current_addresses()
                    .await;
                let client = client.with_endpoints(&members);
                Runner::new(client, targets, job, progress, cancelled, siblings::count)
                    .run()
                    .await;
            }),
            ProcedureCommand::Merge { plan, into } => tokio::spawn(merge::run_as_procedure(
                client,
                plan,
                into,
                progress,
                cancelled,
                siblings::count,
            )),
            ProcedureCommand::Cancel => {
                if let Some(run) = &self.procedure {
                    run.cancel.send_replace(true);
                }
                return;
            }
        };
        let Requests { tasks, sender, .. } = &mut self.requests;
        tasks.spawn(forward(steps, sender.clone()));
        self.procedure = Some(Run { cancel, task });
    }
}

pub fn yank(app: &mut App, text: &str) {
    if let Some(advice) = terminal::yank(text) {
        app.ctx.notify(Tone::Good, advice);
    }
}

async fn forward(mut steps: mpsc::Receiver<Progress>, sender: mpsc::Sender<Msg>) {
    while let Some(progress) = steps.recv().await {
        let msg = Msg::Progress(Box::new(progress));
        if sender.send(msg).await.is_err() {
            return;
        }
    }
}

/// Asks the nodes of all clusters, and plans to merge all that answer.
async fn plan_merge(client: Client, sides: Sides) -> Msg {
    let clients = client.into();
    let plan = async {
        let survey = merge::survey_whole(&clients, &sides).await;
        let survey = survey.map_err(|error| Refusal(error.to_string()))?;
        let plan = merge::plan(&survey)?;
        merge::readiness::check(&clients, &sides.into, &survey, &plan, |_| {}).await?;
        Ok(plan)
    };
    let plan = Box::pin(plan).await.map_err(|Refusal(why)| why);
    Msg::MergePlanned(sides, plan)
}

/// Gives an order to all `targets` at once.
async fn give(client: Client, order: NodeOrder, targets: Vec<Target>) -> Msg {
    let confirmed = join_all(targets.iter().map(|t| t.clone().confirmed(&client))).await;
    let ids = targets.into_iter().map(|t| t.id);
    let results = order.send_to(&client, ids.zip(confirmed)).await;
    Msg::Ordered(results)
}

async fn read_log(client: Client, target: Target, after: Option<u64>) -> Msg {
    let answer = target.node(&client).log(after).await;
    let answer = answer.map_err(|error| error.why().to_owned());
    Msg::Report(Report::Log(target.id, answer))
}
